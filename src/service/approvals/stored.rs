//! The stored form of a proposal, and the evaluation of its current state.
//!
//! A proposal is stored as the entry `ID` in `NAMESPACE/.changes`, in its target environment. Each
//! approval writes a new version, and the final decision deletes the entry. Proposals therefore get
//! history, auditing, watches and backups like any other entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use llm_config_domain::effects::rollouts_over;
use llm_config_domain::rollouts::{lifecycle, rollout};
use llm_config_domain::{
    Action, Address, Approvals, Compare, Delete, Details, Entry, Environment, JsonValue, Key,
    Namespace, Overlay, Reader, Set, Step, Txn, TxnOp, Value, ValueOrigin, limits, query,
};
use llm_config_values::json::{MASK, RawValue};
use llm_config_values::rollout::{Rollout, target_key};
use serde::{Deserialize, Serialize};

use super::author_plan::AuthorPlan;
use super::people::{Approval, Person};
use super::requirements::Requirements;
use super::secret::ProposedSecret;
use crate::access::Caller;
use crate::core::simulate;
use crate::error::{Result, ServiceError};
use crate::history::wrote;

/// The comment prefix on the deletion of an applied proposal. The state of a stored proposal is
/// derived from it, so it must not change.
pub(crate) const APPROVED: &str = "approved by ";

/// The value stored in a proposal entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Proposal {
    pub comment: String,
    pub operations: Vec<Edit>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub compare: Vec<Condition>,
    pub by: Person,
    pub approvals: Vec<Approval>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) purpose: Option<Purpose>,
    #[serde(default, skip_serializing_if = "AuthorPlan::is_empty")]
    pub(crate) plan: AuthorPlan,
    /// The rest of `plan`, which is stored beside the value.
    #[serde(skip)]
    pub(crate) attachment: Option<Arc<str>>,
    /// Whether some of the values were erased.
    #[serde(skip)]
    pub(crate) is_erased: bool,
}

/// The kind of plan that a proposal came from, if that changes how it is handled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Purpose {
    /// A rollback or a revert, whose values must reach every user.
    Restore,
    /// An import, with the first keys of its file.
    Import(Vec<String>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Edit {
    op: EditKind,
    pub key: String,
    /// The new value, or `None` for a delete.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub comment: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollout_users: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollout_guarded: bool,
    pub expected_version: u64,
    /// The revision of the inherited value that this edit overrides or exposes, or 0 if there is
    /// none.
    #[serde(default)]
    inherited: u64,
    /// The encrypted value. If it is set, `value` is the mask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<ProposedSecret>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum EditKind {
    Set,
    Delete,
}

/// Deserializes JSON `null` as a value rather than as `None`.
fn present<'de, D: serde::Deserializer<'de>>(text: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(text).map(Some)
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Condition {
    pub key: String,
    pub version: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeState {
    Waits,
    Done,
    Declined,
}

/// A proposal, evaluated against the current state.
#[derive(Debug, Clone)]
pub struct Change {
    /// The namespace that the proposal modifies.
    pub namespace: Namespace,
    /// The latest version of the proposal entry. This is a tombstone once the proposal is closed.
    pub entry: Entry,
    pub proposal: Proposal,
    pub waits_for: Vec<String>,
    /// The approvals that count, while the proposal is pending.
    pub(crate) received: Approvals,
    /// The protected environments that a pending proposal changes.
    pub(crate) protected: Vec<Environment>,
    /// Keys that are no longer at the expected version, along with their current versions.
    pub outdated: Vec<(String, u64)>,
    state: ChangeState,
}

impl ChangeState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waits => "waits",
            Self::Done => "done",
            Self::Declined => "declined",
        }
    }
}

impl Edit {
    /// Creates an edit from an operation on the entry at `version`.
    pub(crate) fn new<R: Reader + ?Sized>(state: &R, op: &TxnOp, version: u64) -> Result<Self> {
        let edit = Self::of(op, version)
            .ok_or_else(|| ServiceError::internal("operation is not a set or delete"))?;
        let sealed = op.write().and_then(|(_, value)| value?.sealed());
        let secret = sealed.map(|sealed| ProposedSecret::new(state, op.address(), sealed));
        let inherited = edit.inherited_now(state, op.address())?;
        Ok(Self { inherited, secret: secret.transpose()?, ..edit })
    }

