//! Creates proposals. Operations are validated like regular writes and stored with the versions
//! they replace.

use std::collections::HashSet;

use futures::FutureExt as _;
use llm_config_domain::{
    APPROVAL_POLICY_KEY, Action, Address, Command, Compare, Environment, Key, Operation, Set, Step,
    Txn, TxnOp, Value, limits, query,
};
use llm_config_replica::View;
use sha2::{Digest, Sha256};

use super::{ProposalScope, check_comment, rewrite_violation_paths};
use crate::access::Caller;
use crate::approvals::author_plan::AuthorPlan;
use crate::approvals::people::Person;
use crate::approvals::stored::{Change, Condition, Edit, Proposal, Purpose};
use crate::core::ATTEMPTS_MAX;
use crate::error::{Result, ServiceError};
use crate::request::paging::each_entry;
use crate::request::{Target, named};
use crate::secrets::operations::check_plaintexts;
use crate::write::requests::{CompareRequest, TxnOpRequest, each, txn_op};
use crate::write::with_idempotency_key;
use crate::{Context, Service};

pub const OPERATIONS_MAX: usize = 1_000;
/// Maximum size of a new proposal. The rest of the entry is reserved for approvals.
pub const PROPOSAL_BYTES_MAX: usize = limits::VALUE_BYTES_MAX - (64 << 10);
/// Maximum number of pending proposals per author, namespace and environment.
pub const PENDING_MAX: usize = 100;

#[derive(Debug, Clone, Default)]
pub struct ProposeRequest {
    pub namespace: String,
    pub environment: String,
    pub comment: String,
    /// An empty namespace or environment defaults to the proposal's.
    pub operations: Vec<TxnOpRequest>,
    pub compare: Vec<CompareRequest>,
    pub idempotency_key: Option<String>,
}

/// What a proposal keeps from the plan that it came from.
#[derive(Debug, Default)]
pub(crate) struct PlanContext {
    pub(crate) purpose: Option<Purpose>,
    pub(crate) author_plan: AuthorPlan,
}

impl ProposalScope {
    /// Fills in an operation's namespace and environment, and rejects targets outside this scope.
    fn complete(&self, target: &mut Target) -> Result<()> {
        let Self { namespace, environment } = self;
        let out_of_scope = |field| {
            let reason = format!(
                "this proposal is limited to {namespace} in {environment}; create a separate proposal"
            );
            Err(ServiceError::invalid(field, reason))
        };
        if !target.namespace.is_empty() && target.namespace != namespace.as_str() {
            return out_of_scope("namespace");
        }
        if !target.environment.is_empty()
            && Environment::parse(&target.environment)? != *environment
        {
            return out_of_scope("env");
        }
        target.namespace = namespace.to_string();
        target.environment = environment.to_string();
        Ok(())
    }

