//! Replicated storage for tokens and roles, and reauthorization of commands at apply time.
//!
//! The node that receives a request authorizes it against its local copy of the policy and records
//! the policy revision in the command. If the policy is unchanged at apply time, that decision is
//! accepted. Otherwise, the command is authorized again against the current policy, which is the
//! same on every node. As a result, revoking a permission also blocks commands that have not
//! committed yet.

use crate::access::{
    Grant, Need, Permissions, Role, Scope, Token, built_in_role_error, check_role_name,
};
use crate::access_history;
use crate::command::{Authorization, Command};
use crate::feature::Feature;
use crate::identity;
use crate::identity::write::{index_subject_token, remove_token, store_token};
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::Address;
use crate::outcome::{Outcome, Rejection};
use crate::query::QueryResult;
use crate::record::Record as _;
use crate::replay;
use crate::store::{self, Reader, StoreError};
use crate::wire;
use crate::writer::Writer;

/// Rejects the command if the caller has lost a required permission since the request was
/// authorized.
pub(crate) fn reauthorize<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    time_ms: u64,
    command: &Command,
) -> QueryResult<()> {
    let Some(authority) = command.origin.as_ref().and_then(|origin| origin.authority.as_ref())
    else {
        return Ok(());
    };
    let now_ms = if meta.supports(Feature::ClockRecovery) { time_ms } else { meta.last_time_ms };
    if authority.expires_at_ms != 0 && authority.expires_at_ms <= now_ms {
        return Err(Rejection::Unauthenticated.into());
    }
    if let (Some(profile), Some(hash)) = (&authority.user, &authority.session) {
        let user = identity::user(reader, &profile.id.key())?.unwrap_or_default();
        user.session(hash).ok_or(Rejection::Unauthenticated)?;
    }
    // Bindings expire without changing the policy revision, so users are always checked.
    if authority.policy_revision == meta.policy_revision && authority.user.is_none() {
        return Ok(());
    }
    let permissions =
        current_permissions(reader, authority, now_ms)?.ok_or(Rejection::Unauthenticated)?;
    match command.needs().into_iter().find(|need| !permissions.satisfies(need)) {
        // The encoded result has no key, and must be the same on every node.
        Some(Need::Entry(action, Address { namespace, environment, .. })) => {
            Err(Rejection::PermissionDenied { need: Need::At { action, namespace, environment } }
                .into())
        }
        Some(need) => Err(Rejection::PermissionDenied { need }.into()),
        None => Ok(()),
    }
}

/// Returns the current permissions of a previously authorized caller, or `None` if the token was
/// revoked or the user has lost all access.
pub fn current_permissions<R: Reader + ?Sized>(
    reader: &R,
    authority: &Authorization,
    now_ms: u64,
) -> Result<Option<Permissions>, StoreError> {
    let token = match &authority.token_id {
        Some(id) => match token(reader, id)? {
            None => return Ok(None),
            token => token,
        },
        None => None,
    };
    let access = match (&token, &authority.user) {
        (Some(token), _) if let Some(owner) = token.personal_owner() => {
            identity::evaluate_personal_token(reader, token, owner, now_ms)?
        }
        (_, Some(profile)) => identity::evaluate(reader, profile, token.as_ref(), now_ms)?,
        (Some(token), None) => return Ok(Some(token.permissions(grants(reader, &token.roles)?))),
        (None, None) => {
            let grants = grants(reader, &authority.roles)?;
            return Ok(Some(Permissions::new(grants, Scope::default())));
        }
    };
    Ok(access.ok().map(|access| access.permissions))
}

/// Collects the grants of the given roles, ignoring roles that do not exist.
pub(crate) fn grants<R: Reader + ?Sized>(
    reader: &R,
    roles: &[String],
) -> Result<Vec<Grant>, StoreError> {
    let built_in = Role::built_in();
    let mut grants = Vec::new();
    for name in roles {
        let built_in_role = built_in.iter().find(|role| role.name == *name).cloned();
        let role = match built_in_role {
            Some(role) => Some(role),
            None => role(reader, name)?,
        };
        grants.extend(role.into_iter().flat_map(|role| role.grants));
    }
    Ok(grants)
}