    /// Returns the number of bytes that an operation needs in a proposal, at least.
    pub(crate) fn minimum_size(op: &TxnOp) -> usize {
        serde_json::to_vec(&Self::of(op, 0)).map_or(0, |json| json.len())
    }

    pub fn is_secret(&self) -> bool {
        self.secret.is_some()
    }

    fn of(op: &TxnOp, expected_version: u64) -> Option<Self> {
        let key = op.address().key.to_string();
        let rollout_users =
            if let TxnOp::Set(set) = op { set.rollout_users.clone() } else { Vec::new() };
        let rollout_guarded = matches!(op, TxnOp::Set(set) if set.rollout_guarded);
        let (op, value, Details { description, tags }, comment) = match op.clone() {
            TxnOp::Set(set) => {
                let json = set.value.json().map_or(MASK, JsonValue::as_str);
                let value = RawValue::from_string(json.to_owned()).ok()?;
                (EditKind::Set, Some(value), set.details, set.comment)
            }
            TxnOp::Delete(delete) => (EditKind::Delete, None, Details::default(), delete.comment),
            TxnOp::Get(_) => return None,
        };
        Some(Self {
            rollout_users,
            rollout_guarded,
            op,
            key,
            value,
            description,
            tags,
            comment,
            expected_version,
            inherited: 0,
            secret: None,
        })
    }

    /// Returns the revision of the inherited value that this edit affects. `address` provides the
    /// proposal's namespace and environment.
    fn inherited_now<R: Reader + ?Sized>(&self, state: &R, address: &Address) -> Result<u64> {
        let (key, version) = self.rollout().unwrap_or((&self.key, self.expected_version));
        // Replacing an existing override neither hides nor exposes an inherited value.
        if version != 0 && self.value.is_some() {
            return Ok(0);
        }
        let Some(next) = address.environment.parent() else { return Ok(0) };
        let entry = query::resolve_entry(state, &address.namespace, &Key::parse(key)?, next)?;
        Ok(entry.map_or(0, |entry| entry.revision))
    }

    /// If this edit deletes a rollout that has only advanced since it was proposed, returns the
    /// rollout's current version.
    fn later_step<R: Reader + ?Sized>(&self, state: &R, address: &Address) -> Result<Option<u64>> {
        if self.value.is_some() || target_key(&self.key).is_none() {
            return Ok(None);
        }
        let plan = |entry: &Entry| {
            let plan = Rollout { share: 0.into(), ..rollout(entry)? };
            Some((entry.created_at_ms, serde_json::to_vec(&plan).ok()?))
        };
        let proposed = query::get_version(state, address, self.expected_version).ok();
        let proposed = proposed.as_ref().and_then(plan);
        let current = query::get(state, address)?;
        Ok(current
            .filter(|current| proposed.is_some() && plan(current) == proposed)
            .map(|current| current.version))
    }

    /// If this edit writes a rollout, returns the key of the stable entry and the version that the
    /// rollout starts from.
    fn rollout(&self) -> Option<(&str, u64)> {
        let (key, rollout) = Rollout::of(&self.key, self.value.as_ref()?.get().as_bytes())?;
        Some((key, rollout.from))
    }
}

impl Proposal {
    /// Parses a proposal. Returns `None` if the value is not a proposal.
    pub(crate) fn read(value: &JsonValue) -> Option<Self> {
        serde_json::from_str(value.as_str()).ok()
    }

    /// Returns the origin of the versions that the proposal writes.
    pub(crate) fn origin(&self) -> ValueOrigin {
        if self.purpose == Some(Purpose::Restore) {
            ValueOrigin::Undo
        } else if self.plan.promoted_from.is_some() {
            ValueOrigin::Promotion
        } else {
            ValueOrigin::Edit
        }
    }

    /// Returns the names of the approvers whose approvals haven't lapsed.
    pub(crate) fn approvers(&self) -> impl Iterator<Item = &str> {
        let approvals = self.approvals.iter().filter(|approval| !approval.lapsed);
        approvals.map(|approval| approval.by.name.as_str())
    }

    /// Returns whether `entry` contains the same proposal, ignoring approvals.
    pub(crate) fn is_in(&self, entry: &Entry) -> bool {
        let content = |proposal: &Self| {
            serde_json::to_vec(&(&proposal.comment, &proposal.operations, &proposal.compare)).ok()
        };
        let stored = entry.value.as_ref().and_then(Value::json).and_then(Self::read);
        stored.is_some_and(|stored| {
            stored.comment == self.comment
                && stored.purpose == self.purpose
                && content(&stored) == content(self)
        })
    }

