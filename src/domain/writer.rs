//! Writes a command's entries at a single revision, updating versions, heads, counters and the
//! change log.
//!
//! The writer checks per-operation preconditions, such as expected versions. `apply` validates the
//! command as a whole and discards the writes if it is rejected.

use std::sync::Arc;

use crate::approvals::Review;
use crate::approvals::guard::Guard;
use crate::basis::Basis;
use crate::change_log;
use crate::command::{CheckedSchema, Command, Delete, Rollback, Set, TxnOp};
use crate::deleted::{self, Deletions};
use crate::details::Details;
use crate::effects;
use crate::entry::{Change, Entry, ValueOrigin};
use crate::environments;
use crate::feature::Feature;
use crate::key_ring;
use crate::keys;
use crate::meta::Meta;
use crate::names::{Address, InvalidArgument};
use crate::numbering::Gap;
use crate::outcome::Rejection;
use crate::overlay::Overlay;
use crate::query::{self, QueryResult};
use crate::record::{Head, NamespaceCount, Record, Version};
use crate::rollouts::write::{Lifecycles, Write};
use crate::schemas;
use crate::sealed::{Sealed, Value};
use crate::store::{Reader, StoreError};

pub(crate) struct Writer<'o, 'b, R: Reader + ?Sized> {
    pub(crate) store: &'o mut Overlay<'b, R>,
    pub(crate) meta: Meta,
    pub(crate) guard: Guard<'o>,
    actor: &'o str,
    checked: &'o [CheckedSchema],
    /// The revision assigned to all of the command's writes.
    revision: u64,
    changes: Vec<Change>,
    lifecycles: Lifecycles<'o>,
    origin: ValueOrigin,
}

/// The caller-supplied fields of a new version.
#[derive(Default)]
struct Content {
    value: Option<Value>,
    details: Details,
    comment: String,
    rollout_users: Vec<String>,
    rollout_guarded: bool,
    attachment: Option<Arc<str>>,
}

impl<'o, 'b, R: Reader + ?Sized> Writer<'o, 'b, R> {
    pub(crate) fn new(store: &'o mut Overlay<'b, R>, meta: Meta, command: &'o Command) -> Self {
        let revision = meta.revision + 1;
        let (actor, checked) = (command.actor.as_str(), command.schemas.as_slice());
        let lifecycles = Lifecycles::new(command, &meta);
        let guard = Guard::new(command);
        let origin = command.basis().map_or(ValueOrigin::Edit, Basis::value_origin);
        Self {
            store,
            meta,
            guard,
            actor,
            checked,
            revision,
            changes: Vec::new(),
            lifecycles,
            origin,
        }
    }

