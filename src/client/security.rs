//! Tokens, roles, bans, the audit log and keys. Changes are safe to repeat without an idempotency key.

use crate::client::{ANSWER_BYTES_MAX, Client, Effect, calls};
use crate::error::Error;
use crate::link::Link;
use crate::v1;
use crate::v1::security_service_client::SecurityServiceClient;

impl Client {
    calls! {
        call(Effect::Change) security;
        /// Creates a token. An attempt whose answer was lost may leave an unused token; [`Client::list_tokens`] shows it.
        create_token(CreateTokenRequest) -> CreateTokenResponse;
        /// Gives roles to a person of the OpenID Connect issuer. Nodes that are older than this call refuse it with the code
        /// `UNIMPLEMENTED`.
        create_subject_token(CreateSubjectTokenRequest) -> CreateTokenResponse;
        /// Revokes a token.
        revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
        /// Creates or replaces a role.
        put_role(PutRoleRequest) -> PutRoleResponse;
        /// Deletes a role. Its holders lose the permissions.
        delete_role(DeleteRoleRequest) -> DeleteRoleResponse;
        /// Lifts the ban of an address.
        lift_ban(LiftBanRequest) -> LiftBanResponse;
        /// Changes how long audit records are kept.
        set_audit_retention(SetAuditRetentionRequest) -> SetAuditRetentionResponse;
        /// Rotates data keys, or wraps them with another master key.
        rotate_keys(RotateKeysRequest) -> RotateKeysResponse;
    }

    // The leader has the latest changes.
    calls! {
        call(Effect::ReadOfLeader) security;
        /// Reads all tokens, without their texts.
        list_tokens(ListTokensRequest) -> ListTokensResponse;
        /// Reads a role; `NOT_FOUND` when there is none (see [`Error::is_not_found`]).
        get_role(GetRoleRequest) -> GetRoleResponse;
        /// Reads all roles.
        list_roles(ListRolesRequest) -> ListRolesResponse;
        /// Reads the current bans.
        list_bans(ListBansRequest) -> ListBansResponse;
        /// Reads how long audit records are kept.
        get_audit_retention(GetAuditRetentionRequest) -> GetAuditRetentionResponse;
        /// Reads the names of the keys. The keys never leave the nodes.
        list_keys(ListKeysRequest) -> ListKeysResponse;
    }

    calls! {
        call(Effect::Read) security;
        /// Reads the identity and permissions of this client.
        who_am_i(WhoAmIRequest) -> WhoAmIResponse;
        /// Verifies the hash chain of the node that answers. This may need a long
        /// [`Options::attempt_timeout`](crate::Options::attempt_timeout).
        verify_audit(VerifyAuditRequest) -> VerifyAuditResponse;
    }

    calls! {
        read(Effect::Read) security;
        /// Reads one page of the audit log.
        list_audit(ListAuditRequest) -> ListAuditResponse;
    }
}

fn security(channel: Link) -> SecurityServiceClient<Link> {
    SecurityServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}
