//! Builds the callers whose permissions depend on a user: JWTs, sessions and personal tokens.

use std::sync::Arc;

use llm_config_domain::identity::{self, Denial, Profile, Session, UserAccess, UserId};
use llm_config_domain::{Authorization, StoreError, Token, limits};
use llm_config_oidc::{GROUPS_OVERAGE_HINT, Holder, JwtIdentity, JwtVerifier};

use super::Access;
use super::caller::{Caller, CallerKind, Proof};
use super::policy::Policy;

/// The verified claims of a JWT or a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) profile: Profile,
    pub(crate) expires_at_ms: u64,
    pub(crate) session: Option<Session>,
    /// Whether the issuer omitted the groups because there are too many.
    pub(crate) groups_overage: bool,
    /// Whether the issuer sent no groups at all. Unknown, and so false, for a session.
    pub(crate) has_no_groups: bool,
    pub(crate) holder: Holder,
}

impl Access {
    pub(crate) fn is_default_issuer(&self, issuer: &str) -> bool {
        self.issuer().and_then(JwtVerifier::default_issuer) == Some(issuer)
    }

    pub(crate) fn claims(&self, jwt: JwtIdentity) -> Claims {
        let JwtIdentity { issuer, subject, mut groups, .. } = jwt;
        let policy = self.policy();
        let has_no_groups = groups.is_empty();
        groups.retain(|group| group.len() <= limits::CLAIM_BYTES_MAX);
        if groups.len() > limits::USER_GROUPS_MAX {
            groups.retain(|group| {
                identity::is_bound_group(&policy.index, &issuer, group) == Ok(true)
            });
            groups.truncate(limits::USER_GROUPS_MAX);
        }
        let id = UserId { issuer, subject };
        let name = jwt.name.unwrap_or_default();
        let bindings = identity::bindings_of(&policy.index, &id).unwrap_or_default();
        let claims = (bindings.into_iter().flat_map(|binding| binding.claims))
            .filter(|(claim, value)| jwt.claims.text(claim).as_ref() == Some(value))
            .collect();
        Claims {
            profile: Profile { id, name, groups, roles: Vec::new(), claims },
            expires_at_ms: jwt.expires_at_ms,
            session: None,
            groups_overage: jwt.groups_overage,
            has_no_groups,
            holder: jwt.claims.holder(),
        }
    }

    /// Returns the subject token that was created for the user's name.
    pub(crate) fn named_token(&self, policy: &Policy, profile: &Profile) -> Option<Token> {
        // Another issuer could give the same name to a different person.
        if !self.is_default_issuer(&profile.id.issuer) {
            return None;
        }
        policy.index.subject_token(&profile.name)
    }

    /// Returns the caller for a JWT or a session, or the reason that it has no access.
    pub(crate) fn user_caller(&self, claims: Arc<Claims>, now_ms: u64) -> Result<Caller, String> {
        let policy = self.policy();
        let profile = &claims.profile;
        let UserId { issuer, subject } = &profile.id;
        let issuer_name =
            self.issuer().and_then(|jwt| jwt.issuers().find(|(_, url)| url == issuer));
        let (issuer_name, _) =
            issuer_name.ok_or("this node does not trust the session's issuer")?;
        if let Some(UserId { issuer, subject }) = policy.blocked_identity(profile) {
            let name = profile.display_name();
            return Err(format!(
                "{name} is blocked, as user {subject} of {issuer}; contact an administrator"
            ));
        }
        let named_token = self.named_token(&policy, profile);
        let access = identity::evaluate(&policy.index, profile, named_token.as_ref(), now_ms)
            .map_err(unreadable)?
            .map_err(|denial| self.explain(&denial, &claims, issuer_name))?;
        reject_stored_roles(&access.profile)?;

        let is_default = self.is_default_issuer(issuer);
        // Groups also contain workloads, so a group binding alone doesn't show that this is a person.
        let is_sso_user = is_default
            && self
                .issuer()
                .is_some_and(|jwt| jwt.sign_in().is_some() || jwt.name_claim() == "email")
            && claims.holder == Holder::Person
            && (claims.session.is_some() || !profile.name.is_empty());
        let is_person = access.workload.is_none()
            && claims.holder != Holder::Service
            && (access.has_user_binding || is_sso_user || access.subject_token.is_some());
        let token = access.subject_token.as_ref();
        let assigned_name = access.workload.as_deref().or(token.map(|token| token.name.as_str()));
        let token_expiry_ms = token.map(|token| token.expires_at_ms).filter(|at_ms| *at_ms != 0);
        let authority = Authorization {
            policy_revision: policy.revision(),
            token_id: token.map(|token| token.id.clone()),
            expires_at_ms: claims.expires_at_ms.min(token_expiry_ms.unwrap_or(u64::MAX)),
            user: Some(Box::new(access.profile)),
            session: claims.session.as_ref().map(|session| session.hash.clone()),
            ..Authorization::default()
        };
        Ok(Caller {
            name: assigned_name.unwrap_or(profile.display_name()).into(),
            principal: if is_default {
                format!("jwt:{subject}").into()
            } else {
                format!("jwt@{issuer_name}:{subject}").into()
            },
            rights: Arc::new(access.permissions),
            authority: Some(Arc::new(authority)),
            kind: if is_person { CallerKind::Person } else { CallerKind::Service },
            user: Some(Arc::new(profile.id.clone())),
            has_assigned_name: assigned_name.is_some(),
            valid_until_ms: access.valid_until_ms,
            proof: Proof::Issuer(claims),
            source: None,
            application: None,
            request_id: "".into(),
        })
    }

