//! Lists the clients of all nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use llm_config_domain::{Action, Environment, Namespace, Need, Permissions};
use llm_config_proto::v1::{
    self, ListClientsResponse, LockedOutClient, ReportedClient, Unanswered,
};
use prost::Message as _;
use tokio_util::sync::CancellationToken;

use super::{ClientScope, State, locked_out, milliseconds};
use crate::entries::read;
use crate::error::{Result, ServiceError};
use crate::request::{ReadOptions, environment};
use crate::{Context, Service, Shared};

/// Number of times per report interval that the client metrics are recomputed.
const COUNTS_PER_INTERVAL: u32 = 6;
/// Concurrent listings are limited because each one loads the reports of all nodes into memory.
pub(crate) const CONCURRENT_LISTS_MAX: usize = 4;
/// How long to wait for requested reports. Clients respond within one second.
const REPORT_WAIT: Duration = Duration::from_millis(1250);
pub(super) const HIDDEN_NAME: &str = "a client that uses a layer you cannot read";

/// The reports that the nodes hold.
pub(crate) struct Survey {
    pub(crate) clients: Vec<ReportedClient>,
    /// The last reports of clients that exited with a problem.
    pub(crate) departed: Vec<ReportedClient>,
    /// The nodes whose reports are partly or entirely missing.
    pub(crate) incomplete: Vec<u64>,
}

/// An empty filter matches every client.
#[derive(Debug, Clone, Default)]
pub struct ListClientsRequest {
    pub namespace: String,
    pub environment: String,
    pub state: String,
    pub read: ReadOptions,
}

impl Service {
    /// Lists the clients of all nodes. States are computed on this node, because a lagging node
    /// would report its clients as current.
    ///
    /// Clients don't report immediately after applying a change, since a report costs several times
    /// as much as delivering the change. Instead, this method requests fresh reports and waits for
    /// them if any client appears to be behind.
    pub async fn clients(
        &self,
        context: &Context,
        request: ListClientsRequest,
    ) -> Result<ListClientsResponse> {
        let ListClientsRequest { namespace, environment, state, read } = request;
        // Filter by state only after merging, or an old report could hide a client's newer one.
        let request = v1::ListClientsRequest { namespace, environment, ..Default::default() };
        let work = async {
            let (namespace, environment) = filter(&request)?;
            self.check_environments(context, "env", environment).await?;
            let state = non_empty(&state).map(State::parse).transpose()?;
            self.fresh(context, &read, &[]).await?;
            let permissions = self.rights(context)?;
            let can_read = match &namespace {
                Some(namespace) => permissions.allow_in_some(Action::Read, namespace),
                None => permissions.allow_anywhere(Action::Read, None),
            };
            if !can_read {
                let name = namespace.as_ref().map_or("any", Namespace::as_str);
                let address =
                    namespace.as_ref().map(|namespace| namespace.any_key(Environment::Base));
                let need = format!("read in namespace {name}");
                return Err(self.deny_at(&context.caller, Some(Action::Read), need, address).await);
            }
            let collect = || self.collect(context, &request, &permissions);
            let reports_due_at = self.inner.shared.hub.ask_for_reports() + REPORT_WAIT;
            let is_early = tokio::time::Instant::now() < reports_due_at
                && reports_due_at + REPORT_WAIT < context.deadline.into();
            let mut list = collect().await?;
            if is_early && list.items.iter().any(|client| client.state == State::Behind.as_str()) {
                // Free the list before sleeping, since it no longer counts against the concurrency
                // limit.
                drop(list);
                tokio::time::sleep_until(reports_due_at).await;
                list = collect().await?;
            }
            if let Some(state) = state {
                list.items.retain(|client| client.state == state.as_str());
                list.locked_out.clear();
                list.departed.clear();
            }
            Ok(list)
        };
        self.counted(context, "clients", work).await
    }

    /// Collects the current reports from all nodes and computes each client's state. This also
    /// makes the other nodes request fresh reports from their clients.
    async fn collect(
        &self,
        context: &Context,
        request: &v1::ListClientsRequest,
        permissions: &Arc<Permissions>,
    ) -> Result<ListClientsResponse> {
        let (namespace, environment) = filter(request)?;
        let slot = Arc::clone(&self.inner.client_lists).acquire_owned();
        let slot = tokio::time::timeout_at(context.deadline.into(), slot)
            .await
            .map_err(|_| ServiceError::overloaded("too many concurrent client listings"))?;
        let others = self.replica().clients_of_others(request.encode_to_vec().into()).await;
        // Wait until `last_changes` reflects everything this node has applied.
        let revision = self.replica().applied_revision();
        self.await_published(context, revision).await?;
        let (service, permissions) = (self.clone(), Arc::clone(permissions));
        self.on_view(context, move |_, _| {
            let _slot = slot;
            let own = service.inner.shared.own_clients(namespace.as_ref(), environment, false);
            let mut list = service.with_others(own, others);
            (list.revision, list.cluster) = (revision, service.cluster_id());
            for clients in [&mut list.items, &mut list.departed] {
                *clients = service.visible_clients(
                    one_per_client(std::mem::take(clients), &permissions),
                    &list.cluster,
                    &permissions,
                    namespace.as_ref(),
                )?;
            }
            for client in std::mem::take(&mut list.locked_out) {
                match locked_out::visible(&client, &permissions, namespace.as_ref(), environment)? {
                    Some(client) => list.locked_out.push(client),
                    // This client may use one of the caller's namespaces.
                    None if client.namespace.is_empty() => list.locked_out_window_ms = None,
                    None => {}
                }
            }
            Ok(list)
        })
        .await
    }

