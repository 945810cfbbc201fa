//! Records the operation history and checks it for anomalies.
//!
//! The store's final change log is the source of truth. Each change has a revision and a comment
//! that identifies the request, so no search is needed. The checker verifies that every
//! acknowledged write appears exactly once at its reported revision, that every read matches the
//! state at its revision, and that revision order is consistent with real time. For writes and
//! linearizable reads, this implies linearizability.

use std::collections::BTreeMap;

use llm_config_domain::{ChangeKind, RevisionChanges};

use crate::node::{ReadEntry, Response};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Write { key: u64, expected: Option<u64>, deletes: bool },
    Linearizable { key: u64 },
    Session { key: u64, min: u64 },
    Stale { key: u64 },
}

#[derive(Debug, Clone)]
struct Event {
    kind: Kind,
    invoked: u64,
    completed: Option<u64>,
    /// The response, or `Unknown` while the operation is in flight.
    response: Response,
}

#[derive(Debug, Default)]
pub struct Totals {
    pub written: u64,
    pub replayed: u64,
    pub not_done: u64,
    pub unknown: u64,
    pub unknown_but_done: u64,
    pub reads: u64,
    pub not_read: u64,
}

#[derive(Default)]
pub struct History {
    events: Vec<Event>,
    /// The last observed version of each key, used so that some compare-and-set writes succeed.
    versions: BTreeMap<u64, u64>,
}

/// Tolerance for rounding errors in reported staleness. Nodes exchange times in whole milliseconds,
/// and a tick is also 1ms.
const ROUNDING_TOLERANCE_MS: u64 = 4;

#[derive(Debug, Clone, Copy)]
struct Version {
    version: u64,
    operation: usize,
    live: bool,
}

type VersionLog = BTreeMap<u64, BTreeMap<u64, Version>>;

/// The highest revision observed so far, indexed by tick.
struct Floor(Vec<(u64, u64)>);

impl Floor {
    fn of(mut ends: Vec<(u64, u64)>) -> Self {
        ends.sort_unstable();
        let mut newest = 0;
        for (_, revision) in &mut ends {
            newest = newest.max(*revision);
            *revision = newest;
        }
        Self(ends)
    }

    fn before(&self, tick: u64) -> u64 {
        let ended = self.0.partition_point(|(end, _)| *end < tick);
        ended.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}

impl History {
    pub fn next(&self) -> usize {
        self.events.len()
    }

    pub fn begin(&mut self, kind: Kind, tick: u64) {
        self.events.push(Event {
            kind,
            invoked: tick,
            completed: None,
            response: Response::Unknown,
        });
    }

    /// Returns the most recently observed version of a key.
    pub fn seen(&self, key: u64) -> u64 {
        self.versions.get(&key).copied().unwrap_or(0)
    }

    pub fn end(&mut self, operation: usize, tick: u64, response: Response) {
        let Some(event) = self.events.get_mut(operation) else { return };
        let key = match event.kind {
            Kind::Write { key, .. }
            | Kind::Linearizable { key }
            | Kind::Session { key, .. }
            | Kind::Stale { key } => key,
        };
        match &response {
            Response::Written { version, .. } => {
                self.versions.insert(key, *version);
            }
            Response::Read { entry: Some(entry), .. } => {
                self.versions.insert(key, entry.version);
            }
            _ => {}
        }
        event.completed = Some(tick);
        event.response = response;
    }

