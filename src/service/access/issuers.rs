//! The rules that keep access changes in effect when an issuer's URL changes. They depend on this
//! node's options, so the state machine can't apply them.

use std::collections::BTreeSet;

use llm_config_domain::identity::{self, BindingKind, Profile, UserId};
use llm_config_domain::{Reader, StoreError};
use llm_config_oidc::JwtVerifier;

use super::policy::Policy;

/// Whether this node lets a group that is named after a role grant that role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoleGroups {
    On,
    Off,
}

impl RoleGroups {
    pub(crate) fn denies(self, evaluated: &Profile) -> bool {
        self == Self::Off && !evaluated.roles.is_empty()
    }
}

#[derive(Default)]
pub(super) struct Issuers {
    configured: Vec<String>,
    /// Whether `--jwt-role-groups` is off, or an earlier `--jwt-issuer` had role bindings.
    pub(super) requires_bindings: bool,
}

impl Issuers {
    pub(super) fn load(state: &dyn Reader, jwt: Option<&JwtVerifier>) -> Result<Self, StoreError> {
        let urls = jwt.into_iter().flat_map(JwtVerifier::issuers).map(|(_, url)| url.to_owned());
        let mut issuers = Self { configured: urls.collect(), requires_bindings: false };
        let Some(main) = jwt.and_then(JwtVerifier::default_issuer) else { return Ok(issuers) };
        issuers.requires_bindings = !jwt.is_some_and(JwtVerifier::has_role_groups);
        if issuers.requires_bindings || identity::has_had_bindings(state, main)? {
            return Ok(issuers);
        }
        issuers.requires_bindings = issuers.earlier_main_had_bindings(state)?;
        Ok(issuers)
    }

    /// Returns whether an earlier `--jwt-issuer` had role bindings.
    fn earlier_main_had_bindings(&self, state: &dyn Reader) -> Result<bool, StoreError> {
        for binding in identity::bindings(state)? {
            // Bindings for workloads alone have never turned off the main issuer's role names.
            if binding.kind != BindingKind::Workload && !self.has(&binding.issuer) {
                return Ok(true);
            }
        }
        // After an issuer's bindings are deleted, only its users show that it was the main issuer.
        let mut main_issuers = BTreeSet::new();
        for user in identity::users(state, None, usize::MAX)? {
            let issuer = user.profile.id.issuer;
            let was_replaced = user.updated_at_ms > 0 && !self.has(&issuer);
            // Only the main issuer's users have sessions.
            if was_replaced || !user.sessions.is_empty() {
                main_issuers.insert(issuer);
            }
        }
        for issuer in &main_issuers {
            if identity::has_had_bindings(state, issuer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn has(&self, url: &str) -> bool {
        self.configured.iter().any(|configured| configured == url)
    }
}

impl Policy {
    pub(crate) fn role_groups(&self) -> RoleGroups {
        if self.issuers.requires_bindings { RoleGroups::Off } else { RoleGroups::On }
    }

    /// Denies the roles that sessions and personal tokens got before role-name groups were turned off.
    pub(super) fn check_role_groups(&self, evaluated: &Profile) -> Result<(), String> {
        if self.role_groups().denies(evaluated) {
            let name = evaluated.display_name();
            return Err(format!(
                "group names no longer grant roles; an administrator can assign one to {name} with `llm-config binding create`"
            ));
        }
        Ok(())
    }

    /// Returns another identity of this user that is blocked. An email address is the same person at
    /// every issuer. Other names and subjects only carry over from an issuer that was replaced.
    pub(super) fn blocked_identity(&self, profile: &Profile) -> Option<UserId> {
        self.index.blocked_namesakes(profile).find_map(|(name, id)| {
            let is_same_user = name.contains('@') || !self.issuers.has(&id.issuer);
            (is_same_user && id != profile.id).then_some(id)
        })
    }
}
