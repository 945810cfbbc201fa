//! Combines the locked-out applications of all nodes, and decides who can see them.

use std::collections::HashMap;

use llm_config_domain::{Action, Environment, Namespace, Permissions};
use llm_config_proto::v1::{ListClientsResponse, LockedOutClient, ReportRequest};

use super::ClientScope;
use super::reports::{HIDDEN_NAME, is_readable};
use crate::access::Access;
use crate::error::Result;

/// Keeps one lockout per client, and drops the lockouts and reports that a client's latest report
/// outdates.
pub(super) fn reconcile(list: &mut ListClientsResponse, is_valid_token: impl Fn(&str) -> bool) {
    let ListClientsResponse { items, locked_out, .. } = list;
    // The age and the token of each client's latest report.
    let mut latest = HashMap::new();
    for client in items.iter() {
        let Some(report) = &client.report else { continue };
        if latest.get(&report.id).is_none_or(|(silent_ms, _)| client.silent_ms < *silent_ms) {
            latest.insert(report.id.clone(), (client.silent_ms, client.token_id.clone()));
        }
    }
    // Clients choose their IDs, so only an invalid token's report can be replaced by another token.
    items.retain(|client| {
        let latest = client.report.as_ref().and_then(|report| latest.get(&report.id));
        let is_latest = latest.is_none_or(|(_, token_id)| *token_id == client.token_id);
        is_latest || client.token_id.as_deref().is_none_or(&is_valid_token)
    });
    locked_out.retain(|client| {
        let Some((silent_ms, token_id)) = latest.get(&client.id) else { return true };
        // In a routine rotation, the revocation ends a watch that was opened with the old token.
        let has_new_token =
            token_id.as_ref().is_some_and(|id| *id != client.token_id && is_valid_token(id));
        !has_new_token && *silent_ms >= client.silent_ms
    });
    locked_out.sort_by(|one, other| {
        (identity(one), one.silent_ms).cmp(&(identity(other), other.silent_ms))
    });
    locked_out.dedup_by(|older, newer| {
        let is_same = identity(older) == identity(newer);
        if is_same {
            newer.state_ms = newer.state_ms.max(older.state_ms);
        }
        is_same
    });
}

fn identity(client: &LockedOutClient) -> [&str; 4] {
    let instance = if client.id.is_empty() { &client.address } else { &client.id };
    [&client.principal, &client.token_id, &client.name, instance]
}

/// Converts an item of an unfiltered list to an item of a namespace's list. Returns `None` if the
/// client's token never had access there.
pub(super) fn in_namespace(
    client: &LockedOutClient,
    namespace: &Namespace,
    environment: Option<Environment>,
    access: &Access,
) -> Option<LockedOutClient> {
    if !client.namespace.is_empty() {
        return could_read(client, namespace, access).then(|| client.clone());
    }
    // A client that doesn't describe itself may use anything that its token could read.
    let former = access.former_permissions(&client.token_id, access.now_ms())?;
    let had_access = match environment {
        Some(environment) => former.allow(Action::Read, namespace, environment),
        None => former.allow_in_some(Action::Read, namespace),
    };
    had_access.then(|| LockedOutClient {
        namespace: namespace.to_string(),
        environment: environment.map(|at| at.to_string()).unwrap_or_default(),
        ..client.clone()
    })
}

/// Returns whether a client's token used to have access to a namespace that the client claims to read.
/// An unfiltered list only guarantees this for one of the client's layers.
fn could_read(client: &LockedOutClient, namespace: &Namespace, access: &Access) -> bool {
    let is_only_layer = client.namespace == namespace.as_str();
    if is_only_layer {
        return true;
    }
    let Ok(environment) = Environment::parse(&client.environment) else { return false };
    let former = access.former_permissions(&client.token_id, access.now_ms());
    former.is_some_and(|former| former.allow(Action::Read, namespace, environment))
}

/// Returns what the caller can see of a client, or `None` if it is hidden or doesn't match the
/// filter.
pub(super) fn visible(
    client: &LockedOutClient,
    permissions: &Permissions,
    namespace: Option<&Namespace>,
    environment: Option<Environment>,
) -> Result<Option<LockedOutClient>> {
    if client.namespace.is_empty() {
        let is_visible = namespace.is_none() && permissions.allow_everywhere(Action::Read);
        return Ok(is_visible.then(|| client.clone()));
    }
    let scope = ClientScope::of(&ReportRequest {
        namespace: client.namespace.clone(),
        environment: client.environment.clone(),
        ..Default::default()
    })?;
    if client.environment.is_empty() {
        return Ok(permissions
            .allow_in_some(Action::Read, &scope.layers[0])
            .then(|| client.clone()));
    }
    if !scope.has(namespace, environment) {
        return Ok(None);
    }
    if is_readable(&scope, permissions) {
        return Ok(Some(client.clone()));
    }
    // The owner of a shared layer must learn that a client is stuck, but not whose client it is.
    let shared =
        namespace.filter(|name| permissions.allow(Action::Read, name, scope.environment()));
    Ok(shared.map(|shared| LockedOutClient {
        name: HIDDEN_NAME.to_owned(),
        namespace: shared.to_string(),
        principal: String::new(),
        address: String::new(),
        ..client.clone()
    }))
}
