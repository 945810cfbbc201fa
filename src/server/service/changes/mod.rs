//! Proposes changes, and decides on them.
//!
//! Each step is one transaction that expects the version of the change, so two approvers or two leaders cannot carry it out
//! twice.

use std::collections::HashSet;
use std::sync::Arc;

use llm_config_domain::{
    Action, Address, AuditKind, Command, Compare, Delete, Entry, Environment, Namespace, Need,
    Operation, Outcome, RULE_KEY, Set, Step, Txn, TxnOp, TxnResult, applied_at, limits, query,
};
use llm_config_replica::{View, wall_clock_ms};
use sha2::{Digest, Sha256};

use super::change::{
    self, APPROVALS_MAX, APPROVED, Approval, Change, ChangeState, Condition, Edit, Person, Proposal,
};
use super::pages::each_entry;
use super::propose::unexpected;
use super::secrets::ATTEMPTS_MAX;
use super::writes::{check_plaintexts, each, txn_op};
use super::{
    CompareRequest, Context, ListRequest, Listed, PageOptions, ReadOptions, Service, Target,
    TxnOpRequest, environment,
};
use crate::error::{Result, ServiceError};

const OPERATIONS_MAX: usize = 1_000;
const COMMENT_BYTES_MAX: usize = 1_024;
/// The rest of the entry is for the approvals.
const PROPOSAL_BYTES_MAX: usize = limits::VALUE_BYTES_MAX - (64 << 10);
/// Of one author, in one namespace and environment.
const WAITING_MAX: usize = 100;

#[derive(Debug, Clone, Default)]
pub struct ProposeRequest {
    pub namespace: String,
    pub environment: String,
    pub comment: String,
    /// An empty namespace or environment is that of the change.
    pub operations: Vec<TxnOpRequest>,
    pub compare: Vec<CompareRequest>,
    pub idempotency_key: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct DecideRequest {
    /// The changed namespace, with the id as the key.
    pub change: Target,
    /// approve or decline.
    pub decision: String,
    pub comment: String,
    pub idempotency_key: Option<String>,
}

/// The namespace and environment of a change.
#[derive(Clone)]
struct Place {
    namespace: Namespace,
    environment: Environment,
}

impl Place {
    fn parse(namespace: &str, place: &str) -> Result<Self> {
        Ok(Self { namespace: Namespace::parse(namespace)?, environment: environment(place)? })
    }

    fn need(&self, action: Action) -> Need {
        Need::At { action, namespace: self.namespace.clone(), environment: self.environment }
    }

    fn change(&self, id: &str) -> Result<Address> {
        let (namespace, key) = (self.namespace.changes()?, change::parse_id(id)?);
        Ok(Address { namespace, key, environment: self.environment })
    }

    fn find(&self, view: &View, id: &str) -> Result<Change> {
        let unknown = || change::unknown(id, &self.namespace, self.environment);
        Change::find(view, &self.change(id)?)?.ok_or_else(unknown)
    }

    /// Completes the target of an operation, and refuses one that is elsewhere.
    fn complete(&self, target: &mut Target) -> Result<()> {
        let Self { namespace, environment } = self;
        let elsewhere = |field| {
            let reason =
                format!("a change stays in {namespace} and {environment}; propose another");
            Err(ServiceError::invalid(field, reason))
        };
        if !target.namespace.is_empty() && target.namespace != namespace.as_str() {
            return elsewhere("namespace");
        }
        if !target.environment.is_empty()
            && Environment::parse(&target.environment)? != *environment
        {
            return elsewhere("env");
        }
        (target.namespace, target.environment) = (namespace.to_string(), environment.to_string());
        Ok(())
    }

