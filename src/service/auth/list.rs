//! Lists tokens, roles, bindings, blocks and bans.
//!
//! Pages come from this node's copy of the policy. Complete lists come from storage, because reading
//! a whole table from the copy would delay the apply thread.

use llm_config_domain::access_index::{AccessIndex, IndexPage, PageQuery};
use llm_config_domain::identity::{self, Binding, Block, UserId};
use llm_config_domain::{Ban, Permissions, Role, Token, bans, limits, policy};
use llm_config_replica::View;

use super::manage::AUTH;
use super::users::UserStatus;
use crate::error::{Result, ServiceError};
use crate::request::cursor::Listing;
use crate::request::paging::{check_prefix, page_limit};
use crate::request::{Listed, PageOptions};
use crate::{Context, Service};

/// The maximum number of custom roles that a form offers.
const CHOICES_MAX: usize = 50;

fn is_visible(token: &Token, restricted_to: Option<&UserId>) -> bool {
    restricted_to.is_none() || token.personal_owner() == restricted_to
}

impl Service {
    /// Lists all tokens that the caller manages, sorted by ID.
    pub async fn tokens(&self, context: &Context) -> Result<Vec<Token>> {
        let work = async {
            self.try_catch_up(context).await?;
            let Some(user) = self.authorize_tokens(context).await? else {
                return self.on_view(context, |view, _| Ok(policy::tokens(view)?)).await;
            };
            let access = &self.access;
            let mut ids = access.policy().index.personal_token_ids(Some(user));
            ids.sort();
            Ok(ids.iter().filter_map(|id| access.policy().index.token(id)).collect())
        };
        self.counted(context, "tokens", work).await
    }

    /// Lists a page of the tokens that the caller manages, sorted by name.
    pub async fn token_page(
        &self,
        context: &Context,
        prefix: &str,
        page: PageOptions,
    ) -> Result<Listed<Token>> {
        self.try_catch_up(context).await?;
        let result = self.authorize_tokens(context).await.and_then(|user| {
            self.index_page("tokens", prefix, &page, |index, at| index.token_page(user, prefix, at))
        });
        self.count(context, "tokens", result)
    }

    pub async fn token(&self, context: &Context, id: &str) -> Result<Token> {
        let user = self.authorize_tokens(context).await?;
        let token = self.stored_token(id);
        token.filter(|token| is_visible(token, user)).ok_or_else(|| ServiceError::NotFound {
            what: format!("token {id} not found"),
            revision: None,
        })
    }

    /// Returns whether the caller manages a token with this name that was created after `time_ms`.
    pub async fn has_newer_token(
        &self,
        context: &Context,
        name: &str,
        time_ms: u64,
    ) -> Result<bool> {
        let user = self.authorize_tokens(context).await?;
        let policy = self.access.policy();
        Ok(policy.index.tokens_named(name, time_ms).any(|token| is_visible(&token, user)))
    }

    /// Returns the number of long-lived tokens that expire within a week.
    pub async fn expiring_token_count(&self, context: &Context) -> Result<usize> {
        self.authorize(context, &[AUTH]).await.map(|()| self.metrics.expiring_token_count())
    }

    pub async fn roles(&self, context: &Context) -> Result<Vec<Role>> {
        self.admin_list(context, "roles", |view| {
            let mut roles = policy::roles(view)?;
            roles.extend(Role::built_in());
            roles.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(roles)
        })
        .await
    }

    pub async fn role_page(
        &self,
        context: &Context,
        prefix: &str,
        page: PageOptions,
    ) -> Result<Listed<Role>> {
        self.try_catch_up(context).await?;
        self.admin_page(context, "roles", prefix, page, |index, at| index.role_page(prefix, at))
            .await
    }

    /// Returns the names of the roles whose actions the caller has, at least in some namespace, and
    /// whether the list is complete. If there are too many roles, lists only the built-in roles.
    pub fn grantable_roles(&self, context: &Context) -> (Vec<String>, bool) {
        let query = PageQuery { after: None, limit: CHOICES_MAX + Role::built_in().len() };
        let IndexPage { items, next } = self.access.policy().index.role_page("", query);
        let roles = if next.is_none() { items } else { Role::built_in().into() };
        let is_grantable = |role: &Role| {
            let mut actions = role.grants.iter().flat_map(|grant| &grant.actions);
            actions.all(|action| context.caller.rights.allow_anywhere(*action, None))
        };
        (roles.into_iter().filter(is_grantable).map(|role| role.name).collect(), next.is_none())
    }

