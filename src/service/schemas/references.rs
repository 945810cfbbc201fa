//! Referential integrity for `x-entry`. A referenced entry must exist when the reference is
//! written, and cannot be deleted while it is referenced.
//!
//! The node that receives a write checks the state that the write would produce. Concurrent writes
//! can still leave a dangling reference, which `llm-config check` detects.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::iter;
use std::sync::Arc;

use llm_config_domain::{
    Action, Address, Environment, JsonValue, Key, KeyFilter, ListQuery, Namespace, Operation,
    Permissions, StoreError, TxnOp, Value, environments, query, schemas,
};
use llm_config_replica::View;
use llm_config_values::json::Tree;
use parking_lot::Mutex;

use super::check::SchemaCheck;
use super::{Element, Ids, Name, Routes, VIOLATIONS_MAX, unusable};
use crate::error::{Result, Violation, still_referenced};
use crate::request::paging::each_entry;
use crate::{Context, Service};

/// Maximum number of scans per request for element IDs, and for routes. Each scan reads all entries
/// with a prefix.
const ELEMENT_READS_MAX: usize = 16;

/// The effect of a transaction on an entry.
#[derive(Debug)]
enum Edit {
    Written(Value),
    /// Deleted by the operation at this index.
    Deleted(usize),
}

impl Edit {
    fn deleted_by(&self) -> Option<usize> {
        match self {
            Self::Deleted(index) => Some(*index),
            Self::Written(_) => None,
        }
    }
}

