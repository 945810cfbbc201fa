//! The `diff` command, which compares two versions or two environments.

use llm_config_api_types::Json;
use llm_config_client::v1;
use llm_config_client::v1::plan_request::{Intent, Promote};
use serde::Serialize;

use crate::args::{Diff, Format};
use crate::error::Usage;
use crate::output::diff;
use crate::output::plan::Preview;
use crate::output::view::EntryView;
use crate::session::Session;

#[derive(Serialize)]
struct DiffView {
    from: Option<EntryView>,
    to: Option<EntryView>,
    patch: Json,
}

pub(crate) async fn run(session: &Session, args: Diff) -> anyhow::Result<()> {
    match (args.key.clone(), args.versions(), args.environments()) {
        (None, _, Some((from, to))) => namespace(session, args, from, to).await,
        (Some(key), Some(_), _) | (Some(key), _, Some(_)) => entry(session, args, key).await,
        _ => Err(Usage("specify two environments, or a KEY and two versions".to_owned()).into()),
    }
}

async fn namespace(session: &Session, args: Diff, from: String, to: String) -> anyhow::Result<()> {
    let heading = format!("changes that would make {to} match {from}:");
    let promote = Promote {
        namespace: args.namespace,
        from: from.clone(),
        to: to.clone(),
        prune: true,
        ..Default::default()
    };
    let request = v1::PlanRequest {
        intent: Some(Intent::Promote(promote)),
        read: args.read.options(),
        ..Default::default()
    };
    let mut plan = session.client.get_plan(request).await?;
    print_legend(session, &to, &from);
    // The other notices are about applying the plan.
    plan.notices.retain(|notice| notice.kind == "skipped");
    let text = |preview: &Preview| format!("{heading}\n{}", preview.text(session.output.paint));
    session.output.print_text(&Preview::comparison(&plan), text)
}

async fn entry(session: &Session, args: Diff, key: String) -> anyhow::Result<()> {
    let (from, to) = args.versions().unzip();
    let environments = args.environments();
    let (environment_from, environment_to) = environments.clone().unwrap_or_default();
    let request = v1::DiffRequest {
        namespace: args.namespace,
        key,
        environment: session.global.environment(),
        from,
        to: to.flatten(),
        environment_from,
        environment_to,
        read: args.read.options(),
    };
    let response = session.client.diff(request).await?;
    if let Some((removed, added)) = &environments {
        print_legend(session, removed, added);
    }
    let view = DiffView {
        from: response.from.map(EntryView::new).transpose()?,
        to: response.to.map(EntryView::new).transpose()?,
        patch: response.patch.into(),
    };
    session.output.print_text(&view, |DiffView { from, to, .. }| {
        diff::entries(from.as_ref(), to.as_ref(), session.output.paint)
    })
}

/// Labels the two environments, because a key's diff and a namespace's diff have opposite directions.
fn print_legend(session: &Session, removed: &str, added: &str) {
    if session.output.format == Format::Table {
        say!("comparing {removed} (-) with {added} (+)");
    }
}
