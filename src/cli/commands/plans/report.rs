//! Reports on stderr what a committed write changed. The write has succeeded, so errors are ignored.

use std::collections::BTreeSet;
use std::time::Duration;

use llm_config_api_types::Change;
use llm_config_client::v1::plan_request::Intent;
use llm_config_client::{Client, v1};
use llm_config_values::rollout::{Rollout, is_rollout};
use tokio::time::timeout;

use super::fallback;
use crate::commands::clients::Written;
use crate::error::rejection;
use crate::output::notices::is_risk;
use crate::output::{cell, effects, name, one_line};
use crate::session::hints::NOTE_TIMEOUT;
use crate::session::{Session, permissions};

/// The time that each written key adds to [`NOTE_TIMEOUT`].
const TIMEOUT_PER_KEY: Duration = Duration::from_millis(1);

/// Reports the write, and returns the plan of its revision. The plan is empty if it is unavailable.
pub(crate) async fn revision(session: &Session, written: &Written) -> v1::Plan {
    revision_with_secrets(session, written, false).await
}

/// Like [`revision`], for a write whose secrets the user has just supplied.
pub(crate) async fn revision_with_secrets(
    session: &Session,
    written: &Written,
    has_secrets: bool,
) -> v1::Plan {
    let plan = changes(session, written, has_secrets).await;
    warnings(&plan);
    plan
}

/// Like [`revision`], for an approval. `shown` is the result of [`before_approval`].
pub(crate) async fn after_approval(session: &Session, written: &Written, shown: &[v1::Notice]) {
    let mut plan = changes(session, written, false).await;
    // A conflict comes back as a warning, which can have other words.
    let subject = |notice: &v1::Notice| (notice.key.clone(), notice.topic.clone());
    let shown = BTreeSet::from_iter(shown.iter().map(subject));
    plan.notices.retain(|notice| !shown.contains(&subject(notice)));
    warnings(&plan);
}

/// Fetches the plan of a write, and prints where it changed values.
async fn changes(session: &Session, written: &Written, compare_secrets: bool) -> v1::Plan {
    let Written { namespace, environment, revision, keys } = written;
    let limit = NOTE_TIMEOUT + TIMEOUT_PER_KEY * u32::try_from(keys.len()).unwrap_or(u32::MAX);
    let fetched = Box::pin(fetch(&session.client, written, compare_secrets));
    let plan = match timeout(limit, fetched).await {
        Ok(Ok(plan)) => plan,
        Ok(Err(error))
            if rejection(&error).is_some_and(|found| found.code == "UPGRADE_PENDING") =>
        {
            say!("warning: the write succeeded, but its effects could not be checked: {error}");
            v1::Plan::default()
        }
        Ok(Err(_)) | Err(_) => {
            say!("note: the write succeeded, but its effects could not be checked");
            v1::Plan::default()
        }
    };
    if plan.effects.is_empty() {
        say!("revision {revision} wrote to {namespace} in {environment}");
    }
    print(&plan, *revision);
    plan
}

async fn fetch(
    client: &Client,
    written: &Written,
    compare_secrets: bool,
) -> anyhow::Result<v1::Plan> {
    if !permissions::can_read(client, &written.namespace, &written.environment).await? {
        return Ok(v1::Plan::default());
    }
    let intent = Intent::Revision(written.revision);
    if compare_secrets {
        let request = v1::PlanRequest { compare_secrets, ..super::request(intent) };
        return Ok(client.get_plan(request).await?);
    }
    let plan = super::try_get(client, intent).await?;
    if plan.is_none() {
        fallback::warn_about_rollouts(client, written).await?;
    }
    Ok(plan.unwrap_or_default())
}

/// Prints where a plan changed values. Its warnings are left to [`warnings`] or to a preview.
pub(crate) fn print(plan: &v1::Plan, revision: u64) {
    for group in plan.effects.chunk_by(|a, b| a.namespace == b.namespace) {
        let environments = effects::environments(group, &plan.unused_environments);
        say!("revision {revision} changed {} in {environments}", group[0].namespace);
    }
    let lines: BTreeSet<_> = plan.effects.iter().filter_map(hidden_by_rollout).collect();
    lines.iter().for_each(|line| say!("{line}"));
}

/// Prints the warnings of a new proposal.
pub(crate) async fn proposal(session: &Session, change: &Change) {
    let plan = proposal_plan(session, change).await;
    warnings(&plan);
    advice(&plan, &["credential"]);
}

