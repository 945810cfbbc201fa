//! Stores which account created each token and role binding. Their `created_by` field is a name,
//! which can change or belong to several accounts.
//!
//! A creator is unknown before format 8, and for a caller without an account, such as a service token.

use super::{IdentityOperation, UserId};
use crate::command::{Command, Operation};
use crate::feature::Feature;
use crate::keys;
use crate::meta::Meta;
use crate::overlay::Overlay;
use crate::record::Record;
use crate::store::{Reader, StoreError};

impl Record for UserId {
    const TABLE: &'static str = "creators";
    const FORMAT: u8 = Feature::Creators.format();
}

/// Returns the account that created a token, if it is known.
pub fn of_token<R: Reader + ?Sized>(reader: &R, id: &str) -> Result<Option<UserId>, StoreError> {
    reader.get(&keys::creator(&keys::token(id)))?.map(UserId::from_bytes).transpose()
}

/// Returns the account that created a binding, if it is known.
pub fn of_binding<R: Reader + ?Sized>(
    reader: &R,
    name: &str,
) -> Result<Option<UserId>, StoreError> {
    reader.get(&keys::creator(&keys::binding(name)))?.map(UserId::from_bytes).transpose()
}

/// Updates the table for a command that is about to run. A rejection discards the update.
/// An unchanged binding keeps its creator, because its command never runs.
pub(crate) fn track<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &Meta,
    command: &Command,
) {
    if !meta.supports(Feature::Creators) {
        return;
    }
    match &command.operation {
        Operation::CreateToken(token) => store_creator(store, &keys::token(&token.id), command),
        Operation::Identity(IdentityOperation::CreateBinding(binding)) => {
            store_creator(store, &keys::binding(&binding.name), command);
        }
        Operation::Identity(IdentityOperation::PutBinding(binding)) => {
            let record_key = keys::binding(&binding.name);
            store.delete(keys::creator(&record_key));
            store_creator(store, &record_key, command);
        }
        Operation::RevokeToken(id) | Operation::Identity(IdentityOperation::RevokeOwnToken(id)) => {
            store.delete(keys::creator(&keys::token(id)));
        }
        Operation::Identity(IdentityOperation::DeleteBinding(name)) => {
            store.delete(keys::creator(&keys::binding(name)));
        }
        _ => {}
    }
}

fn store_creator<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    record_key: &[u8],
    command: &Command,
) {
    if let Some(origin) = &command.origin
        && let Some(authority) = &origin.authority
        && let Some(profile) = &authority.user
    {
        store.put(keys::creator(record_key), profile.id.to_bytes());
    }
}
