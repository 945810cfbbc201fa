//! Computes the permissions of a user or a personal token.

use std::cmp::Reverse;

use super::suspension::Suspension;
use super::tables::{self, Term};
use super::{BindingKind, Owner, Profile, UserId};
use crate::access::{Permissions, Token};
use crate::policy::grants;
use crate::store::{Reader, StoreError};

/// A user's permissions and their sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserAccess {
    /// The union of everything that is granted to the user.
    pub permissions: Permissions,
    /// The user's claims, without the groups that grant nothing.
    pub profile: Profile,
    /// The subject token that replaces the user's groups.
    pub subject_token: Option<Token>,
    /// The name of the first workload binding among those that match the most claims.
    pub workload: Option<String>,
    /// Whether a user binding applies.
    pub has_user_binding: bool,
    /// The time at which the next binding or subject token expires, or `u64::MAX`.
    pub valid_until_ms: u64,
}

/// The reason that a user has no access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// An administrator blocked the user.
    Blocked,
    /// The subject token with this ID has expired, which also blocks the user.
    Expired(String),
    /// Nothing grants the user a role.
    NoRole,
    /// The owner of a personal token has to sign in again.
    Suspended,
}

/// Returns a user's access at `now_ms`. `named_token` is the subject token for the user's name.
pub fn evaluate<R: Reader + ?Sized>(
    reader: &R,
    profile: &Profile,
    named_token: Option<&Token>,
    now_ms: u64,
) -> Result<Result<UserAccess, Denial>, StoreError> {
    let Profile { id, name, .. } = profile;
    if tables::block(reader, &id.key())?.is_some() {
        return Ok(Err(Denial::Blocked));
    }
    let pinned = tables::pinned_tokens(reader, id)?;
    // An expired token blocks the name too, even if the token is pinned to another user.
    if let Some(token) = pinned.iter().chain(named_token).find(|token| token.is_expired(now_ms)) {
        return Ok(Err(Denial::Expired(token.id.clone())));
    }
    let unpinned = named_token.filter(|token| token.owner == Owner::Unowned);
    let tokens: Vec<&Token> = pinned.iter().chain(unpinned).collect();

    let mut parts = Vec::new();
    let mut relevant = Profile { id: id.clone(), name: name.clone(), ..Profile::default() };
    let mut bindings = tables::bindings_of(reader, id)?;
    bindings.retain(|binding| {
        binding.claims.iter().all(|(claim, value)| profile.claims.get(claim) == Some(value))
    });
    if !tokens.is_empty() {
        for token in &tokens {
            parts.push(token.permissions(grants(reader, &token.roles)?));
        }
    } else if tables::has_had_bindings(reader, &id.issuer)? {
        for group in &profile.groups {
            let found = tables::bindings_for(reader, Term::Group.hash(&id.issuer, group))?;
            relevant.groups.extend(found.first().map(|_| group.clone()));
            bindings.extend(found);
        }
    } else {
        parts.push(Permissions {
            grants: grants(reader, &profile.roles)?,
            ..Permissions::default()
        });
        relevant.roles.clone_from(&profile.roles);
        // Keep these groups so that an approval still counts after they are bound to roles.
        relevant
            .groups
            .extend(profile.groups.iter().filter(|group| profile.roles.contains(group)).cloned());
    }
    bindings.retain(|binding| !binding.is_expired(now_ms));
    for binding in &bindings {
        relevant.claims.extend(binding.claims.clone());
        let (grants, within) = (grants(reader, &binding.roles)?, binding.scope.clone());
        parts.push(Permissions::new(grants, within).with_inherited_reads());
    }
    let permissions = Permissions::union(parts);
    if permissions.grants.is_empty() {
        return Ok(Err(Denial::NoRole));
    }
    let expirations = bindings.iter().map(|binding| binding.expires_at_ms);
    let expirations = expirations.chain(tokens.iter().map(|token| token.expires_at_ms));
    let first = |kind| {
        let of_kind = bindings.iter().filter(|binding| binding.kind == kind);
        of_kind.min_by_key(|binding| Reverse(binding.claims.len()))
    };
    Ok(Ok(UserAccess {
        permissions,
        profile: relevant,
        subject_token: tokens.first().copied().cloned(),
        workload: first(BindingKind::Workload).map(|binding| binding.name.clone()),
        has_user_binding: first(BindingKind::User).is_some(),
        valid_until_ms: expirations.filter(|at_ms| *at_ms != 0).min().unwrap_or(u64::MAX),
    }))
}

/// Returns the owner's access, limited to the token's roles and scope.
pub fn evaluate_personal_token<R: Reader + ?Sized>(
    reader: &R,
    token: &Token,
    owner: &UserId,
    now_ms: u64,
) -> Result<Result<UserAccess, Denial>, StoreError> {
    let Some(user) = tables::user(reader, &owner.key())? else { return Ok(Err(Denial::NoRole)) };
    let own = token.permissions(grants(reader, &token.roles)?);
    let suspended_from_ms = Suspension::read(reader)?.starts_at_ms(&user);
    Ok(match evaluate(reader, &user.profile, None, now_ms)? {
        Ok(_) if suspended_from_ms <= now_ms => Err(Denial::Suspended),
        Ok(access) => Ok(UserAccess {
            permissions: own.limited_to(&access.permissions),
            valid_until_ms: access.valid_until_ms.min(suspended_from_ms),
            ..access
        }),
        denied => denied,
    })
}
