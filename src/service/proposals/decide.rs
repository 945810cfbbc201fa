//! Approves or declines a proposal. The approval that satisfies the approval policy also applies
//! the proposal.

use futures::FutureExt as _;
use llm_config_domain::approvals::Approved;
use llm_config_domain::limits::APPROVALS_MAX;
use llm_config_domain::{
    Action, Basis, Clearance, Delete, Need, Operation, Set, Step, Txn, TxnOp, UNREACHABLE_VERSION,
    limits,
};

use super::{ProposalScope, check_comment, rewrite_violation_paths};
use crate::access::CallerKind;
use crate::approvals::people::Approval;
use crate::approvals::stored::{self, APPROVED, Change, Proposal};
use crate::core::ATTEMPTS_MAX;
use crate::error::{Result, ServiceError};
use crate::request::{Target, named};
use crate::write::with_idempotency_key;
use crate::{Context, Service};

#[derive(Debug, Clone, Default)]
pub struct DecideRequest {
    /// The target namespace and environment, with the proposal ID as the key.
    pub change: Target,
    /// Either `approve` or `decline`.
    pub decision: String,
    pub comment: String,
    pub idempotency_key: Option<String>,
}

impl Service {
    /// Approves, declines or withdraws a pending proposal. The last required approval applies it in
    /// the same transaction. An approval fails if the caller is the author, uses a personal token
    /// or is missing the `approve` permission, or if the proposal is outdated.
    pub async fn decide(&self, context: &Context, request: DecideRequest) -> Result<Change> {
        let env_label = named(&request.change.environment);
        let work = async {
            let DecideRequest { change: target, decision, comment, idempotency_key } = request;
            let scope = self.scope_of(context, &target).await?;
            let id = &target.key;
            let approves = match decision.as_str() {
                "approve" => true,
                "decline" => false,
                _ => {
                    return Err(ServiceError::invalid("decision", "must be approve or decline"));
                }
            };
            check_comment(&comment)?;
            let mut needs = vec![scope.need(Action::Read)];
            // The reviewers of an environment that inherits the proposal's values may be able to decide.
            let is_reviewer = context.caller.rights.environments().any(|environment| {
                environment.reads(scope.environment)
                    && context.caller.rights.allow(Action::Approve, &scope.namespace, environment)
            });
            if approves && !is_reviewer {
                needs.push(scope.need(Action::Approve));
            }
            self.authorize(context, &needs).await?;
            let get = Txn { success: vec![TxnOp::Get(scope.change(id)?)], ..Txn::default() };
            let request_command = self.command(context, Operation::Txn(get), None)?;
            let request_command =
                with_idempotency_key(request_command, idempotency_key, &[&decision, &comment]);
            for _ in 0..ATTEMPTS_MAX {
                if let Some(change) =
                    self.find_replayed(context, &request_command, &scope, id).await?
                {
                    return Ok(change);
                }
                let revision = self.replica().applied_revision();
                let change = stored::require_pending(self.find_change(context, &scope, id).await?)?;
                let needs = [reviewer_need(context, &change)];
                let (txn, last, Change { proposal, received, .. }) = if approves {
                    self.approve_step(context, change, &comment).await?
                } else {
                    decline_step(context, change, &comment)
                };
                let author = proposal.by.name.clone();
                let mut approved = Approved { received, revision, author, ..Approved::default() };
                if !txn.success.is_empty() {
                    approved.proposal.clone_from(id);
                    approved.approvers = proposal.approvers().map(str::to_owned).collect();
                }
                let needs = if txn.step == Some(Step::Approve) { &needs[..] } else { &[] };
                let mut basis = Basis::new(needs, Some(revision));
                if !txn.success.is_empty() {
                    basis = basis.with_origin(proposal.origin());
                }
                let context = context.based_on(basis);
                let context = &context.cleared(Clearance::Approved(approved));
                if let Some(entry) = self.commit_step(context, &request_command, txn, last).await? {
                    return self.evaluate_proposal(entry, proposal);
                }
            }
            Err(ServiceError::overloaded("the proposal is being updated concurrently"))
        };
        self.counted_in(context, "decide", env_label, work.boxed())
            .await
            .map_err(rewrite_violation_paths)
    }

    /// Fails if the caller's approval would be rejected.
    pub(crate) async fn check_approval(&self, context: &Context, change: Change) -> Result<()> {
        self.approve_step(context, stored::require_pending(change)?, "").await.map(drop)
    }

