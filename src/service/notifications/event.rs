//! Finds the steps of proposals in the change log.

use std::collections::VecDeque;

use llm_config_domain::{APPROVAL_POLICY_KEY, Entry, Value, query};
use llm_config_replica::View;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::audited;
use crate::approvals::stored::{Change, ChangeState};
use crate::error::{Result, ServiceError};

const PAGE_REVISIONS: usize = 256;

pub(super) struct Event {
    /// The same on every node and for every attempt.
    pub(super) id: String,
    /// The revision of a proposal's step, or the sequence number of an audit record.
    pub(super) position: u64,
    pub(super) time_ms: u64,
    pub(super) actor: String,
    pub(super) subject: Subject,
}

pub(super) enum Subject {
    /// The action is `created`, `approved`, `applied` or `declined`.
    Proposal(&'static str, Summary),
    Audited(audited::Kind, audited::Summary),
}

/// The parts of a proposal that may leave the cluster. Values are never included.
#[derive(Serialize)]
pub(super) struct Summary {
    pub(super) id: String,
    pub(super) namespace: String,
    pub(super) environment: String,
    pub(super) author: String,
    pub(super) reason: String,
    pub(super) keys: Vec<String>,
}

/// Returns the events in one page of the change log, and the first revision of the next page.
pub(super) fn read_page(view: &View, from_revision: u64) -> Result<(VecDeque<Event>, u64)> {
    let meta = query::meta(view)?;
    let cluster = meta.cluster_id.unwrap_or_default();
    let page = query::changes(view, from_revision.max(meta.oldest_revision), PAGE_REVISIONS)?;
    let mut events = VecDeque::new();
    for (index, change) in page.iter().flat_map(|revision| revision.changes.iter().enumerate()) {
        let entry = &change.entry;
        events.extend(step(view, entry)?.map(|(action, proposal)| Event {
            id: format!("{cluster}-{}-{index}", entry.revision),
            position: entry.revision,
            time_ms: entry.updated_at_ms,
            actor: entry.updated_by.clone(),
            subject: Subject::Proposal(action, proposal),
        }));
    }
    Ok((events, page.last().map_or(meta.revision, |last| last.revision) + 1))
}

/// Returns the step that wrote this version of an entry, if the entry is a proposal.
fn step(view: &View, entry: &Entry) -> Result<Option<(&'static str, Summary)>> {
    let address = &entry.address;
    if address.namespace.proposal_target().is_none() || address.key.as_str() == APPROVAL_POLICY_KEY
    {
        return Ok(None);
    }
    let change = match Change::find_uncounted(view, address) {
        Ok(Some(change)) => change,
        // A malformed entry that was written directly must not block later events.
        Ok(None) | Err(ServiceError::InvalidArgument { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let action = match &entry.value {
        Some(value) if has_approvals(value) => "approved",
        Some(_) => "created",
        None if change.state() == ChangeState::Done => "applied",
        None => "declined",
    };
    let summary = Summary {
        id: change.id().to_owned(),
        namespace: change.namespace.to_string(),
        environment: change.environment().to_string(),
        author: change.proposal.by.name,
        reason: change.proposal.comment,
        keys: change.proposal.operations.into_iter().map(|edit| edit.key).collect(),
    };
    Ok(Some((action, summary)))
}

fn has_approvals(proposal: &Value) -> bool {
    #[derive(Deserialize)]
    struct Stored {
        approvals: Vec<IgnoredAny>,
    }
    let stored =
        proposal.json().and_then(|json| serde_json::from_str::<Stored>(json.as_str()).ok());
    stored.is_some_and(|stored| !stored.approvals.is_empty())
}
