//! Remembers the names that policies have listed as checks.
//!
//! A check can use a token that isn't a service token, and then looks like a person. Its name stays
//! marked when the policy changes, so that removing a check doesn't turn it into a reviewer. A mark
//! covers the namespaces of its policy. Before format 9, every mark covered all namespaces.

use bytes::Bytes;

use super::{PolicyScope, table};
use crate::feature::Feature;
use crate::keys;
use crate::names::Namespace;
use crate::outcome::{Outcome, Rejection};
use crate::query::QueryResult;
use crate::store::{self, Reader, StoreError};
use crate::writer::Writer;

/// Returns whether `name` is a check in `namespace`, and therefore doesn't count as a person there.
pub fn is_check<R: Reader + ?Sized>(
    reader: &R,
    name: &str,
    namespace: &Namespace,
) -> Result<bool, StoreError> {
    for ancestor in namespace.ancestors() {
        if reader.get(&keys::scoped_check_name(name, ancestor))?.is_some() {
            return Ok(true);
        }
    }
    is_check_everywhere(reader, name)
}

/// Returns whether `name` is a check in all namespaces.
pub fn is_check_everywhere<R: Reader + ?Sized>(reader: &R, name: &str) -> Result<bool, StoreError> {
    Ok(reader.get(&keys::check_name(name))?.is_some())
}

/// Returns whether `name` is a check in at least one namespace.
pub fn is_check_anywhere<R: Reader + ?Sized>(reader: &R, name: &str) -> Result<bool, StoreError> {
    let scoped = store::first(reader, keys::scoped_check_range(name), 1, |_, _| Ok(()))?;
    Ok(!scoped.is_empty() || is_check_everywhere(reader, name)?)
}

/// Marks `name` as a check for the policy at `scope`. A mark has no content but its format.
pub(super) fn remember<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    name: &str,
    scope: &PolicyScope,
) {
    let (key, feature) = match &scope.namespace {
        Some(namespace) if writer.meta.supports(Feature::ScopedChecks) => {
            (keys::scoped_check_name(name, namespace.as_str()), Feature::ScopedChecks)
        }
        _ => (keys::check_name(name), Feature::ApprovalPolicies),
    };
    writer.store.put(key, Bytes::copy_from_slice(&[feature.format()]));
}

/// Makes `name` a check only under the policies that list it now.
pub(crate) fn forget<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    name: &str,
) -> QueryResult<Outcome> {
    if !is_check_anywhere(&*writer.store, name)? {
        return Err(Rejection::NotFound.into());
    }
    let range = keys::scoped_check_range(name);
    for key in store::first(&*writer.store, range, usize::MAX, |key, _| Ok(key.to_vec()))? {
        writer.store.delete(key);
    }
    writer.store.delete(keys::check_name(name));
    for policy in table::all(&*writer.store)? {
        if policy.required.checks.iter().any(|check| check == name) {
            remember(writer, name, &policy.scope);
        }
    }
    Ok(Outcome::Done)
}
