//! The authors and approvers of proposals.

use llm_config_domain::{
    Action, Authorization, Credential, Environment, Namespace, Reader, policy,
};
use llm_config_replica::wall_clock_ms;
use serde::{Deserialize, Serialize};

use crate::auth::access::{Caller, subject};
use crate::error::Result;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Person {
    pub name: String,
    principal: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Approval {
    #[serde(flatten)]
    pub by: Person,
    pub comment: String,
    pub time_ms: u64,
    /// The token, or the identity provider roles, that authorized the approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    roles: Vec<String>,
    /// Whether the approver has since lost the permission, in which case the approval no longer
    /// counts.
    #[serde(skip)]
    pub lapsed: bool,
}

impl Person {
    pub(super) fn of(caller: &Caller) -> Self {
        Self { name: caller.name.to_string(), principal: caller.principal.to_string() }
    }

    /// Returns whether `caller` is this person. Names are compared as well as principals (`ada`
    /// matches `ada@example.com`), so a second token doesn't count as a second person. Always
    /// returns false if authentication is disabled.
    pub fn is(&self, caller: &Caller) -> bool {
        let names = |name: &str, other: &str| {
            let mailbox = other.split('@').next().unwrap_or(other);
            name.eq_ignore_ascii_case(other) || name.eq_ignore_ascii_case(mailbox)
        };
        !caller.principal.is_empty()
            && (*self.principal == *caller.principal
                || names(&self.name, &caller.name)
                || names(&caller.name, &self.name))
    }
}

impl Approval {
    pub(super) fn new(caller: &Caller, comment: &str, time_ms: u64) -> Self {
        let Authorization { token_id: token, roles, .. } =
            caller.authority().cloned().unwrap_or_default();
        let (by, comment) = (Person::of(caller), comment.to_owned());
        Self { by, comment, time_ms, token, roles, lapsed: false }
    }

    pub(super) fn has_lapsed<R: Reader + ?Sized>(
        &self,
        state: &R,
        namespace: &Namespace,
        environment: Environment,
    ) -> Result<bool> {
        if self.by.principal.is_empty() {
            return Ok(false);
        }
        let (mut token_id, roles) = (self.token.clone(), self.roles.clone());
        // A token created for this user since the approval overrides the identity provider's roles.
        // An expired token locks the user out.
        if token_id.is_none() {
            let subject = Credential::Subject(subject(&self.by.name));
            match policy::tokens(state)?.into_iter().find(|token| token.credential == subject) {
                Some(token) if token.is_expired(wall_clock_ms()) => return Ok(true),
                token => token_id = token.map(|token| token.id),
            }
        }
        let permissions = policy::current_permissions(
            state,
            &Authorization { token_id, roles, ..Default::default() },
        )?;
        Ok(!permissions
            .is_some_and(|permissions| permissions.allow(Action::Approve, namespace, environment)))
    }
}
