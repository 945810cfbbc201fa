//! Status reports from the clients connected to this node. Reports are kept in memory and never
//! written to the Raft log.

mod last_changes;
pub(crate) mod reports;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{Environment, Layers, Namespace};
use llm_config_proto::v1::{ReportRequest, ReportedClient};
use parking_lot::Mutex;

use crate::error::{Result, ServiceError};
use crate::metrics::CLIENT_STATES;

pub(crate) use last_changes::LastChanges;

pub const CLIENTS_MAX: usize = 10_000;
/// The report interval while the node has at most `BASE_INTERVAL_CLIENTS_MAX` clients.
pub const INTERVAL: Duration = Duration::from_secs(30);
const BASE_INTERVAL_CLIENTS_MAX: u32 = 2_500;
/// Target time between incoming reports. With many clients, the interval grows to maintain this
/// rate.
const PACE: Duration = Duration::from_millis(24);
/// Grace period for an overdue report before the client is dropped.
const GRACE: Duration = Duration::from_secs(60);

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

/// The layers and environments that a client reads.
#[derive(Clone, Debug)]
pub(crate) struct ClientScope {
    pub(crate) layers: Layers,
    /// The client's environment, followed by its fallbacks.
    pub(crate) environments: &'static [Environment],
}

impl ClientScope {
    pub(crate) fn of(report: &ReportRequest) -> Result<Self> {
        let name = if report.environment.is_empty() { "base" } else { &report.environment };
        let order = Environment::parse(name)?.lookup_order();
        let environments = if report.without_fallback { &order[..1] } else { order };
        Ok(Self { layers: Layers::parse(&report.namespace)?, environments })
    }

    pub(crate) fn environment(&self) -> Environment {
        self.environments[0]
    }

    /// Returns whether the client sees changes in this namespace and environment. `None` matches
    /// everything.
    pub(crate) fn has(
        &self,
        namespace: Option<&Namespace>,
        environment: Option<Environment>,
    ) -> bool {
        namespace.is_none_or(|namespace| self.layers.contains(namespace))
            && environment.is_none_or(|environment| self.environments.contains(&environment))
    }
}

struct Client {
    /// The latest report, along with the client's principal and address.
    message: ReportedClient,
    scope: ClientScope,
    state: State,
    since: Instant,
    reported_at: Instant,
    expires_at: Instant,
}

#[derive(Default)]
struct Table {
    /// Keyed by principal ID and then by client ID, so a principal cannot overwrite another
    /// principal's reports.
    clients: HashMap<Arc<str>, HashMap<String, Box<Client>>>,
    count: usize,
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

    /// Evicts a client of the principal with the most clients, unless that is `principal`. Returns
    /// whether a slot was freed.
    fn make_room(&mut self, principal: &str) -> bool {
        let own = self.clients.get(principal).map_or(0, HashMap::len);
        let largest = self.clients.values_mut().max_by_key(|clients| clients.len());
        let largest = largest.filter(|clients| clients.len() > own + 1);
        let has_room = largest.and_then(|clients| clients.extract_if(|_, _| true).next()).is_some();
        self.count -= usize::from(has_room);
        has_room
    }
}

#[derive(Default)]
pub(crate) struct Clients(Mutex<Table>);

