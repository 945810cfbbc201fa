//! The authors and approvers of proposals.

use std::collections::BTreeMap;

use llm_config_domain::identity::{self, Profile, UserId};
use llm_config_domain::{
    Action, Authorization, Environment, Namespace, Reader, environments, policy,
};
use serde::{Deserialize, Serialize};

use crate::access::{Caller, CallerKind};
use crate::error::Result;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Person {
    pub name: String,
    principal: String,
    /// The issuer and subject of the user, or of the token's owner. A stored proposal can be missing them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<(String, String)>,
    /// The claims that distinguish a workload from others with the same subject.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    claims: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Approval {
    #[serde(flatten)]
    pub by: Person,
    pub comment: String,
    pub time_ms: u64,
    /// The token, or the identity provider's groups, that authorized the approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    automated: bool,
    /// Whether the approver could have chosen their own name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    self_named: bool,
    /// Whether a policy has listed the approver as a check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_check: bool,
    /// Whether the approver has since lost the permission, in which case the approval no longer
    /// counts.
    #[serde(skip)]
    pub lapsed: bool,
    /// Why the approval counts neither as a person nor as a required check.
    #[serde(skip)]
    pub warning: Option<String>,
}

impl Person {
    pub(crate) fn of(caller: &Caller) -> Self {
        Self {
            name: caller.name.to_string(),
            principal: caller.principal.to_string(),
            user: caller.user.as_ref().map(|user| (user.issuer.clone(), user.subject.clone())),
            claims: (caller.authority().and_then(|authority| authority.user.as_ref()))
                .map_or_else(BTreeMap::new, |profile| profile.claims.clone()),
        }
    }

    /// Returns whether `caller` is this person or uses one of their personal tokens. A token without
    /// an owner is identified by its name, and `ada` is the same person as `ada@example.com`. Always
    /// returns false if authentication is disabled.
    ///
    /// This errs toward a match, to prevent self-approval. To allow an action, use
    /// [`Self::is_account_of`].
    pub fn is(&self, caller: &Caller) -> bool {
        match (&self.user, &caller.user) {
            _ if caller.principal.is_empty() => false,
            (Some(_), Some(user)) if self.is_user(user) => {
                *self.name == *caller.name || self.claims == Self::of(caller).claims
            }
            // Okta and Entra ID give one person a different subject in each kind of token.
            (Some((issuer, _)), Some(user)) => {
                let [name, other] = [&*self.name, &*caller.name].map(owner_name);
                caller.kind != CallerKind::Service
                    && name.eq_ignore_ascii_case(other)
                    && (*issuer == user.issuer || name.contains('@'))
            }
            (None, Some(user)) if self.is_user(user) => true,
            _ => {
                *self.principal == *caller.principal
                    || self.name.eq_ignore_ascii_case(&caller.name)
                    || caller.kind != CallerKind::Service
                        && (is_mailbox_of(&self.name, &caller.name)
                            || is_mailbox_of(&caller.name, &self.name))
            }
        }
    }

    /// Returns whether `caller` uses this person's account, and can therefore withdraw their
    /// proposals. Always returns false if authentication is disabled.
    pub fn is_account_of(&self, caller: &Caller) -> bool {
        !caller.principal.is_empty() && self.has_same_account(&Self::of(caller))
    }

    /// Returns whether this stored person has the same account as the `current` caller.
    pub(crate) fn has_same_account(&self, current: &Self) -> bool {
        match (&self.user, &current.user) {
            (Some(account), Some(other)) => {
                // Workloads can share a subject, and then differ in both their names and claims.
                let is_same_workload = self.name == current.name || self.claims == current.claims;
                account == other && is_same_workload
            }
            (None, Some((_, subject))) => self.legacy_subject() == Some(subject.as_str()),
            (Some(_), None) => false,
            (None, None) if self.legacy_subject().is_some() => self.principal == current.principal,
            // A token without an owner has no account. Its name identifies it across rotations.
            (None, None) => self.name.eq_ignore_ascii_case(&current.name),
        }
    }