    /// Collects the reports of a namespace's clients from all nodes, regardless of permissions. If
    /// `all` is set, this also requests fresh reports. Otherwise, it only collects rejections.
    pub(crate) async fn survey(&self, namespace: Option<&Namespace>, all: bool) -> Result<Survey> {
        let request = v1::ListClientsRequest {
            namespace: namespace.map(Namespace::to_string).unwrap_or_default(),
            state: if all { String::new() } else { State::Refused.as_str().to_owned() },
            ..Default::default()
        };
        if all {
            self.inner.shared.hub.ask_for_reports();
        }
        let others = self.replica().clients_of_others(request.encode_to_vec().into()).await;
        let mut list =
            self.with_others(self.inner.shared.own_clients(namespace, None, !all), others);
        // A lagging node passes on only the text of a rejection.
        for client in &mut list.items {
            if let Some(report) = &client.report
                && client.rejected_rollouts.is_empty()
                && let Some(parsed) = self.parse_rejection(report)?
            {
                (client.rejected_rollouts, client.may_reject_others) = (parsed, true);
            }
        }
        let incomplete = list.unanswered.iter().map(|gap| gap.node).collect();
        Ok(Survey { clients: list.items, departed: list.departed, incomplete })
    }

    /// Returns the latest revision that a client has applied or rejected, unless it is from before a
    /// restore.
    pub(crate) fn seen_revision(&self, report: &v1::ReportRequest) -> Option<u64> {
        (report.cluster == self.cluster_id()).then(|| report.revision.max(report.refused_revision))
    }

    pub(super) fn with_others(
        &self,
        own: ListClientsResponse,
        others: Vec<(u64, Result<Bytes, String>)>,
    ) -> ListClientsResponse {
        let others = others.into_iter().map(|(node, reply)| {
            let decode = |bytes| ListClientsResponse::decode(bytes).map_err(|e| e.to_string());
            (node, reply.and_then(decode))
        });
        let mut list = merged(others.chain([(self.replica().node_id(), Ok(own))]));
        let now_ms = self.now_ms();
        locked_out::reconcile(&mut list, |token_id| {
            self.access
                .policy()
                .index
                .token(token_id)
                .is_some_and(|token| !token.is_expired(now_ms))
        });
        list
    }

    /// Returns the clients visible to the caller, sorted and with up-to-date states.
    fn visible_clients(
        &self,
        clients: Vec<ReportedClient>,
        cluster: &str,
        permissions: &Permissions,
        namespace: Option<&Namespace>,
    ) -> Result<Vec<ReportedClient>> {
        let mut visible_clients = Vec::new();
        for mut client in clients {
            let Some(report) = &client.report else { continue };
            let scope = ClientScope::of(report)?;
            let is_readable = is_readable(&scope, permissions);
            let reached =
                namespace.filter(|name| permissions.allow(Action::Read, name, scope.environment()));
            if !is_readable && reached.is_none() {
                continue;
            }
            client.wanted_revision = self.last_change(&scope)?;
            let now = State::of(report, cluster, client.wanted_revision);
            if now.as_str() != client.state {
                (client.state, client.state_ms) = (now.as_str().to_owned(), 0);
            }
            if let Some(namespace) = reached.filter(|_| !is_readable) {
                redact(&mut client, namespace.as_str());
            }
            visible_clients.push((now, client));
        }
        visible_clients
            .sort_by(|one, other| (one.0, order(&one.1)).cmp(&(other.0, order(&other.1))));
        Ok(visible_clients.into_iter().map(|(_, client)| client).collect())
    }

    /// Periodically updates the states of this node's clients and the corresponding metric.
    pub async fn run_clients(self, closing: CancellationToken) {
        let pause =
            || tokio::time::sleep(self.inner.shared.clients.interval() / COUNTS_PER_INTERVAL);
        while closing.run_until_cancelled(pause()).await.is_some() {
            let service = self.clone();
            if let Ok(Err(error)) =
                tokio::task::spawn_blocking(move || service.count_clients()).await
            {
                tracing::warn!(%error, "failed to update client metrics");
            }
        }
    }