    /// Builds a transaction from the requested operations and conditions.
    fn transaction(&self, ops: Vec<TxnOpRequest>, compare: Vec<CompareRequest>) -> Result<Txn> {
        if ops.is_empty() || ops.len() + compare.len() > OPERATIONS_MAX {
            let reason = format!(
                "a proposal must have between 1 and {OPERATIONS_MAX} operations and conditions"
            );
            return Err(ServiceError::invalid("operations", reason));
        }
        let success = each("operations", ops, |mut op| {
            self.complete(match &mut op {
                TxnOpRequest::Set(set) if set.secret == Some(true) => {
                    let reason = "this request cannot contain secrets; propose them by applying a plan instead";
                    return Err(ServiceError::invalid("secret", reason));
                }
                TxnOpRequest::Set(set) => &mut set.target,
                TxnOpRequest::Delete(delete) => &mut delete.target,
                TxnOpRequest::Get(_) => {
                    return Err(ServiceError::invalid(
                        "op",
                        "proposals support only set and delete",
                    ));
                }
            })?;
            txn_op(op)
        })?;
        let mut keys = HashSet::new();
        if let Some(repeated) = success.iter().find(|op| !keys.insert(&op.address().key)) {
            let reason = format!(
                "{} is modified more than once; keep only the last operation",
                repeated.address().key
            );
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
    /// Stores a proposal without changing any value, or returns the author's identical pending one.
    /// Fails without the `read` and `propose` permissions, if a write is invalid, or if the author
    /// has too many pending proposals.
    pub async fn propose_change(
        &self,
        context: &Context,
        request: ProposeRequest,
    ) -> Result<Change> {
        let env_label = named(&request.environment);
        let work = async {
            let ProposeRequest { comment, operations, compare, idempotency_key, .. } = request;
            let scope = ProposalScope::parse(&request.namespace, &request.environment)?;
            self.authorize(context, &[scope.need(Action::Read), scope.need(Action::Propose)])
                .await?;
            let txn = scope.transaction(operations, compare)?;
            let request_command = self.command(context, Operation::Txn(txn.clone()), None)?;
            request_command.validate()?;
            let request_command =
                with_idempotency_key(request_command, idempotency_key, &[&comment]);
            self.propose_in(
                context,
                &scope,
                &comment,
                &txn,
                PlanContext::default(),
                &request_command,
            )
            .await
        };
        self.counted_in(context, "propose", env_label, work.boxed())
            .await
            .map_err(rewrite_violation_paths)
    }

    /// Proposes a transaction in the namespace and environment of `address`. The caller has checked
    /// the permissions.
    pub(crate) async fn propose_txn(
        &self,
        context: &Context,
        address: &Address,
        comment: &str,
        txn: &Txn,
        plan: PlanContext,
        request_command: &Command,
    ) -> Result<Change> {
        self.command(context, Operation::Txn(txn.clone()), None)?.validate()?;
        self.propose_in(context, &ProposalScope::of(address), comment, txn, plan, request_command)
            .await
    }

    /// Returns the proposal that an earlier attempt of a request created at `revision`.
    pub(crate) fn proposed_at(&self, revision: u64) -> Result<Change> {
        let view = self.replica().view();
        let written = query::changes(&view, revision, 1)?.pop().and_then(|mut at| at.changes.pop());
        let change =
            written.map(|written| Change::find(&view, &written.entry.address, self.now_ms()));
        change.transpose()?.flatten().ok_or(ServiceError::IdempotencyKeyReused)
    }

    async fn propose_in(
        &self,
        context: &Context,
        scope: &ProposalScope,
        comment: &str,
        txn: &Txn,
        plan: PlanContext,
        request_command: &Command,
    ) -> Result<Change> {
        if comment.trim().is_empty() {
            let reason = "is required; explain the proposal to its approvers";
            return Err(ServiceError::invalid("comment", reason));
        }
        check_comment(comment)?;
        let id = new_id(request_command);
        for _ in 0..ATTEMPTS_MAX {
            if let Some(change) = self.find_replayed(context, request_command, scope, &id).await? {
                return Ok(change);
            }
            let mut proposal = Proposal {
                purpose: plan.purpose.clone(),
                ..self.proposal(context, comment, txn).await?
            };
            if let Some(change) = self.find_duplicate(context, scope, &proposal).await? {
                return Ok(change);
            }
            let bytes = proposal.to_value(PROPOSAL_BYTES_MAX)?.as_bytes().len();
            let author_plan = plan.author_plan.clone().within(PROPOSAL_BYTES_MAX - bytes);
            (proposal.plan, proposal.attachment) = author_plan.split()?;
            let set = proposal.to_set(scope.change(&id)?)?;
            let set = Set { comment: comment.to_owned(), expected_version: Some(0), ..set };
            let step = Txn { step: Some(Step::Propose), ..Txn::default() };
            if let Some(entry) =
                self.commit_step(context, request_command, step, TxnOp::Set(set)).await?
            {
                return self.evaluate_proposal(entry, proposal);
            }
        }
        Err(ServiceError::invalid(
            "idempotency_key",
            format!("already used to create proposal {id}, which is still pending"),
        ))
    }

    /// Returns an identical pending proposal, if any, so that rerunning a pipeline doesn't create
    /// duplicates. Otherwise, fails if the author has too many pending proposals.
    async fn find_duplicate(
        &self,
        context: &Context,
        scope: &ProposalScope,
        proposal: &Proposal,
    ) -> Result<Option<Change>> {
        let scope = scope.clone();
        let proposal = proposal.clone();
        let now_ms = self.now_ms();
        self.on_view(context, move |view, _| {
            let mut pending = 0;
            let mut duplicate: Option<Address> = None;
            each_entry(
                view,
                &scope.namespace.proposal_namespace()?,
                scope.environment,
                "",
                |entry| {
                    if entry.created_by == proposal.by.name
                        && entry.address.key.as_str() != APPROVAL_POLICY_KEY
                        && let Some(stored) =
                            entry.value.as_ref().and_then(Value::json).and_then(Proposal::read)
                        && stored.by.has_same_account(&proposal.by)
                    {
                        pending += 1;
                        if duplicate.is_none() && proposal.is_in(entry) {
                            duplicate = Some(entry.address.clone());
                        }
                    }
                    Ok(())
                },
            )?;
            match duplicate {
                Some(address) => Change::find(view, &address, now_ms),
                None if pending < PENDING_MAX => Ok(None),
                None => {
                    let what = format!(
                        "pending proposals by {} in this namespace and environment",
                        proposal.by.name
                    );
                    Err(ServiceError::LimitReached { what, limit: PENDING_MAX as u64 })
                }
            }
        })
        .await
    }

    /// Validates the operations like a regular write and records the version that each one
    /// replaces.
    async fn proposal(&self, context: &Context, comment: &str, txn: &Txn) -> Result<Proposal> {
        let caller = context.caller.clone();
        let txn_copy = txn.clone();
        let comment = comment.to_owned();
        let proposal = self.on_view(context, move |view, _| {
            let operations =
                txn_copy.success.iter().map(|op| edit(view, op)).collect::<Result<_>>()?;
            let condition = |Compare { address, version }: &Compare| {
                current(view, address, Some(*version))?;
                Ok(Condition { key: address.key.to_string(), version: *version })
            };
            let is_edited = |compare: &&Compare| {
                txn_copy.success.iter().any(|op| *op.address() == compare.address)
            };
            let (edited, others): (Vec<_>, Vec<_>) = txn_copy.compare.iter().partition(is_edited);
            edited.into_iter().try_for_each(|compare| condition(compare).map(drop))?;
            let compare = others.into_iter().map(condition).collect::<Result<_>>()?;
            Ok(Proposal {
                comment,
                operations,
                compare,
                by: Person::of(&caller),
                approvals: vec![],
                purpose: None,
                plan: AuthorPlan::default(),
                attachment: None,
                is_erased: false,
            })
        });
        let proposal = proposal.await?;
        let operation = Operation::Txn(txn.clone());
        let sets = txn.success.len();
        check_plaintexts(&operation, &vec![None; sets], &vec![false; sets])?;
        self.check_write(context, &operation).await?;
        Ok(proposal)
    }
}

/// Explains why the caller can't submit a planned transaction as a proposal. `new_secrets` are the
/// entries whose values the caller has marked as secrets.
pub(crate) fn check_proposable(
    view: &View,
    caller: &Caller,
    operation: &Operation,
    new_secrets: &[&Address],
) -> Result<()> {
    let writes = operation.writes();
    let mut keys = HashSet::new();
    let (Operation::Txn(txn), Some((first, _))) = (operation, writes.first()) else {
        return Ok(());
    };
    let scope = ProposalScope::of(first);
    let invalid = |why| Err(ServiceError::invalid("propose", why));
    if let Some(need) = caller.lacks(&[scope.need(Action::Read), scope.need(Action::Propose)]) {
        return Err(caller.missing_permission(need));
    }
    if writes.len() + txn.compare.len() > OPERATIONS_MAX {
        return invalid(format!("a proposal can change at most {OPERATIONS_MAX} entries"));
    }
    let compared = txn.compare.iter().map(|compare| &compare.address);
    let mut addresses = writes.iter().map(|(address, _)| *address).chain(compared);
    if let Some(other) = addresses.find(|address| ProposalScope::of(address) != scope) {
        return invalid(format!(
            "a proposal covers one namespace and environment, but this change also needs {other}; \
            change it separately, or abort it first if it is a rollout"
        ));
    }
    for (address, value) in writes {
        if !keys.insert(address) {
            return invalid(format!("{} is modified more than once", address.key));
        }
        if !new_secrets.contains(&address)
            && let Some(value) = value
            && (value.is_secret() || replaces_secret(view, address)?)
        {
            return Err(no_secrets(&address.key));
        }
    }
    if txn.success.iter().map(Edit::minimum_size).sum::<usize>() > PROPOSAL_BYTES_MAX {
        return Err(ServiceError::too_large("operations", PROPOSAL_BYTES_MAX));
    }
    Ok(())
}

fn replaces_secret(view: &View, address: &Address) -> Result<bool> {
    let served = query::resolve_entry(view, &address.namespace, &address.key, address.environment)?;
    Ok(served.is_some_and(|entry| entry.is_secret()) || query::is_secret(view, address)?)
}

fn edit(view: &View, op: &TxnOp) -> Result<Edit> {
    let address = op.address();
    let version = match op {
        TxnOp::Set(set) if !set.value.is_secret() && replaces_secret(view, address)? => {
            return Err(no_secrets(&address.key));
        }
        TxnOp::Set(set) => current(view, address, set.expected_version)?,
        TxnOp::Delete(delete) => match current(view, address, delete.expected_version)? {
            0 => {
                let what = format!("entry {address} not found");
                return Err(ServiceError::NotFound { what, revision: None });
            }
            version => version,
        },
        TxnOp::Get(_) => 0,
    };
    Edit::new(view, op, version)
}

fn current(view: &View, address: &Address, expected: Option<u64>) -> Result<u64> {
    let current_version = query::current_version(view, address)?;
    if expected.is_some_and(|expected| expected != current_version) {
        return Err(ServiceError::Outdated { key: address.key.to_string(), current_version });
    }
    Ok(current_version)
}

/// Generates a proposal ID. With an idempotency key, retries produce the same ID.
fn new_id(request_command: &Command) -> String {
    // Omitting vowels and look-alike characters avoids accidental words and keeps IDs easy to read
    // aloud.
    const LETTERS: &[u8; 28] = b"23456789bcdfghjkmnpqrstvwxyz";
    let seed = match &request_command.request {
        Some(request) => [request.key.as_bytes(), &request.digest].concat(),
        None => uuid::Uuid::new_v4().as_bytes().to_vec(),
    };
    let letter = |byte: &u8| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]);
    Sha256::digest(seed).iter().take(8).map(letter).collect()
}

fn no_secrets(key: &Key) -> ServiceError {
    let reason = format!(
        "proposals cannot contain secrets unless they are new values that are marked as secrets; propose {key} with `--secret`, or write or roll it back directly"
    );
    ServiceError::invalid("secret", reason)
}
