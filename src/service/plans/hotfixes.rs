//! Warns when a plan replaces a value that someone wrote with a bypass.
//!
//! A bypass skips the usual path, such as staging or a file in Git. That path therefore still has the
//! earlier value, and its next use would undo the fix without anyone noticing.

use std::collections::BTreeSet;

use llm_config_domain::effects::{Effect, Point, version_at};
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Address, Entry, Permissions, QueryError, ValueOrigin};
use llm_config_replica::View;
use llm_config_values::json::same_text;

use super::can_read;
use super::draft::{Draft, has_same_value, plaintext};
use super::notices::{Finding, NoticeKind, Topic, attribution};
use super::origins;
use crate::error::Result;

/// Returns a warning for each replaced hotfix. `effects` must be limited to what the caller can read.
pub(super) fn findings(
    view: &View,
    permissions: &Permissions,
    draft: &Draft,
    effects: &[Effect],
    written: &BTreeSet<&Address>,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for effect in effects {
        if !changes_value(effect) {
            continue;
        }
        if let Some(old) = effect.before.entry.as_deref() {
            let is_written = written.contains(&old.address);
            let has_new_rollout = old.address.rollout().is_some_and(|at| written.contains(&at));
            // An override in staging leaves a fix in base as it is for production.
            let loses_value = is_written || has_new_rollout || !effect.protected.is_empty();
            if loses_value && let Some(fix) = bypassed_version(view, old, draft.origin)? {
                let verb = match &effect.after.entry {
                    Some(new) if new.address == old.address => "overwrites",
                    _ if is_written => "deletes",
                    _ => "overrides",
                };
                findings.push(warning(&fix, origins::describe_replacement(verb, &fix)));
            }
        }
        for address in refilled(effect, written) {
            if can_read(permissions, &address)
                && let Some(deletion) = bypassed_deletion(view, &address, draft.earlier)?
            {
                let environment = address.environment;
                let message = format!("was deleted from {environment} {}", attribution(&deletion));
                findings.push(warning(&deletion, format!("{message}, and this sets it again")));
            }
        }
    }
    Ok(findings)
}

/// Returns the entries whose deletion the effect would undo, if they were deleted.
fn refilled(effect: &Effect, written: &BTreeSet<&Address>) -> BTreeSet<Address> {
    let Effect { namespace, key, before, after, protected, .. } = effect;
    let served = after.entry.iter().chain(&after.rollout).map(|entry| &entry.address);
    let mut environments = Vec::from_iter(
        served.filter(|address| written.contains(address)).map(|address| address.environment),
    );
    // A key that was gone returns through any environment that a protected one inherits from.
    if before.entry.is_none() && !environments.is_empty() {
        environments.extend(protected.iter().flat_map(|protected| protected.lookup_order()));
    }
    let address =
        |environment| Address { namespace: namespace.clone(), key: key.clone(), environment };
    environments.into_iter().map(address).collect()
}

fn warning(fix: &Entry, message: String) -> Finding {
    let notice = NoticeKind::Warning.at(&fix.address, message).about(Topic::Override);
    Finding { notice, phrase: attribution(fix) }
}

/// A rollout counts when it starts, because a timer can take all of its other steps.
fn changes_value(Effect { before, after, .. }: &Effect) -> bool {
    if !has_same_value(before.entry.as_deref(), after.entry.as_deref()) {
        return true;
    }
    let Some(new) = after.rollout.as_deref().and_then(rollout) else { return false };
    let old = before.rollout.as_deref().and_then(rollout);
    let mut served = before
        .entry
        .as_deref()
        .and_then(plaintext)
        .into_iter()
        .chain(old.map(|old| old.value.get()));
    !served.any(|value| same_text(value, new.value.get()))
}

/// Returns the version with which a bypass chose or restored the value of `current`.
fn bypassed_version(view: &View, current: &Entry, replacer: ValueOrigin) -> Result<Option<Entry>> {
    // Only an undo repeats an earlier version's value, so other entries need no search.
    if current.bypass().is_none() && current.origin != ValueOrigin::Undo {
        return Ok(None);
    }
    // A promoted value took the usual path, so the next promotion builds on it.
    if current.origin == ValueOrigin::Promotion && replacer == ValueOrigin::Promotion {
        return Ok(None);
    }
    let decision = origins::own_decision(view, current)?;
    let mut versions = decision.into_iter().chain([current.clone()]);
    Ok(versions.find(|version| version.bypass().is_some()))
}

fn bypassed_deletion(view: &View, address: &Address, at: Option<Point>) -> Result<Option<Entry>> {
    let latest = match version_at(view, address, at.unwrap_or(Point::NOW)) {
        // The history no longer reaches back to a past change.
        Err(QueryError::Rejected(_)) => None,
        result => result?,
    };
    let Some(deletion) = latest.filter(Entry::deleted) else { return Ok(None) };
    let decision = origins::own_decision(view, &deletion)?;
    Ok(decision.filter(|version| version.bypass().is_some() && version.origin == ValueOrigin::Edit))
}
