//! Finds bypasses, policy changes and notable writes in the audit log.

use std::collections::{BTreeMap, VecDeque};

use llm_config_domain::{
    Address, AuditKind, AuditQuery, AuditRecord, Entry, Environment, approvals, audit, effects,
    query,
};
use llm_config_replica::View;
use serde::Serialize;

use super::event::{Event, Subject};
use crate::error::Result;
use crate::settings::WebhookEvents;

const PAGE_RECORDS: usize = 256;
/// Keeps a large import within the size that receivers accept.
const KEYS_LISTED: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Bypass,
    Policy,
    Secret,
    Pause,
    Abort,
    Production,
}

impl Kind {
    /// Returns the group that selects the event, the event's name, and what the actor did.
    pub(super) fn describe(self) -> (WebhookEvents, &'static str, &'static str) {
        use WebhookEvents as Group;
        match self {
            Self::Bypass => {
                (Group::Bypasses, "policy.bypassed", "bypassed the approval policy for")
            }
            Self::Policy => (Group::Policies, "policy.changed", "changed the approval policy for"),
            Self::Secret => (Group::Secrets, "secret.changed", "changed a secret of"),
            Self::Pause => (Group::Rollouts, "rollout.paused", "paused a rollout of"),
            Self::Abort => (Group::Rollouts, "rollout.aborted", "aborted a rollout of"),
            Self::Production => {
                (Group::Production, "production.changed", "changed production values of")
            }
        }
    }
}

/// The parts of a change that may leave the cluster. Values are never included.
#[derive(Default, Serialize)]
pub(super) struct Summary {
    /// `*` for a cluster-wide policy.
    pub(super) namespace: String,
    pub(super) environment: String,
    pub(super) reason: String,
    /// What a policy now requires.
    pub(super) policy: Option<String>,
    pub(super) revision: Option<u64>,
    pub(super) keys: Vec<String>,
    pub(super) key_count: usize,
}

/// Returns the events since `from_ms` in one page of the audit log, and the first sequence number of
/// the next page.
pub(super) fn read_page(
    view: &View,
    from_sequence: u64,
    from_ms: u64,
    groups: &[WebhookEvents],
) -> Result<(VecDeque<Event>, u64)> {
    let meta = query::meta(view)?;
    let query = AuditQuery {
        after: from_sequence.checked_sub(1),
        from_ms: Some(from_ms),
        oldest_first: true,
        limit: PAGE_RECORDS,
        ..AuditQuery::default()
    };
    let found = audit::records(view, &query)?;
    let (cluster, mut events) = (meta.cluster_id.unwrap_or_default(), VecDeque::new());
    // The cluster that a backup came from has already sent the events in that backup.
    for record in found.page.items.iter().filter(|record| record.revision >= meta.restored_revision)
    {
        let writes = match record.event.kind {
            _ if record.revision < meta.oldest_revision => Vec::new(),
            AuditKind::ConfigSet
            | AuditKind::ConfigDelete
            | AuditKind::ConfigRollback
            | AuditKind::ConfigTxn => writes(view, record)?,
            _ => Vec::new(),
        };
        let all = policy_event(record).into_iter().chain(writes).enumerate();
        let selected = all.filter(|(_, (kind, _))| groups.contains(&kind.describe().0));
        events.extend(selected.map(|(index, (kind, summary))| Event {
            id: format!("{cluster}-audit-{}-{index}", record.sequence),
            position: record.sequence,
            time_ms: record.time_ms,
            actor: record.event.actor.clone(),
            subject: Subject::Audited(kind, summary),
        }));
    }
    let last = found.last_scanned.filter(|_| found.page.more);
    Ok((events, last.map_or(meta.audit.next, |last| last + 1)))
}

fn policy_event(AuditRecord { event, revision, .. }: &AuditRecord) -> Option<(Kind, Summary)> {
    let (kind, policy) = match event.kind {
        AuditKind::PolicyBypass => (Kind::Bypass, None),
        AuditKind::PolicySet => (Kind::Policy, Some(event.detail.clone())),
        AuditKind::PolicyDelete => (Kind::Policy, Some(format!("{}: deleted", event.detail))),
        _ => return None,
    };
    let first = event.targets.first().map(|target| &target.address);
    let mut summary = Summary {
        namespace: first.map_or(approvals::ALL_NAMESPACES.into(), |at| at.namespace.to_string()),
        environment: first.map(|at| at.environment.to_string()).unwrap_or_default(),
        reason: event.comment.clone(),
        policy,
        ..Summary::default()
    };
    // A policy's target has no version.
    for target in event.targets.iter().filter(|target| target.version > 0) {
        summary.add(&target.address, *revision);
    }
    Some((kind, summary))
}

/// Returns one event per kind, namespace and environment. An audit record lists only some of a large
/// transaction's entries, so they are read from the change log.
fn writes(view: &View, record: &AuditRecord) -> Result<Vec<(Kind, Summary)>> {
    let mut found = BTreeMap::<_, Summary>::new();
    let page = query::changes(view, record.revision, 1)?;
    let revision = page.iter().filter(|changes| changes.revision == record.revision);
    for Entry { address, value, rollout, comment, .. } in
        revision.flat_map(|all| &all.changes).map(|change| &*change.entry)
    {
        if address.namespace.proposal_target().is_some() {
            continue;
        }
        let paused =
            rollout.as_ref().map(|lifecycle| &lifecycle.paused).filter(|why| !why.is_empty());
        let is_unpromoted =
            rollout.as_ref().is_some_and(|lifecycle| lifecycle.promoted_version == 0);
        let kind = match value {
            Some(value) if value.is_secret() => {
                (!approvals::bypass_needs(view, address)?.is_empty()).then_some(Kind::Secret)
            }
            Some(_) => paused.map(|_| Kind::Pause),
            None => is_unpromoted.then_some(Kind::Abort),
        };
        let production = effects::reaches(view, address, Environment::Production)?;
        for kind in kind.into_iter().chain(production.then_some(Kind::Production)) {
            let (namespace, environment) =
                (address.namespace.to_string(), address.environment.to_string());
            let summary = found
                .entry((kind, namespace.clone(), environment.clone()))
                .or_insert_with(|| Summary {
                    namespace,
                    environment,
                    reason: paused.filter(|_| kind == Kind::Pause).unwrap_or(comment).clone(),
                    ..Summary::default()
                });
            summary.add(address, record.revision);
        }
    }
    Ok(found.into_iter().map(|((kind, ..), summary)| (kind, summary)).collect())
}

impl Summary {
    fn add(&mut self, address: &Address, revision: u64) {
        (self.revision, self.key_count) = (Some(revision), self.key_count + 1);
        if self.keys.len() < KEYS_LISTED {
            self.keys.push(address.key.to_string());
        }
    }
}