    /// Returns the actor that issued the command.
    pub(crate) fn actor(&self) -> &'o str {
        self.actor
    }

    /// Returns the changes made so far.
    pub(crate) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the command's revision, or the current store revision if no entry has changed.
    pub(crate) fn revision(&self) -> u64 {
        if self.changes.is_empty() { self.meta.revision } else { self.revision }
    }

    /// Finishes the command. The revision is only incremented if an entry changed.
    pub(crate) fn finish(mut self) -> (Meta, Vec<Change>) {
        if !self.changes.is_empty() {
            self.meta.revision = self.revision;
        }
        (self.meta, self.changes)
    }

    pub(crate) fn current_version(&self, address: &Address) -> Result<u64, StoreError> {
        query::current_version(&*self.store, address)
    }

    pub(crate) fn get(&self, address: &Address) -> QueryResult<Option<Entry>> {
        query::get(&*self.store, address)
    }

    /// Prepares to run a branch of a transaction.
    pub(crate) fn begin_branch(&mut self, operations: &[TxnOp]) -> QueryResult<()> {
        self.lifecycles.find_promotions(&*self.store, &self.meta, operations)
    }

    /// Writes an entry. Returns the new version and whether the entry was created.
    pub(crate) fn set(&mut self, set: &Set) -> QueryResult<(Arc<Entry>, bool)> {
        let head = query::head(&*self.store, &set.address)?;
        let current_version = head.as_ref().map_or(0, Head::current_version);
        Rejection::check_version(current_version, set.expected_version)?;
        self.check_schema(&set.address)?;
        let is_new = !head.as_ref().is_some_and(|head| head.live);
        match &set.value {
            Value::Sealed(sealed) => self.check_sealed(&set.address, head.as_ref(), sealed)?,
            // The caller probably forgot that the entry is a secret. Storing the value in plaintext
            // would expose it to all readers.
            Value::Json(_) if !set.declassify && head.as_ref().is_some_and(|head| head.secret) => {
                return Err(Rejection::EntryIsSecret.into());
            }
            Value::Json(json) if is_new && !set.declassify && json.is_string() => {
                if self.meta.supports(Feature::Effects)
                    && effects::inherits_secret(&*self.store, &set.address, &[].into())?
                {
                    return Err(Rejection::EntryIsSecret.into());
                }
            }
            Value::Json(_) => {}
        }
        let content = Content {
            value: Some(set.value.clone()),
            details: set.details.clone(),
            comment: set.comment.clone(),
            rollout_users: set.rollout_users.clone(),
            rollout_guarded: set.rollout_guarded,
            attachment: set.attachment.clone(),
        };
        Ok((self.write(&set.address, head, content)?, is_new))
    }

    pub(crate) fn delete(&mut self, delete: &Delete) -> QueryResult<Arc<Entry>> {
        let head = query::live_head(&*self.store, &delete.address)?.ok_or(Rejection::NotFound)?;
        Rejection::check_version(head.current_version(), delete.expected_version)?;
        let content = Content { comment: delete.comment.clone(), ..Content::default() };
        self.write(&delete.address, Some(head), content)
    }

    pub(crate) fn rollback(&mut self, rollback: &Rollback) -> QueryResult<Arc<Entry>> {
        let head = query::head(&*self.store, &rollback.address)?.ok_or(Rejection::NotFound)?;
        Rejection::check_version(head.current_version(), rollback.expected_version)?;
        let history_limit = self.meta.history_limit;
        let old =
            query::shown_version(&*self.store, &rollback.address, rollback.version, history_limit)?;
        self.check_schema(&rollback.address)?;
        if old.deleted() || old.is_erased {
            let why = if old.is_erased { "was erased" } else { "is a deletion" };
            let reason =
                format!("cannot roll back to version {} because it {why}", rollback.version);
            return Err(Rejection::from(InvalidArgument::new("version", reason)).into());
        }
        let value = match (old.value, &rollback.resealed) {
            (Some(Value::Sealed(_)), Some(sealed)) => {
                self.check_sealed(&rollback.address, Some(&head), sealed)?;
                Some(Value::Sealed(sealed.clone()))
            }
            (Some(Value::Sealed(_)), None) => {
                let version = self.next_version(&rollback.address, Some(&head))?;
                return Err(Rejection::NeedsReseal { version }.into());
            }
            (value, _) => value,
        };
        let comment = match rollback.comment.as_str() {
            // Do not reword: this comment is stored and must be identical across releases.
            "" => format!("rollback to version {}", rollback.version),
            comment => comment.to_owned(),
        };
        let content = Content { value, details: old.details, comment, ..Content::default() };
        self.write(&rollback.address, Some(head), content)
    }

    /// Checks that the value was validated against the current schema. The validation itself runs
    /// in the server when the request arrives.
    fn check_schema(&self, address: &Address) -> QueryResult<()> {
        // Fast path: this runs on every write, and most stores have no schemas.
        if self.meta.schemas == 0 || self.lifecycles.keeps_value() {
            return Ok(());
        }
        let Address { namespace, key, .. } = address;
        let Some(schema) = schemas::governing(&*self.store, namespace, key)? else {
            return Ok(());
        };
        let compare = |checked: &CheckedSchema| {
            (&checked.namespace, &checked.key).cmp(&(&schema.namespace, &schema.key))
        };
        let checked_schema =
            self.checked.binary_search_by(compare).ok().and_then(|at| self.checked.get(at));
        if checked_schema.is_some_and(|checked| checked.version == schema.version) {
            return Ok(());
        }
        Err(Rejection::SchemaChanged {
            namespace: schema.namespace.as_str().into(),
            key: schema.key.as_str().into(),
            version: schema.version,
        }
        .into())
    }

    /// Checks that a secret will be decryptable: it must be bound to the next version, and its data
    /// key must be current.
    fn check_sealed(
        &self,
        address: &Address,
        head: Option<&Head>,
        sealed: &Sealed,
    ) -> QueryResult<()> {
        let version = self.next_version(address, head)?;
        if sealed.version != version {
            return Err(Rejection::SealedForOther { version }.into());
        }
        key_ring::check_current_key(&*self.store, &self.meta, address, sealed)
    }

    /// Returns the entry's next version. Versions are never reused, even after the entry is purged.
    fn next_version(&self, address: &Address, head: Option<&Head>) -> Result<u64, StoreError> {
        let latest = match head {
            Some(head) => head.latest_version,
            None => Deletions::load(&*self.store, address)?.purged_version,
        };
        Ok(self.meta.version_after(latest))
    }

    fn write(
        &mut self,
        address: &Address,
        head: Option<Head>,
        content: Content,
    ) -> QueryResult<Arc<Entry>> {
        let is_bypass =
            self.guard.check(&*self.store, &self.meta, address, content.value.as_ref())?;
        let review = self.review(address, is_bypass);
        let was_live = head.as_ref().is_some_and(|head| head.live);
        let version = self.next_version(address, head.as_ref())?;
        let write = Write {
            address,
            value: content.value.as_ref(),
            version,
            revision: self.revision,
            users: &content.rollout_users,
            is_guarded: content.rollout_guarded,
            review: review.as_deref(),
        };
        let rollout = self.lifecycles.of(self.store, &write)?.map(Box::new);
        if let Some(position) = head.as_ref().and_then(|head| head.queue_position) {
            deleted::revive(self.store, &mut self.meta, address, position)?;
        }
        let oldest_version = match &head {
            Some(head) => head.oldest_version,
            None if version > 1 => version,
            None => 0,
        };
        let had_secrets = head.as_ref().is_some_and(|head| head.had_secrets);
        let mut undos = head.as_ref().map(|head| head.undos.clone()).unwrap_or_default();
        if self.origin == ValueOrigin::Undo {
            if undos.len() == Head::UNDOS_KEPT {
                undos.remove(0);
            }
            undos.push(version);
        }
        let (after, mut gaps) =
            head.as_ref().map(|head| (head.latest_version, head.gaps.clone())).unwrap_or_default();
        if after < self.meta.version_floor() {
            gaps.push(Gap { after, length: version - after - 1 });
        }
        let now_ms = self.meta.last_time_ms;
        let (created_at_ms, created_by) = match head {
            Some(head) if head.live => (head.created_at_ms, head.created_by),
            // A proposed rollout belongs to its author, not to the last approver.
            _ if rollout.is_some()
                && let Some(author) = self.guard.author() =>
            {
                (now_ms, author.to_owned())
            }
            Some(_) | None => (now_ms, self.actor.to_owned()),
        };
        let entry = Arc::new(Entry {
            address: address.clone(),
            version,
            revision: self.revision,
            value: content.value,
            created_at_ms,
            created_by,
            updated_at_ms: now_ms,
            updated_by: self.actor.to_owned(),
            details: content.details,
            comment: content.comment,
            rollout,
            review,
            is_erased: false,
            origin: self.origin,
            attachment: content.attachment,
        });
        self.store_entry(&entry, oldest_version, had_secrets, gaps, undos)?;
        self.update_counts(address, was_live, !entry.deleted())?;
        self.changes.push(Change::of(Arc::clone(&entry)));
        Ok(entry)
    }

    /// Returns the approval or bypass that allows a write.
    fn review(&self, address: &Address, is_bypass: bool) -> Option<Box<Review>> {
        if !self.meta.supports(Feature::Reviews) {
            return None;
        }
        // No one reviews a timed promotion. It was allowed when its rollout started.
        if self.guard.is_scheduled() {
            return self.lifecycles.promoted_review(address);
        }
        self.guard.review(is_bypass).map(Box::new)
    }

    fn store_entry(
        &mut self,
        entry: &Entry,
        oldest_version: u64,
        had_secrets: bool,
        gaps: Vec<Gap>,
        undos: Vec<u64>,
    ) -> Result<(), StoreError> {
        let secret = entry.value.as_ref().and_then(Value::sealed);
        if let Some(sealed) = secret {
            key_ring::link(self.store, &entry.address, sealed);
        }
        let head = Head {
            latest_version: entry.version,
            live: !entry.deleted(),
            created_at_ms: entry.created_at_ms,
            created_by: entry.created_by.clone(),
            oldest_version,
            secret: secret.is_some(),
            had_secrets: had_secrets || secret.is_some(),
            gaps,
            undos,
            queue_position: None,
        };
        let record = Version::of(entry).to_bytes();
        // The limit on operations per transaction is far below `u32::MAX`.
        let sequence = u32::try_from(self.changes.len()).unwrap_or(u32::MAX);
        change_log::append(self.store, &mut self.meta, entry, &head, sequence, record.len())?;
        self.store.put(keys::version(&entry.address, entry.version), record);
        self.store.put(keys::head(&entry.address), head.to_bytes());
        Ok(())
    }

    /// Updates the entry counters after a create or delete. Empty namespaces are removed from the
    /// namespace list.
    fn update_counts(
        &mut self,
        address: &Address,
        was_live: bool,
        is_live: bool,
    ) -> Result<(), StoreError> {
        if was_live == is_live {
            return Ok(());
        }
        let adjust =
            |count: &mut u64| *count = if is_live { *count + 1 } else { count.saturating_sub(1) };
        environments::adjust_count(self.store, &mut self.meta, address.environment, adjust)?;

        let key = keys::namespace(&address.namespace);
        let mut entries = query::counts(&*self.store, &address.namespace)?;
        adjust(entries.entry(address.environment).or_default());
        if entries.values().all(|count| *count == 0) {
            self.store.delete(key);
        } else {
            self.store.put(key, NamespaceCount::new(&entries).to_bytes());
        }
        Ok(())
    }
}