    /// The operations and conditions as they were asked for.
    fn transaction(&self, ops: Vec<TxnOpRequest>, compare: Vec<CompareRequest>) -> Result<Txn> {
        if ops.is_empty() || ops.len() + compare.len() > OPERATIONS_MAX {
            let reason = format!("a change has 1 to {OPERATIONS_MAX} operations and conditions");
            return Err(ServiceError::invalid("operations", reason));
        }
        let success = each("operations", ops, |mut op| {
            self.complete(match &mut op {
                TxnOpRequest::Set(set) if set.secret == Some(true) => return Err(no_secrets()),
                TxnOpRequest::Set(set) => &mut set.target,
                TxnOpRequest::Delete(delete) => &mut delete.target,
                TxnOpRequest::Get(_) => {
                    return Err(ServiceError::invalid("op", "a change has only set and delete"));
                }
            })?;
            txn_op(op)
        })?;
        let mut keys = HashSet::new();
        if let Some(twice) = success.iter().find(|op| !keys.insert(&op.address().key)) {
            let reason = format!("change {} twice; keep the last one", twice.address().key);
            return Err(ServiceError::invalid("operations", reason));
        }
        let compare = each("compare", compare, |CompareRequest { mut target, version }| {
            self.complete(&mut target)?;
            Ok(Compare { address: target.parse()?, version })
        })?;
        Ok(Txn { compare, success, ..Txn::default() })
    }
}

impl Service {
    pub async fn propose_change(
        &self,
        context: &Context,
        request: ProposeRequest,
    ) -> Result<Change> {
        let env_label = super::named(&request.environment);
        let work = async {
            let ProposeRequest { comment, operations, compare, idempotency_key, .. } = request;
            let place = Place::parse(&request.namespace, &request.environment)?;
            self.authorize(context, &[place.need(Action::Read), place.need(Action::Propose)])
                .await?;
            if comment.trim().is_empty() {
                return Err(ServiceError::invalid(
                    "comment",
                    "is required: tell the approvers why",
                ));
            }
            check_comment(&comment)?;
            let txn = place.transaction(operations, compare)?;
            let asked = self.command(context, Operation::Txn(txn.clone()), None)?;
            asked.validate()?;
            let asked = identified(asked, idempotency_key, &[&comment]);
            let id = new_id(&asked);
            for _ in 0..ATTEMPTS_MAX {
                if let Some(change) = self.recall(context, &asked, &place, &id).await? {
                    return Ok(change);
                }
                let proposal = self.proposal(context, &place, &comment, &txn).await?;
                let value = proposal.to_value().and_then(|value| match value.as_bytes().len() {
                    ..=PROPOSAL_BYTES_MAX => Ok(value),
                    _ => Err(ServiceError::PayloadTooLarge { what: "".into(), limit: 0 }),
                });
                let set = Set::new(place.change(&id)?, value.map_err(too_large)?);
                let set = Set { comment: comment.clone(), expected_version: Some(0), ..set };
                let step = Txn { step: Some(Step::Propose), ..Txn::default() };
                if let Some(entry) = self.take_step(context, &asked, step, TxnOp::Set(set)).await? {
                    return Change::judged(&self.replica().view(), entry, proposal);
                }
            }
            Err(ServiceError::invalid(
                "idempotency_key",
                format!("made the change {id} earlier, which still waits"),
            ))
        };
        self.counted_in(context, "propose", env_label, work).await.map_err(in_operations)
    }

    /// Checks the operations as a write would, and gives each the version that it replaces.
    async fn proposal(
        &self,
        context: &Context,
        place: &Place,
        comment: &str,
        txn: &Txn,
    ) -> Result<Proposal> {
        let (caller, place, asked) = (context.caller.clone(), place.clone(), txn.clone());
        let comment = comment.to_owned();
        let proposal = self.on_view(context, move |view, _| {
            let mut waiting = 0;
            each_entry(view, &place.namespace.changes()?, place.environment, "", |entry| {
                let is_change = entry.address.key.as_str() != RULE_KEY;
                waiting += usize::from(is_change && *entry.created_by == *caller.name);
                Ok(())
            })?;
            if waiting >= WAITING_MAX {
                let what = format!("the changes of {} that wait here", caller.name);
                return Err(ServiceError::LimitReached { what, limit: WAITING_MAX as u64 });
            }
            let operations =
                asked.success.iter().map(|op| edit(view, op)).collect::<Result<_>>()?;
            let condition = |Compare { address, version }: &Compare| {
                current(view, address, Some(*version))?;
                Ok(Condition { key: address.key.to_string(), version: *version })
            };
            let is_edited =
                |one: &&Compare| asked.success.iter().any(|op| *op.address() == one.address);
            let (edited, others): (Vec<_>, Vec<_>) = asked.compare.iter().partition(is_edited);
            edited.into_iter().try_for_each(|one| condition(one).map(drop))?;
            let compare = others.into_iter().map(condition).collect::<Result<_>>()?;
            Ok(Proposal {
                comment,
                operations,
                compare,
                by: Person::of(&caller),
                approvals: vec![],
            })
        });
        let proposal = proposal.await?;
        let operation = Operation::Txn(txn.clone());
        let sets = txn.success.len();
        check_plaintexts(&operation, &vec![None; sets], &vec![false; sets])?;
        self.check_values(context, &operation).await?.refuse_or_ask(false)?;
        Ok(proposal)
    }