type Edits = HashMap<Address, Edit>;
/// Cached element IDs, keyed by transaction branch, namespace, environment and ID location.
type ElementIds = HashMap<(&'static str, Namespace, Environment, Ids), HashSet<String>>;
/// Cached routes, keyed by transaction branch, namespace and environment.
type RouteCache = HashMap<(&'static str, Namespace, Environment), Routes>;

/// The state for checking one operation's effect on references.
#[derive(Debug, Default)]
pub(crate) struct References<'o> {
    operation: Option<&'o Operation>,
    edits: HashMap<&'static str, Arc<Edits>>,
    element_ids: Arc<Mutex<ElementIds>>,
    routes: Arc<Mutex<RouteCache>>,
    caught_up: bool,
}

impl<'o> References<'o> {
    pub(crate) fn of(operation: &'o Operation) -> Self {
        Self { operation: Some(operation), ..Self::default() }
    }

    /// Returns the modified entries in order. `list` selects the transaction branch.
    fn changes(&self, list: &str) -> Vec<(&'o Address, Edit)> {
        let change = |(index, op): (usize, &'o TxnOp)| match op {
            TxnOp::Set(set) => Some((&set.address, Edit::Written(set.value.clone()))),
            TxnOp::Delete(delete) => Some((&delete.address, Edit::Deleted(index))),
            TxnOp::Get(_) => None,
        };
        match self.operation {
            Some(Operation::Set(set)) => vec![(&set.address, Edit::Written(set.value.clone()))],
            Some(Operation::Delete(delete)) => vec![(&delete.address, Edit::Deleted(0))],
            Some(Operation::Txn(txn)) => {
                let ops = if list == "failure" { &txn.failure } else { &txn.success };
                ops.iter().enumerate().filter_map(change).collect()
            }
            _ => Vec::new(),
        }
    }

    fn edits(&mut self, list: &'static str) -> Arc<Edits> {
        if let Some(edits) = self.edits.get(list) {
            return Arc::clone(edits);
        }
        let changes = self.changes(list).into_iter();
        let edits = Arc::new(changes.map(|(address, edit)| (address.clone(), edit)).collect());
        self.edits.insert(list, Arc::clone(&edits));
        edits
    }
}

impl Service {
    /// Returns a violation for each reference that does not resolve.
    pub(crate) async fn unresolved(
        &self,
        context: &Context,
        references: &mut References<'_>,
        list: &'static str,
        address: &Address,
        names: Vec<Name>,
    ) -> Result<Vec<Violation>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let (edits, names) = (references.edits(list), Arc::new(names));
        loop {
            let (edits, names, address) = (Arc::clone(&edits), Arc::clone(&names), address.clone());
            let element_ids = Arc::clone(&references.element_ids);
            let routes = Arc::clone(&references.routes);
            let lookup = self.on_view(context, move |view, _| {
                let mut violations = Vec::new();
                let mut prefixes_in_use = HashMap::new();
                for Name { path, key, element, optional_prefix, litellm_model } in names.iter() {
                    if resolves(view, &edits, &address, key)? {
                        continue;
                    }
                    if let Some(model) = litellm_model {
                        let cache_key = (list, address.namespace.clone(), address.environment);
                        let mut routes = routes.lock();
                        if !routes.contains_key(&cache_key) && routes.len() < ELEMENT_READS_MAX {
                            routes.insert(cache_key.clone(), read_routes(view, &edits, &address)?);
                        }
                        if routes.get(&cache_key).is_some_and(|routes| routes.may_route(model)) {
                            continue;
                        }
                    } else if let Some(Element { ids, id }) = element {
                        let cache_key =
                            (list, address.namespace.clone(), address.environment, ids.clone());
                        let mut element_ids = element_ids.lock();
                        let reads = element_ids.len();
                        let ids = match element_ids.entry(cache_key) {
                            Entry::Occupied(slot) => slot.into_mut(),
                            Entry::Vacant(slot) if reads >= ELEMENT_READS_MAX => {
                                slot.insert(HashSet::new())
                            }
                            Entry::Vacant(slot) => {
                                slot.insert(read_element_ids(view, &edits, &address, ids)?)
                            }
                        };
                        if ids.contains(id) {
                            continue;
                        }
                    }
                    let mut hint = String::new();
                    if let Some(prefix) = optional_prefix {
                        let is_in_use = match prefixes_in_use.entry(prefix) {
                            Entry::Occupied(slot) => *slot.get(),
                            Entry::Vacant(slot) => {
                                *slot.insert(has_entries(view, &edits, &address.namespace, prefix)?)
                            }
                        };
                        if !is_in_use {
                            continue;
                        }
                        hint = format!("; check the name, or create an entry under {prefix}");
                    }
                    // If the reference is the entire value, it may be a secret, so leave it out of
                    // the message.
                    let what = if path.is_empty() { "referenced entry" } else { key };
                    let message = format!("{what} not found in {}{hint}", address.environment);
                    violations.push(Violation::new(path.clone(), message));
                    if violations.len() == VIOLATIONS_MAX {
                        break;
                    }
                }
                let all_resolve = violations.is_empty() && prefixes_in_use.is_empty();
                Ok((violations, all_resolve))
            });
            let (violations, all_resolve) = lookup.await?;
            if all_resolve || references.caught_up {
                return Ok(violations);
            }
            // The entry may have just been created, so catch up with the leader and check again.
            self.catch_up(context.deadline).await?;
            references.caught_up = true;
            references.element_ids.lock().clear();
            references.routes.lock().clear();
        }
    }

    /// Reports a violation for each deleted entry that is still referenced.
    pub(crate) async fn check_deletes(
        &self,
        context: &Context,
        mut references: References<'_>,
        check: &mut SchemaCheck,
    ) -> Result<()> {
        let lists: &[&'static str] = match references.operation {
            Some(Operation::Delete(_)) => &[""],
            Some(Operation::Txn(_)) => &["success", "failure"],
            _ => &[],
        };
        for &list in lists {
            let deletes = references.changes(list).into_iter();
            let deletes = deletes.filter(|(_, edit)| edit.deleted_by().is_some());
            let namespaces: BTreeSet<&Namespace> =
                deletes.map(|(address, _)| &address.namespace).collect();
            for namespace in namespaces {
                let mut keys = Vec::new();
                for scope in namespace.schema_scopes() {
                    let naming = self.inner.guards.schemas.naming(&scope)?;
                    keys.extend(naming.into_iter().map(|key| (scope.clone(), key)));
                }
                if keys.is_empty() {
                    continue;
                }
                if !references.caught_up {
                    self.catch_up(context.deadline).await?;
                    references.caught_up = true;
                }
                let (service, edits) = (self.clone(), references.edits(list));
                let within = namespace.clone();
                let permissions = self.rights(context)?;
                let lookup = self.on_view(context, move |view, _| {
                    service.broken_references(view, &permissions, &edits, &within, &keys)
                });
                for (index, message) in lookup.await? {
                    check.must_fail = true;
                    let path_prefix =
                        if list.is_empty() { String::new() } else { format!("/{list}/{index}") };
                    let violation = Violation::new("", message);
                    check.record(None, &path_prefix, vec![violation]);
                }
            }
        }
        Ok(())
    }

    /// Finds the references that the deletes would break. Each result contains the index of the
    /// delete operation and a message.
    fn broken_references(
        &self,
        view: &View,
        permissions: &Permissions,
        edits: &Edits,
        namespace: &Namespace,
        schema_keys: &[(Namespace, Key)],
    ) -> Result<Vec<(usize, String)>> {
        let mut violations = Vec::new();
        for (scope, schema_key) in schema_keys {
            let Some(schema) = schemas::get(view, scope, schema_key)? else { continue };
            let contract = match self.inner.guards.schemas.contract(&schema) {
                Ok(contract) => contract,
                Err(reason) => {
                    // Any of the deleted entries could be referenced.
                    let own_edits = edits.iter().filter(|(at, _)| at.namespace == *namespace);
                    let first_delete = own_edits.filter_map(|(_, edit)| edit.deleted_by()).min();
                    let message =
                        format!("cannot check references: {}", unusable(&schema, &reason));
                    return Ok(vec![(first_delete.unwrap_or_default(), message)]);
                }
            };
            for environment in environments::used_by(view, namespace)? {
                let is_visible = |address: &Address| {
                    address.namespace == *namespace && environment.reads(address.environment)
                };
                let breaks = |(address, edit): (&Address, &Edit)| {
                    edit.deleted_by().is_some()
                        && is_visible(address)
                        && contract.may_reference(address.key.as_str())
                };
                if !edits.iter().any(breaks) {
                    continue;
                }
                let prefix = schema_key.as_str().trim_end_matches('*');
                let mut routes = None;
                each_entry(view, namespace, environment, prefix, |entry| {
                    let address = &entry.address;
                    let governing = schemas::governing(view, namespace, &address.key)?;
                    if governing.is_none_or(|nearest| nearest.version != schema.version) {
                        return Ok(());
                    }
                    // Written values have already been checked.
                    let json = entry.value.as_ref().and_then(Value::json);
                    let Some(json) = json.filter(|_| !edits.contains_key(address)) else {
                        return Ok(());
                    };
                    for Name { key, litellm_model, .. } in contract.names(&json.to_json()) {
                        let delete = candidates(address, &key)
                            .find_map(|target| Some((edits.get(&target)?.deleted_by()?, target)));
                        if let Some((index, target)) = delete
                            && violations.len() < VIOLATIONS_MAX
                            && !resolves(view, edits, address, &key)?
                        {
                            // An alias can replace a model. An unrelated wildcard can't, so the
                            // name must be defined.
                            if let Some(model) = &litellm_model {
                                let routes = match &mut routes {
                                    Some(routes) => routes,
                                    None => routes.insert(read_routes(view, edits, address)?),
                                };
                                if routes.defines(model) {
                                    continue;
                                }
                            }
                            let message = if permissions.allow(Action::Read, namespace, environment)
                            {
                                still_referenced(&target.key, address)
                            } else {
                                referenced_elsewhere(&target.key, environment)
                            };
                            // Unreadable entries share one message, so their number isn't disclosed.
                            let violation = (index, message);
                            if !violations.contains(&violation) {
                                violations.push(violation);
                            }
                        }
                    }
                    Ok(())
                })?;
            }
        }
        Ok(violations)
    }
}