    /// Returns what a token is allowed to do, given its roles, its scope and its owner's access.
    pub fn token_permissions(&self, token: &Token) -> Permissions {
        self.access.policy().effective_permissions(token, self.now_ms())
    }

    pub fn binding_permissions(&self, binding: &Binding) -> Permissions {
        self.access.policy().binding_rights(binding)
    }

    pub async fn bindings(&self, context: &Context) -> Result<Vec<Binding>> {
        self.admin_list(context, "bindings", |view| Ok(identity::bindings(view)?)).await
    }

    pub async fn binding_page(
        &self,
        context: &Context,
        prefix: &str,
        page: PageOptions,
    ) -> Result<Listed<Binding>> {
        self.admin_page(context, "bindings", prefix, page, |index, at| {
            index.binding_page(prefix, at)
        })
        .await
    }

    pub async fn blocked_users(
        &self,
        context: &Context,
        page: PageOptions,
    ) -> Result<Listed<UserStatus>> {
        let Listed { items, next_cursor, revision } =
            self.admin_page(context, "users", "", page, AccessIndex::block_page).await?;
        let view = self.replica().view();
        let status = |block: Block| {
            let user = identity::user(&view, &block.user.key())?.unwrap_or_default();
            Ok(UserStatus::of(user, Some(block)))
        };
        let items = items.into_iter().map(status).collect::<Result<_>>()?;
        Ok(Listed { items, next_cursor, revision })
    }

    pub async fn bans(&self, context: &Context) -> Result<Vec<Ban>> {
        let mut bans = self.admin_list(context, "bans", |view| Ok(bans::all(view)?)).await?;
        let now_ms = self.now_ms();
        bans.retain(|ban| ban.until_ms > now_ms);
        Ok(bans)
    }

    pub async fn ban_page(&self, context: &Context, page: PageOptions) -> Result<Listed<Ban>> {
        let now_ms = self.now_ms();
        self.admin_page(context, "bans", "", page, move |index, at| index.ban_page(now_ms, at))
            .await
    }

    async fn admin_list<T: Send + 'static>(
        &self,
        context: &Context,
        operation: &'static str,
        read: fn(&View) -> Result<Vec<T>>,
    ) -> Result<Vec<T>> {
        let work = async {
            self.authorize(context, &[AUTH]).await?;
            self.try_catch_up(context).await?;
            self.on_view(context, move |view, _| read(view)).await
        };
        self.counted(context, operation, work).await
    }

    async fn admin_page<T>(
        &self,
        context: &Context,
        operation: &'static str,
        prefix: &str,
        page: PageOptions,
        read: impl FnOnce(&AccessIndex, PageQuery<'_>) -> IndexPage<T>,
    ) -> Result<Listed<T>> {
        let authorization = self.authorize(context, &[AUTH]).await;
        let result = authorization.and_then(|()| self.index_page(operation, prefix, &page, read));
        self.count(context, operation, result)
    }

    fn index_page<T>(
        &self,
        table: &str,
        prefix: &str,
        page: &PageOptions,
        read: impl FnOnce(&AccessIndex, PageQuery<'_>) -> IndexPage<T>,
    ) -> Result<Listed<T>> {
        check_prefix("prefix", prefix, limits::TOKEN_NAME_BYTES_MAX)?;
        let listing = Listing::of(&[table, prefix]);
        let after = listing.position(page.cursor.as_deref(), |text| Some(text.to_owned()))?;
        let query = PageQuery { after: after.as_deref(), limit: page_limit(page.limit)? };
        let IndexPage { items, next } = read(&self.access.policy().index, query);
        let next_cursor = next.map(|position| listing.cursor(&position));
        Ok(Listed { items, next_cursor, revision: self.replica().applied_revision() })
    }
}