    pub async fn decide(&self, context: &Context, request: DecideRequest) -> Result<Change> {
        let env_label = super::named(&request.change.environment);
        let work = async {
            let DecideRequest { change: target, decision, comment, idempotency_key } = request;
            let (place, id) = (Place::parse(&target.namespace, &target.environment)?, &target.key);
            let approves = match decision.as_str() {
                "approve" => true,
                "decline" => false,
                _ => {
                    return Err(ServiceError::invalid(
                        "decision",
                        "allowed are approve and decline",
                    ));
                }
            };
            check_comment(&comment)?;
            let needs = [place.need(Action::Read), place.need(Action::Approve)];
            self.authorize(context, if approves { &needs } else { &needs[..1] }).await?;
            let get = Txn { success: vec![TxnOp::Get(place.change(id)?)], ..Txn::default() };
            let asked = self.command(context, Operation::Txn(get), None)?;
            let asked = identified(asked, idempotency_key, &[&decision, &comment]);
            for _ in 0..ATTEMPTS_MAX {
                if let Some(change) = self.recall(context, &asked, &place, id).await? {
                    return Ok(change);
                }
                let change = change::waiting(self.find_change(context, &place, id).await?)?;
                let (txn, last, proposal) = if approves {
                    self.approval(context, change, &comment).await?
                } else {
                    declination(context, change, &comment)
                };
                if let Some(entry) = self.take_step(context, &asked, txn, last).await? {
                    return Change::judged(&self.replica().view(), entry, proposal);
                }
            }
            Err(ServiceError::Overloaded { reason: "others decide on this change".into() })
        };
        self.counted_in(context, "decide", env_label, work).await.map_err(in_operations)
    }

    /// The step that adds an approval, or that carries the change out if nothing else is missing.
    async fn approval(
        &self,
        context: &Context,
        change: Change,
        comment: &str,
    ) -> Result<(Txn, TxnOp, Proposal)> {
        let caller = &context.caller;
        let id = change.id().to_owned();
        if change.proposal.by.is(caller) {
            return Err(self.deny(caller, format!("approve their own change {id}")).await);
        }
        // After the rule was relaxed, an earlier approver may carry it out.
        let is_repeated = change.is_approved_by(caller);
        if is_repeated && !change.waits_for.is_empty() {
            let missing = change.waits_for.join(", ");
            return Err(self
                .deny(caller, format!("approve {id} twice; it waits for {missing}"))
                .await);
        }
        change.check_current()?;
        let Change { entry, mut proposal, .. } = change;
        proposal.approvals.retain(|approval| !approval.lapsed);
        if !is_repeated {
            proposal.approvals.push(Approval::new(caller, comment, wall_clock_ms()));
        }
        let change = Change::judged(&self.replica().view(), entry, proposal)?;
        let (address, expected_version) =
            (change.entry.address.clone(), Some(change.entry.version));
        let step = Some(Step::Approve);
        if !change.waits_for.is_empty() {
            if change.proposal.approvals.len() > APPROVALS_MAX {
                let reason = format!("{id} has {APPROVALS_MAX} approvals, and needs no more");
                return Err(ServiceError::invalid("decision", reason));
            }
            let set = Set::new(address, change.proposal.to_value()?);
            let comment = format!("{APPROVED}{}", with_reason(&caller.name, comment));
            let set = TxnOp::Set(Set { comment, expected_version, ..set });
            return Ok((Txn { step, ..Txn::default() }, set, change.proposal));
        }
        let Proposal { comment: why, by, approvals, .. } = &change.proposal;
        let approvals = || approvals.iter().filter(|approval| !approval.lapsed);
        let names: Vec<_> = approvals().map(|one| one.by.name.as_str()).collect();
        let credit = format!("({id} by {}; {APPROVED}{})", by.name, names.join(", "));
        let mut txn = change.transaction(|edit| match edit.comment.as_str() {
            own if own.is_empty() || own == why => cut(format!("{why} {credit}")),
            own => cut(format!("{why} {credit}: {own}")),
        })?;
        let reasons: Vec<_> =
            approvals().map(|one| with_reason(&one.by.name, &one.comment)).collect();
        let comment = cut(format!("{APPROVED}{}", reasons.join(", ")));
        let end = Delete { address, expected_version, comment };
        // A failed comparison must be a rejection, or it would be remembered as the result. No entry has this version.
        txn.failure =
            vec![TxnOp::Delete(Delete { expected_version: Some(u64::MAX), ..end.clone() })];
        Ok((Txn { step, ..txn }, TxnOp::Delete(end), change.proposal))
    }

