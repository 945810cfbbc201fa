//! Tokens, roles, bans, the audit log and encryption keys. These writes are safe to retry without
//! an idempotency key.

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::security;
use crate::v1;

impl Client {
    calls! {
        call(Effect::Change) security;
        /// Creates a token. If a response is lost, the retry may leave an unused token behind,
        /// which shows up in [`Client::list_tokens`].
        create_token(CreateTokenRequest) -> CreateTokenResponse;
        /// Revokes a token.
        revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
        /// Creates or replaces a role.
        put_role(PutRoleRequest) -> PutRoleResponse;
        /// Deletes a role. Tokens with this role lose its permissions.
        delete_role(DeleteRoleRequest) -> DeleteRoleResponse;
        /// Lifts the ban on an address.
        lift_ban(LiftBanRequest) -> LiftBanResponse;
        /// Sets the retention period for audit records.
        set_audit_retention(SetAuditRetentionRequest) -> SetAuditRetentionResponse;
    }

    /// Rotates the data keys, or rewraps them with a new master key. Existing secrets are
    /// re-encrypted in the background; see [`Client::get_key_status`].
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], [`Error::NotSent`] or [`Error::OutcomeUnknown`].
    pub async fn rotate_keys(
        &self,
        request: v1::RotateKeysRequest,
    ) -> Result<v1::RotateKeysResponse, Error> {
        // All attempts share one key, so that a lost response doesn't cause a second rotation.
        let key = uuid::Uuid::now_v7().to_string();
        let attempt = |link, mut request: tonic::Request<_>| {
            if let Ok(key) = key.parse() {
                request.metadata_mut().insert("idempotency-key", key);
            }
            async move { security(link).rotate_keys(request).await }
        };
        Ok(self.call(&Effect::Change, request, attempt).await?.into_inner())
    }

    calls! {
        call(Effect::LeaderRead) security, revision;
        /// Returns the progress of key rotations.
        get_key_status(GetKeyStatusRequest) -> GetKeyStatusResponse;
    }

    // Read from the leader to get the latest state.
    calls! {
        call(Effect::LeaderRead) security;
        /// Fetches a page of tokens, or all tokens if the request is empty. The secret token values
        /// are not included.
        list_tokens(ListTokensRequest) -> ListTokensResponse;
        /// Fetches a role. Fails with `NOT_FOUND` if it doesn't exist (see
        /// [`Error::is_not_found`]).
        get_role(GetRoleRequest) -> GetRoleResponse;
        /// Fetches a page of roles, or all roles if the request is empty.
        list_roles(ListRolesRequest) -> ListRolesResponse;
        /// Lists active bans.
        list_bans(ListBansRequest) -> ListBansResponse;
        /// Returns the retention period for audit records.
        get_audit_retention(GetAuditRetentionRequest) -> GetAuditRetentionResponse;
        /// Lists the encryption keys by name. Key material never leaves the nodes.
        list_keys(ListKeysRequest) -> ListKeysResponse;
    }

    calls! {
        call(Effect::Read) security;
        /// Returns this client's identity and permissions.
        who_am_i(WhoAmIRequest) -> WhoAmIResponse;
        /// Verifies the audit log's hash chain on the responding node. This may require a longer
        /// [`Options::attempt_timeout`](crate::Options::attempt_timeout).
        verify_audit(VerifyAuditRequest) -> VerifyAuditResponse;
    }

    calls! {
        read(Effect::Read) security;
        /// Fetches a page of the audit log.
        list_audit(ListAuditRequest) -> ListAuditResponse;
    }
}
