//! Status reports from the clients connected to this node. Reports are kept in memory and never
//! written to the Raft log.

pub(crate) mod calls;
mod causes;
mod departed;
mod goodbyes;
pub(crate) mod intake;
mod last_changes;
mod locked_out;
mod order;
pub(crate) mod outcomes;
mod problems;
pub(crate) mod reports;
pub(crate) mod sequential;
mod snapshot;
mod tenants;
mod text_rejections;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{Environment, Namespace};
use llm_config_proto::v1::{ReportRequest, ReportedClient};
use parking_lot::Mutex;

use self::departed::Departed;
use self::order::{Goodbye, Goodbyes, Sent};
use self::tenants::StoredRejection;
use crate::error::{Result, ServiceError};
use crate::metrics::{CLIENT_STATES, FAILING_TO_RENDER};
use crate::request::client_scope::ClientScope;

pub use crate::util::ticks::milliseconds;
pub use causes::{Cause, Fix};
pub(crate) use last_changes::LastChanges;
pub use problems::{ClientProblem, ClientProblems, FailingPrompt, ProblemFilter};
pub(crate) use snapshot::SnapshotCache;
pub use tenants::{REJECTIONS_MAX, TenantRejection};

pub const CLIENTS_MAX: usize = 10_000;
pub const REPORT_BYTES_MAX: usize = 128 << 10;
/// The report interval while the node has at most `BASE_INTERVAL_CLIENTS_MAX` clients.
pub const INTERVAL: Duration = Duration::from_secs(30);
const BASE_INTERVAL_CLIENTS_MAX: u32 = 2_500;
/// Target time between incoming reports. With many clients, the interval grows to maintain this
/// rate.
const PACE: Duration = Duration::from_millis(24);
/// The shortest report interval for the clients of a guarded rollout. It bounds the time until the
/// leader sees a failure.
const GUARDED_INTERVAL: Duration = Duration::from_secs(2);
/// Grace period for an overdue report before the client is dropped.
const GRACE: Duration = Duration::from_secs(60);
/// A client that has been behind for this long is stale. A healthy client reports sooner.
const STALE_AFTER: Duration = Duration::from_secs(35);

/// A client's sync state. Client listings are sorted in variant order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Refused,
    Behind,
    Current,
}

impl State {
    pub const ALL: [Self; 3] = [Self::Refused, Self::Behind, Self::Current];

    pub fn as_str(self) -> &'static str {
        CLIENT_STATES[self as usize]
    }

    pub fn parse(word: &str) -> Result<Self> {
        let state = Self::ALL.into_iter().find(|state| state.as_str() == word);
        state.ok_or_else(|| ServiceError::invalid("state", "must be current, behind or refused"))
    }

    /// Returns whether a client is stale after `state_ms` in this state.
    pub fn is_stale(self, state_ms: u64) -> bool {
        self == Self::Behind && state_ms >= milliseconds(STALE_AFTER)
    }

    /// Computes a client's state from its report. Revisions are only comparable within one cluster,
    /// and a restored cluster has a new ID.
    pub(crate) fn of(report: &ReportRequest, cluster: &str, wanted_revision: u64) -> Self {
        if !report.problem.is_empty() {
            Self::Refused
        } else if report.cluster != cluster || report.revision < wanted_revision {
            Self::Behind
        } else {
            Self::Current
        }
    }
}

struct Client {
    /// The latest report, along with the client's principal and address.
    message: ReportedClient,
    scope: ClientScope,
    rejections: Vec<StoredRejection>,
    /// Whether the client receives a guarded rollout, and therefore reports more often.
    is_guarded: bool,
    state: State,
    since: Instant,
    sent: Sent,
    expires_at: Instant,
}

/// A property by which clients are looked up.
#[derive(PartialEq, Eq, Hash)]
enum Topic {
    Layer(Namespace),
    TenantsBelow(String),
    Rejecting,
    Guarded,
}

impl Client {
    fn items(&self, now: Instant, namespace: Option<&Namespace>) -> Vec<ReportedClient> {
        if now >= self.expires_at {
            return Vec::new();
        }
        self.last_items(now, namespace)
    }

    /// Like [`Self::items`], but also for an expired report.
    fn last_items(&self, now: Instant, namespace: Option<&Namespace>) -> Vec<ReportedClient> {
        let item = ReportedClient {
            state: self.state.as_str().to_owned(),
            state_ms: milliseconds(now - self.since),
            silent_ms: milliseconds(now - self.sent.received_at),
            ..self.message.clone()
        };
        tenants::expand(item, &self.scope, &self.rejections, namespace)
    }

