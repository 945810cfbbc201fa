//! Previews and applies the service's plans. Every page that reviews a change uses [`PlanView`], so
//! no page has to work out what inheritance, rollouts or approval policies do to that change.

mod effect;
mod form;
mod view;

use llm_config_api::http::HandlerResult;
use llm_config_domain::Clearance;
use llm_config_service::error::Result;
use llm_config_service::{
    AppliedPlan, ApplyOptions, Context, Intent, Plan, ReadOptions, TxnOpRequest,
};

use super::{history, proposals};
use crate::links::{entry_link, redirect, revision_link};
use crate::request::ConsoleCall;

pub(crate) use form::{Access, PlanForm, buttons, policy_notice, reach};
pub(crate) use view::{PlanView, notice};

pub(crate) fn write(operations: Vec<TxnOpRequest>) -> Intent {
    Intent::Write {
        operations,
        compare: Vec::new(),
        import_scope: None,
        options: Default::default(),
    }
}

pub(crate) async fn preview(call: &ConsoleCall, intent: Intent) -> Result<Plan> {
    // With a reason, the plan also reports whether the caller is allowed to bypass a policy.
    let clearance = Some(Clearance::Bypass("preview".into()));
    let context = Context { clearance, ..call.context() };
    call.service.plan(&context, intent, &ReadOptions::default()).await
}

/// Applies or proposes a plan, as the submitted [`buttons`] request.
async fn apply(call: &ConsoleCall, intent: Intent) -> Result<AppliedPlan> {
    let form = &call.form;
    let options = ApplyOptions {
        fingerprint: form.non_empty("fingerprint"),
        force: form.has("force"),
        comment: form.text("comment").to_owned(),
        propose: (form.text("do") == "propose").then(|| proposals::comment(call)).transpose()?,
        idempotency_key: form.non_empty("once"),
    };
    call.service.apply_plan(&call.context(), intent, options).await
}

/// Applies or proposes a plan, and redirects to the new revision or proposal.
pub(crate) async fn submit(call: &ConsoleCall, intent: Intent, previous: &str) -> HandlerResult {
    let applied = apply(call, intent).await?;
    match &applied.proposal {
        Some(change) => proposals::open(call, change),
        None if applied.plan.writes.is_empty() => redirect(previous),
        None => redirect(&(revision_link(applied.revision) + "&saved=1")),
    }
}

/// Applies or proposes a plan for the page's entry, and redirects to that entry or the proposal.
pub(crate) async fn submit_entry(call: &ConsoleCall, intent: Intent) -> HandlerResult {
    let (applied, target) = (apply(call, intent).await?, call.target()?);
    if let Some(change) = &applied.proposal {
        return proposals::open(call, change);
    }
    let (at, revision) = (target.parse()?, applied.revision);
    let mut written = applied.plan.writes.iter().map(|write| &write.after);
    match written.find(|entry| entry.address == at && !entry.deleted()) {
        Some(entry) => history::saved(call, entry),
        None => redirect(&entry_link("e", &target, &[("revision", &revision.to_string())])),
    }
}