    /// Returns the write that stores the proposal at `address`.
    pub(crate) fn to_set(&self, address: Address) -> Result<Set> {
        let value = self.to_value(limits::VALUE_BYTES_MAX)?;
        Ok(Set { attachment: self.attachment.clone(), ..Set::new(address, value) })
    }

    pub(crate) fn to_value(&self, bytes_max: usize) -> Result<JsonValue> {
        let text =
            serde_json::to_vec(self).map_err(|error| ServiceError::internal(error.to_string()))?;
        if text.len() > bytes_max {
            return Err(ServiceError::too_large("operations", bytes_max));
        }
        Ok(JsonValue::parse(&text)?)
    }
}

impl Change {
    /// Loads the pending or closed proposal at an address in a `.changes` namespace.
    pub(crate) fn find<R: Reader + ?Sized>(
        state: &R,
        address: &Address,
        now_ms: u64,
    ) -> Result<Option<Self>> {
        let Some(mut change) = Self::find_uncounted(state, address)? else { return Ok(None) };
        change.count_approvals(state, now_ms)?;
        Ok(Some(change))
    }

    /// Like [`Self::find`], but doesn't count approvals. The result must not be used to decide the
    /// proposal, because `waits_for`, `received` and `protected` are empty.
    pub(crate) fn find_uncounted<R: Reader + ?Sized>(
        state: &R,
        address: &Address,
    ) -> Result<Option<Self>> {
        let versions = match query::history(state, address, None, 2) {
            Ok(page) => page.items,
            Err(query::QueryError::Rejected(_)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let proposal = versions.iter().find(|version| !version.deleted()).and_then(|version| {
            let proposal = Proposal::read(version.value.as_ref()?.json()?)?;
            let attachment = version.attachment.clone();
            Some(Proposal { attachment, is_erased: version.is_erased, ..proposal })
        });
        match proposal.zip(versions.into_iter().next()) {
            Some((proposal, entry)) => Self::uncounted(state, entry, proposal).map(Some),
            None => Ok(None),
        }
    }

    /// Determines the state of a proposal, its outdated keys and the approvals that it still needs.
    pub(crate) fn evaluate<R: Reader + ?Sized>(
        state: &R,
        entry: Entry,
        proposal: Proposal,
        now_ms: u64,
    ) -> Result<Self> {
        let mut change = Self::uncounted(state, entry, proposal)?;
        change.count_approvals(state, now_ms)?;
        Ok(change)
    }

    fn count_approvals<R: Reader + ?Sized>(&mut self, state: &R, now_ms: u64) -> Result<()> {
        // Later changes to policies and permissions don't affect a closed proposal.
        if self.entry.deleted() {
            return Ok(());
        }
        let requirements = Requirements::of(state, &self.namespace, self.environment())?;
        requirements.review(state, self, now_ms)
    }

    fn uncounted<R: Reader + ?Sized>(state: &R, entry: Entry, proposal: Proposal) -> Result<Self> {
        let namespace = entry.address.namespace.proposal_target();
        let namespace =
            namespace.ok_or_else(|| ServiceError::internal("entry is not a proposal"))?;
        let mut change = Self {
            namespace,
            entry,
            proposal,
            waits_for: Vec::new(),
            received: Approvals::default(),
            protected: Vec::new(),
            outdated: Vec::new(),
            state: ChangeState::Waits,
        };
        if change.entry.deleted() {
            change.state =
                if change.was_applied(state)? { ChangeState::Done } else { ChangeState::Declined };
            return Ok(change);
        }
        let paused = change.paused_promotions(state)?;
        for index in 0..change.proposal.operations.len() {
            let edit = &change.proposal.operations[index];
            if !paused.contains(&edit.key)
                && let Some(version) = edit.later_step(state, &change.address(&edit.key)?)?
            {
                change.proposal.operations[index].expected_version = version;
            }
        }
        change.outdated = change.outdated_keys(state)?.into_iter().collect();
        Ok(change)
    }

    /// Returns whether the revision that deleted the proposal also applied its operations. Before
    /// format 7, only the entries' histories show that. Users can delete a proposal with any comment,
    /// so the comment is the last resort.
    fn was_applied<R: Reader + ?Sized>(&self, state: &R) -> Result<bool> {
        if self.entry.review.as_ref().is_some_and(|review| review.proposal == self.id()) {
            return Ok(true);
        }
        let has_approval_comment = self.entry.comment.starts_with(APPROVED);
        // An erased proposal has no values to compare with the histories.
        if self.proposal.is_erased {
            return Ok(has_approval_comment);
        }
        for edit in &self.proposal.operations {
            let value = edit.value.as_deref().map(RawValue::get);
            if let Some(applied) =
                wrote(state, self.entry.revision, &self.address(&edit.key)?, value)?
            {
                return Ok(applied);
            }
        }
        Ok(has_approval_comment)
    }

    /// Returns the entries that have changed since the proposal was created, along with their
    /// current versions.
    fn outdated_keys<R: Reader + ?Sized>(&self, state: &R) -> Result<BTreeMap<String, u64>> {
        let mut outdated_keys = BTreeMap::new();
        let mut check = |key: &str, expected: u64, is_outdated: bool| {
            let current = query::current_version(state, &self.address(key)?)?;
            if current != expected || is_outdated {
                outdated_keys.insert(key.to_owned(), current);
            }
            Ok::<_, ServiceError>(())
        };
        for edit in &self.proposal.operations {
            let inherited = edit.inherited_now(state, &self.address(&edit.key)?)?;
            let (key, version) = edit.rollout().unwrap_or((&edit.key, edit.expected_version));
            check(key, version, inherited != edit.inherited)?;
            let address = self.address(&edit.key)?;
            let is_unsafe = match &edit.secret {
                Some(secret) => secret.is_outdated(state, &address)?,
                // A secret that was created and deleted in the meantime leaves the version at 0.
                None => edit.value.is_some() && query::is_secret(state, &address)?,
            };
            check(&edit.key, edit.expected_version, is_unsafe || self.is_hidden(state, edit)?)?;
        }
        self.proposal
            .compare
            .iter()
            .try_for_each(|condition| check(&condition.key, condition.version, false))?;
        Ok(outdated_keys)
    }

    /// Returns whether a rollout that started after the proposal would hide a restored value.
    fn is_hidden<R: Reader + ?Sized>(&self, state: &R, edit: &Edit) -> Result<bool> {
        let is_aborted = |Entry { address, .. }: &Entry| {
            address.environment == self.environment()
                && self.proposal.operations.iter().any(|edit| edit.key == address.key.as_str())
        };
        Ok(self.proposal.purpose == Some(Purpose::Restore)
            && !rollouts_over(state, &self.address(&edit.key)?)?.iter().all(is_aborted))
    }

    /// Returns the keys of the rollouts that this proposal promotes and that are paused. A pause
    /// outdates the promotion, although a step does not.
    fn paused_promotions<R: Reader + ?Sized>(&self, state: &R) -> Result<Vec<String>> {
        let edits = &self.proposal.operations;
        let mut keys = Vec::new();
        for edit in edits.iter().filter(|edit| edit.value.is_none()) {
            let Some(stable) = target_key(&edit.key) else { continue };
            let Some(entry) = query::get(state, &self.address(&edit.key)?)? else { continue };
            if self.proposal.purpose != Some(Purpose::Restore)
                && edits.iter().any(|edit| edit.key == stable && edit.value.is_some())
                && !lifecycle(state, &entry)?.paused.is_empty()
            {
                keys.push(edit.key.clone());
            }
        }
        Ok(keys)
    }

    pub fn id(&self) -> &str {
        self.entry.address.key.as_str()
    }

    pub fn environment(&self) -> Environment {
        self.entry.address.environment
    }

    pub fn state(&self) -> ChangeState {
        self.state
    }

    /// Describes the decision, including who made it and why. Returns `None` if the proposal is
    /// pending.
    pub fn decision(&self) -> Option<String> {
        let Entry { comment, updated_by, .. } = &self.entry;
        let plain_delete = || format!("deleted by {updated_by}");
        self.entry
            .deleted()
            .then(|| if comment.is_empty() { plain_delete() } else { comment.clone() })
    }

    /// Returns the environments whose reviewers can decide on the proposal.
    pub(crate) fn deciding(&self) -> impl Iterator<Item = Environment> {
        self.protected.iter().copied().chain([self.environment()])
    }

    /// Returns the environment in which the caller is a reviewer of the proposal.
    pub(crate) fn reviewer_environment(&self, caller: &Caller) -> Option<Environment> {
        self.deciding().find(|at| caller.rights.allow(Action::Approve, &self.namespace, *at))
    }

    pub fn can_decide(&self, caller: &Caller) -> bool {
        self.reviewer_environment(caller).is_some()
    }

    pub fn is_approved_by(&self, caller: &Caller) -> bool {
        self.proposal.approvals.iter().any(|approval| !approval.lapsed && approval.is_by(caller))
    }

    /// Returns the address of `key` in the proposal's namespace and environment.
    pub fn address(&self, key: &str) -> Result<Address> {
        let namespace = self.namespace.clone();
        let environment = self.environment();
        Ok(Address { namespace, key: Key::parse(key)?, environment })
    }

    pub(crate) fn sets_secret(&self, key: &str) -> bool {
        self.proposal.operations.iter().any(|edit| edit.key == key && edit.secret.is_some())
    }

    /// Fails if any affected entry has changed, since the approvers reviewed a different diff.
    pub(crate) fn check_current(&self) -> Result<()> {
        match self.outdated.first() {
            Some((key, current_version)) if self.sets_secret(key) => {
                Err(ServiceError::SecretOutdated {
                    key: key.clone(),
                    current_version: *current_version,
                })
            }
            Some((key, current_version)) => {
                Err(ServiceError::Outdated { key: key.clone(), current_version: *current_version })
            }
            None => Ok(()),
        }
    }

    /// Builds the transaction that applies the proposal. `comment` generates the comment for each
    /// edit.
    pub(crate) fn transaction(&self, comment: impl Fn(&Edit) -> String) -> Result<Txn> {
        let op = |edit: &Edit| {
            let address = self.address(&edit.key)?;
            let comment = comment(edit);
            let expected_version = Some(edit.expected_version);
            let Some(value) = &edit.value else {
                return Ok(TxnOp::Delete(Delete { address, expected_version, comment }));
            };
            let details =
                Details { description: edit.description.clone(), tags: edit.tags.clone() };
            let value = match &edit.secret {
                Some(secret) => Value::Sealed(secret.sealed()),
                None => JsonValue::parse(value.get().as_bytes())?.into(),
            };
            Ok(TxnOp::Set(Set {
                details,
                comment,
                expected_version,
                rollout_users: edit.rollout_users.clone(),
                rollout_guarded: edit.rollout_guarded,
                ..Set::new(address, value)
            }))
        };
        let compare = |condition: &Condition| {
            Ok(Compare { address: self.address(&condition.key)?, version: condition.version })
        };
        Ok(Txn {
            compare: self.proposal.compare.iter().map(compare).collect::<Result<_>>()?,
            success: self.proposal.operations.iter().map(op).collect::<Result<_>>()?,
            step: Some(Step::Approve),
            ..Txn::default()
        })
    }
}

/// Returns a copy of the state with the pending proposal `id` applied. The proposal may be in any
/// of the layers, and in the environment or its fallbacks.
pub fn preview<'s, R: Reader + ?Sized>(
    state: &'s R,
    layers: &[Namespace],
    environment: Environment,
    id: &str,
) -> Result<Overlay<'s, R>> {
    let key = parse_id(id)?;
    for namespace in layers {
        for environment in environment.lookup_order() {
            let address = Address {
                namespace: namespace.proposal_namespace()?,
                key: key.clone(),
                environment,
            };
            let Some(change) = Change::find_uncounted(state, &address)? else { continue };
            let change = require_pending(change)?;
            change.check_current()?;
            return simulate(state, &change.transaction(|_| String::new())?);
        }
    }
    Err(not_found(id, &layers[0], environment))
}

pub(crate) fn parse_id(id: &str) -> Result<Key> {
    Key::parse(id).map_err(|error| ServiceError::invalid("id", error.reason))
}

pub(crate) fn not_found(id: &str, namespace: &Namespace, environment: Environment) -> ServiceError {
    let what = format!("proposal {id} not found for {namespace} in {environment}");
    ServiceError::NotFound { what, revision: None }
}

/// Returns the proposal if it is still pending, or an error if it is closed.
pub(crate) fn require_pending(change: Change) -> Result<Change> {
    let Some(decision) = change.decision() else { return Ok(change) };
    let what = format!("proposal {} is no longer pending: it was {decision}", change.id());
    Err(ServiceError::NotFound { what, revision: None })
}