impl Clients {
    /// Stores a report and returns the maximum time until the client's next report.
    pub(crate) fn record(
        &self,
        principal: &Arc<str>,
        mut message: ReportedClient,
        scope: ClientScope,
        now: Instant,
    ) -> Duration {
        let mut table = self.0.lock();
        message.wanted_revision = message.wanted_revision.min(table.counted_at[0]);
        let interval = table.interval();
        let expires_at = now + interval + GRACE;
        let Some(report) = &message.report else { return interval };
        let before = table.clients.get(principal).and_then(|clients| clients.get(&report.id));
        let has_problem = !report.problem.is_empty();
        let keeps_state = |before: &&Client| match before.state {
            State::Refused => has_problem,
            State::Behind | State::Current => before.message.report.as_ref() == Some(report),
        };
        // Assume that the client is current. `refresh_states` detects clients that are behind.
        let presumed = if has_problem { State::Refused } else { State::Current };
        let (state, since) = before
            .map(Box::as_ref)
            .filter(keeps_state)
            .map_or((presumed, now), |before| (before.state, before.since));
        if before.is_none() {
            if table.count == CLIENTS_MAX {
                table.gap = Some((
                    "the client table is full; some clients of the token with the most clients were dropped",
                    expires_at,
                ));
                if !table.make_room(principal) {
                    return interval;
                }
            }
            table.count += 1;
        }
        let id = report.id.clone();
        let client = Client { message, scope, state, since, reported_at: now, expires_at };
        table.clients.entry(Arc::clone(principal)).or_default().insert(id, Box::new(client));
        interval
    }

    /// Returns the maximum time between two reports from a client.
    pub(crate) fn interval(&self) -> Duration {
        self.0.lock().interval()
    }

    pub(crate) fn remove(&self, principal: &str, id: &str) {
        let mut table = self.0.lock();
        let client = table.clients.get_mut(principal).and_then(|clients| clients.remove(id));
        table.count -= usize::from(client.is_some());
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
        table.clients.retain(|_, clients| {
            clients.retain(|_, client| now < client.expires_at);
            clients.shrink_to(clients.len() * 2);
            for client in clients.values_mut() {
                let ReportedClient { report, wanted_revision, .. } = &mut client.message;
                let is_overdue = now + GRACE > client.expires_at;
                let last = last_change(&client.scope);
                let last = last.filter(|last| is_overdue || *last <= asked_revision);
                *wanted_revision = last.unwrap_or(0).max(*wanted_revision);
                let state =
                    report.as_ref().map(|report| State::of(report, cluster, *wanted_revision));
                if let Some(state) = state.filter(|state| *state != client.state) {
                    (client.state, client.since) = (state, now);
                }
                counts[client.state as usize] += 1;
            }
            !clients.is_empty()
        });
        table.count = counts.iter().sum();
        counts
    }

