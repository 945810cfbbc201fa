//! Users, role bindings, blocks and sessions.
//!
//! A user is identified by an issuer and a subject. Names are only used to find a user: a binding or
//! subject token that was created for a name is *pinned* to the first user who presents that name.
//!
//! [`evaluate()`] decides what a user is allowed to do. The same function runs when a request arrives,
//! when its command is applied, and when an earlier approval is counted. It uses an index from
//! subjects and groups to bindings, so its cost doesn't depend on the number of bindings.

pub mod creators;
mod evaluate;
mod operation;
mod permissions;
pub mod suspension;
mod tables;
pub(crate) mod write;

use std::collections::BTreeMap;

use prost::Message;

use crate::access::Scope;

pub use evaluate::{Denial, UserAccess, evaluate, evaluate_personal_token};
pub use operation::{IdentityOperation, PutUser, UserSession};
pub use tables::{
    binding, bindings, bindings_of, block, has_had_bindings, has_pending_bindings, is_bound_group,
    subject_token, user, users, users_named, users_with_subject,
};

/// A hash of a [`UserId`], short enough to be part of a session token.
pub type UserKey = [u8; 16];

/// The identity of a person or a workload.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UserId {
    /// The `iss` claim.
    #[prost(string, tag = "1")]
    pub issuer: String,
    /// The `sub` claim.
    #[prost(string, tag = "2")]
    pub subject: String,
}

impl UserId {
    /// Returns the key of the user's records.
    pub fn key(&self) -> UserKey {
        tables::Term::Subject.hash(&self.issuer, &self.subject)
    }
}

/// The claims that an issuer made about a user.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Profile {
    /// The user's identity.
    #[prost(message, required, tag = "1")]
    pub id: UserId,
    /// The name claim. Empty if it is missing or unverified.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The user's groups.
    #[prost(string, repeated, tag = "3")]
    pub groups: Vec<String>,
    /// The claim values that match role names. Ignored once the issuer has had a binding.
    #[prost(string, repeated, tag = "4")]
    pub roles: Vec<String>,
    /// The claims that a workload binding for this subject requires. Never stored with a user.
    #[prost(btree_map = "string, string", tag = "5")]
    pub claims: BTreeMap<String, String>,
}

impl Profile {
    /// Returns the user's name, or the subject if the name is unknown.
    pub fn display_name(&self) -> &str {
        if self.name.is_empty() { &self.id.subject } else { &self.name }
    }
}

/// A user who has signed in or has been blocked.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct User {
    /// The claims from the latest sign-in. They apply to the user's sessions and personal tokens.
    #[prost(message, required, tag = "1")]
    pub profile: Profile,
    /// The time at which the profile was stored, or 0 if the user has never signed in.
    #[prost(uint64, tag = "2")]
    pub updated_at_ms: u64,
    /// The user's sessions, oldest first. May include expired sessions.
    #[prost(message, repeated, tag = "3")]
    pub sessions: Vec<Session>,
    /// See [`User::last_sign_in_ms`]. 0 before format 7.
    #[prost(uint64, tag = "4")]
    pub authenticated_at_ms: u64,
}

impl User {
    /// Looks up a session by the hash of its token.
    pub fn session(&self, hash: &[u8]) -> Option<&Session> {
        self.sessions.iter().find(|session| session.hash == hash)
    }
}

/// A console session or a CLI login.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Session {
    /// The SHA-256 hash of the session token.
    #[prost(bytes = "vec", tag = "1")]
    pub hash: Vec<u8>,
    /// The expiration time.
    #[prost(uint64, tag = "2")]
    pub expires_at_ms: u64,
    /// Whether `llm-config login` created the session.
    #[prost(bool, tag = "3")]
    pub is_cli: bool,
}

/// Denies a user all access until the user is unblocked.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Block {
    /// The blocked user.
    #[prost(message, required, tag = "1")]
    pub user: UserId,
    /// The reason for the block.
    #[prost(string, tag = "2")]
    pub reason: String,
    /// The creation time, set by `apply`.
    #[prost(uint64, tag = "3")]
    pub created_at_ms: u64,
    /// The actor that blocked the user, set by `apply`.
    #[prost(string, tag = "4")]
    pub created_by: String,
}

/// The kind of caller that a binding applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindingKind {
    /// A person.
    User = 1,
    /// Every member of a group.
    Group,
    /// An application or a CI job.
    Workload,
}

impl BindingKind {
    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
            Self::Workload => "workload",
        }
    }
}

/// Grants roles to a user, a group or a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The unique name of the binding.
    pub name: String,
    /// The issuer URL.
    pub issuer: String,
    /// The kind of caller.
    pub kind: BindingKind,
    /// The subject or group name. Empty until a user named `user_name` signs in.
    pub subject: String,
    /// The claims that a workload must have besides its subject.
    pub claims: BTreeMap<String, String>,
    /// The user's name when the binding was created, if it was known.
    pub user_name: String,
    /// The names of the granted roles.
    pub roles: Vec<String>,
    /// A restriction on all of the roles. Inherited values remain readable.
    pub scope: Scope,
    /// The expiration time, or 0 if the binding never expires.
    pub expires_at_ms: u64,
    /// The creation time, set by `apply`.
    pub created_at_ms: u64,
    /// The actor that created the binding, set by `apply`.
    pub created_by: String,
}

impl Binding {
    /// Returns whether the binding is expired at `time_ms`.
    pub fn is_expired(&self, time_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= time_ms
    }

    /// Returns whether both bindings apply to the same callers.
    pub fn has_same_grantee(&self, other: &Self) -> bool {
        // A user's name matters only until the binding is pinned to a subject.
        let is_pinned = !self.subject.is_empty();
        self.issuer == other.issuer
            && self.kind == other.kind
            && self.subject == other.subject
            && self.claims == other.claims
            && (is_pinned || self.user_name == other.user_name)
    }

    /// Describes who the binding applies to, such as `group Platform Team`. The audit log stores
    /// this text, so it must not change.
    pub fn grantee(&self) -> String {
        let name = if self.user_name.is_empty() { &self.subject } else { &self.user_name };
        let claims = self.claims.iter().map(|(claim, value)| format!(", {claim}={value}"));
        format!("{} {name}{}", self.kind.as_str(), claims.collect::<String>())
    }
}

/// Who a token belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Owner {
    /// The token's name identifies the person who uses it.
    #[default]
    Unowned,
    /// An application uses the token. It never counts as a person.
    Service,
    /// The user who created a personal token, or to whom a subject token is pinned.
    User(UserId),
}

/// Normalizes a user name for lookup. Email addresses are lowercased because issuers preserve
/// whatever case the user typed.
pub fn normalize_name(name: &str) -> String {
    if name.contains('@') { name.to_ascii_lowercase() } else { name.to_owned() }
}