    fn topics(&self) -> impl Iterator<Item = Topic> {
        let layers = self.scope.layers.iter().cloned().map(Topic::Layer);
        let parent = self.scope.parent.iter().map(|parent| Topic::TenantsBelow(parent.to_string()));
        // Only a new report moves a client into or out of this state.
        let rejecting = (self.state == State::Refused).then_some(Topic::Rejecting);
        layers.chain(parent).chain(rejecting).chain(self.is_guarded.then_some(Topic::Guarded))
    }
}

/// A principal ID and a client ID.
type ClientKey = (Arc<str>, String);

#[derive(Default)]
struct Table {
    /// Keyed by principal ID and then by client ID, so a principal cannot overwrite another
    /// principal's reports.
    clients: HashMap<Arc<str>, BTreeMap<String, Box<Client>>>,
    index: HashMap<Topic, BTreeSet<ClientKey>>,
    /// The principals, ordered by their number of clients.
    sizes: BTreeSet<(usize, Arc<str>)>,
    count: usize,
    departed: Departed,
    goodbyes: Goodbyes,
    /// The node's revision at the last two counts. Changes after the older revision may still be in
    /// transit to clients.
    counted_at: [u64; 2],
    /// The reason why the table may be incomplete, and the time at which that warning expires.
    gap: Option<(&'static str, Instant)>,
}

impl Table {
    fn interval(&self) -> Duration {
        let count = u32::try_from(self.count).unwrap_or(u32::MAX);
        if count <= BASE_INTERVAL_CLIENTS_MAX { INTERVAL } else { PACE * count }
    }

    /// Guarded rollouts can at most double the highest rate of regular reports.
    fn guarded_interval(&self) -> Duration {
        let count = self.index.get(&Topic::Guarded).map_or(0, BTreeSet::len);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        (INTERVAL / BASE_INTERVAL_CLIENTS_MAX * count).clamp(GUARDED_INTERVAL, self.interval())
    }

    /// Evicts a client of the principal with the most clients, unless that is `principal`. Returns
    /// whether a slot was freed.
    fn make_room(&mut self, principal: &str) -> bool {
        let own = self.clients.get(principal).map_or(0, BTreeMap::len);
        let largest = self.sizes.last().filter(|(size, _)| *size > own + 1);
        let evicted = largest.and_then(|(_, largest)| {
            Some((Arc::clone(largest), self.clients.get(largest)?.keys().next()?.clone()))
        });
        evicted.map(|key| self.remove(key)).is_some()
    }

    /// Removes a client, but keeps any bad news that it reported.
    fn remove(&mut self, key: ClientKey) {
        if let Some(client) = self.set(key, None) {
            self.departed.add(*client);
        }
    }

    /// Adds, replaces or removes a client, and returns its previous report.
    fn set(&mut self, key: ClientKey, client: Option<Client>) -> Option<Box<Client>> {
        let (principal, id) = key.clone();
        let clients = self.clients.entry(Arc::clone(&principal)).or_default();
        self.sizes.remove(&(clients.len(), Arc::clone(&principal)));
        self.count -= clients.len();
        let before = clients.remove(&id);
        for topic in before.iter().flat_map(|before| before.topics()) {
            if self.index.get_mut(&topic).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
                self.index.remove(&topic);
            }
        }
        if let Some(client) = client {
            for topic in client.topics() {
                self.index.entry(topic).or_default().insert(key.clone());
            }
            clients.insert(id, Box::new(client));
        }
        self.count += clients.len();
        if clients.is_empty() {
            self.clients.remove(&principal);
        } else {
            self.sizes.insert((clients.len(), principal));
        }
        before
    }

    fn last_sent(&self, principal: &str, id: &str) -> Option<Sent> {
        Some(self.clients.get(principal)?.get(id)?.sent)
    }

    fn failing(&self) -> impl Iterator<Item = &Client> {
        let all = self.candidates(None, false).into_iter().chain(self.departed.iter());
        all.filter(|client| !client.message.render_failures.is_empty())
    }