    fn count_clients(&self) -> Result<()> {
        let (shared, cluster) = (&self.inner.shared, self.cluster_id());
        let mut unknown = Vec::new();
        shared.clients.count_at(self.replica().applied_revision());
        let asked_revision = shared.hub.asked_revision();
        let counts =
            shared.clients.refresh_states(Instant::now(), &cluster, asked_revision, |scope| {
                let last_change = shared.last_changes.known(scope);
                unknown.extend(last_change.is_none().then(|| scope.clone()));
                last_change
            });
        self.metrics.clients(counts);
        let view = self.replica().view();
        shared.clients.prune_departed(&view, Instant::now());
        shared.outcomes.prune(&view, Instant::now())?;
        self.metrics.applications.set_failing(shared.clients.count_failing());
        let mut preproduction = Vec::new();
        for (problem, scope) in shared.clients.preproduction_problems() {
            if !scope.is_protected(&view)? {
                preproduction.push(problem);
            }
        }
        self.metrics.applications.set_preproduction(&preproduction);
        self.metrics.locked_out(&self.access.lockouts().list(Instant::now(), None, None));
        // Load unknown scopes without holding the client table lock. The next count will include
        // them.
        unknown.iter().try_for_each(|scope| self.last_change(scope).map(drop))?;
        shared.last_changes.evict_unused();
        Ok(())
    }

    pub(crate) fn last_change(&self, scope: &ClientScope) -> Result<u64> {
        self.inner.shared.last_changes.read(scope, || self.replica().view())
    }

    pub(super) fn cluster_id(&self) -> String {
        self.replica().cluster_id().unwrap_or_default()
    }
}

impl Shared {
    /// Handles a [`v1::ListClientsRequest`] from another node and returns the encoded response.
    pub(crate) fn clients_for_peer(&self, request: &[u8]) -> Option<Vec<u8>> {
        let request = v1::ListClientsRequest::decode(request).ok()?;
        let (namespace, environment) = filter(&request).ok()?;
        // Clients report rejections without being asked.
        let only_rejections = request.state == State::Refused.as_str();
        if !only_rejections {
            self.hub.ask_for_reports();
        }
        Some(self.own_clients(namespace.as_ref(), environment, only_rejections).encode_to_vec())
    }

    fn own_clients(
        &self,
        namespace: Option<&Namespace>,
        environment: Option<Environment>,
        only_rejections: bool,
    ) -> ListClientsResponse {
        let now = Instant::now();
        let items = self.clients.list(now, namespace, environment, only_rejections);
        let mut list = self.client_list(now, items, namespace, environment);
        // The leader asks for rejections every second, and has no use for lockouts.
        if !only_rejections {
            list.locked_out = self.guards().access.lockouts().list(now, namespace, environment);
        }
        list
    }