    /// Commits a step, whose `last` operation writes the change's entry. `None` if the state has moved on meanwhile.
    async fn take_step(
        &self,
        context: &Context,
        asked: &Command,
        mut txn: Txn,
        last: TxnOp,
    ) -> Result<Option<Entry>> {
        txn.success.push(last);
        let operation = &Operation::Txn(txn);
        self.authorize(context, &operation.needs()).await?;
        let build =
            || async { Ok((operation.clone(), self.check_values(context, operation).await?)) };
        let commit =
            match self.propose_built(context, asked.request.clone(), String::new(), build).await {
                // An earlier attempt may have taken another step than this one.
                Ok(commit) if commit.replayed => return Ok(None),
                Ok(commit) => commit,
                Err(
                    ServiceError::VersionConflict { .. }
                    | ServiceError::NotFound { .. }
                    | ServiceError::IdempotencyKeyReused,
                ) => return Ok(None),
                Err(error) => return Err(error),
            };
        self.changed(AuditKind::ConfigTxn, &commit);
        match &commit.outcome {
            Outcome::Txn { results, .. }
                if let Some(TxnResult::Set(entry) | TxnResult::Delete(entry)) = results.last() =>
            {
                Ok(Some(Arc::unwrap_or_clone(entry.clone())))
            }
            other => Err(unexpected(other)),
        }
    }

    /// Catches up with the leader. Returns the change as it is now if this request was already carried out.
    async fn recall(
        &self,
        context: &Context,
        asked: &Command,
        place: &Place,
        id: &str,
    ) -> Result<Option<Change>> {
        self.catch_up(context.deadline).await?;
        match applied_at(&self.replica().view(), asked)? {
            Some(_) => self.find_change(context, place, id).await.map(Some),
            None => Ok(None),
        }
    }

    async fn find_change(&self, context: &Context, place: &Place, id: &str) -> Result<Change> {
        let (place, id) = (place.clone(), id.to_owned());
        self.on_view(context, move |view, _| place.find(view, &id)).await
    }

    /// A change by its id, which is the key of `target`.
    pub async fn get_change(
        &self,
        context: &Context,
        target: &Target,
        read: &ReadOptions,
    ) -> Result<Change> {
        let work = async {
            let place = Place::parse(&target.namespace, &target.environment)?;
            self.fresh(context, read, &[place.need(Action::Read)]).await?;
            self.find_change(context, &place, &target.key).await
        };
        self.counted(context, "changes", work).await
    }

