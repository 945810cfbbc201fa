//! Records sign-ins, and manages the suspension of personal tokens.

use llm_config_domain::identity::suspension::{SUSPEND_AFTER_MS_DEFAULT, Suspension};
use llm_config_domain::identity::{self, IdentityOperation, Profile, UserId};
use llm_config_domain::{AuditKind, Operation, Token};

use super::manage::AUTH;
use super::sessions::LEADER_TIMEOUT;
use crate::error::{Result, ServiceError};
use crate::{Context, Service};

/// The longest time between two records of a user who keeps authenticating.
const RECORD_INTERVAL_MS: u64 = 3_600_000;
/// The number of token names in an error message.
const NAMES_SHOWN: usize = 10;

pub struct SuspensionStatus {
    /// 0 if suspension is off.
    pub after_seconds: u64,
    /// The suspended tokens or, if suspension is off, those that the default period would suspend.
    pub tokens: Vec<Token>,
}

impl Service {
    /// Callers without the `auth` permission see only their own tokens.
    pub async fn token_suspension(&self, context: &Context) -> Result<SuspensionStatus> {
        let work = async {
            self.authorize(context, &[]).await?;
            let setting = Suspension::read(&self.access.policy().index)?;
            let after_ms =
                if setting.after_ms == 0 { SUSPEND_AFTER_MS_DEFAULT } else { setting.after_ms };
            let tokens =
                match (context.caller.rights.satisfies(&AUTH), context.caller.signed_in_user()) {
                    (true, _) => self.suspended_by(setting.after(after_ms), None),
                    (false, Some(user)) => self.suspended_by(setting.after(after_ms), Some(user)),
                    (false, None) => Vec::new(),
                };
            Ok(SuspensionStatus { after_seconds: setting.after_ms / 1_000, tokens })
        };
        self.counted(context, "tokens", work).await
    }

    /// 0 turns suspension off.
    pub async fn set_token_suspension(
        &self,
        context: &Context,
        after_seconds: u64,
    ) -> Result<SuspensionStatus> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            self.catch_up(context.deadline).await?;
            let before = Suspension::read(&self.access.policy().index)?;
            let after = before.after(after_seconds.saturating_mul(1_000));
            let known = self.suspended_by(before, None);
            let tokens = self.suspended_by(after, None);
            if tokens.len() > known.len() && !context.force {
                let new = tokens.iter().filter(|token| !known.contains(token)).take(NAMES_SHOWN);
                let reason = format!(
                    "personal tokens would be suspended immediately, including: {}; if applications use them, first replace them with `llm-config token create --service`",
                    Vec::from_iter(new.map(|token| token.name.as_str())).join(", ")
                );
                return Err(ServiceError::AccessAtRisk { reason });
            }
            let operation = Operation::Identity(IdentityOperation::SetSuspension(after.after_ms));
            self.administer(context, operation, AuditKind::AuthTokenSuspension, "").await?;
            Ok(SuspensionStatus { after_seconds, tokens })
        };
        self.counted(context, "token_suspension", work).await
    }

    fn suspended_by(&self, setting: Suspension, owner: Option<&UserId>) -> Vec<Token> {
        let now_ms = self.now_ms();
        let is_suspended = |token: &Token| {
            let key = token.personal_owner().map(UserId::key).unwrap_or_default();
            let user = identity::user(&self.access.policy().index, &key).ok().flatten();
            user.is_some_and(|user| setting.starts_at_ms(&user) <= now_ms)
        };
        self.personal_tokens(owner).filter(is_suspended).collect()
    }

    /// Records that the issuer has vouched for a stored user, unless a recent record exists.
    pub(super) async fn record_authentication(&self, claimed: &Profile) -> Result<()> {
        let Some(user) = identity::user(&self.replica().view(), &claimed.id.key())? else {
            return Ok(());
        };
        let now_ms = self.now_ms();
        {
            let policy = self.access.policy();
            let setting = Suspension::read(&policy.index)?;
            let interval_ms = match setting.after_ms {
                0 => RECORD_INTERVAL_MS,
                after_ms => RECORD_INTERVAL_MS.min(after_ms / 10),
            };
            let is_recent = now_ms.saturating_sub(user.last_sign_in_ms()) < interval_ms
                && now_ms < setting.starts_at_ms(&user);
            if is_recent {
                return Ok(());
            }
            // Personal tokens use the stored groups, so a JWT that is missing one must not renew them.
            let stored = identity::evaluate(&policy.index, &user.profile, None, now_ms)?;
            if !stored.is_ok_and(|access| {
                access.profile.groups.iter().all(|group| claimed.groups.contains(group))
            }) {
                return Ok(());
            }
        }
        let context = Context { deadline: self.deadline(Some(LEADER_TIMEOUT)), ..self.as_system() };
        let operation = Operation::Identity(IdentityOperation::RecordSignIn(user.profile.id));
        self.execute(&context, operation, None, String::new()).await?;
        self.catch_up(context.deadline).await
    }
}
