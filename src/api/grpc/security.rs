//! `llmconfig.v1.SecurityService`.

use llm_config_domain as domain;
use llm_config_proto::v1;
use llm_config_proto::v1::security_service_server::SecurityService;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    AuditRequest, Context, CreateTokenRequest, GrantRequest, PutRoleRequest, Rotation,
};
use tonic::{Request, Response};

use super::call::{Handlers, Reply, read};
use super::options;
use crate::convert::{non_empty, security as convert};

#[tonic::async_trait]
impl SecurityService for Handlers {
    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Reply<v1::CreateTokenResponse> {
        let (context, message) = self.open(request)?;
        let new_token = self.ok(self.0.create_token(&context, token_request(message)).await)?;
        Ok(Response::new(v1::CreateTokenResponse {
            info: Some(convert::token(new_token.token)),
            token: new_token.text.unwrap_or_default(),
        }))
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> Reply<v1::ListTokensResponse> {
        let (context, message) = self.open(request)?;
        if message == v1::ListTokensRequest::default() {
            let list = self.ok(self.0.tokens(&context).await)?;
            let items = list.into_iter().map(convert::token).collect();
            return Ok(Response::new(v1::ListTokensResponse { items, ..Default::default() }));
        }
        let page = self.ok(options::page(message.limit, message.cursor, None))?;
        let page = self.ok(self.0.token_page(&context, &message.prefix, page).await)?;
        let items = page.items.into_iter().map(convert::token).collect();
        let next_cursor = page.next_cursor.unwrap_or_default();
        Ok(Response::new(v1::ListTokensResponse { items, next_cursor, revision: page.revision }))
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Reply<v1::RevokeTokenResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        self.ok(self.0.revoke_token(&context, &message.id).await)?;
        Ok(Response::new(v1::RevokeTokenResponse {}))
    }

    async fn put_role(&self, request: Request<v1::PutRoleRequest>) -> Reply<v1::PutRoleResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        let new_role = self.ok(required("role", message.role))?;
        let request = PutRoleRequest {
            name: new_role.name,
            description: new_role.description,
            grants: new_role.grants.into_iter().map(grant_request).collect(),
        };
        let stored_role = self.ok(self.0.put_role(&context, request).await)?;
        Ok(Response::new(v1::PutRoleResponse { role: Some(convert::role(stored_role)) }))
    }

    async fn get_role(&self, request: Request<v1::GetRoleRequest>) -> Reply<v1::GetRoleResponse> {
        let (context, message) = self.open(request)?;
        let stored_role = self.ok(self.0.role(&context, &message.name).await)?;
        Ok(Response::new(v1::GetRoleResponse { role: Some(convert::role(stored_role)) }))
    }

    async fn list_roles(
        &self,
        request: Request<v1::ListRolesRequest>,
    ) -> Reply<v1::ListRolesResponse> {
        let (context, message) = self.open(request)?;
        if message == v1::ListRolesRequest::default() {
            let list = self.ok(self.0.roles(&context).await)?;
            let items = list.into_iter().map(convert::role).collect();
            return Ok(Response::new(v1::ListRolesResponse { items, ..Default::default() }));
        }
        let page = self.ok(options::page(message.limit, message.cursor, None))?;
        let page = self.ok(self.0.role_page(&context, &message.prefix, page).await)?;
        let items = page.items.into_iter().map(convert::role).collect();
        let next_cursor = page.next_cursor.unwrap_or_default();
        Ok(Response::new(v1::ListRolesResponse { items, next_cursor, revision: page.revision }))
    }

