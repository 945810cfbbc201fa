//! Records users when they sign in, finds them by name, and blocks or deletes them.

use llm_config_domain::identity::{
    self, Block, Denial, IdentityOperation, Owner, Profile, PutUser, User, UserId, UserKey,
};
use llm_config_domain::{AuditKind, Operation, Reader, limits, policy, query};
use serde::Deserialize;
use utoipa::ToSchema;

use super::manage::AUTH;
use super::sessions::LEADER_TIMEOUT;
use crate::access::Claims;
use crate::error::{Result, ServiceError};
use crate::request::Listed;
use crate::{Context, Service};

/// A request to block, unblock or delete a user. Set either `user` or `subject`.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = BlockBody)]
pub struct BlockRequest {
    /// The name or subject of a user who has signed in.
    pub user: String,
    /// The `sub` claim of any user or workload.
    pub subject: String,
    /// The issuer's name or URL. Defaults to the issuer that is used for sign-in.
    pub issuer: String,
    /// The reason for a block.
    pub reason: String,
}

pub struct UserStatus {
    pub profile: Profile,
    pub block: Option<Block>,
    /// 0 if the user has never signed in.
    pub last_sign_in_ms: u64,
}

impl UserStatus {
    pub(super) fn of(user: User, block: Option<Block>) -> Self {
        Self { last_sign_in_ms: user.last_sign_in_ms(), profile: user.profile, block }
    }
}

/// Also reports an expired subject token as a block.
fn status(state: &dyn Reader, stored: User, now_ms: u64) -> Result<UserStatus> {
    let user = Profile { id: stored.profile.id.clone(), ..Profile::default() };
    let block = match identity::evaluate(state, &user, None, now_ms)? {
        Err(Denial::Expired(id)) => policy::token(state, &id)?.map(|token| Block {
            user: user.id,
            reason: format!("token {id} has expired"),
            created_at_ms: token.expires_at_ms,
            created_by: token.created_by,
        }),
        _ => identity::block(state, &user.id.key())?,
    };
    Ok(UserStatus::of(stored, block))
}

/// Adds the groups of `claimed` that `stored` is missing. Returns `None` if there are none.
fn with_new_groups(stored: &Profile, claimed: &Profile) -> Option<Profile> {
    let mut merged = stored.clone();
    merged
        .groups
        .extend(claimed.groups.iter().filter(|group| !stored.groups.contains(group)).cloned());
    (merged != *stored).then_some(merged)
}

