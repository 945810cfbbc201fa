//! Sets, lists and explains approval policies. The state machine enforces them.

mod holders;

use llm_config_domain::{
    Action, Address, ApprovalPolicy, Approvals, AuditKind, Environment, Key, Namespace, Need,
    Operation, PolicyScope, SetPolicy, approvals, query,
};

use super::overrides::Override;
use super::{OPERATIONS_MAX, ProposalScope};
use crate::approvals::advisory;
use crate::approvals::requirements::Requirements;
use crate::error::{Result, ServiceError};
use crate::request::{Consistency, ReadOptions, environment};
use crate::workflows::Workflow;
use crate::{Context, Service};
use holders::Holders;

/// The fields are documented in `policy.proto`.
#[derive(Debug, Clone, Default)]
pub struct SetPolicyRequest {
    pub namespace: String,
    pub environment: String,
    /// `None` deletes the policy.
    pub required: Option<Approvals>,
    pub comment: String,
    pub idempotency_key: Option<String>,
}

/// The fields are documented in `policy.proto`.
#[derive(Debug, Clone, Default)]
pub struct GetPolicyRequest {
    pub namespace: String,
    pub environment: String,
    pub keys: Vec<String>,
    /// Leaves the `can_*` lists empty. Only the console sets this field.
    pub omit_holders: bool,
    pub read: ReadOptions,
}

/// What a client's copy of an effective policy says about enforcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Enforcement {
    /// No enforced policy applies.
    Unprotected,
    /// Only the policies of other namespaces or environments apply.
    Inherited,
    /// The namespace has its own policy in this environment.
    Own,
}

#[derive(Debug, Clone)]
pub struct Policies {
    pub enforced: Vec<ApprovalPolicy>,
    pub advisory: Vec<ApprovalPolicy>,
    pub revision: u64,
}

/// The fields are documented in `policy.proto`.
#[derive(Debug, Clone)]
pub struct EffectivePolicy {
    pub namespace: Namespace,
    pub environment: Environment,
    pub required: Approvals,
    pub sources: Policies,
    pub can_approve: Vec<String>,
    pub can_bypass: Vec<String>,
    pub can_approve_inherited: Vec<String>,
    pub can_write: Vec<String>,
    pub can_rotate_secrets: Vec<String>,
    pub can_abort: Vec<String>,
    pub can_change_schemas: Vec<String>,
    pub overrides: Vec<Override>,
}

impl Service {
    /// Creates, replaces or deletes an enforced policy, and returns the store's revision.
    pub async fn set_policy(&self, context: &Context, request: SetPolicyRequest) -> Result<u64> {
        let work = async {
            let SetPolicyRequest { mut required, comment, idempotency_key, .. } = request;
            let scope = PolicyScope::parse(&request.namespace, environment(&request.environment)?)?;
            if let Some(required) = &mut required {
                required.checks.sort();
                required.checks.dedup();
            }
            let kind =
                if required.is_some() { AuditKind::PolicySet } else { AuditKind::PolicyDelete };
            let not_found = format!(
                "there is no enforced approval policy for {scope}; see `llm-config policy list`"
            );
            let operation = Operation::SetPolicy(SetPolicy { scope, required, comment });
            let commit = self.execute(context, operation, idempotency_key, not_found).await?;
            self.changed(kind, &commit);
            Ok(commit.revision)
        };
        self.counted(context, "policies", work).await
    }

    /// Lets `name` count as a person again, except under the enforced policies that list it as a
    /// check. Fails without the `auth` permission, or if no such policy has ever listed the name.
    pub async fn forget_check(&self, context: &Context, name: &str) -> Result<u64> {
        let work = async {
            let operation = Operation::ForgetCheck(name.to_owned());
            let not_found = format!("check {name} not found");
            self.administer(context, operation, AuditKind::PolicyForgetCheck, &not_found).await?;
            Ok(self.replica().applied_revision())
        };
        self.counted(context, "policies", work).await
    }

    /// Like [`Self::set_policy`], for a client that sends back an effective policy. Changes nothing
    /// if that policy is still accurate, because storing it would copy inherited requirements, or
    /// protect a namespace that is unprotected.
    pub async fn set_effective_policy(
        &self,
        context: &Context,
        request: SetPolicyRequest,
        enforcement: Enforcement,
    ) -> Result<u64> {
        match self.is_effective(context, &request, enforcement).await {
            Ok(false) => self.set_policy(context, request).await,
            Ok(true) => self.count(context, "policies", Ok(self.replica().applied_revision())),
            Err(error) => self.count(context, "policies", Err(error)),
        }
    }

