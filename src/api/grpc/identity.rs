//! `llmconfig.v1.IdentityService`.

use llm_config_proto::v1;
use llm_config_proto::v1::identity_service_server::IdentityService;
use llm_config_service::auth::access::bearer;
use llm_config_service::auth::bindings::{CreateBindingRequest, PutBindingRequest};
use llm_config_service::auth::users::BlockRequest;
use llm_config_service::{BlockedUser, Context};
use tonic::{Request, Response};

use super::call::{Handlers, Reply};
use super::options::milliseconds;
use crate::convert::security as convert;

#[tonic::async_trait]
impl IdentityService for Handlers {
    async fn create_binding(
        &self,
        request: Request<v1::CreateBindingRequest>,
    ) -> Reply<v1::CreateBindingResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        let request = CreateBindingRequest {
            claims: message.claims.into_iter().collect(),
            name: message.name,
            user: message.user,
            group: message.group,
            workload: message.workload,
            issuer: message.issuer,
            roles: message.roles,
            namespaces: message.namespaces,
            environments: message.environments,
            expires_in_seconds: message.expires_in_seconds,
        };
        let (binding, notes) = self.ok(self.0.create_binding(&context, request).await)?;
        Ok(Response::new(v1::CreateBindingResponse {
            binding: Some(convert::binding(binding)),
            notes,
        }))
    }

    async fn put_binding(
        &self,
        request: Request<v1::PutBindingRequest>,
    ) -> Reply<v1::PutBindingResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        let expires_at_ms = message.expires_at.map(|time| milliseconds("expires_at", time));
        let binding = CreateBindingRequest {
            name: message.name,
            user: message.user,
            group: message.group,
            workload: message.workload,
            claims: message.claims.into_iter().collect(),
            issuer: message.issuer,
            roles: message.roles,
            namespaces: message.namespaces,
            environments: message.environments,
            expires_in_seconds: None,
        };
        let request = PutBindingRequest::new(binding, self.ok(expires_at_ms.transpose())?);
        let response = self.ok(self.0.put_binding(&context, request).await)?;
        Ok(Response::new(v1::PutBindingResponse {
            binding: Some(convert::binding(response.binding)),
            created: response.created,
            notes: response.notes,
        }))
    }

    async fn get_binding(&self, request: Request<v1::GetBindingRequest>) -> Reply<v1::Binding> {
        let (context, message) = self.open(request)?;
        let binding = self.ok(self.0.binding(&context, &message.name).await)?;
        Ok(Response::new(convert::binding(binding)))
    }

    async fn list_bindings(
        &self,
        request: Request<v1::ListBindingsRequest>,
    ) -> Reply<v1::ListBindingsResponse> {
        let (context, _) = self.open(request)?;
        let bindings = self.ok(self.0.bindings(&context).await)?;
        let items = bindings.into_iter().map(convert::binding).collect();
        Ok(Response::new(v1::ListBindingsResponse { items }))
    }

    async fn delete_binding(
        &self,
        request: Request<v1::DeleteBindingRequest>,
    ) -> Reply<v1::DeleteBindingResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        self.ok(self.0.delete_binding(&context, &message.name).await)?;
        Ok(Response::new(v1::DeleteBindingResponse {}))
    }

    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> Reply<v1::ListUsersResponse> {
        let (context, message) = self.open(request)?;
        let page = self.ok(self.0.users(&context, message.name, &message.cursor).await)?;
        Ok(Response::new(v1::ListUsersResponse {
            items: page.items.into_iter().map(convert::user).collect(),
            next_cursor: page.next_cursor.unwrap_or_default(),
        }))
    }

    async fn block_user(
        &self,
        request: Request<v1::BlockUserRequest>,
    ) -> Reply<v1::BlockUserResponse> {
        let (context, v1::BlockUserRequest { user, subject, issuer, reason, force }) =
            self.open(request)?;
        let context = Context { force, ..context };
        let request = BlockRequest { user, subject, issuer, reason };
        let BlockedUser { user, disabled_tokens, notes } =
            self.ok(self.0.block_user(&context, request).await)?;
        Ok(Response::new(v1::BlockUserResponse {
            user: Some(convert::user(user)),
            disabled_tokens,
            notes,
        }))
    }

    async fn unblock_user(
        &self,
        request: Request<v1::UnblockUserRequest>,
    ) -> Reply<v1::UnblockUserResponse> {
        let (context, v1::UnblockUserRequest { user, issuer }) = self.open(request)?;
        let request = BlockRequest { user, issuer, ..BlockRequest::default() };
        let user = self.ok(self.0.unblock_user(&context, request).await)?;
        Ok(Response::new(v1::UnblockUserResponse { user: Some(convert::user(user)) }))
    }

    async fn delete_user(&self, request: Request<v1::DeleteUserRequest>) -> Reply<v1::User> {
        let (context, v1::DeleteUserRequest { user, issuer, force }) = self.open(request)?;
        let context = Context { force, ..context };
        let request = BlockRequest { user, issuer, ..BlockRequest::default() };
        Ok(Response::new(convert::user(self.ok(self.0.delete_user(&context, request).await)?)))
    }

    async fn get_token_suspension(
        &self,
        request: Request<v1::GetTokenSuspensionRequest>,
    ) -> Reply<v1::TokenSuspension> {
        let (context, _) = self.open(request)?;
        Ok(Response::new(convert::suspension(self.ok(self.0.token_suspension(&context).await)?)))
    }

    async fn set_token_suspension(
        &self,
        request: Request<v1::SetTokenSuspensionRequest>,
    ) -> Reply<v1::TokenSuspension> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        let status = self.ok(self.0.set_token_suspension(&context, message.after_seconds).await)?;
        Ok(Response::new(convert::suspension(status)))
    }

    async fn get_login_url(
        &self,
        _request: Request<v1::GetLoginUrlRequest>,
    ) -> Reply<v1::GetLoginUrlResponse> {
        Ok(Response::new(v1::GetLoginUrlResponse { url: self.ok(self.0.login_url())? }))
    }

    async fn logout(&self, request: Request<v1::LogoutRequest>) -> Reply<v1::LogoutResponse> {
        let header = request.metadata().get("authorization").cloned();
        let (context, _) = self.open(request)?;
        if let Some(token) = header.as_ref().and_then(|header| bearer(header.as_bytes())) {
            self.ok(self.0.sign_out(&context, token).await)?;
        }
        Ok(Response::new(v1::LogoutResponse {}))
    }
}