impl Service {
    /// Lists a page of users. If `name` isn't empty, returns only the users with that name or subject.
    pub async fn users(
        &self,
        context: &Context,
        name: String,
        cursor: &str,
    ) -> Result<Listed<UserStatus>> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            self.try_catch_up(context).await?;
            let after = hex::decode(cursor).ok().and_then(|key| UserKey::try_from(key).ok());
            if after.is_none() && !cursor.is_empty() {
                return Err(ServiceError::invalid("cursor", "must come from the previous page"));
            }
            let issuers = self.issuer().into_iter().flat_map(|jwt| jwt.issuers());
            let issuers: Vec<_> = issuers.map(|(_, url)| url.to_owned()).collect();
            let now_ms = self.now_ms();
            self.on_view(context, move |view, revision| {
                let mut users = identity::users_with_subject(view, &name)?;
                let mut next_cursor = None;
                for issuer in &issuers {
                    let named = identity::users_named(view, issuer, &name)?.into_iter();
                    users.extend(named.filter(|user| user.profile.id.subject != name));
                }
                if name.is_empty() {
                    users = identity::users(view, after.as_ref(), limits::PAGE_LIMIT_DEFAULT)?;
                    let last = users.get(limits::PAGE_LIMIT_DEFAULT - 1);
                    next_cursor = last.map(|user| hex::encode(user.profile.id.key()));
                }
                let items = users.into_iter().map(|user| status(view, user, now_ms));
                let items = items.collect::<Result<_>>()?;
                Ok(Listed { items, next_cursor, revision })
            })
            .await
        };
        self.counted(context, "users", work).await
    }

    /// Blocks a user. Also returns the names of the personal tokens that stop working.
    pub(crate) async fn block(
        &self,
        context: &Context,
        request: BlockRequest,
    ) -> Result<(UserStatus, Vec<String>)> {
        let user = self.block_target(context, &request).await?;
        let block = Block {
            user: user.profile.id.clone(),
            reason: request.reason,
            created_at_ms: self.now_ms(),
            created_by: context.caller.name.to_string(),
        };
        let operation = Operation::Identity(IdentityOperation::Block(block.clone()));
        self.prevent_lockout(context, &operation).await?;
        self.administer(context, operation, AuditKind::AuthUserBlock, "").await?;
        let names = self.personal_tokens(Some(&block.user)).map(|token| token.name).collect();
        Ok((UserStatus::of(user, Some(block)), names))
    }

    pub async fn unblock_user(
        &self,
        context: &Context,
        request: BlockRequest,
    ) -> Result<UserStatus> {
        let work = async {
            let user = self.block_target(context, &request).await?;
            let profile = &user.profile;
            if !request.reason.is_empty() {
                return Err(ServiceError::invalid("reason", "only applies to a block"));
            }
            let what = format!(
                "no block found for {}; if `llm-config token list` shows an expired subject token for this user, revoke that token",
                profile.display_name()
            );
            let operation = Operation::Identity(IdentityOperation::Unblock(profile.id.clone()));
            self.administer(context, operation, AuditKind::AuthUserUnblock, &what).await?;
            Ok(UserStatus::of(user, None))
        };
        self.counted(context, "user_unblock", work).await
    }

    /// Forgets a user, so that their name can belong to a new account. Also revokes their personal
    /// tokens, which would otherwise work again if the old account signed in.
    pub async fn delete_user(
        &self,
        context: &Context,
        request: BlockRequest,
    ) -> Result<UserStatus> {
        let work = async {
            let user = self.block_target(context, &request).await?;
            let id = &user.profile.id;
            if !request.reason.is_empty() {
                return Err(ServiceError::invalid("reason", "only applies to a block"));
            }
            let operation = Operation::Identity(IdentityOperation::DeleteUser(id.clone()));
            self.prevent_lockout(context, &operation).await?;
            let what = format!("user {} not found", id.subject);
            self.administer(context, operation, AuditKind::AuthUserDelete, &what).await?;
            for token in self.personal_tokens(Some(id)) {
                let operation = Operation::RevokeToken(token.id);
                self.administer(context, operation, AuditKind::AuthTokenRevoke, "").await?;
            }
            let block = identity::block(&self.replica().view(), &id.key())?;
            Ok(UserStatus::of(user, block))
        };
        self.counted(context, "user_delete", work).await
    }

    async fn block_target(&self, context: &Context, request: &BlockRequest) -> Result<User> {
        self.authorize(context, &[AUTH]).await?;
        if request.user.is_empty() == request.subject.is_empty() {
            return Err(ServiceError::invalid("user", "specify either user or subject"));
        }
        self.catch_up(context.deadline).await?;
        let issuer = match self.issuer_url(&request.issuer) {
            // The blocks of an issuer that was replaced still apply.
            Err(_)
                if let Ok(Some(_)) = self.find_user(
                    &request.issuer,
                    &format!("{}{}", request.user, request.subject),
                ) =>
            {
                request.issuer.clone()
            }
            result => result?,
        };
        if request.user.is_empty() {
            let id = UserId { issuer, subject: request.subject.clone() };
            let mut user = identity::user(&self.replica().view(), &id.key())?.unwrap_or_default();
            user.profile.id = id;
            return Ok(user);
        }
        self.find_user(&issuer, &request.user)?.ok_or_else(|| ServiceError::NotFound {
            what: format!(
                "user {:.200} has not signed in; look up their `sub` claim at the issuer and pass it with `--subject`",
                request.user
            ),
            revision: None,
        })
    }

    /// Finds a known user by subject or name.
    pub(super) fn find_user(&self, issuer: &str, name: &str) -> Result<Option<User>> {
        let view = self.replica().view();
        let id = UserId { issuer: issuer.into(), subject: name.into() };
        if let Some(user) = identity::user(&view, &id.key())? {
            return Ok(Some(user));
        }
        let mut users = identity::users_named(&view, issuer, name)?;
        if users.len() > 1 {
            let reason = format!(
                "{} users are named {name}; specify a subject from `llm-config user list`",
                users.len()
            );
            return Err(ServiceError::invalid("user", reason));
        }
        Ok(users.pop())
    }

    /// Stores the claims of a sign-in, even if they remove the user's access.
    pub(super) async fn update_user(&self, claims: &Claims) -> Result<UserId> {
        self.catch_up(self.deadline(Some(LEADER_TIMEOUT))).await?;
        self.store_user(claims, true).await?;
        self.record_authentication(&claims.profile).await.map(|()| claims.profile.id.clone())
    }

    /// Records the user of a JWT. Authentication doesn't depend on these writes.
    pub(super) async fn remember_user(&self, claims: &Claims) {
        let record = async {
            if !claims.profile.name.is_empty() {
                self.store_user(claims, false).await?;
            }
            match claims.session {
                Some(_) => Ok(()),
                None => self.record_authentication(&claims.profile).await,
            }
        };
        // A read must not wait for a write that the cluster can't accept yet.
        if !self.replica().is_migrating()
            && self.replica().leader_contact_age().is_some_and(|age| age < LEADER_TIMEOUT)
            && let Err(error) = record.await
        {
            tracing::debug!(%error, "failed to record a user");
        }
    }

    /// Stores a user if anything has changed. Only a sign-in replaces the stored claims, because
    /// access tokens often omit groups.
    async fn store_user(&self, claims: &Claims, is_sign_in: bool) -> Result<()> {
        let access = &self.access;
        let profile = &claims.profile;
        let token = access.named_token(&access.policy(), profile);
        let token = token.as_ref();
        let unpinned = token.filter(|token| token.owner == Owner::Unowned);
        let is_pinned =
            token.is_some_and(|token| matches!(&token.owner, Owner::User(id) if *id == profile.id));
        let must_pin =
            unpinned.is_some() || identity::has_pending_bindings(&access.policy().index, profile)?;
        let has_name =
            profile.name != profile.id.subject && access.is_default_issuer(&profile.id.issuer);
        if !(is_sign_in || must_pin || is_pinned || has_name) {
            return Ok(());
        }
        let stored = identity::user(&self.replica().view(), &profile.id.key())?;
        let profile = match stored.map(|user| user.profile) {
            // These groups grant nothing yet, but show whether revoking the token would raise access.
            Some(stored)
                if is_pinned
                    && !is_sign_in
                    && let Some(merged) = with_new_groups(&stored, profile) =>
            {
                merged
            }
            Some(stored) if !must_pin && (!is_sign_in || stored == *profile) => return Ok(()),
            Some(stored) if !is_sign_in => Profile { name: profile.name.clone(), ..stored },
            Some(_) => profile.clone(),
            None => {
                // Anyone might have an account at the issuer, so strangers must not fill the table.
                let is_stranger =
                    !must_pin && access.user_caller(claims.clone().into(), self.now_ms()).is_err();
                if is_stranger || query::meta(&self.replica().view())?.users >= limits::USERS_MAX {
                    return Ok(());
                }
                profile.clone()
            }
        };
        let profile = Profile { claims: Default::default(), ..profile };
        let put = PutUser { profile, subject_token: unpinned.map(|token| token.id.clone()) };
        let context = Context { deadline: self.deadline(Some(LEADER_TIMEOUT)), ..self.as_system() };
        let operation = IdentityOperation::PutUser(put);
        let key = uuid::Uuid::now_v7().to_string();
        self.execute(&context, Operation::Identity(operation), Some(key), String::new()).await?;
        self.catch_up(context.deadline).await
    }
}