    async fn is_effective(
        &self,
        context: &Context,
        request: &SetPolicyRequest,
        enforcement: Enforcement,
    ) -> Result<bool> {
        let scope = PolicyScope::parse(&request.namespace, environment(&request.environment)?)?;
        let Some(namespace) = &scope.namespace else { return Ok(false) };
        let Some(required) = &request.required else { return Ok(false) };
        let operation = Operation::SetPolicy(SetPolicy {
            scope: scope.clone(),
            required: Some(required.clone()),
            comment: String::new(),
        });
        self.check_environments(context, "env", [scope.environment]).await?;
        let read = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
        self.fresh(context, &read, &operation.needs()).await?;

        let current = Requirements::of(&self.replica().view(), namespace, scope.environment)?;
        let current_enforcement = if current.enforced.is_empty() {
            Enforcement::Unprotected
        } else if current.enforced.iter().any(|policy| policy.scope == scope) {
            Enforcement::Own
        } else {
            Enforcement::Inherited
        };
        Ok(enforcement == current_enforcement && current.combined.is_equivalent_to(required))
    }

    /// Lists the policies of the namespaces that the caller can read.
    pub async fn policies(&self, context: &Context, read: &ReadOptions) -> Result<Policies> {
        let work = async {
            self.fresh(context, read, &[]).await?;
            self.await_published(context, self.replica().applied_revision()).await?;
            let rules = self.active(Workflow::AdvisoryPolicy).await?;
            let permissions = self.rights(context)?;
            self.on_view(context, move |view, revision| {
                let mut enforced = match permissions.readable_roots() {
                    Some(roots) => approvals::within(view, &roots)?,
                    None => approvals::all(view)?,
                };
                let mut advisory = Vec::new();
                for (address, _) in rules {
                    advisory.extend(query::get(view, &address)?.as_ref().and_then(advisory::read));
                }
                let is_visible =
                    |ApprovalPolicy { scope, .. }: &ApprovalPolicy| match scope.namespace {
                        Some(_) => permissions.satisfies(&scope.need(Action::Read)),
                        None => permissions.allow_anywhere(Action::Read, None),
                    };
                enforced.retain(is_visible);
                advisory.retain(is_visible);
                Ok(Policies { enforced, advisory, revision })
            })
            .await
        };
        self.counted(context, "policies", work).await
    }

    pub async fn effective_policy(
        &self,
        context: &Context,
        request: GetPolicyRequest,
    ) -> Result<EffectivePolicy> {
        let work = async {
            let scope = ProposalScope::parse(&request.namespace, &request.environment)?;
            if request.keys.len() > OPERATIONS_MAX {
                let reason = format!("must have at most {OPERATIONS_MAX} items");
                return Err(ServiceError::invalid("keys", reason));
            }
            let keys: Vec<_> =
                request.keys.iter().map(|key| Key::parse(key)).collect::<Result<_, _>>()?;
            self.fresh(context, &request.read, &[scope.need(Action::Read)]).await?;
            let overrides = self.overrides(context, &scope, keys.clone()).await?;
            let access = (!request.omit_holders).then(|| self.access.clone());
            let ProposalScope { namespace, environment } = scope;
            self.on_view(context, move |view, revision| {
                let Requirements { combined, enforced, advisory, .. } =
                    Requirements::of(view, &namespace, environment)?;
                let is_protected = enforced.iter().any(|policy| policy.scope.covers(environment));
                let holders =
                    Holders { access, view, address: namespace.any_key(environment), is_protected };
                let (can_approve, can_approve_inherited) = holders.approvers(&keys)?;
                Ok(EffectivePolicy {
                    can_approve,
                    can_approve_inherited,
                    can_bypass: holders.bypassers()?,
                    can_write: holders.writers(),
                    can_rotate_secrets: holders.secret_rotators()?,
                    can_abort: holders.aborters()?,
                    can_change_schemas: holders.schema_writers(),
                    namespace,
                    environment,
                    required: combined,
                    sources: Policies { enforced, advisory, revision },
                    overrides,
                })
            })
            .await
        };
        self.counted(context, "policies", work).await
    }

    /// Returns the `bypass` permissions that a direct write requires, or an empty list if the entry
    /// is not protected.
    pub fn bypass_needs(&self, address: &Address) -> Result<Vec<Need>> {
        Ok(approvals::bypass_needs(&self.replica().view(), address)?)
    }
}
