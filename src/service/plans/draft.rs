//! Turns an intent into a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use llm_config_domain::effects::{Point, Within, Write, Written, version_at};
use llm_config_domain::{
    Action, Address, Compare, Delete, Entry, Environment, Key, Namespace, Need, Operation, Set,
    Txn, TxnOp, Value, ValueOrigin, limits, query,
};
use llm_config_replica::View;
use llm_config_values::json::same_text;

use super::notices::{self, Finding, Notice, NoticeKind};
use super::requests::{Intent, WriteOptions};
use super::{can_read, promote, revert, rollback, stale};
use crate::approvals::advisory;
use crate::approvals::stored::{Change, ChangeState};
use crate::error::{Result, ServiceError};
use crate::proposals::ImportScope;
use crate::request::{ReadOptions, environment};
use crate::secrets::operations::Choices;
use crate::write::requests::{CompareRequest, TxnOpRequest, choices, each, txn_op};
use crate::{Context, Service};

#[derive(Default)]
pub(super) struct Draft {
    /// A restored secret is still encrypted for its old version.
    pub(super) txn: Txn,
    pub(super) choices: Choices,
    /// The comment for operations that have none.
    pub(super) comment: String,
    /// The permissions for applying the transaction directly.
    pub(super) needs: Vec<Need>,
    /// The permissions for the inherited entries that the draft copies or mentions.
    pub(super) reads: Vec<Need>,
    /// The notices that a reviewer couldn't derive from the operations, so a proposal stores them.
    pub(super) notices: Vec<Notice>,
    pub(super) origin: ValueOrigin,
    /// The source environment of a new promotion.
    pub(super) promoted_from: Option<Environment>,
    /// The keys whose values the plan chose, each with a command that writes the value on purpose.
    pub(super) chosen: BTreeMap<Key, String>,
    /// Whether the caller has a way to accept a conflict.
    pub(super) allows_conflicts: bool,
    /// The version that a rollback writes again.
    pub(super) restored_version: Option<u64>,
    pub(super) options: WriteOptions,
    pub(super) unchanged: u64,
    pub(super) import: Option<ImportScope>,
    /// The state that the change is compared with, if it is a past change.
    pub(super) earlier: Option<Point>,
    /// The versions that a past revision wrote.
    pub(super) written: Vec<Arc<Entry>>,
}

/// Builds a draft in the same view that its effects are computed in.
type Drafter = Box<dyn FnOnce(&View) -> Result<Draft> + Send>;

impl Draft {
    /// Creates a draft for a transaction whose secrets are already encrypted.
    fn of(txn: Txn) -> Self {
        let needs = advisory::needs(&Operation::Txn(txn.clone()));
        let choices = txn.success.iter().filter_map(|op| Some(Some(op.write()?.1?.is_secret())));
        Self { choices: choices.collect(), needs, txn, ..Self::default() }
    }

    /// Returns the entries whose new values a proposal can contain as secrets. `is_secret` has an
    /// item for each set.
    pub(super) fn new_secrets(&self, is_secret: &[bool]) -> Vec<&Address> {
        let mut addresses = Vec::new();
        for ((set, choice), is_secret) in self.sets().zip(&self.choices).zip(is_secret) {
            // A file has no way to mark its secrets.
            let is_marked = *choice == Some(true) || *is_secret && self.options.import.is_some();
            let is_restored = set.value.is_secret();
            if is_marked && !is_restored {
                addresses.push(&set.address);
            }
        }
        addresses
    }

    pub(super) fn sets(&self) -> impl Iterator<Item = &Set> {
        self.txn.success.iter().filter_map(|op| match op {
            TxnOp::Set(set) => Some(set),
            TxnOp::Delete(_) | TxnOp::Get(_) => None,
        })
    }

    pub(super) fn compares_secrets(&self) -> bool {
        self.options.compare_secrets || self.options.import.is_some()
    }

    pub(super) fn parse(mut ops: Vec<TxnOpRequest>, compare: Vec<CompareRequest>) -> Result<Self> {
        if ops.len().max(compare.len()) > limits::TXN_OPS_MAX {
            let reason = format!("must have at most {} items", limits::TXN_OPS_MAX);
            return Err(ServiceError::invalid("operations", reason));
        }
        ops.retain(|op| !matches!(op, TxnOpRequest::Get(_)));
        let choices = choices(&ops);
        let compare = each("compare", compare, |CompareRequest { target, version }| {
            Ok(Compare { address: target.parse()?, version })
        })?;
        let txn = Txn { compare, success: each("operations", ops, txn_op)?, ..Txn::default() };
        Ok(Self { choices, ..Self::of(txn) })
    }

    /// Adds an operation that writes the value and details of `source` to `address`, or deletes the
    /// entry. The operation requires `action`.
    pub(super) fn copy(&mut self, action: Action, address: &Address, source: Option<&Entry>) {
        self.needs.push(Need::at(action, address));
        self.needs.extend(self.needs.last().and_then(advisory::extra_need));
        let address = address.clone();
        self.txn.success.push(match source {
            Some(Entry { value: Some(value), details, .. }) => {
                self.choices.push(Some(value.is_secret()));
                let details = details.clone();
                let declassify = !value.is_secret();
                TxnOp::Set(Set { details, declassify, ..Set::new(address, value.clone()) })
            }
            _ => TxnOp::Delete(Delete { address, expected_version: None, comment: String::new() }),
        });
    }

