//! `llmconfig.v1.PolicyService`.

use llm_config_proto::v1;
use llm_config_proto::v1::policy_service_server::PolicyService;
use llm_config_service::{GetPolicyRequest, SetPolicyRequest};
use tonic::{Request, Response};

use super::call::{Handlers, Reply};
use super::options;
use crate::convert::non_empty;
use crate::convert::policy::{effective_policy, policies, required};

#[tonic::async_trait]
impl PolicyService for Handlers {
    async fn set_policy(
        &self,
        request: Request<v1::SetPolicyRequest>,
    ) -> Reply<v1::PolicyResponse> {
        let (context, message) = self.open(request)?;
        let request = SetPolicyRequest {
            namespace: message.namespace,
            environment: message.environment,
            required: required(message.approvals, message.checks),
            comment: message.comment,
            idempotency_key: non_empty(message.idempotency_key),
        };
        let revision = self.ok(self.0.set_policy(&context, request).await)?;
        Ok(Response::new(v1::PolicyResponse { revision }))
    }

    async fn delete_policy(
        &self,
        request: Request<v1::DeletePolicyRequest>,
    ) -> Reply<v1::PolicyResponse> {
        let (context, message) = self.open(request)?;
        let request = SetPolicyRequest {
            namespace: message.namespace,
            environment: message.environment,
            idempotency_key: non_empty(message.idempotency_key),
            ..SetPolicyRequest::default()
        };
        let revision = self.ok(self.0.set_policy(&context, request).await)?;
        Ok(Response::new(v1::PolicyResponse { revision }))
    }

    async fn forget_check(
        &self,
        request: Request<v1::ForgetCheckRequest>,
    ) -> Reply<v1::PolicyResponse> {
        let (context, message) = self.open(request)?;
        let revision = self.ok(self.0.forget_check(&context, &message.name).await)?;
        Ok(Response::new(v1::PolicyResponse { revision }))
    }

    async fn get_effective_policy(
        &self,
        request: Request<v1::GetEffectivePolicyRequest>,
    ) -> Reply<v1::EffectivePolicy> {
        let (context, message) = self.open(request)?;
        let request = GetPolicyRequest {
            namespace: message.namespace,
            environment: message.environment,
            keys: message.keys,
            omit_holders: false,
            read: self.ok(options::read_options(message.read))?,
        };
        let policy = self.ok(self.0.effective_policy(&context, request).await)?;
        Ok(Response::new(effective_policy(policy)))
    }

    async fn list_policies(
        &self,
        request: Request<v1::ListPoliciesRequest>,
    ) -> Reply<v1::ListPoliciesResponse> {
        let (context, message) = self.open(request)?;
        let read = self.ok(options::read_options(message.read))?;
        Ok(Response::new(policies(self.ok(self.0.policies(&context, &read).await)?)))
    }
}
