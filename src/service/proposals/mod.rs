//! Proposals, which are writes that one user submits and other users approve. This module commits
//! proposal steps and serves reads.
//!
//! Each step is a single transaction conditional on the proposal's version, so concurrent approvers
//! or leaders cannot apply a proposal twice.

mod decide;
mod erase;
mod imports;
mod offboarding;
mod overrides;
mod policies;
mod propose;

use llm_config_domain::approvals::ALL_NAMESPACES;
use llm_config_domain::{
    Action, Address, AuditKind, Command, Entry, Environment, Namespace, Need, Txn, TxnOp,
    applied_at,
};
use llm_config_replica::View;

use crate::approvals::stored::{self, Change, Proposal};
use crate::error::{Result, ServiceError};
use crate::request::{Listed, PageOptions, ReadOptions, Target, environment};
use crate::workflows::{DESCENDANTS, Inherited, Workflow, WorkflowQuery};
use crate::{Context, Service};

pub use decide::DecideRequest;
pub use erase::EraseRequest;
pub use imports::ImportScope;
pub use offboarding::BlockedUser;
pub use overrides::Override;
pub use policies::{EffectivePolicy, Enforcement, GetPolicyRequest, Policies, SetPolicyRequest};
pub use propose::{OPERATIONS_MAX, ProposeRequest};
pub(crate) use propose::{PlanContext, check_proposable};

pub const COMMENT_BYTES_MAX: usize = 1_024;

/// The namespace and environment that a proposal applies to.
#[derive(Clone, PartialEq)]
struct ProposalScope {
    namespace: Namespace,
    environment: Environment,
}

impl ProposalScope {
    fn parse(namespace: &str, environment_name: &str) -> Result<Self> {
        Ok(Self {
            namespace: Namespace::parse(namespace)?,
            environment: environment(environment_name)?,
        })
    }

    fn of(address: &Address) -> Self {
        Self { namespace: address.namespace.clone(), environment: address.environment }
    }

    fn need(&self, action: Action) -> Need {
        Need::At { action, namespace: self.namespace.clone(), environment: self.environment }
    }

    fn change(&self, id: &str) -> Result<Address> {
        let namespace = self.namespace.proposal_namespace()?;
        let key = stored::parse_id(id)?;
        Ok(Address { namespace, key, environment: self.environment })
    }

    fn find(&self, view: &View, id: &str, now_ms: u64) -> Result<Change> {
        let unknown = || stored::not_found(id, &self.namespace, self.environment);
        Change::find(view, &self.change(id)?, now_ms)?.ok_or_else(unknown)
    }
}

impl Service {
    /// Commits a step whose `last` operation writes the proposal entry. Returns `None` if the state
    /// changed concurrently.
    async fn commit_step(
        &self,
        context: &Context,
        request_command: &Command,
        mut txn: Txn,
        last: TxnOp,
    ) -> Result<Option<Entry>> {
        let changes_entries = !txn.success.is_empty();
        txn.success.push(last);
        let mut events = Vec::from_iter(txn.step_event());
        if changes_entries {
            events.push(AuditKind::ConfigTxn);
        }
        self.commit_conditional(context, txn, request_command.request.clone(), &events).await
    }

    /// Returns the current state of the proposal if this request has already been applied. If it
    /// returns `None`, this node has caught up with the leader.
    async fn find_replayed(
        &self,
        context: &Context,
        request_command: &Command,
        scope: &ProposalScope,
        id: &str,
    ) -> Result<Option<Change>> {
        let is_done = || applied_at(&self.replica().view(), request_command).map(|at| at.is_some());
        if !is_done()? {
            self.catch_up(context.deadline).await?;
        }
        if is_done()? {
            scope.find(&self.replica().view(), id, self.now_ms()).map(Some)
        } else {
            Ok(None)
        }
    }

    async fn find_change(
        &self,
        context: &Context,
        scope: &ProposalScope,
        id: &str,
    ) -> Result<Change> {
        let scope = scope.clone();
        let id = id.to_owned();
        let now_ms = self.now_ms();
        self.on_view(context, move |view, _| scope.find(view, &id, now_ms)).await
    }