/// Prints and returns a proposal's conflicts and warnings, for an approver who skips `change show`.
pub(crate) async fn before_approval(session: &Session, change: &Change) -> Vec<v1::Notice> {
    let mut notices = proposal_plan(session, change).await.notices;
    notices.retain(|notice| notice.kind == "conflict" || is_risk(notice));
    notices.iter().for_each(warn);
    notices
}

/// Returns an empty plan if it is unavailable.
async fn proposal_plan(session: &Session, change: &Change) -> v1::Plan {
    let fetch = super::get(&session.client, super::proposal(change, false));
    match timeout(NOTE_TIMEOUT, Box::pin(fetch)).await {
        Ok(Ok(plan)) => plan,
        Ok(Err(_)) | Err(_) => v1::Plan::default(),
    }
}

/// Prints the warnings of a plan that the command doesn't show.
pub(crate) fn warnings(plan: &v1::Plan) {
    plan.notices.iter().filter(|notice| is_risk(notice)).for_each(warn);
}

/// Prints the warnings about stale secrets, which a comparison finds before an import writes them.
/// The plan of the import's revision has all other warnings.
pub(crate) fn risks(compared: &v1::Plan) {
    advice(compared, &["withdrawn"]);
}

/// Prints the warnings about these topics, which [`warnings`] leaves to the command.
pub(crate) fn advice(plan: &v1::Plan, topics: &[&str]) {
    plan.notices.iter().filter(|notice| topics.contains(&&*notice.topic)).for_each(warn);
}

fn warn(v1::Notice { key, message, .. }: &v1::Notice) {
    if key.is_empty() {
        say!("warning: {}", one_line(message));
    } else {
        say!("warning: {} {}", name(key), one_line(message));
    }
}

fn hidden_by_rollout(effect: &v1::Effect) -> Option<String> {
    let ([old, new], [before, after]) = (effects::stable(effect), effects::rollouts(effect));
    let rollout = after.filter(|_| old != new && before == after)?;
    Some(rollout_warning(&label(rollout), &effects::percent(rollout)?))
}

pub(super) fn rollout_warning(label: &str, percent: &str) -> String {
    format!(
        "warning: {label} is paused, and {percent} of users still get its value; to end it, run `llm-config rollout abort`"
    )
}

/// Reports the value that a deletion exposed.
pub(crate) fn inherited_value(plan: &v1::Plan) {
    let Some(mut effect) = plan.effects.first().cloned() else { return };
    // Without the old value, a credential isn't marked as changed.
    let old = effect.before.take().and_then(|served| served.entry);
    effects::mask(&mut effect);
    if let (Some(old), [_, Some(new)]) = (old, effects::stable(&effect))
        && old.environment != new.environment
    {
        let value = cell(&String::from_utf8_lossy(&new.value));
        say!("note: {} now inherits {value} from {}", name(&new.key), new.environment);
    }
}

/// Reports the rollouts that a rollback ended.
pub(crate) fn aborted_rollouts(plan: &v1::Plan) {
    for v1::PlannedWrite { before, after } in &plan.writes {
        if let Some((rollout, v1::Entry { deleted: true, .. })) =
            before.as_ref().zip(after.as_ref())
            && is_rollout(&rollout.key, &rollout.value)
        {
            say!("aborted {}, which would have hidden this value", label(rollout));
        }
    }
}

fn label(rollout: &v1::Entry) -> String {
    let id = match rollout.rollout_id {
        0 => "the rollout".to_owned(),
        id => format!("rollout {id}"),
    };
    let key = Rollout::of(&rollout.key, &rollout.value).map_or(&*rollout.key, |(key, _)| key);
    format!("{id} of {} in {}", name(key), rollout.environment)
}

/// Explains why a new entry is a secret, although it was written without `--secret`.
pub(crate) fn implicit_secret(plan: &v1::Plan, key: &str) {
    let effect = plan.effects.iter().find(|effect| effect.key == key);
    let reason = match effect.map(effects::stable) {
        Some([Some(old), _]) if old.secret => format!("overrides a secret in {}", old.environment),
        Some(_) => "replaces a deleted secret".to_owned(),
        None => "replaces a deleted secret or overrides an inherited one".to_owned(),
    };
    say!(
        "warning: {key:?} {reason}, so it is stored as a secret and applications read it masked; to store plaintext, use `set --secret=false`"
    );
}