    pub fn check(&self, changes: &[RevisionChanges]) -> (Totals, Vec<String>) {
        let mut anomalies = Vec::new();
        let (version_log, applied) = self.index_changes(changes, &mut anomalies);
        let ends = |of: fn(&Response) -> Option<u64>| {
            let ends = self.events.iter();
            let ends = ends.filter_map(|event| Some((event.completed?, of(&event.response)?)));
            Floor::of(ends.collect())
        };
        let floor = ends(|response| match response {
            Response::Written { revision, .. } | Response::Read { revision, .. } => Some(*revision),
            _ => None,
        });
        let acknowledged = ends(|response| match response {
            Response::Written { revision, .. } => Some(*revision),
            _ => None,
        });
        let mut totals = Totals::default();
        for (operation, event) in self.events.iter().enumerate() {
            let context = format!("request {operation} {event:?}");
            match &event.response {
                Response::Unexpected(what) => anomalies.push(format!("{context}: {what}")),
                Response::Written { revision, version, replayed } => {
                    totals.written += 1;
                    totals.replayed += u64::from(*replayed);
                    match applied.get(&operation) {
                        None => anomalies.push(format!("{context}: acknowledged write was lost")),
                        Some(logged) if *logged != (*revision, *version) => anomalies.push(
                            format!("{context}: change log has (revision, version) {logged:?}"),
                        ),
                        Some(_) => {}
                    }
                    if let Kind::Write { expected: Some(expected), .. } = event.kind
                        && expected > 0
                        && *version != expected + 1
                    {
                        anomalies.push(format!(
                            "{context}: version does not follow the expected version"
                        ));
                    }
                }
                Response::NotApplied(_) | Response::Rejected(_) => {
                    totals.not_done += 1;
                    if applied.contains_key(&operation) {
                        anomalies.push(format!("{context}: failed write was applied"));
                    }
                }
                Response::Unknown => {
                    totals.unknown += 1;
                    totals.unknown_but_done += u64::from(applied.contains_key(&operation));
                }
                Response::Read { revision, entry, age } => {
                    totals.reads += 1;
                    let min = match event.kind {
                        Kind::Linearizable { .. } => floor.before(event.invoked),
                        Kind::Session { min, .. } => min,
                        Kind::Stale { .. } => age.map_or(0, |age| {
                            let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
                            let fresh_at = event.invoked.saturating_sub(age);
                            acknowledged.before(fresh_at.saturating_sub(ROUNDING_TOLERANCE_MS))
                        }),
                        Kind::Write { .. } => 0,
                    };
                    if *revision < min {
                        anomalies
                            .push(format!("{context}: stale read; expected revision >= {min}"));
                    }
                    check_content(
                        &version_log,
                        event,
                        *revision,
                        entry.as_ref(),
                        &context,
                        &mut anomalies,
                    );
                }
                Response::ReadFailed(_) | Response::Done | Response::MemberChangeFailed(_) => {
                    totals.not_read += 1;
                }
            }
            if let Some((revision, _)) = applied.get(&operation) {
                let before = floor.before(event.invoked);
                if *revision <= before {
                    anomalies.push(format!(
                        "{context}: applied at revision {revision}, but invoked after revision \
                         {before} was observed"
                    ));
                }
            }
        }
        (totals, anomalies)
    }

    /// Indexes the change log. Returns each key's versions by revision, and the revision and
    /// version created by each request.
    fn index_changes(
        &self,
        changes: &[RevisionChanges],
        anomalies: &mut Vec<String>,
    ) -> (VersionLog, BTreeMap<usize, (u64, u64)>) {
        let mut version_log = VersionLog::new();
        let mut applied = BTreeMap::new();
        for change in changes.iter().flat_map(|revision| &revision.changes) {
            let entry = &change.entry;
            let operation = entry.comment.parse().unwrap_or(usize::MAX);
            let kind = self.events.get(operation).map(|event| event.kind);
            let live = change.kind == ChangeKind::Set;
            let key = match kind {
                Some(Kind::Write { key, deletes, .. }) if deletes != live => key,
                _ => {
                    anomalies.push(format!("no request matches {entry:?}"));
                    continue;
                }
            };
            if entry.address.key.as_str() != format!("key{key}") {
                anomalies.push(format!("request {operation} wrote to the wrong key: {entry:?}"));
            }
            if let Some(first) = applied.insert(operation, (entry.revision, entry.version)) {
                anomalies.push(format!(
                    "request {operation} was applied twice, at revisions {} and {}",
                    first.0, entry.revision
                ));
            }
            let version = Version { version: entry.version, operation, live };
            version_log.entry(key).or_default().insert(entry.revision, version);
        }
        (version_log, applied)
    }
}

fn check_content(
    version_log: &VersionLog,
    event: &Event,
    revision: u64,
    entry: Option<&ReadEntry>,
    context: &str,
    anomalies: &mut Vec<String>,
) {
    let (Kind::Linearizable { key } | Kind::Session { key, .. } | Kind::Stale { key }) = event.kind
    else {
        return;
    };
    let logged = version_log.get(&key).and_then(|versions| versions.range(..=revision).next_back());
    let expected =
        logged.filter(|(_, version)| version.live).map(|(revision, version)| ReadEntry {
            version: version.version,
            revision: *revision,
            operation: version.operation as u64,
        });
    if expected.as_ref() != entry {
        anomalies.push(format!("{context}: expected {expected:?} at revision {revision}"));
    }
}

#[cfg(test)]
mod tests {
    use llm_config_domain::{Address, Change, Details, Entry};