    /// Returns the scope of the proposal whose ID is `target.key`. The namespace `*` searches all
    /// proposals that the caller can read.
    async fn scope_of(&self, context: &Context, target: &Target) -> Result<ProposalScope> {
        if target.namespace != ALL_NAMESPACES {
            return ProposalScope::parse(&target.namespace, &target.environment);
        }
        let id = stored::parse_id(&target.key)?;
        let permissions = self.rights(context)?;
        self.catch_up(context.deadline).await?;
        self.await_published(context, self.replica().applied_revision()).await?;
        let mut scopes = self.proposals_with_id(&id).await?.into_iter().filter_map(|address| {
            let namespace = address.namespace.proposal_target()?;
            let scope = ProposalScope { namespace, environment: address.environment };
            let is_proposal = permissions.satisfies(&scope.need(Action::Read))
                && scope.find(&self.replica().view(), id.as_str(), self.now_ms()).is_ok();
            is_proposal.then_some(scope)
        });
        match (scopes.next(), scopes.next()) {
            (Some(scope), None) => Ok(scope),
            (Some(_), Some(_)) => {
                let reason = "matches several proposals; specify the namespace and environment";
                Err(ServiceError::invalid("id", reason))
            }
            (None, _) => {
                let what = format!("proposal {id} not found in the namespaces that you can read");
                Err(ServiceError::NotFound { what, revision: None })
            }
        }
    }

    /// Returns the proposal whose ID is `target.key`.
    pub async fn get_change(
        &self,
        context: &Context,
        target: &Target,
        read: &ReadOptions,
    ) -> Result<Change> {
        let work = async {
            let scope = self.scope_of(context, target).await?;
            self.fresh(context, read, &[scope.need(Action::Read)]).await?;
            self.find_change(context, &scope, &target.key).await
        };
        self.counted(context, "changes", work).await
    }

    /// Lists pending proposals. An empty namespace matches all namespaces, and `NS/*` matches the
    /// descendants of `NS`. An empty environment means base in a single namespace, and otherwise
    /// matches all environments.
    pub async fn changes(
        &self,
        context: &Context,
        namespace: &str,
        environment: String,
        page: PageOptions,
    ) -> Result<Listed<Change>> {
        self.changes_with(context, namespace, environment, page, Inherited::Excluded).await
    }

    /// Like [`Self::changes`], but can include the readable proposals in the environments that
    /// `environment` inherits from.
    pub async fn changes_with(
        &self,
        context: &Context,
        namespace: &str,
        mut environment: String,
        page: PageOptions,
        inherited: Inherited,
    ) -> Result<Listed<Change>> {
        if !namespace.is_empty() && !namespace.ends_with(DESCENDANTS) {
            let scope = ProposalScope::parse(namespace, &environment)?;
            scope.namespace.proposal_namespace()?;
            environment = scope.environment.to_string();
        }
        self.list_changes(context, namespace.to_owned(), environment, inherited, false, page).await
    }

    /// Lists the closed proposals of all namespaces, newest first.
    pub async fn closed_changes(
        &self,
        context: &Context,
        page: PageOptions,
    ) -> Result<Listed<Change>> {
        self.list_changes(context, String::new(), String::new(), Inherited::Excluded, true, page)
            .await
    }

    /// Evaluates a proposal against this node's current state.
    fn evaluate_proposal(&self, entry: Entry, proposal: Proposal) -> Result<Change> {
        Change::evaluate(&self.replica().view(), entry, proposal, self.now_ms())
    }

    async fn list_changes(
        &self,
        context: &Context,
        namespace: String,
        environment: String,
        inherited: Inherited,
        ended: bool,
        page: PageOptions,
    ) -> Result<Listed<Change>> {
        let kind = Workflow::Proposal;
        let query = WorkflowQuery { kind, namespace, environment, inherited, ended, page };
        let now_ms = self.now_ms();
        let read = move |view: &View, address: &Address| {
            let change = Change::find(view, address, now_ms)?;
            let change = change.filter(|change| change.entry.deleted() == ended);
            Ok(change.map(|change| (change.entry.size(), change)))
        };
        self.counted(context, "changes", self.list_workflows(context, query, read)).await
    }
}

fn check_comment(comment: &str) -> Result<()> {
    if comment.len() > COMMENT_BYTES_MAX {
        let reason = format!("is {} bytes long; the maximum is {COMMENT_BYTES_MAX}", comment.len());
        return Err(ServiceError::invalid("comment", reason));
    }
    Ok(())
}

/// Rewrites violation paths from the transaction's `success` list to the proposal's `operations`
/// list.
fn rewrite_violation_paths(error: ServiceError) -> ServiceError {
    error.replace_in_paths("/success/", "/operations/")
}