    pub(crate) fn is_user(&self, id: &UserId) -> bool {
        match &self.user {
            Some((issuer, subject)) => *issuer == id.issuer && *subject == id.subject,
            None => self.legacy_subject() == Some(&id.subject),
        }
    }

    fn legacy_subject(&self) -> Option<&str> {
        self.principal.strip_prefix("jwt:")
    }
}

/// Removes the token's name from the name of a caller with a personal token.
pub(crate) fn owner_name(name: &str) -> &str {
    name.split_once(" via ").map_or(name, |(owner, _)| owner)
}

fn is_mailbox_of(name: &str, email: &str) -> bool {
    email.split_once('@').is_some_and(|(mailbox, _)| name.eq_ignore_ascii_case(mailbox))
}

impl Approval {
    pub(crate) fn new(caller: &Caller, comment: &str, time_ms: u64) -> Self {
        let Authorization { token_id: token, user, .. } =
            caller.authority().cloned().unwrap_or_default();
        let groups = user.map(|user| user.groups).unwrap_or_default();
        Self {
            by: Person::of(caller),
            comment: comment.to_owned(),
            time_ms,
            token,
            groups,
            automated: caller.kind != CallerKind::Person,
            self_named: !caller.has_assigned_name,
            is_check: false,
            lapsed: false,
            warning: None,
        }
    }

    /// Returns whether a workload or a service token made the approval.
    pub fn is_automated(&self) -> bool {
        self.automated
    }

    /// Returns the name under which the approval can satisfy a required check.
    pub fn check_name(&self) -> Option<&str> {
        (!self.self_named).then_some(&self.by.name)
    }

    /// Returns whether another approval by `caller` would be a duplicate. A service's approval doesn't
    /// prevent a person with the same name from approving.
    pub fn is_by(&self, caller: &Caller) -> bool {
        self.by.is(caller) && self.automated == (caller.kind != CallerKind::Person)
    }

    /// Returns the environments in which the approver still has the `approve` permission.
    pub(crate) fn environments<R: Reader + ?Sized>(
        &self,
        state: &R,
        namespace: &Namespace,
        now_ms: u64,
    ) -> Result<Vec<Environment>> {
        if self.by.principal.is_empty() {
            return Ok(environments::all(state)?);
        }
        let mut token_id = self.token.clone();
        // A token created for this user since the approval overrides the user's groups.
        // An expired token locks the user out.
        if token_id.is_none() && self.by.legacy_subject().is_some() {
            match identity::subject_token(state, &self.by.name)? {
                Some(token) if token.is_expired(now_ms) => return Ok(Vec::new()),
                token => token_id = token.map(|token| token.id),
            }
        }
        let user = self.latest_profile(state)?.map(Box::new);
        let authority = Authorization { token_id, user, ..Authorization::default() };
        let permissions = policy::current_permissions(state, &authority, now_ms)?;
        let Some(permissions) = permissions else { return Ok(Vec::new()) };
        let can_approve =
            |environment: &Environment| permissions.allow(Action::Approve, namespace, *environment);
        Ok(environments::all(state)?.into_iter().filter(can_approve).collect())
    }

    /// Returns the claims that the approver had, or those of a later sign-in. Stored roles are
    /// left out, because only bindings grant roles.
    fn latest_profile<R: Reader + ?Sized>(&self, state: &R) -> Result<Option<Profile>> {
        let id = match (self.by.user.clone(), self.by.legacy_subject()) {
            (Some((issuer, subject)), _) => UserId { issuer, subject },
            (None, Some(subject))
                if let Some(user) = identity::users_with_subject(state, subject)?.pop() =>
            {
                user.profile.id
            }
            (None, _) => return Ok(None),
        };
        let claims = self.by.claims.clone();
        Ok(Some(match identity::user(state, &id.key())? {
            Some(user) if user.updated_at_ms > self.time_ms => {
                Profile { claims, roles: Vec::new(), ..user.profile }
            }
            _ => Profile { id, groups: self.groups.clone(), claims, ..Profile::default() },
        }))
    }
}
