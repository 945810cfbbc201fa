//! Applies identity operations and maintains the indexes.

use super::suspension::Suspension;
use super::tables::{self, Reference, Term};
use super::{
    Binding, Block, IdentityOperation, Owner, Profile, PutUser, User, UserId, UserSession,
};
use crate::access::{Credential, Token};
use crate::meta::Meta;
use crate::names::InvalidArgument;
use crate::outcome::{Outcome, Rejection};
use crate::overlay::Overlay;
use crate::query::QueryResult;
use crate::record::Record as _;
use crate::store::Reader;
use crate::writer::Writer;
use crate::{keys, limits, policy, wire};

pub(crate) fn apply<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    operation: &IdentityOperation,
) -> QueryResult<Outcome> {
    let (created_at_ms, created_by) = (writer.meta.last_time_ms, writer.actor().to_owned());
    let (store, meta) = (&mut *writer.store, &mut writer.meta);
    match operation {
        IdentityOperation::CreateBinding(binding) => {
            create_binding(store, meta, Binding { created_at_ms, created_by, ..binding.clone() })?;
        }
        IdentityOperation::UpdateBinding(update) => {
            let existing = tables::binding(store, &update.name)?
                .filter(|existing| existing.created_at_ms == update.created_at_ms)
                .ok_or(Rejection::NotFound)?;
            let Binding { roles, scope, expires_at_ms, .. } = update.clone();
            store_binding(store, &Binding { roles, scope, expires_at_ms, ..existing });
        }
        IdentityOperation::PutBinding(binding) => {
            if let Some(existing) = tables::binding(store, &binding.name)? {
                remove_binding(store, &existing);
                meta.bindings = meta.bindings.saturating_sub(1);
            }
            create_binding(store, meta, Binding { created_at_ms, created_by, ..binding.clone() })?;
        }
        IdentityOperation::DeleteBinding(name) => {
            let binding = tables::binding(store, name)?.ok_or(Rejection::NotFound)?;
            remove_binding(store, &binding);
            meta.bindings = meta.bindings.saturating_sub(1);
        }
        IdentityOperation::Block(block) => {
            // Sign-ins can fill only half of this limit, so they can't prevent a block.
            let user = find_or_add_user(store, meta, &block.user, 2 * limits::USERS_MAX)?;
            store_user(store, &User { sessions: Vec::new(), ..user });
            let block = Block { created_at_ms, created_by, ..block.clone() };
            store.put(keys::block(&block.user.key()), block.to_bytes());
        }
        IdentityOperation::Unblock(user) => {
            tables::block(store, &user.key())?.ok_or(Rejection::NotFound)?;
            store.delete(keys::block(&user.key()));
        }
        IdentityOperation::PutUser(put) => put_user(store, meta, put)?,
        IdentityOperation::OpenSession(UserSession { user, session }) => {
            let mut user = tables::user(store, &user.key())?.ok_or(Rejection::NotFound)?;
            user.sessions.retain(|session| session.expires_at_ms > meta.last_time_ms);
            if user.sessions.len() >= limits::USER_SESSIONS_MAX {
                user.sessions.remove(0);
            }
            user.sessions.push(session.clone());
            store_user(store, &user);
        }
        IdentityOperation::CloseSession(UserSession { user, session }) => {
            let mut user = tables::user(store, &user.key())?.ok_or(Rejection::NotFound)?;
            user.session(&session.hash).ok_or(Rejection::NotFound)?;
            user.sessions.retain(|other| other.hash != session.hash);
            store_user(store, &user);
        }
        IdentityOperation::RecordSignIn(user) => {
            let user = tables::user(store, &user.key())?.ok_or(Rejection::NotFound)?;
            let authenticated_at_ms = Suspension::read(store)?.sign_in_time_ms(meta);
            store_user(store, &User { authenticated_at_ms, ..user });
        }
        IdentityOperation::SetSuspension(ms) => Suspension::read(store)?.after(*ms).store(store),
        IdentityOperation::DeleteUser(id) => delete_user(store, meta, id)?,
        IdentityOperation::RevokeOwnToken(id) => return policy::revoke_token(writer, id),
    }
    meta.policy_revision += u64::from(operation.changes_policy());
    Ok(Outcome::Done)
}

fn index<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, table: u8, term: [u8; 16], key: Vec<u8>) {
    store.put(keys::index(table, &term, &key), Reference { key }.to_bytes());
}

