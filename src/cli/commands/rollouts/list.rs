//! The `rollout list` command.

use comfy_table::ColumnConstraint;
use llm_config_api_types::RolloutView;
use llm_config_client::{Client, Environment, v1};

use super::show;
use crate::args::{Format, Inherited};
use crate::output::{self, cell, name, one_line, or_dash, table};
use crate::session::Session;
use crate::session::hints::{self, NOTE_TIMEOUT};
use crate::session::pagination::{self, PAGE_LIMIT};

/// Fetches all pages of rollouts. An empty namespace or environment matches all of them.
pub(crate) async fn fetch(
    client: &Client,
    namespace: &str,
    environment: &str,
    inherited: Inherited,
    ended: bool,
    read: Option<v1::ReadOptions>,
) -> anyhow::Result<Vec<v1::Rollout>> {
    pagination::all(async |cursor| {
        let request = v1::ListRolloutsRequest {
            namespace: namespace.to_owned(),
            environment: environment.to_owned(),
            ended,
            limit: PAGE_LIMIT,
            cursor,
            read,
        };
        let page = match inherited {
            Inherited::Excluded => client.list_rollouts(request).await?,
            Inherited::Included => client.list_rollouts_with_inherited(request).await?,
        };
        Ok((page.items, page.next_cursor))
    })
    .await
}

/// Mentions the rollouts of a key, or of all keys, that reach the session's environment.
pub(crate) async fn mention(
    session: &Session,
    namespace: &str,
    key: Option<&str>,
    read: Option<v1::ReadOptions>,
) {
    let environment = session.global.environment();
    let rollouts =
        Box::pin(fetch(&session.client, namespace, &environment, Inherited::Included, false, read));
    let Ok(Ok(rollouts)) = tokio::time::timeout(NOTE_TIMEOUT, rollouts).await else { return };
    for rollout in rollouts.iter().filter(|rollout| key.is_none_or(|key| key == rollout.key)) {
        let v1::Rollout { id, key, environment, state, percent, .. } = rollout;
        say!(
            "note: rollout {id} of {} in {environment} is {state}, and {percent}% of users get its value; see `llm-config rollout get`",
            name(key)
        );
    }
}

fn is_inherited(rollout: &v1::Rollout, environment: &str) -> bool {
    !environment.is_empty() && Environment::fallback_of(environment)[0] != rollout.environment
}

pub(super) async fn print(
    session: &Session,
    namespace: &str,
    environment: &str,
    inherited: Inherited,
    ended: bool,
) -> anyhow::Result<()> {
    let rollouts = fetch(&session.client, namespace, environment, inherited, ended, None).await?;
    if inherited.omits_from(environment) {
        mention_omitted(&session.client, namespace, environment, ended).await;
    }
    if rollouts.is_empty() && !namespace.is_empty() {
        hints::mention_children(session, namespace).await;
    }
    if session.output.format == Format::Table {
        if rollouts.is_empty() && !environment.is_empty() {
            say!("no rollouts in {environment}; use --env to select another environment");
        }
        return output::line(&format_table(&rollouts, namespace, environment));
    }
    let items = Vec::from_iter(rollouts.into_iter().map(RolloutView::from));
    session.output.print_text(&items, |_| String::new())
}

async fn mention_omitted(client: &Client, namespace: &str, environment: &str, ended: bool) {
    let all = Box::pin(fetch(client, namespace, environment, Inherited::Included, ended, None));
    let Ok(Ok(all)) = tokio::time::timeout(NOTE_TIMEOUT, all).await else { return };
    let count = all.iter().filter(|rollout| is_inherited(rollout, environment)).count();
    hints::mention_omitted_workflows(count, "rollout", environment);
}

fn format_table(rollouts: &[v1::Rollout], namespace: &str, environment: &str) -> String {
    let header = [
        "NAMESPACE",
        "ENV",
        "KEY",
        "ID",
        "STATE",
        "PERCENT",
        "NEXT",
        "BY",
        "COMMENT",
        "EVIDENCE",
        "REASON",
    ];
    let mut table = table(header, rollouts, |rollout| {
        let whole = |text: String| if text.is_empty() { "-".to_owned() } else { one_line(&text) };
        [
            cell(&rollout.namespace),
            cell(&rollout.environment),
            name(&rollout.key),
            rollout.id.to_string(),
            cell(&rollout.state),
            format!("{}%", rollout.percent),
            or_dash(&show::next_step(rollout)),
            cell(&rollout.started_by),
            or_dash(&show::comment(rollout)),
            whole(show::evidence(rollout)),
            // A client's problem comes at the end of the reason, so don't cut it to a cell's length.
            whole(show::reason(rollout)),
        ]
    });
    let hidden = match namespace {
        "" => 0,
        _ if rollouts.iter().any(|rollout| is_inherited(rollout, environment)) => 1,
        _ => 2,
    };
    let has_evidence = rollouts.iter().any(|rollout| rollout.evidence.is_some());
    for (position, column) in table.column_iter_mut().enumerate() {
        if position < hidden || header[position] == "EVIDENCE" && !has_evidence {
            column.set_constraint(ColumnConstraint::Hidden);
        }
    }
    table.trim_fmt()
}
