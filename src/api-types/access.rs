//! Tokens, roles, bans and encryption keys.

use llm_config_proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{all, document, non_empty, optional_time, time};

/// An access token. The token string is returned only once, when the token is created.
#[derive(Clone, Serialize, ToSchema)]
pub struct TokenView {
    pub id: String,
    /// The token string. Only returned when the token is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    pub name: String,
    /// The first few characters of the token string.
    pub prefix: String,
    /// The client certificate name the token is bound to, or null for a bearer token.
    pub certificate: Option<String>,
    /// The OpenID Connect user the token is bound to. Omitted for other tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The `sub` claim of the user who owns the token. Omitted for other tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// True for a service token, which never counts as a person. Omitted for other tokens.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub service: bool,
    pub roles: Vec<String>,
    /// Restricts the token to these namespaces. If empty, all namespaces are allowed.
    pub namespaces: Vec<String>,
    /// Restricts the token to these environments. If empty, all environments are allowed.
    pub environments: Vec<String>,
    /// The creation time, as an RFC 3339 timestamp in UTC.
    pub created_at: String,
    pub created_by: String,
    /// The expiration time, as an RFC 3339 timestamp in UTC. Null if the token never expires.
    pub expires_at: Option<String>,
}

/// Redacts the token string.
impl std::fmt::Debug for TokenView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenView").field("id", &self.id).finish_non_exhaustive()
    }
}

impl From<v1::Token> for TokenView {
    fn from(token: v1::Token) -> Self {
        Self {
            id: token.id,
            token: None,
            name: token.name,
            prefix: token.prefix,
            certificate: non_empty(token.certificate),
            subject: non_empty(token.subject),
            owner: non_empty(token.owner),
            service: token.service,
            roles: token.roles,
            namespaces: token.namespaces,
            environments: token.environments,
            created_at: time(token.created_at),
            created_by: token.created_by,
            expires_at: optional_time(token.expires_at),
        }
    }
}

document! {
    /// A named set of grants that can be assigned to tokens.
    RoleView of Role {
        name: String,
        description: String,
        /// Whether the role is built in. Built-in roles cannot be modified.
        built_in: bool,
        grants: Vec<GrantView> => all,
    }
}

document! {
    GrantView of Grant {
        /// The allowed actions: `read`, `write`, `delete`, `rollback`, `propose`, `approve`,
        /// `abort`, `bypass`, `reveal`, `audit`, `auth`, `cluster` or `backup`.
        actions: Vec<String>,
        /// The namespaces the grant applies to. If empty, it applies to all namespaces.
        namespaces: Vec<String>,
        /// The environments the grant applies to. If empty, it applies to all environments.
        environments: Vec<String>,
    }
}

document! {
    /// The caller's identity and permissions.
    WhoAmIView of WhoAmIResponse {
        name: String,
        /// The caller's stable ID: a token ID or the `sub` claim of a JWT. Empty if authentication
        /// is disabled.
        principal: String,
        /// The authentication method: `none`, `token` or `issuer`.
        method: String,
        /// `person` or `service`. A personal token belongs to a person.
        kind: String,
        /// How the caller's approval of a proposal counts: as a `reviewer`, as the `check` with the
        /// caller's name, or `none`.
        approval: String,
        grants: Vec<GrantView> => all,
        /// Restricts all grants to these namespaces. If empty, there is no restriction.
        namespaces: Vec<String>,
        /// Restricts all grants to these environments. If empty, there is no restriction.
        environments: Vec<String>,
        /// The expiration time, as an RFC 3339 timestamp in UTC. Null if the credential never
        /// expires.
        expires_at: Option<String> => optional_time,
    }
}

document! {
    /// A banned IP address.
    BanView of Ban {
        /// An IPv4 address or an IPv6 /64 prefix.
        ip: String,
        reason: String,
        /// The number of consecutive bans. The ban duration doubles each time.
        strikes: u32,
        /// The time the ban started, as an RFC 3339 timestamp in UTC.
        since: String => time,
        /// The time the ban expires, as an RFC 3339 timestamp in UTC.
        until: String => time,
    }
}

document! {
    /// Metadata about the encryption keys known to this node. Key material is never included.
    KeysView of ListKeysResponse {
        node_id: u64,
        /// The names of the keys in this node's master key file, current key first.
        master_keys: Vec<String>,
        data_keys: Vec<DataKeyView> => all,
    }
}

document! {
    DataKeyView of DataKey {
        /// The namespace whose secrets this key encrypts. Empty for the key used for request
        /// digests.
        namespace: String,
        version: u32,
        /// The name of the master key that wraps this data key.
        master_key: String,
        /// The creation time, as an RFC 3339 timestamp in UTC.
        created_at: String => time,
        /// Whether new secrets are encrypted with this key. Older keys are deleted once they are no
        /// longer in use.
        newest: bool,
        /// Whether this node can decrypt the key.
        usable: bool,
    }
}

document! {
    /// The result of a key rotation.
    RotateView of RotateKeysResponse {
        /// The number of data keys that the rotation replaces or rewraps.
        #[schema(value_type = usize)]
        keys: u64,
    }
}

document! {
    /// The progress of key rotations.
    KeyStatusView of GetKeyStatusResponse {
        node_id: u64,
        /// Whether a data key rotation is in progress.
        rotating: bool,
        /// The number of namespaces that have a data key.
        namespaces: u64,
        /// The number of old data keys that the rotation has yet to delete.
        keys_to_rotate: u64,
        /// The number of data keys that are wrapped with one of this node's older master keys.
        keys_to_rewrap: u64,
        /// The number of data keys whose master key this node doesn't have.
        unreadable_keys: u64,
    }
}