/// Like [`still_referenced`], for a caller who isn't allowed to read the referring entry.
fn referenced_elsewhere(key: &Key, environment: Environment) -> String {
    format!(
        "cannot delete {key}: an entry in {environment} references it; ask someone with access there to remove the reference"
    )
}

/// Returns whether a reference from `from` to `key` resolves, either directly or through a
/// wildcard.
fn resolves(view: &View, edits: &Edits, from: &Address, key: &str) -> Result<bool, StoreError> {
    for address in candidates(from, key) {
        let exists = match edits.get(&address) {
            Some(edit) => matches!(edit, Edit::Written(_)),
            None => query::current_version(view, &address)? > 0,
        };
        if exists {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether any environment will have an entry with this prefix after the edits.
fn has_entries(view: &View, edits: &Edits, namespace: &Namespace, prefix: &str) -> Result<bool> {
    let is_added = |(address, edit): (&Address, &Edit)| {
        edit.deleted_by().is_none()
            && address.namespace == *namespace
            && address.key.as_str().starts_with(prefix)
    };
    for environment in environments::used_by(view, namespace)? {
        let (namespace, prefix, pick) = (namespace.clone(), prefix.to_owned(), KeyFilter::All);
        let mut next = ListQuery { namespace, environment, prefix, pick, after: None, limit: 1 };
        while let Some(entry) = query::list(view, &next)?.items.pop() {
            if !edits.contains_key(&entry.address) {
                return Ok(true);
            }
            next.after = Some(entry.address.key);
        }
    }
    Ok(edits.iter().any(is_added))
}

/// Returns the element IDs that will exist after the edits. Secrets are skipped.
fn read_element_ids(
    view: &View,
    edits: &Edits,
    from: &Address,
    Ids { prefix, pointer }: &Ids,
) -> Result<HashSet<String>> {
    let mut ids = HashSet::new();
    let mut add = |value: &Value| {
        let list = value.json().map(JsonValue::to_json).unwrap_or_default();
        let elements = list.as_array().into_iter().flatten();
        let new_ids = elements.filter_map(|element| element.pointer(pointer)?.as_str());
        ids.extend(new_ids.map(str::to_owned));
    };
    let environments = from.environment.lookup_order();
    for (address, edit) in edits {
        if let Edit::Written(value) = edit
            && address.namespace == from.namespace
            && environments.contains(&address.environment)
            && address.key.as_str().starts_with(prefix)
        {
            add(value);
        }
    }
    for environment in environments {
        each_entry(view, &from.namespace, environment, prefix, |entry| {
            if !edits.contains_key(&entry.address) {
                entry.value.iter().for_each(&mut add);
            }
            Ok(())
        })?;
    }
    Ok(ids)
}

/// Returns the routes that the environment of `from` will have after the edits.
fn read_routes(view: &View, edits: &Edits, from: &Address) -> Result<Routes> {
    let mut routes = Routes::default();
    let mut seen = HashSet::new();
    let mut add = |key: &Key, value: &Value| {
        // The nearest environment comes first, and overrides the others.
        if seen.insert(key.clone()) {
            let tree = value.json().and_then(|json| Tree::parse(json.as_str()));
            routes.add(key.as_str(), tree.as_ref());
        }
    };
    for environment in from.environment.lookup_order() {
        for prefix in iter::once(Routes::PREFIX).chain(Routes::settings_keys()) {
            for (address, edit) in edits {
                if let Edit::Written(value) = edit
                    && address.namespace == from.namespace
                    && address.environment == environment
                    && address.key.as_str().starts_with(prefix)
                {
                    add(&address.key, value);
                }
            }
            each_entry(view, &from.namespace, environment, prefix, |entry| {
                if let Some(value) = &entry.value
                    && !edits.contains_key(&entry.address)
                {
                    add(&entry.address.key, value);
                }
                Ok(())
            })?;
        }
    }
    Ok(routes)
}

/// Returns the addresses that can satisfy a reference to `key`. For example, `model/*` matches
/// `model/chat`.
fn candidates(from: &Address, key: &str) -> impl Iterator<Item = Address> {
    let patterns = key.rmatch_indices('/').map(move |(at, _)| format!("{}/*", &key[..at]));
    let keys = iter::once(key.to_owned()).chain(patterns).filter_map(|key| Key::parse(&key).ok());
    keys.flat_map(move |key| {
        from.environment.lookup_order().into_iter().map(move |environment| Address {
            namespace: from.namespace.clone(),
            key: key.clone(),
            environment,
        })
    })
}
