//! Recognizes a put that would store what is already stored.
//!
//! Pipelines apply the same roles, bindings, approval policies and schemas on every run. Such a put
//! is authorized and succeeds like any other, but it creates no version and no audit record, so
//! nothing that depends on those is disturbed. A comment describes a change, and isn't a change itself.

use crate::approvals::{self, SetPolicy};
use crate::command::{Command, Operation, PutSchema};
use crate::identity::{self, Binding, IdentityOperation};
use crate::outcome::Outcome;
use crate::query::{self, QueryError, QueryResult};
use crate::store::{Reader, StoreError};
use crate::{policy, requests, schemas};

/// Returns whether the operation puts a role, a binding, an approval policy or a schema.
pub fn applies_to(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::PutRole(_)
            | Operation::PutSchema(_)
            | Operation::SetPolicy(SetPolicy { required: Some(_), .. })
            | Operation::Identity(
                IdentityOperation::CreateBinding(_)
                    | IdentityOperation::PutBinding(_)
                    | IdentityOperation::UpdateBinding(_)
            )
    )
}

/// Returns the outcome of a command that would succeed without a change. Returns `None` for a
/// command that `apply` must execute, replay or reject.
pub fn check_ahead<R: Reader + ?Sized>(
    reader: &R,
    time_ms: u64,
    command: &Command,
) -> QueryResult<Option<Outcome>> {
    let meta = query::meta(reader)?;
    let authorization = policy::reauthorize(reader, &meta, time_ms, command);
    match authorization.and_then(|()| requests::applied_at(reader, command)) {
        Ok(None) => Ok(outcome(reader, &command.operation)?),
        Ok(Some(_)) | Err(QueryError::Rejected(_)) => Ok(None),
        Err(error @ QueryError::Store(_)) => Err(error),
    }
}

/// Returns the operation's outcome if it would succeed without a change.
pub(crate) fn outcome<R: Reader + ?Sized>(
    reader: &R,
    operation: &Operation,
) -> Result<Option<Outcome>, StoreError> {
    let is_unchanged = match operation {
        Operation::PutSchema(put) => return schema_outcome(reader, put),
        Operation::PutRole(role) => policy::role(reader, &role.name)?.as_ref() == Some(role),
        Operation::SetPolicy(SetPolicy { scope, required: Some(required), .. }) => {
            let stored = approvals::table::get(reader, scope)?;
            stored.is_some_and(|stored| stored.required.is_equivalent_to(required))
        }
        Operation::Identity(
            IdentityOperation::CreateBinding(binding) | IdentityOperation::PutBinding(binding),
        ) => identity::binding(reader, &binding.name)?.is_some_and(|stored| {
            stored.has_same_grantee(binding) && grant_same_access(&stored, binding)
        }),
        Operation::Identity(IdentityOperation::UpdateBinding(update)) => {
            identity::binding(reader, &update.name)?.is_some_and(|stored| {
                stored.created_at_ms == update.created_at_ms && grant_same_access(&stored, update)
            })
        }
        _ => false,
    };
    Ok(is_unchanged.then_some(Outcome::Done))
}

fn grant_same_access(a: &Binding, b: &Binding) -> bool {
    a.roles == b.roles && a.scope == b.scope && a.expires_at_ms == b.expires_at_ms
}

fn schema_outcome<R: Reader + ?Sized>(
    reader: &R,
    put: &PutSchema,
) -> Result<Option<Outcome>, StoreError> {
    let Some(stored) = schemas::get(reader, &put.namespace, &put.key)? else { return Ok(None) };
    let is_conflict = put.expected_version.is_some_and(|expected| expected != stored.version);
    // A wildcard from before format 3 covers its prefix only after it is put again.
    let is_shared = schemas::is_shared(&put.key);
    if is_conflict || stored.shared != is_shared || stored.schema != put.schema {
        return Ok(None);
    }
    Ok(Some(Outcome::SchemaPut { version: stored.version, created: false }))
}