    /// The changes that wait in a namespace and environment.
    pub async fn changes(
        &self,
        context: &Context,
        namespace: &str,
        environment: String,
        page: PageOptions,
    ) -> Result<Listed<Change>> {
        let place = Place::parse(namespace, &environment)?;
        self.authorize(context, &[place.need(Action::Read)]).await?;
        let namespace = place.namespace.changes()?.to_string();
        let request = ListRequest { namespace, environment, page, ..ListRequest::default() };
        let Listed { items, next_cursor, revision } = self.list(context, request).await?;
        let work = self.on_view(context, move |view, _| {
            let found =
                items.iter().filter_map(|entry| Change::find(view, &entry.address).transpose());
            let mut items = found.collect::<Result<Vec<_>>>()?;
            items.retain(|change| change.state() == ChangeState::Waits);
            Ok(Listed { items, next_cursor, revision })
        });
        self.counted(context, "changes", work).await
    }
}

/// The step that ends a change. Its author needs no right to approve.
fn declination(context: &Context, change: Change, comment: &str) -> (Txn, TxnOp, Proposal) {
    let caller = &context.caller;
    let may_propose = caller.rights.allow(Action::Propose, &change.namespace, change.environment());
    let (step, verb) = match change.proposal.by.is(caller) {
        true if may_propose => (Step::Propose, "withdrawn"),
        true => (Step::Approve, "withdrawn"),
        false => (Step::Approve, "declined"),
    };
    let reason = if comment.is_empty() { String::new() } else { format!(": {comment}") };
    let end = Delete {
        address: change.entry.address,
        expected_version: Some(change.entry.version),
        comment: format!("{verb} by {}{reason}", caller.name),
    };
    (Txn { step: Some(step), ..Txn::default() }, TxnOp::Delete(end), change.proposal)
}

fn edit(view: &View, op: &TxnOp) -> Result<Edit> {
    let address = op.address();
    let version = match op {
        TxnOp::Set(_) if query::is_secret(view, address)? => return Err(no_secrets()),
        TxnOp::Set(set) => current(view, address, set.expected_version)?,
        TxnOp::Delete(delete) => match current(view, address, delete.expected_version)? {
            0 => {
                let what = format!("there is no entry {address}");
                return Err(ServiceError::NotFound { what, revision: None });
            }
            version => version,
        },
        TxnOp::Get(_) => 0,
    };
    Edit::of(op, version).ok_or_else(|| ServiceError::internal("not an operation of a change"))
}

fn current(view: &View, address: &Address, expected: Option<u64>) -> Result<u64> {
    let current_version = query::current_version(view, address)?;
    if expected.is_some_and(|expected| expected != current_version) {
        return Err(ServiceError::Outdated { key: address.key.to_string(), current_version });
    }
    Ok(current_version)
}

/// Adds the idempotency key. The digest is of the request, as the command of a step depends on the state.
fn identified(asked: Command, key: Option<String>, texts: &[&str]) -> Command {
    let Some(key) = key else { return asked };
    let digest = Sha256::new_with_prefix(asked.content()).chain_update(texts.join("\0"));
    asked.with_request(key, digest.finalize().into())
}

/// A retry gets the same id.
fn new_id(asked: &Command) -> String {
    // Without vowels and look-alikes: no words, and easy to read aloud.
    const LETTERS: &[u8; 28] = b"23456789bcdfghjkmnpqrstvwxyz";
    let seed = match &asked.request {
        Some(request) => [request.key.as_bytes(), &request.digest].concat(),
        None => uuid::Uuid::new_v4().as_bytes().to_vec(),
    };
    let letter = |byte: &u8| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]);
    Sha256::digest(seed).iter().take(8).map(letter).collect()
}

fn check_comment(comment: &str) -> Result<()> {
    if comment.len() > COMMENT_BYTES_MAX {
        let reason =
            format!("has {} bytes, at most {COMMENT_BYTES_MAX} are allowed", comment.len());
        return Err(ServiceError::invalid("comment", reason));
    }
    Ok(())
}

fn with_reason(name: &str, comment: &str) -> String {
    if comment.is_empty() { name.to_owned() } else { format!("{name} ({comment})") }
}

fn cut(mut comment: String) -> String {
    comment.truncate(comment.floor_char_boundary(limits::COMMENT_BYTES_MAX));
    comment
}

fn no_secrets() -> ServiceError {
    let reason = "a change cannot hold a secret, as every reader sees it; write it directly";
    ServiceError::invalid("secret", reason)
}

fn too_large(error: ServiceError) -> ServiceError {
    match error {
        ServiceError::PayloadTooLarge { .. } => ServiceError::PayloadTooLarge {
            what: "operations".into(),
            limit: PROPOSAL_BYTES_MAX as u64,
        },
        other => other,
    }
}

/// The checks name the list of a transaction.
fn in_operations(mut error: ServiceError) -> ServiceError {
    if let ServiceError::SchemaViolation { violations, .. } = &mut error {
        for violation in violations {
            violation.path = violation.path.replacen("/success/", "/operations/", 1);
        }
    }
    error
}