    /// Returns the clients that a listing has to look at.
    fn candidates(&self, namespace: Option<&Namespace>, only_rejections: bool) -> Vec<&Client> {
        let topics = match namespace {
            _ if only_rejections => vec![Topic::Rejecting],
            Some(namespace) => {
                let parents = namespace.ancestors().skip(1).map(str::to_owned);
                parents.map(Topic::TenantsBelow).chain([Topic::Layer(namespace.clone())]).collect()
            }
            None => {
                return self.clients.values().flat_map(BTreeMap::values).map(Box::as_ref).collect();
            }
        };
        let keys = topics.iter().filter_map(|topic| self.index.get(topic)).flatten();
        keys.filter_map(|(principal, id)| Some(&**self.clients.get(principal)?.get(id)?)).collect()
    }
}

#[derive(Default)]
pub(crate) struct Clients(Mutex<Table>);

impl Clients {
    /// Stores a report and returns the maximum time until the client's next regular report.
    fn record(
        &self,
        principal: &Arc<str>,
        mut message: ReportedClient,
        scope: ClientScope,
        rejections: Vec<StoredRejection>,
        is_guarded: bool,
        sent: Sent,
    ) -> Duration {
        let now = sent.received_at;
        let mut table = self.0.lock();
        message.wanted_revision = message.wanted_revision.min(table.counted_at[0]);
        let interval = table.interval();
        let expires_at = now + interval + GRACE;
        let Some(report) = &message.report else { return interval };
        let before = table.clients.get(principal).and_then(|clients| clients.get(&report.id));
        if before.is_some_and(|before| sent < before.sent) {
            return interval;
        }
        let has_problem = !report.problem.is_empty() || !rejections.is_empty();
        let keeps_state = |before: &&Client| match before.state {
            State::Refused => has_problem,
            State::Behind | State::Current => {
                !has_problem && before.message.report.as_ref() == Some(report)
            }
        };
        // Assume that the client is current. `refresh_states` detects clients that are behind.
        let presumed = if has_problem { State::Refused } else { State::Current };
        let (state, since) = before
            .map(Box::as_ref)
            .filter(keeps_state)
            .map_or((presumed, now), |before| (before.state, before.since));
        let key = (Arc::clone(principal), report.id.clone());
        let client =
            Client { message, scope, rejections, is_guarded, state, since, sent, expires_at };

        if before.is_none()
            && let Some(goodbye) = table.goodbyes.after(&key, sent)
        {
            let is_last_report = goodbye.last_report.is_none_or(|last| last < sent);
            if is_last_report {
                table.departed.add(client);
            }
            return interval;
        }
        if before.is_none() && table.count == CLIENTS_MAX {
            table.gap = Some((
                "the client table is full; some clients of the token with the most clients were dropped",
                expires_at,
            ));
            if !table.make_room(principal) {
                return interval;
            }
        }
        table.set(key, Some(client));
        interval
    }

    /// Returns the maximum time between two reports from a client.
    pub(crate) fn interval(&self) -> Duration {
        self.0.lock().interval()
    }

    /// Like [`Self::interval`], for a client that receives a guarded rollout.
    pub(crate) fn guarded_interval(&self) -> Duration {
        self.0.lock().guarded_interval()
    }

    /// Returns the position of a client's last report.
    fn last_sent(&self, principal: &str, id: &str) -> Option<Sent> {
        self.0.lock().last_sent(principal, id)
    }

    /// Like [`Self::remove`], but also forgets the client's problems, because another node has a later
    /// report with the number `last_sequence`.
    fn discard(&self, principal: &str, id: &str, sent: Sent, last_sequence: u64) {
        let mut table = self.0.lock();
        if table.last_sent(principal, id).is_some_and(|report| sent < report) {
            return;
        }
        let key: ClientKey = (principal.into(), id.to_owned());
        table.set(key.clone(), None);
        let last_report = Some(Sent { sequence: last_sequence, ..sent });
        table.goodbyes.add(key, Goodbye { sent, last_report });
    }

    /// Removes a client, unless it has reported again since it sent this goodbye.
    fn remove(&self, principal: &str, id: &str, sent: Sent) {
        let mut table = self.0.lock();
        let last_report = table.last_sent(principal, id);
        if last_report.is_some_and(|report| sent < report) {
            return;
        }
        let key: ClientKey = (principal.into(), id.to_owned());
        table.remove(key.clone());
        table.goodbyes.add(key, Goodbye { sent, last_report });
    }