    async fn delete_role(
        &self,
        request: Request<v1::DeleteRoleRequest>,
    ) -> Reply<v1::DeleteRoleResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        self.ok(self.0.delete_role(&context, &message.name).await)?;
        Ok(Response::new(v1::DeleteRoleResponse {}))
    }

    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Reply<v1::WhoAmIResponse> {
        let (context, _) = self.open(request)?;
        let caller = self.ok(self.0.who_am_i(&context).await)?;
        Ok(Response::new(convert::who_am_i(caller)))
    }

    async fn list_bans(
        &self,
        request: Request<v1::ListBansRequest>,
    ) -> Reply<v1::ListBansResponse> {
        let (context, _) = self.open(request)?;
        let bans = self.ok(self.0.bans(&context).await)?;
        let items = bans.into_iter().map(convert::ban).collect();
        Ok(Response::new(v1::ListBansResponse { items }))
    }

    async fn lift_ban(&self, request: Request<v1::LiftBanRequest>) -> Reply<v1::LiftBanResponse> {
        let (context, message) = self.open(request)?;
        self.ok(self.0.lift_ban(&context, &message.ip).await)?;
        Ok(Response::new(v1::LiftBanResponse {}))
    }

    async fn list_audit(
        &self,
        request: Request<v1::ListAuditRequest>,
    ) -> Reply<v1::ListAuditResponse> {
        let (context, message) = self.open(request)?;
        let request = self.ok(audit_request(message))?;
        let (result, truncated_at_ms) = self.ok(self.0.audit_page(&context, request).await)?;
        let message = v1::ListAuditResponse {
            items: result.items.into_iter().map(convert::record).collect(),
            truncated_at: truncated_at_ms.map(crate::convert::timestamp),
            next_cursor: result.next_cursor.unwrap_or_default(),
            revision: result.revision,
        };
        Ok(read(message, result.revision))
    }

    async fn verify_audit(
        &self,
        request: Request<v1::VerifyAuditRequest>,
    ) -> Reply<v1::VerifyAuditResponse> {
        let (context, _) = self.open(request)?;
        let verdict = self.ok(self.0.verify_audit(&context).await)?;
        let message = convert::verdict(self.0.replica().node_id(), &verdict);
        Ok(read(message, verdict.revision))
    }

    async fn get_audit_retention(
        &self,
        request: Request<v1::GetAuditRetentionRequest>,
    ) -> Reply<v1::GetAuditRetentionResponse> {
        let (context, _) = self.open(request)?;
        let limits = self.ok(self.0.audit_retention(&context).await)?;
        let retention = Some(convert::retention(limits));
        Ok(Response::new(v1::GetAuditRetentionResponse { retention }))
    }

    async fn set_audit_retention(
        &self,
        request: Request<v1::SetAuditRetentionRequest>,
    ) -> Reply<v1::SetAuditRetentionResponse> {
        let (context, message) = self.open(request)?;
        let limits = self.ok(required("retention", message.retention))?;
        let v1::AuditRetention { max_age_ms, max_bytes } = limits;
        let limits = domain::AuditRetention { max_age_ms, max_bytes };
        let new_limits = self.ok(self.0.set_audit_retention(&context, limits).await)?;
        let retention = Some(convert::retention(new_limits));
        Ok(Response::new(v1::SetAuditRetentionResponse { retention }))
    }

    async fn list_keys(
        &self,
        request: Request<v1::ListKeysRequest>,
    ) -> Reply<v1::ListKeysResponse> {
        let (context, _) = self.open(request)?;
        let ring = self.ok(self.0.key_ring(&context).await)?;
        let revision = ring.revision;
        let message = convert::key_ring(self.0.replica().node_id(), ring);
        Ok(read(message, revision))
    }

    async fn get_key_status(
        &self,
        request: Request<v1::GetKeyStatusRequest>,
    ) -> Reply<v1::GetKeyStatusResponse> {
        let (context, _) = self.open(request)?;
        let status = self.ok(self.0.key_status(&context).await)?;
        Ok(Response::new(convert::key_status(&self.0, status)))
    }

    async fn rotate_keys(
        &self,
        request: Request<v1::RotateKeysRequest>,
    ) -> Reply<v1::RotateKeysResponse> {
        let key = request.metadata().get("idempotency-key");
        let key = key.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned());
        let (context, message) = self.open(request)?;
        let context = Context { force: message.force, ..context };
        let rotation = self.ok(rotation(message.target))?;
        let namespace = non_empty(message.namespace);
        let keys = self.ok(self.0.rotate_keys_once(&context, rotation, namespace, key).await)?;
        Ok(Response::new(v1::RotateKeysResponse { keys: keys as u64 }))
    }
}

fn required<T>(field: &'static str, message: Option<T>) -> Result<T> {
    message.ok_or_else(|| ServiceError::invalid(field, "is required"))
}

fn token_request(message: v1::CreateTokenRequest) -> CreateTokenRequest {
    CreateTokenRequest {
        name: message.name,
        roles: message.roles,
        namespaces: message.namespaces,
        environments: message.environments,
        expires_in_seconds: message.expires_in_seconds,
        certificate: message.certificate,
        subject: None,
        service: message.service,
    }
}

fn audit_request(message: v1::ListAuditRequest) -> Result<AuditRequest> {
    let to_millis = |field, time: Option<prost_types::Timestamp>| {
        time.map(|time| options::milliseconds(field, time)).transpose()
    };
    Ok(AuditRequest {
        kind: non_empty(message.r#type),
        actor: non_empty(message.actor),
        namespace: non_empty(message.namespace),
        key: non_empty(message.key),
        from_ms: to_millis("from", message.from)?,
        to_ms: to_millis("to", message.to)?,
        oldest_first: message.oldest_first,
        page: options::page(message.limit, message.cursor, message.read)?,
    })
}

fn rotation(target: i32) -> Result<Rotation> {
    match v1::RotationTarget::try_from(target) {
        Ok(v1::RotationTarget::Unspecified | v1::RotationTarget::Data) => Ok(Rotation::Data),
        Ok(v1::RotationTarget::Master) => Ok(Rotation::Master),
        Err(_) => Err(ServiceError::invalid("target", format!("unknown enum value {target}"))),
    }
}

fn grant_request(grant: v1::Grant) -> GrantRequest {
    let v1::Grant { actions, namespaces, environments } = grant;
    GrantRequest { actions, namespaces, environments }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unknown_rotation_target() {
        assert_eq!(rotation(0).unwrap(), Rotation::Data);
        assert_eq!(rotation(2).unwrap(), Rotation::Master);
        assert!(rotation(9).unwrap_err().to_string().starts_with("target: unknown enum value 9"));
    }

    #[test]
    fn rejects_invalid_timestamp() {
        let message = v1::ListAuditRequest {
            to: Some(prost_types::Timestamp { seconds: -5, nanos: 0 }),
            ..Default::default()
        };
        assert!(audit_request(message).unwrap_err().to_string().starts_with("to: "));
    }
}
