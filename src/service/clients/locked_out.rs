//! Combines the locked-out applications of all nodes, and decides who can see them.

use std::collections::HashMap;

use llm_config_domain::{Action, Environment, Namespace, Permissions};
use llm_config_proto::v1::{LockedOutClient, ReportRequest, ReportedClient};

use super::ClientScope;
use super::reports::{HIDDEN_NAME, is_readable};
use crate::error::Result;

/// Keeps one item per client, and drops the clients that have reported since their last rejection.
pub(super) fn merge(locked_out: &mut Vec<LockedOutClient>, reports: &[ReportedClient]) {
    if locked_out.is_empty() {
        return;
    }
    let mut silence = HashMap::new();
    for client in reports {
        let Some(report) = &client.report else { continue };
        // A client that has changed its token has a report for each token.
        let shortest = silence.entry(report.id.as_str()).or_insert(client.silent_ms);
        *shortest = client.silent_ms.min(*shortest);
    }
    locked_out.retain(|client| silence.get(&*client.id).is_none_or(|ms| *ms >= client.silent_ms));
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