    /// Builds the step that records an approval, or that applies the proposal if this is the last
    /// approval required.
    async fn approve_step(
        &self,
        context: &Context,
        change: Change,
        comment: &str,
    ) -> Result<(Txn, TxnOp, Change)> {
        self.authorize(context, &[reviewer_need(context, &change)]).await?;
        let caller = &context.caller;
        let id = change.id().to_owned();
        let deny = |what| self.deny_at(caller, None, what, Some(change.entry.address.clone()));
        if change.proposal.by.is(caller) {
            return Err(deny(format!("approve their own proposal {id}")).await);
        }
        if caller.kind == CallerKind::Agent {
            return Err(deny(
                "approve with a personal token; run `llm-config login` instead".into(),
            )
            .await);
        }
        // If the policy was relaxed, an existing approver can approve again to apply the proposal.
        let is_repeated = change.is_approved_by(caller);
        if is_repeated && !change.waits_for.is_empty() {
            let missing = change.waits_for.join(", ");
            return Err(
                deny(format!("approve {id} twice; it is still waiting for {missing}")).await
            );
        }
        change.check_current()?;
        let Change { entry, mut proposal, waits_for: missing, .. } = change;
        proposal.approvals.retain(|approval| !approval.lapsed);
        if !is_repeated {
            proposal.approvals.push(Approval::new(caller, comment, self.now_ms()));
        }
        let change = self.evaluate_proposal(entry, proposal)?;
        let address = change.entry.address.clone();
        let expected_version = Some(change.entry.version);
        let step = Some(Step::Approve);
        if !change.waits_for.is_empty() {
            // Don't report success for an approval that no policy counts.
            if change.waits_for == missing
                && let Some(&environment) = change.protected.first()
                && !change
                    .reviewer_environment(caller)
                    .is_some_and(|at| change.protected.contains(&at))
            {
                let namespace = change.namespace.clone();
                self.authorize(
                    context,
                    &[Need::At { action: Action::Approve, namespace, environment }],
                )
                .await?;
            }
            if change.proposal.approvals.len() > APPROVALS_MAX && change.waits_for == missing {
                let reason = format!(
                    "proposal {id} already has {APPROVALS_MAX} approvals; only its required checks can still approve it"
                );
                return Err(ServiceError::invalid("decision", reason));
            }
            let set = change.proposal.to_set(address)?;
            let comment = format!("{APPROVED}{}", with_reason(&caller.name, comment));
            let set = TxnOp::Set(Set { comment, expected_version, ..set });
            return Ok((Txn { step, ..Txn::default() }, set, change));
        }
        let Proposal { comment: proposal_comment, by, approvals, .. } = &change.proposal;
        let approvals = || approvals.iter().filter(|approval| !approval.lapsed);
        let names: Vec<_> = change.proposal.approvers().collect();
        let credit = format!("({id} by {}; {APPROVED}{})", by.name, names.join(", "));
        let mut txn = change.transaction(|edit| match edit.comment.as_str() {
            edit_comment if edit_comment.is_empty() || edit_comment == proposal_comment => {
                truncate_comment(format!("{proposal_comment} {credit}"))
            }
            edit_comment => {
                truncate_comment(format!("{proposal_comment} {credit}: {edit_comment}"))
            }
        })?;
        let reasons: Vec<_> =
            approvals().map(|approval| with_reason(&approval.by.name, &approval.comment)).collect();
        let comment = truncate_comment(format!("{APPROVED}{}", reasons.join(", ")));
        let delete = Delete { address, expected_version, comment };
        // Turn a failed comparison into a rejection. Otherwise it would be stored as the result for
        // the idempotency key.
        txn.failure = vec![TxnOp::Delete(Delete {
            expected_version: Some(UNREACHABLE_VERSION),
            ..delete.clone()
        })];
        Ok((txn, TxnOp::Delete(delete), change))
    }
}

fn reviewer_need(context: &Context, change: &Change) -> Need {
    let environment = change.reviewer_environment(&context.caller).unwrap_or(change.environment());
    ProposalScope { namespace: change.namespace.clone(), environment }.need(Action::Approve)
}

/// Builds the step that declines or withdraws a proposal. Authors can withdraw their own proposals
/// without the `approve` permission.
fn decline_step(context: &Context, change: Change, comment: &str) -> (Txn, TxnOp, Change) {
    let caller = &context.caller;
    let can_propose = caller.rights.allow(Action::Propose, &change.namespace, change.environment());
    let is_author = change.proposal.by.is_account_of(caller);
    let step = if is_author && can_propose { Step::Propose } else { Step::Approve };
    let verb = if is_author { "withdrawn" } else { "declined" };
    let reason = if comment.is_empty() { String::new() } else { format!(": {comment}") };
    let delete = Delete {
        address: change.entry.address.clone(),
        expected_version: Some(change.entry.version),
        comment: format!("{verb} by {}{reason}", caller.name),
    };
    (Txn { step: Some(step), ..Txn::default() }, TxnOp::Delete(delete), change)
}

fn with_reason(name: &str, comment: &str) -> String {
    if comment.is_empty() { name.to_owned() } else { format!("{name} ({comment})") }
}

fn truncate_comment(mut comment: String) -> String {
    comment.truncate(comment.floor_char_boundary(limits::COMMENT_BYTES_MAX));
    comment
}