    use super::*;

    const WRITE: Kind = Kind::Write { key: 0, expected: None, deletes: false };
    const READ: Kind = Kind::Linearizable { key: 0 };

    fn event(kind: Kind, invoked: u64, completed: u64, response: Response) -> Event {
        Event { kind, invoked, completed: Some(completed), response }
    }

    fn written(revision: u64) -> Response {
        Response::Written { revision, version: revision, replayed: false }
    }

    fn read(revision: u64, operation: u64) -> Response {
        let entry = ReadEntry { version: revision, revision, operation };
        Response::Read { revision, entry: Some(entry), age: None }
    }

    /// Builds a change log with one revision per operation.
    fn log(operations: &[usize]) -> Vec<RevisionChanges> {
        let change = |(number, operation): (usize, &usize)| {
            let address = Address::parse("sim", "key0", "base").unwrap();
            let entry = Entry {
                address,
                version: number as u64 + 1,
                revision: number as u64 + 1,
                value: Some(llm_config_domain::JsonValue::parse(b"1").unwrap().into()),
                created_at_ms: 0,
                created_by: String::new(),
                updated_at_ms: 0,
                updated_by: String::new(),
                details: Details::default(),
                comment: operation.to_string(),
                rollout: None,
            };
            RevisionChanges { revision: entry.revision, changes: vec![Change::of(entry)] }
        };
        operations.iter().enumerate().map(change).collect()
    }

    fn violations(events: Vec<Event>, operations: &[usize]) -> Vec<String> {
        let history = History { events, ..History::default() };
        history.check(&log(operations)).1
    }

    #[test]
    fn valid_history_passes() {
        let events = vec![
            event(WRITE, 1, 5, written(1)),
            event(WRITE, 2, 6, Response::Unknown),
            event(READ, 7, 9, read(2, 1)),
            event(WRITE, 7, 8, Response::NotApplied(String::new())),
        ];
        assert_eq!(violations(events, &[0, 1]), [""; 0]);
    }

    #[test]
    fn detects_each_anomaly() {
        let first = event(WRITE, 1, 5, written(1));
        let second = event(WRITE, 6, 8, written(2));
        let cases: [(&str, Vec<Event>, &[usize]); 6] = [
            ("acknowledged write was lost", vec![first.clone()], &[]),
            ("applied twice", vec![first.clone()], &[0, 0]),
            ("no request matches", vec![first.clone()], &[0, 7]),
            (
                "failed write was applied",
                vec![event(WRITE, 1, 5, Response::NotApplied(String::new()))],
                &[0],
            ),
            (
                "stale read",
                vec![first.clone(), second.clone(), event(READ, 9, 10, read(1, 0))],
                &[0, 1],
            ),
            (": expected Some", vec![first, second, event(READ, 9, 10, read(2, 0))], &[0, 1]),
        ];
        for (what, events, operations) in cases {
            let messages = violations(events, operations);
            assert!(messages.iter().any(|message| message.contains(what)), "{what}: {messages:?}");
        }
    }

    #[test]
    fn detects_real_time_order_violation() {
        let events = vec![event(WRITE, 1, 5, written(2)), event(WRITE, 6, 8, Response::Unknown)];
        let messages = violations(events, &[1, 0]);
        assert!(
            messages.iter().any(|message| message.contains("but invoked after")),
            "{messages:?}"
        );
    }
}