fn create_binding<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    binding: Binding,
) -> QueryResult<()> {
    if let Some(existing) = tables::binding(store, &binding.name)? {
        let Binding { created_at_ms, created_by, .. } = binding.clone();
        if binding == (Binding { created_at_ms, created_by, ..existing }) {
            return Ok(());
        }
        let reason = format!(
            "binding {} already exists; choose another name or delete it first",
            binding.name
        );
        return Err(Rejection::from(InvalidArgument::new("name", reason)).into());
    }
    Rejection::check_capacity("number of bindings", meta.bindings, limits::BINDINGS_MAX)?;
    meta.bindings += 1;
    store.put(tables::issuer_marker(&binding.issuer), Reference::default().to_bytes());
    store_binding(store, &binding);
    Ok(())
}

fn store_binding<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, binding: &Binding) {
    store.put(keys::binding(&binding.name), wire::Binding::from(binding).to_bytes());
    index(store, keys::GRANT_INDEX, binding.term(), keys::binding(&binding.name));
}

fn remove_binding<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, binding: &Binding) {
    let key = keys::binding(&binding.name);
    store.delete(keys::index(keys::GRANT_INDEX, &binding.term(), &key));
    store.delete(key);
}

/// Returns the stored user, or a new user that the caller must store.
fn find_or_add_user<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    id: &UserId,
    limit: u64,
) -> QueryResult<User> {
    if let Some(user) = tables::user(store, &id.key())? {
        return Ok(user);
    }
    Rejection::check_capacity("number of users", meta.users, limit)?;
    meta.users += 1;
    index(store, keys::USER_INDEX, Term::Subject.hash("", &id.subject), keys::user(&id.key()));
    Ok(User { profile: Profile { id: id.clone(), ..Profile::default() }, ..User::default() })
}

fn store_user<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, user: &User) {
    store.put(keys::user(&user.profile.id.key()), user.to_bytes());
}

fn delete_user<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    id: &UserId,
) -> QueryResult<()> {
    let user = tables::user(store, &id.key())?.ok_or(Rejection::NotFound)?;
    let key = keys::user(&id.key());
    for term in
        [Term::Name.hash(&id.issuer, &user.profile.name), Term::Subject.hash("", &id.subject)]
    {
        store.delete(keys::index(keys::USER_INDEX, &term, &key));
    }
    store.delete(key);
    meta.users = meta.users.saturating_sub(1);
    if tables::block(store, &id.key())?.is_some() {
        let user = find_or_add_user(store, meta, id, u64::MAX)?;
        store_user(store, &user);
    }
    Ok(())
}

fn put_user<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    PutUser { profile, subject_token }: &PutUser,
) -> QueryResult<()> {
    let id = &profile.id;
    let user = find_or_add_user(store, meta, id, limits::USERS_MAX)?;
    let key = keys::user(&id.key());
    let [old_name, name] =
        [&user.profile.name, &profile.name].map(|name| Term::Name.hash(&id.issuer, name));
    store.delete(keys::index(keys::USER_INDEX, &old_name, &key));
    if !profile.name.is_empty() {
        index(store, keys::USER_INDEX, name, key);
    }
    store_user(store, &User { profile: profile.clone(), updated_at_ms: meta.last_time_ms, ..user });

    for binding in tables::bindings_for(store, name)? {
        remove_binding(store, &binding);
        store_binding(store, &Binding { subject: id.subject.clone(), ..binding });
    }
    if let Some(token_id) = subject_token
        && let Some(token) = policy::token(store, token_id)?
        && matches!((&token.credential, &token.owner), (Credential::Subject(_), Owner::Unowned))
    {
        store_token(store, &Token { owner: Owner::User(id.clone()), ..token });
    }
    Ok(())
}

/// Returns the index term of a pinned subject token.
fn pin(token: &Token) -> Option<[u8; 16]> {
    match (&token.credential, &token.owner) {
        (Credential::Subject(_), Owner::User(id)) => Some(Term::Pin.hash(&id.issuer, &id.subject)),
        _ => None,
    }
}

pub(crate) fn store_token<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, token: &Token) {
    store.put(keys::token(&token.id), wire::Token::from(token).to_bytes());
    if let Some(term) = pin(token) {
        index(store, keys::GRANT_INDEX, term, keys::token(&token.id));
    }
}

pub(crate) fn index_subject_token<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, token: &Token) {
    if let Credential::Subject(name) = &token.credential {
        index(store, keys::SUBJECT_TOKENS, Term::Name.hash("", name), keys::token(&token.id));
    }
}

pub(crate) fn remove_token<R: Reader + ?Sized>(store: &mut Overlay<'_, R>, token: &Token) {
    let key = keys::token(&token.id);
    if let Credential::Subject(name) = &token.credential {
        store.delete(keys::index(keys::SUBJECT_TOKENS, &Term::Name.hash("", name), &key));
    }
    if let Some(term) = pin(token) {
        store.delete(keys::index(keys::GRANT_INDEX, &term, &key));
    }
    store.delete(key);
}