    /// Records the node's revision at the start of a count.
    pub(crate) fn count_at(&self, revision: u64) {
        let counted_at = &mut self.0.lock().counted_at;
        *counted_at = [counted_at[1], revision];
    }

    /// Drops expired clients, updates the state of the rest, and returns their counts in
    /// [`State::ALL`] order.
    ///
    /// A client may have applied a change without reporting it yet. It is only marked as behind
    /// once it reports, a report is requested, or its report is overdue.
    pub(crate) fn refresh_states(
        &self,
        now: Instant,
        cluster: &str,
        asked_revision: u64,
        mut last_change: impl FnMut(&ClientScope) -> Option<u64>,
    ) -> [usize; 3] {
        let (mut table, mut counts) = (self.0.lock(), [0; 3]);
        let mut expired = Vec::new();
        for (principal, clients) in &mut table.clients {
            for (id, client) in clients {
                if now >= client.expires_at {
                    expired.push((Arc::clone(principal), id.clone()));
                    continue;
                }
                let ReportedClient { report, wanted_revision, .. } = &mut client.message;
                let is_overdue = now + GRACE > client.expires_at;
                let last = last_change(&client.scope);
                let last = last.filter(|last| is_overdue || *last <= asked_revision);
                *wanted_revision = last.unwrap_or(0).max(*wanted_revision);
                let state =
                    report.as_ref().map(|report| State::of(report, cluster, *wanted_revision));
                if let Some(state) = state.filter(|state| *state != client.state)
                    && client.rejections.is_empty()
                {
                    (client.state, client.since) = (state, now);
                }
                counts[client.state as usize] += 1;
            }
        }
        expired.into_iter().for_each(|key| table.remove(key));
        counts
    }

    /// Lists the matching clients. A multi-tenant client can have [several items](tenants::expand).
    pub(crate) fn list(
        &self,
        now: Instant,
        namespace: Option<&Namespace>,
        environment: Option<Environment>,
        only_rejections: bool,
    ) -> Vec<ReportedClient> {
        let table = self.0.lock();
        let clients = table.candidates(namespace, only_rejections).into_iter();
        let clients = clients.filter(|client| client.scope.has(namespace, environment));
        clients.flat_map(|client| client.items(now, namespace)).collect()
    }

    /// Lists the rejecting, failing and stale clients, and the clients that have one of these IDs.
    fn problems(&self, now: Instant, ids: &[String]) -> Vec<ReportedClient> {
        let ids: HashSet<_> = ids.iter().collect();
        let table = self.0.lock();
        let clients = table.clients.values().flatten().filter(|(id, client)| {
            client.state == State::Refused
                || client.state.is_stale(milliseconds(now - client.since))
                || !client.message.render_failures.is_empty()
                || ids.contains(id)
        });
        clients.flat_map(|(_, client)| client.items(now, None)).collect()
    }

    /// Counts the clients that fail to render a prompt, including those that have just exited.
    fn count_failing(&self) -> usize {
        self.0.lock().failing().count()
    }

    /// Lists the problems of the clients that read development or staging, by their metric label.
    fn preproduction_problems(&self) -> Vec<(&'static str, ClientScope)> {
        let table = self.0.lock();
        let running = table.candidates(None, false).into_iter();
        let unhealthy = running.filter(|client| client.state != State::Current);
        let unhealthy = unhealthy.map(|client| (client.state.as_str(), &client.scope));
        let failing = table.failing().map(|client| (FAILING_TO_RENDER, &client.scope));
        let is_preproduction = |scope: &ClientScope| {
            let environment = scope.environment();
            environment.reads(Environment::Development) || environment.reads(Environment::Staging)
        };
        let problems = unhealthy.chain(failing).filter(|(_, scope)| is_preproduction(scope));
        problems.map(|(problem, scope)| (problem, scope.clone())).collect()
    }

    /// Marks the table as incomplete after a restart, until existing clients have had time to
    /// report again.
    pub(crate) fn restarted(&self, now: Instant) {
        self.0.lock().gap = Some((
            "the node just restarted; some clients may not have reported yet",
            now + INTERVAL,
        ));
    }

    /// Returns the reason why the table may be incomplete, if any.
    pub(crate) fn gap(&self, now: Instant) -> Option<&'static str> {
        self.0.lock().gap.filter(|(_, until)| now < *until).map(|(reason, _)| reason)
    }
}

#[cfg(test)]
mod tests;