/// Creates the cluster's bootstrap token. Succeeds only once.
pub(crate) fn bootstrap<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    token: &Token,
) -> QueryResult<Outcome> {
    if writer.meta.bootstrapped {
        return Err(Rejection::AlreadyBootstrapped.into());
    }
    writer.meta.bootstrapped = true;
    create_token(writer, token)
}

pub(crate) fn create_token<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    token: &Token,
) -> QueryResult<Outcome> {
    if self::token(&*writer.store, &token.id)?.is_some() {
        return Err(Rejection::TokenExists { id: token.id.clone() }.into());
    }
    let limit = if writer.meta.supports(Feature::LargeTables) {
        limits::TOKENS_MAX
    } else {
        replay::TOKEN_LIMIT
    };
    let has_owners = writer.meta.supports(Feature::TokenOwners);
    if !has_owners && writer.meta.tokens >= limit {
        replay::evict_expired_tokens(writer.store, &mut writer.meta)?;
    }
    Rejection::check_capacity("number of tokens", writer.meta.tokens, limit)?;
    let new_token = Token {
        created_at_ms: writer.meta.last_time_ms,
        created_by: writer.actor().to_owned(),
        ..token.clone()
    };
    store_token(writer.store, &new_token);
    if has_owners {
        index_subject_token(writer.store, &new_token);
    }
    writer.meta.tokens += 1;
    writer.meta.policy_revision += 1;
    Ok(Outcome::Done)
}

pub(crate) fn revoke_token<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    id: &str,
) -> QueryResult<Outcome> {
    let token = token(&*writer.store, id)?.ok_or(Rejection::NotFound)?;
    access_history::track(writer.store, &writer.meta, &keys::token(id), None)?;
    remove_token(writer.store, &token);
    writer.meta.tokens = writer.meta.tokens.saturating_sub(1);
    writer.meta.policy_revision += 1;
    Ok(Outcome::Done)
}

pub(crate) fn put_role<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    role: &Role,
) -> QueryResult<Outcome> {
    if self::role(&*writer.store, &role.name)?.is_none() {
        let limit = if writer.meta.supports(Feature::LargeTables) {
            limits::ROLES_MAX
        } else {
            replay::ROLE_LIMIT
        };
        Rejection::check_capacity("number of roles", writer.meta.roles, limit)?;
        writer.meta.roles += 1;
    }
    let key = keys::role(&role.name);
    let record = wire::Role::from(role).to_bytes();
    access_history::track(writer.store, &writer.meta, &key, Some(&record[..]))?;
    writer.store.put(key, record);
    writer.meta.policy_revision += 1;
    Ok(Outcome::Done)
}

pub(crate) fn delete_role<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    name: &str,
) -> QueryResult<Outcome> {
    if Role::is_built_in(name) {
        return Err(Rejection::from(built_in_role_error(name)).into());
    }
    check_role_name("name", name).map_err(Rejection::from)?;
    if role(&*writer.store, name)?.is_none() {
        return Err(Rejection::NotFound.into());
    }
    access_history::track(writer.store, &writer.meta, &keys::role(name), None)?;
    writer.store.delete(keys::role(name));
    writer.meta.roles = writer.meta.roles.saturating_sub(1);
    writer.meta.policy_revision += 1;
    Ok(Outcome::Done)
}

/// Looks up a token by ID.
pub fn token<R: Reader + ?Sized>(reader: &R, id: &str) -> Result<Option<Token>, StoreError> {
    reader.get(&keys::token(id))?.map(wire::Token::read).transpose()
}

/// Looks up a custom role by name. Does not return built-in roles.
pub fn role<R: Reader + ?Sized>(reader: &R, name: &str) -> Result<Option<Role>, StoreError> {
    reader.get(&keys::role(name))?.map(wire::Role::read).transpose()
}

/// Returns all tokens, sorted by ID. There are at most [`limits::TOKENS_MAX`].
pub fn tokens<R: Reader + ?Sized>(reader: &R) -> Result<Vec<Token>, StoreError> {
    store::all(reader, keys::all(keys::TOKENS), wire::Token::read)
}

/// Returns all custom roles, sorted by name. There are at most [`limits::ROLES_MAX`].
pub fn roles<R: Reader + ?Sized>(reader: &R) -> Result<Vec<Role>, StoreError> {
    store::all(reader, keys::all(keys::ROLES), wire::Role::read)
}