    pub(super) fn note(&mut self, kind: NoticeKind, address: &Address, message: impl Into<String>) {
        self.notices.push(kind.at(address, message));
    }

    /// Adds a notice, unless its key has one about the same topic. A proposal already has its author's.
    pub(super) fn note_once(&mut self, notices: Vec<Notice>) {
        let mut known = BTreeSet::from_iter(self.notices.iter().map(Notice::subject));
        self.notices.extend(notices.into_iter().filter(|notice| known.insert(notice.subject())));
    }

    /// Adds each finding, unless a notice about the same key and topic already mentions it. That notice
    /// can come from a promotion's conflict, a proposal's author or another environment.
    pub(super) fn note_each(&mut self, findings: Vec<Finding>) {
        if findings.is_empty() {
            return;
        }
        let mut texts = BTreeMap::<_, String>::new();
        for notice in &self.notices {
            texts.entry(notice.subject()).or_default().push_str(&notice.message);
        }
        for Finding { notice, phrase } in findings {
            let text = texts.entry(notice.subject()).or_default();
            if !text.contains(&phrase) {
                text.push_str(&notice.message);
                self.notices.push(notice);
            }
        }
    }

    pub(super) fn add_comment(&mut self, requested: &str) {
        for op in &mut self.txn.success {
            if let TxnOp::Set(Set { comment, .. }) | TxnOp::Delete(Delete { comment, .. }) = op
                && comment.is_empty()
            {
                comment.push_str(if requested.is_empty() { &self.comment } else { requested });
            }
        }
    }

    /// Makes each operation conditional on the version that the plan shows.
    pub(super) fn expect_versions(&mut self, writes: &[Write]) {
        for (op, write) in self.txn.success.iter_mut().zip(writes) {
            if let TxnOp::Set(Set { expected_version, .. })
            | TxnOp::Delete(Delete { expected_version, .. }) = op
            {
                expected_version.get_or_insert(write.before.as_ref().map_or(0, |old| old.version));
            }
        }
    }

    /// Adds the details that the state machine doesn't report.
    pub(super) fn explain(&self, view: &View, error: ServiceError) -> ServiceError {
        let is_missing = |op: &&TxnOp| {
            matches!(op, TxnOp::Delete(_)) && query::current_version(view, op.address()) == Ok(0)
        };
        match (error, self.txn.success.as_slice()) {
            (ServiceError::NotFound { revision, .. }, ops)
                if let Some(op) = ops.iter().find(is_missing) =>
            {
                ServiceError::NotFound {
                    what: format!("entry {} not found", op.address()),
                    revision,
                }
            }
            (error, [TxnOp::Set(set)]) => error.expecting(set.expected_version),
            (error, [TxnOp::Delete(delete)]) => error.expecting(delete.expected_version),
            (error, _) => error,
        }
    }
}

/// Returns whether two entries have the same value and details.
pub(super) fn is_same(one: Option<&Entry>, other: Option<&Entry>) -> bool {
    let has_same_details = one.map(|entry| &entry.details) == other.map(|entry| &entry.details);
    has_same_details && has_same_value(one, other)
}

/// Secrets are never decrypted, so a secret only equals itself, as does an erased value.
pub(super) fn has_same_value(one: Option<&Entry>, other: Option<&Entry>) -> bool {
    let (Some(one), Some(other)) = (one, other) else { return one.is_none() && other.is_none() };
    if one.is_erased || other.is_erased {
        return one == other;
    }
    match plaintext(one).zip(plaintext(other)) {
        Some((one, other)) => same_text(one, other),
        None => one.value == other.value,
    }
}

/// Returns an entry's value as JSON, unless it is a secret or a deletion.
pub(super) fn plaintext(entry: &Entry) -> Option<&str> {
    entry.value.as_ref().and_then(Value::json).map(|json| json.as_str())
}

