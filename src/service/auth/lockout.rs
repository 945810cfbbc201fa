//! Rejects access changes that have surprising side effects, unless `force` is set. To find the
//! effects, the change is applied to a temporary overlay of the state.

use std::collections::hash_map::{Entry, HashMap};

use llm_config_domain::identity::{
    self, Binding, BindingKind, Denial, IdentityOperation, Owner, Profile, UserAccess, UserId,
};
use llm_config_domain::{
    Action, Command, Credential, Operation, Overlay, Permissions, Reader, Token, apply,
};

use super::manage::AUTH;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The maximum number of token names in an error message.
const NAMES_MAX: usize = 10;

impl Service {
    pub(super) async fn prevent_lockout(
        &self,
        context: &Context,
        operation: &Operation,
    ) -> Result<()> {
        self.authorize(context, &[AUTH]).await?;
        if context.force {
            return Ok(());
        }
        self.catch_up(context.deadline).await?;
        let access = &self.access;
        let now_ms = self.now_ms();
        if access.policy().index.leaves_no_administrator(operation, now_ms) {
            return at_risk(
                "this would leave no token that can manage tokens; create another admin token \
                 first with `llm-config token create NAME --role admin` (add `--service` if you \
                 signed in with SSO)",
            );
        }
        let revoked = match operation {
            Operation::Identity(IdentityOperation::Block(block))
                if context.caller.user.as_deref() == Some(&block.user) =>
            {
                return at_risk("you would block yourself");
            }
            Operation::Identity(IdentityOperation::DeleteUser(user))
                if context.caller.user.as_deref() == Some(user) =>
            {
                return at_risk("you would delete yourself");
            }
            Operation::Identity(_) => None,
            Operation::RevokeToken(id)
                if let Some(token) = self.stored_token(id)
                    && matches!(token.credential, Credential::Subject(_))
                    && self.issuer().is_some() =>
            {
                Some(token)
            }
            _ => return Ok(()),
        };
        let caller = context.caller.claims().map(|claims| claims.profile.clone());
        let tokens = self.tokens_at_risk(operation);
        let command = Command::new("system", operation.clone());
        self.on_view(context, move |view, _| {
            let mut after = Overlay::new(view);
            // A rejected command changes nothing, and reports its own error when it is submitted.
            apply(&mut after, now_ms, &command)?;
            let preview = Preview { states: [view, &after], now_ms };
            if let Some(token) = &revoked {
                preview.check_subject_token(token)?;
            }
            if let Some(profile) = &caller {
                preview.check_caller(profile)?;
            }
            preview.check_personal_tokens(tokens.into_iter().flatten())
        })
        .await
    }

    /// Returns the personal tokens whose owners can lose access through the operation.
    fn tokens_at_risk(&self, operation: &Operation) -> Option<impl Iterator<Item = Token> + use<>> {
        let policy = self.access.policy();
        let only_owner = match operation {
            Operation::RevokeToken(id) => match policy.index.token(id)?.owner {
                Owner::User(user) => Some(user),
                Owner::Unowned | Owner::Service => return None,
            },
            Operation::Identity(IdentityOperation::Block(block)) => Some(block.user.clone()),
            Operation::Identity(IdentityOperation::DeleteUser(user)) => Some(user.clone()),
            Operation::Identity(
                IdentityOperation::DeleteBinding(name)
                | IdentityOperation::UpdateBinding(Binding { name, .. }),
            ) => {
                let Binding { kind, issuer, subject, .. } =
                    identity::binding(&policy.index, name).ok()??;
                (kind != BindingKind::Group).then_some(UserId { issuer, subject })
            }
            // The replaced binding can be a group's.
            Operation::Identity(IdentityOperation::PutBinding(binding))
                if identity::binding(&policy.index, &binding.name) != Ok(None) =>
            {
                None
            }
            _ => return None,
        };
        drop(policy);
        Some(self.personal_tokens(only_owner.as_ref()))
    }
}

fn at_risk(reason: impl Into<String>) -> Result<()> {
    Err(ServiceError::AccessAtRisk { reason: reason.into() })
}

fn permissions(access: Result<UserAccess, Denial>) -> Permissions {
    access.map(|access| access.permissions).unwrap_or_default()
}

struct Preview<'a> {
    /// The state before and after the change.
    states: [&'a dyn Reader; 2],
    now_ms: u64,
}

impl Preview<'_> {
    fn user_permissions(&self, profile: &Profile) -> Result<[Permissions; 2]> {
        // The roles in a stored profile grant nothing.
        let profile = Profile { roles: Vec::new(), ..profile.clone() };
        let [before, after] =
            self.states.map(|state| identity::evaluate(state, &profile, None, self.now_ms));
        Ok([before?, after?].map(permissions))
    }

    /// Returns `None` if the token doesn't belong to a known user.
    fn owner_permissions(&self, token: &Token) -> Result<Option<[Permissions; 2]>> {
        let Owner::User(id) = &token.owner else { return Ok(None) };
        let Some(user) = identity::user(self.states[0], &id.key())? else { return Ok(None) };
        let [before, after] = self.user_permissions(&user.profile)?;
        let is_deleted = identity::user(self.states[1], &id.key())?.is_none();
        Ok(Some([before, if is_deleted { Permissions::default() } else { after }]))
    }

    fn check_caller(&self, profile: &Profile) -> Result<()> {
        match self.user_permissions(profile)?.map(|own| own.allow_everywhere(Action::Auth)) {
            [true, false] => at_risk(format!(
                "you would lose the `auth` permission; ask another administrator, or first run `llm-config binding create NAME --user '{}' --role admin`",
                profile.id.subject
            )),
            _ => Ok(()),
        }
    }

    /// A subject token replaces the user's groups, so revoking the token can raise the user's access.
    fn check_subject_token(&self, token: &Token) -> Result<()> {
        match self.owner_permissions(token)? {
            Some([before, after]) if before.first_missing(&after).is_none() => Ok(()),
            // The user isn't stored. Offboarding must not leave their token valid.
            None => {
                tracing::warn!(
                    token = token.id,
                    "revoking a subject token; the user's groups apply again"
                );
                Ok(())
            }
            Some(_) => at_risk(format!(
                "revoking this token lets the groups of {} apply again, which can grant more access; to remove all access, first run `llm-config user block`",
                token.name
            )),
        }
    }

    /// Administrators create tokens for applications, and might have omitted `--service`.
    fn check_personal_tokens(&self, tokens: impl Iterator<Item = Token>) -> Result<()> {
        let mut names = Vec::new();
        let mut is_demoted = HashMap::new();
        for token in tokens {
            let Some(owner) = token.personal_owner() else { continue };
            if let Entry::Vacant(entry) = is_demoted.entry(owner.key()) {
                let [before, after] = self.owner_permissions(&token)?.unwrap_or_default();
                entry.insert(before.allow_everywhere(Action::Auth) && before != after);
            }
            if is_demoted[&owner.key()] && names.len() < NAMES_MAX {
                let [before, after] = self.states.map(|state| {
                    identity::evaluate_personal_token(state, &token, owner, self.now_ms)
                });
                let lost = permissions(after?).first_missing(&permissions(before?));
                names.extend(lost.map(|_| token.name.clone()));
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        names.sort_unstable();
        at_risk(format!(
            "an administrator's personal tokens would lose access, including: {}; if applications use them, first replace them with `llm-config token create --service`",
            names.join(", ")
        ))
    }
}