    pub(crate) fn list(
        &self,
        now: Instant,
        is_wanted: impl Fn(&ClientScope, State) -> bool,
    ) -> Vec<ReportedClient> {
        let table = self.0.lock();
        let clients = table.clients.values().flat_map(HashMap::values);
        let clients = clients
            .filter(|client| now < client.expires_at && is_wanted(&client.scope, client.state));
        let message = |client: &Client| ReportedClient {
            state: client.state.as_str().to_owned(),
            state_ms: milliseconds(now - client.since),
            silent_ms: milliseconds(now - client.reported_at),
            ..client.message.clone()
        };
        clients.map(|client| message(client)).collect()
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

pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn report(id: impl ToString, revision: u64, problem: &str) -> ReportRequest {
        ReportRequest {
            namespace: "app".into(),
            id: id.to_string(),
            cluster: "one".into(),
            revision,
            problem: problem.into(),
            ..Default::default()
        }
    }

    fn record(clients: &Clients, principal: &str, report: ReportRequest, now: Instant) -> Duration {
        let scope = ClientScope::of(&report).unwrap();
        let message = ReportedClient {
            report: Some(report),
            principal: principal.into(),
            ..Default::default()
        };
        clients.record(&principal.into(), message, scope, now)
    }

    fn refresh_states(clients: &Clients, wanted_revision: u64, now: Instant) -> [usize; 3] {
        clients.refresh_states(now, "one", wanted_revision, |_| Some(wanted_revision))
    }

    #[test]
    fn revisions_compare_only_within_cluster() {
        assert_eq!(State::of(&report(1, 7, ""), "one", 7), State::Current);
        assert_eq!(State::of(&report(1, 7, ""), "one", 8), State::Behind);
        assert_eq!(State::of(&report(1, 7, ""), "restored", 3), State::Behind);
        assert_eq!(State::of(&report(1, 7, "not a number"), "one", 7), State::Refused);
    }

    #[test]
    fn silent_client_expires_after_90_seconds() {
        let (clients, start) = (Clients::default(), Instant::now());
        assert_eq!(record(&clients, "a", report(1, 1, ""), start), SECOND * 30);
        assert_eq!(clients.list(start + SECOND * 89, |_, _| true)[0].silent_ms, 89_000);
        assert_eq!(clients.list(start + SECOND * 90, |_, _| true), []);
        assert_eq!(refresh_states(&clients, 1, start + SECOND * 90), [0; 3]);
        assert!(clients.0.lock().clients.is_empty());
    }

    #[test]
    fn state_persists_across_reports() {
        let (clients, start) = (Clients::default(), Instant::now());
        let steps = [
            (report(1, 1, ""), 1, "current", 0),
            (report(1, 1, ""), 1, "current", 1),
            (report(1, 1, ""), 2, "behind", 0),
            (report(1, 1, ""), 3, "behind", 1),
            (report(1, 1, "not a number"), 3, "refused", 0),
            (report(1, 1, "not a list"), 4, "refused", 1),
            (report(1, 5, ""), 5, "current", 0),
            (report(1, 6, ""), 6, "current", 0),
        ];
        for (second, (report, wanted_revision, state, seconds)) in (0..).zip(steps) {
            let now = start + SECOND * second;
            record(&clients, "a", report, now);
            refresh_states(&clients, wanted_revision, now);
            let [client] = &clients.list(now, |_, _| true)[..] else {
                panic!("expected exactly one client")
            };
            assert_eq!((&*client.state, client.state_ms), (state, seconds * 1000), "{second}");
        }
    }

    #[test]
    fn client_is_not_behind_until_report_is_due() {
        let (clients, now) = (Clients::default(), Instant::now());
        record(&clients, "a", report(1, 1, ""), now);
        let late = report(2, 1, "");
        let scope = ClientScope::of(&late).unwrap();
        let late = ReportedClient { report: Some(late), wanted_revision: 2, ..Default::default() };
        let count =
            |requested, last, now| clients.refresh_states(now, "one", requested, |_| Some(last));
        for expected in [[0, 0, 2], [0, 1, 1]] {
            clients.count_at(2);
            clients.record(&"a".into(), late.clone(), scope.clone(), now);
            assert_eq!(count(1, 2, now), expected);
        }
        assert_eq!([count(2, 2, now), count(2, 3, now)], [[0, 2, 0]; 2]);
        record(&clients, "a", report(1, 3, ""), now);
        assert_eq!(count(2, 4, now + INTERVAL), [0, 1, 1]);
        assert_eq!(count(2, 4, now + INTERVAL + SECOND), [0, 2, 0]);
    }

    #[test]
    fn reports_are_isolated_by_principal() {
        let (clients, now) = (Clients::default(), Instant::now());
        record(&clients, "a", report(1, 1, "not a number"), now);
        record(&clients, "b", report(1, 1, ""), now);
        assert_eq!(refresh_states(&clients, 1, now), [1, 0, 1]);
        clients.remove("b", "1");
        clients.remove("b", "1");
        assert_eq!(refresh_states(&clients, 1, now), [1, 0, 0]);
    }

    #[test]
    fn full_table_evicts_from_largest_principal() {
        let (clients, now) = (Clients::default(), Instant::now());
        for id in 0..CLIENTS_MAX {
            record(&clients, "many", report(id, 1, ""), now);
        }
        assert_eq!(clients.gap(now), None);
        assert_eq!(record(&clients, "few", report(0, 1, "not a number"), now), SECOND * 240);
        for id in 0..CLIENTS_MAX + 10 {
            record(&clients, "many", report(id, 1, ""), now);
        }
        assert_eq!(refresh_states(&clients, 1, now), [1, 0, CLIENTS_MAX - 1]);
        assert!(clients.gap(now).is_some() && clients.gap(now + SECOND * 300).is_none());
    }
}