impl Service {
    /// Checks that the caller is allowed to plan the intent, and does the work that has to wait.
    pub(super) async fn drafter(&self, context: &Context, intent: &Intent) -> Result<Drafter> {
        let permissions = self.rights(context)?;
        let scope = async |namespace: &str, name: &str| {
            let scope = Namespace::parse(namespace)?.any_key(environment(name)?);
            self.authorize(context, &[Need::at(Action::Read, &scope)]).await.map(|()| scope)
        };
        let draft = match intent.clone() {
            Intent::Write { operations, compare, import_scope, options } => {
                let draft =
                    Draft { import: import_scope, options, ..Draft::parse(operations, compare)? };
                if let Some(import) = &draft.import {
                    scope(&import.namespace, &import.environment).await?;
                    import.check(&draft.txn)?;
                }
                if options.import.is_some() {
                    // Skipping an unchanged value discloses that value.
                    let reads =
                        draft.txn.success.iter().map(|op| Need::at(Action::Read, op.address()));
                    self.authorize(context, &Vec::from_iter(reads)).await?;
                }
                self.authorize_preview(context, &draft.needs).await?;
                draft
            }
            Intent::Rollback { target, version, expected_version } => {
                let address = target.parse()?;
                self.authorize_preview(context, &[Need::at(Action::Rollback, &address)]).await?;
                return Ok(Box::new(move |view| {
                    rollback::draft(view, &permissions, &address, version, expected_version)
                }));
            }
            Intent::Promote(promotion) => {
                promotion.check()?;
                let from = scope(&promotion.namespace, &promotion.from).await?.environment;
                let to = scope(&promotion.namespace, &promotion.to).await?;
                return Ok(Box::new(move |view| promote::draft(view, &promotion, from, &to)));
            }
            Intent::Revert { revision, namespace, filter } => {
                return Ok(Box::new(move |view| {
                    revert::revision(view, &permissions, revision, &namespace, &filter)
                }));
            }
            Intent::RevertTo { namespace, environment, point, filter, restore_rotated } => {
                let scope = scope(&namespace, &environment).await?;
                let now_ms = self.now_ms();
                return Ok(Box::new(move |view| {
                    revert::to(view, &permissions, &scope, point, &filter, restore_rotated, now_ms)
                }));
            }
            Intent::Revision(revision) | Intent::RevisionWithSecrets(revision) => {
                let compare_secrets = matches!(intent, Intent::RevisionWithSecrets(_));
                return Ok(Box::new(move |view| {
                    let Written { versions: written, missing } =
                        revert::written_at(view, revision, Within::Readable(&permissions))?;
                    let notices = Vec::from_iter(revert::missing_notice(revision, &missing));
                    let earlier = Some(Point::Revision(revision - 1));
                    let origin = written.first().map(|entry| entry.origin).unwrap_or_default();
                    let options = WriteOptions { compare_secrets, import: None };
                    Ok(Draft { written, earlier, origin, options, notices, ..Draft::default() })
                }));
            }
            Intent::Proposal(target) | Intent::Approval(target) => {
                let change = self.get_change(context, &target, &ReadOptions::default()).await?;
                if matches!(intent, Intent::Approval(_)) {
                    self.check_approval(context, change.clone()).await?;
                }
                let mut draft = self.proposal_draft(context, &change).await?;
                let can_be_approved = draft.earlier.is_none();
                if can_be_approved && let Some(from) = &change.proposal.plan.promoted_from {
                    let from = Environment::parse(from)?;
                    return Ok(Box::new(move |view| {
                        draft.notices.extend(stale::notices(view, &permissions, &draft.txn, from)?);
                        Ok(draft)
                    }));
                }
                draft
            }
            Intent::StartRollout(request) => {
                scope(&request.target.namespace, &request.target.environment).await?;
                Draft::of(self.start_txn(&request)?)
            }
            Intent::UpdateRollout(action, request) => {
                let stable = request.target.parse()?;
                let needs = action.permissions().iter().map(|action| Need::at(*action, &stable));
                self.authorize_preview(context, &Vec::from_iter(needs)).await?;
                Draft::of(self.update_txn(context, action, &request).await?)
            }
        };
        Ok(Box::new(|_| Ok(draft)))
    }

    /// Accepts `read` in place of each permission.
    async fn authorize_preview(&self, context: &Context, needs: &[Need]) -> Result<()> {
        let permissions = self.rights(context)?;
        let mut needs = needs.to_vec();
        needs.retain(|need| !need.address().is_some_and(|at| can_read(&permissions, &at)));
        self.authorize(context, &needs).await
    }

    async fn proposal_draft(&self, context: &Context, change: &Change) -> Result<Draft> {
        let mut draft = Draft::of(change.transaction(|edit| edit.comment.clone())?);
        draft.origin = change.proposal.origin();
        draft.notices = notices::from_stored(change, &*self.rights(context)?)?;
        let Entry { address, revision, created_at_ms, .. } = &change.entry;
        draft.earlier = match change.state() {
            ChangeState::Waits if change.outdated.is_empty() => None,
            ChangeState::Done => Some(Point::Revision(revision - 1)),
            // Show what the author saw.
            ChangeState::Waits | ChangeState::Declined => {
                let created = Point::Time(*created_at_ms);
                let first = version_at(&self.replica().view(), address, created).ok().flatten();
                Some(first.map_or(created, |first| Point::Revision(first.revision)))
            }
        };
        for (key, _) in &change.outdated {
            let message = if change.sets_secret(key) {
                "has changed since the proposal was created, or has a new schema or data key"
            } else {
                "has changed since the proposal was created"
            };
            draft.note(NoticeKind::Error, &change.address(key)?, message);
        }
        for found in self.overrides_of(context, change).await? {
            draft.note(NoticeKind::Warning, &change.address(found.key.as_str())?, found.warning());
        }
        Ok(draft)
    }
}