    /// Wraps this node's clients in a response that says which have left, and whether any may be
    /// missing.
    pub(super) fn client_list(
        &self,
        now: Instant,
        items: Vec<ReportedClient>,
        namespace: Option<&Namespace>,
        environment: Option<Environment>,
    ) -> ListClientsResponse {
        let gap = self.clients.gap(now).map(|reason| Unanswered { node: 0, reason: reason.into() });
        ListClientsResponse {
            items,
            unanswered: gap.into_iter().collect(),
            departed: self.clients.departed(now, namespace, environment),
            locked_out_window_ms: Some(milliseconds(self.guards().access.lockouts().window(now))),
            ..Default::default()
        }
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn filter(request: &v1::ListClientsRequest) -> Result<(Option<Namespace>, Option<Environment>)> {
    let namespace = non_empty(&request.namespace).map(Namespace::parse);
    let environment = non_empty(&request.environment).map(environment);
    Ok((namespace.transpose()?, environment.transpose()?))
}

pub(super) fn needs(scope: &ClientScope) -> Vec<Need> {
    let layers: Vec<_> = scope.namespaces().cloned().collect();
    read::needs(&layers, &[scope.environment()], false)
}

/// Returns whether the caller can read all of a client's layers, and may therefore see its details.
pub(super) fn is_readable(scope: &ClientScope, permissions: &Permissions) -> bool {
    needs(scope).iter().all(|need| permissions.satisfies(need))
}

pub(super) fn identity(client: &ReportedClient) -> (&str, Option<&str>) {
    (&client.principal, client.report.as_ref().map(|report| &*report.id))
}

/// Represents each multi-tenant client in a merged list by the rejection that is furthest behind.
fn one_per_client(
    mut clients: Vec<ReportedClient>,
    permissions: &Permissions,
) -> Vec<ReportedClient> {
    let progress = |client: &ReportedClient| {
        client.report.as_ref().map(|report| (report.problem.is_empty(), report.revision))
    };
    for items in clients.chunk_by_mut(|one, other| identity(one) == identity(other)) {
        // The last item has the failures of all tenants.
        let [_, .., all] = &*items else { continue };
        let scope = all.report.as_ref().and_then(|report| ClientScope::of(report).ok());
        let all = scope.is_some_and(|scope| is_readable(&scope, permissions)).then(|| all.clone());
        items.sort_by_key(progress);
        if let Some(all) = all {
            items[0].rejected_rollouts = all.rejected_rollouts;
            items[0].predicted_rollouts = all.predicted_rollouts;
            items[0].rollout_warnings = all.rollout_warnings;
            items[0].render_failures = all.render_failures;
            items[0].fallback_renders = all.fallback_renders;
            items[0].withheld_secrets = all.withheld_secrets;
            items[0].sync_error = all.sync_error;
        }
    }
    clients.dedup_by(|one, other| identity(one) == identity(other));
    clients
}

/// Merges the lists from all nodes. If a client moved between nodes or rotated its token, only its
/// latest report is kept.
fn merged(
    lists: impl Iterator<Item = (u64, Result<ListClientsResponse, String>)>,
) -> ListClientsResponse {
    let mut all = ListClientsResponse::default();
    let mut windows = Vec::new();
    for (node, list) in lists {
        match list {
            Ok(list) => {
                all.items.extend(list.items);
                all.departed.extend(list.departed);
                let locked_out = list.locked_out.into_iter();
                all.locked_out.extend(locked_out.map(|client| LockedOutClient { node, ..client }));
                windows.push(list.locked_out_window_ms);
                all.unanswered
                    .extend(list.unanswered.into_iter().map(|gap| Unanswered { node, ..gap }));
            }
            Err(reason) => all.unanswered.push(Unanswered { node, reason }),
        }
    }
    for clients in [&mut all.items, &mut all.departed] {
        clients.sort_by(|one, other| {
            (identity(one), one.silent_ms).cmp(&(identity(other), other.silent_ms))
        });
        // The items of one multi-tenant report have the same node and age.
        clients.dedup_by(|older, newer| {
            identity(older) == identity(newer)
                && (older.node, older.silent_ms) != (newer.node, newer.silent_ms)
        });
    }
    // A client that expired on one node may be running on another.
    all.departed.retain(|departed| {
        let found = all.items.binary_search_by(|client| identity(client).cmp(&identity(departed)));
        !found.is_ok_and(|position| all.items[position].silent_ms <= departed.silent_ms)
    });
    all.locked_out_window_ms = windows.into_iter().min().flatten();
    all
}

/// Redacts a client for a caller who can read only some of its layers. Omitting the client instead
/// would make a wait on those layers finish too early.
fn redact(client: &mut ReportedClient, namespace: &str) {
    (client.principal, client.address, client.render_failures) = Default::default();
    client.sync_error.clear();
    client.rollout_warnings.clear();
    client.fallback_renders.retain(|failure| failure.namespace == namespace);
    client.fallback_renders.iter_mut().for_each(|failure| failure.problem.clear());
    client.token_id = None;
    client.withheld_secrets.retain(|secret| secret.namespace == namespace);
    client.rejected_rollouts.retain(|rollout| rollout.namespace == namespace);
    client.predicted_rollouts.retain(|rollout| rollout.namespace == namespace);
    client.rejected_rollouts.iter_mut().for_each(|rollout| rollout.problem.clear());
    if let Some(report) = &mut client.report {
        HIDDEN_NAME.clone_into(&mut report.name);
        namespace.clone_into(&mut report.namespace);
        if !report.problem.is_empty() {
            report.problem = "hidden".to_owned();
        }
    }
}

fn order(client: &ReportedClient) -> Option<[&str; 4]> {
    let v1::ReportRequest { namespace, environment, name, id, .. } = client.report.as_ref()?;
    Some([namespace, environment, name, id])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_deduplicates_clients() {
        let list = |node, silent_ms| {
            let report = Some(v1::ReportRequest { id: "a".into(), ..Default::default() });
            let items = vec![ReportedClient { report, node, silent_ms, ..Default::default() }];
            (node, Ok(ListClientsResponse { items, ..Default::default() }))
        };
        let all = merged([list(1, 40_000), list(2, 5), (3, Err("no response".into()))].into_iter());
        assert_eq!(Vec::from_iter(all.items.iter().map(|client| client.node)), [2]);
        assert_eq!(all.unanswered, [Unanswered { node: 3, reason: "no response".into() }]);
    }
}