    fn explain(&self, denial: &Denial, claims: &Claims, issuer_name: &str) -> String {
        let name = claims.profile.display_name();
        let id = &claims.profile.id;
        match denial {
            Denial::Blocked => format!("{name} is blocked; contact an administrator"),
            Denial::Expired(token) => {
                format!("access for {name} has expired (token {token}); contact an administrator")
            }
            Denial::NoRole | Denial::Suspended => {
                let mut message = format!(
                    "{name} has no role assigned (issuer {issuer_name}, subject {}); an administrator can assign one with `llm-config binding create`",
                    id.subject
                );
                let bindings = identity::bindings_of(&self.policy().index, id).unwrap_or_default();
                if bindings.iter().any(|binding| !binding.claims.is_empty()) {
                    message += "; the bindings for this subject require other claims";
                }
                if claims.groups_overage {
                    message += &format!("; {GROUPS_OVERAGE_HINT}");
                } else if let Some(jwt) = self.issuer()
                    && claims.has_no_groups
                    && claims.holder == Holder::Person
                    && self.is_default_issuer(&id.issuer)
                {
                    message += &format!(
                        "; the identity provider sent no groups in the `{}` claim, so check the user's groups, the client's scopes and claim mappings, and --jwt-roles-claim",
                        jwt.roles_claim()
                    );
                }
                if let Some(jwt) = self.issuer()
                    && claims.profile.name.is_empty()
                    && self.is_default_issuer(&id.issuer)
                {
                    message +=
                        &format!("; the `{}` claim is missing or unverified", jwt.name_claim());
                }
                message
            }
        }
    }
}

impl Policy {
    /// Returns the caller for a built-in token, or the reason that its owner has no access.
    pub(super) fn token_caller(&self, token: &Token, now_ms: u64) -> Result<Caller, String> {
        let Some(owner) = token.personal_owner() else {
            return Ok(Caller::from_token(token, self.token_rights(token), self.revision()));
        };
        if !self.issuers.has(&owner.issuer) {
            return Err("this node does not trust the issuer of the token's owner; sign in and create a new token".into());
        }
        let UserAccess { permissions, profile, valid_until_ms, .. } =
            identity::evaluate_personal_token(&self.index, token, owner, now_ms)
                .map_err(unreadable)?
                .map_err(|denial| match denial {
                    Denial::Blocked | Denial::Expired(_) => "the token's owner is blocked",
                    Denial::NoRole => "the token's owner has no role assigned",
                    Denial::Suspended => "this personal token is suspended until its owner signs in again, for example with `llm-config login`; for an application, use a service token",
                })?;
        reject_stored_roles(&profile)?;
        if self.blocked_identity(&profile).is_some() {
            return Err("the token's owner is blocked".into());
        }
        // Start with the owner's name, so that a token can't pose as another user in the history.
        let mut name = format!("{} via {}", profile.display_name(), token.name);
        name.truncate(name.floor_char_boundary(limits::ACTOR_BYTES_MAX));
        let caller = Caller::from_token(token, permissions, self.revision());
        let user = Some(Box::new(Profile { id: owner.clone(), ..Profile::default() }));
        Ok(Caller {
            name: name.into(),
            authority: caller
                .authority()
                .cloned()
                .map(|rest| Arc::new(Authorization { user, ..rest })),
            kind: CallerKind::Agent,
            user: Some(Arc::new(owner.clone())),
            has_assigned_name: false,
            valid_until_ms,
            ..caller
        })
    }
}

/// A stored user can have roles that came from group names. The state machine honors them until the
/// issuer's first binding, because it has to replay old logs, but only bindings grant roles.
fn reject_stored_roles(evaluated: &Profile) -> Result<(), String> {
    if evaluated.roles.is_empty() {
        return Ok(());
    }
    let name = evaluated.display_name();
    Err(format!(
        "group names no longer grant roles; an administrator can assign one to {name} with `llm-config binding create`"
    ))
}

fn unreadable(error: StoreError) -> String {
    format!("failed to read the access policy: {error}")
}
