//! The `rollout` command, which serves a new value to a percentage of users. The server owns the
//! rollout's state and takes the timed steps.

mod candidate;
pub(crate) mod list;
mod show;

use anyhow::anyhow;
use llm_config_api_types::RolloutView;
use llm_config_client::v1::plan_request::{self, Intent};
use llm_config_client::{Error, v1};
use llm_config_values::rollout::{Labels, key_for};

use crate::args::{Inherited, ProposeOrWait, Rollouts, StartRollout, Target, UpdateRollout};
use crate::commands::changes;
use crate::commands::clients::{self, Written};
use crate::commands::plans::{self, report};
use crate::output::{effects, name, one_line};
use crate::session::Session;

pub(crate) async fn run(session: &Session, command: Rollouts) -> anyhow::Result<()> {
    match dry_run_intent(session, &command)? {
        Some(intent) => dry_run(session, intent).await,
        None => execute(session, command).await,
    }
}

async fn dry_run(session: &Session, intent: Intent) -> anyhow::Result<()> {
    let plan = plans::get(&session.client, intent.clone()).await?;
    // Pausing and resuming change no value, so the diff doesn't show them.
    if let Intent::UpdateRollout(plan_request::UpdateRollout { action, request: Some(at) }) = intent
    {
        let environments = effects::environments(&plan.effects, &plan.unused_environments);
        say!("would {action} the rollout of {} {} in {environments}", at.namespace, name(&at.key));
    }
    plans::dry_run(session, &plan)
}

/// Returns what to preview if `--dry-run` is set.
fn dry_run_intent(session: &Session, command: &Rollouts) -> anyhow::Result<Option<Intent>> {
    let (action, update, percent, force) = match command {
        Rollouts::Start(args) if args.dry_run => {
            let rollout = Some(start_request(session, args)?);
            let start = plan_request::StartRollout { rollout, ..Default::default() };
            return Ok(Some(Intent::StartRollout(start)));
        }
        Rollouts::Start(_) | Rollouts::Get { .. } | Rollouts::List { .. } => return Ok(None),
        Rollouts::Advance { update, percent, force, .. } => ("advance", update, *percent, *force),
        Rollouts::Pause(update) => ("pause", update, None, false),
        Rollouts::Resume { update, force, .. } => ("resume", update, None, *force),
        Rollouts::Promote { update, force, .. } => ("promote", update, None, *force),
        Rollouts::Abort { update, .. } => ("abort", update, None, false),
    };
    let mut request = v1::UpdateRolloutRequest { percent, force, ..request(session, update) };
    if let Rollouts::Resume { ignored_tokens, .. } = command {
        request.ignored_tokens = ignored_tokens.iter().map(ToString::to_string).collect();
    }
    let intent = plan_request::UpdateRollout { action: action.to_owned(), request: Some(request) };
    Ok(update.dry_run.then_some(Intent::UpdateRollout(intent)))
}

async fn execute(session: &Session, command: Rollouts) -> anyhow::Result<()> {
    let client = &session.client;
    match command {
        Rollouts::Start(args) => start(session, args).await,
        Rollouts::Get { target, id } => get(session, target, id).await,
        Rollouts::List { scope, ended } => {
            let inherited = Inherited::for_output(session.output.format, scope.include_inherited);
            let (namespace, environment) = scope.resolve(&session.global)?;
            list::print(session, &namespace, &environment, inherited, ended).await
        }
        Rollouts::Advance { update, percent, force, delivery } => {
            let request = proposable(session, update, &delivery);
            let request = v1::UpdateRolloutRequest { percent, force, ..request };
            deliver(
                session,
                client.advance_rollout(request).await.map_err(explain_not_found)?,
                delivery,
            )
            .await
        }
        Rollouts::Pause(update) => {
            let response = client.pause_rollout(request(session, &update)).await;
            print(session, response.map_err(explain_not_found)?).await.map(drop)
        }
        Rollouts::Resume { update, force, ignored_tokens, .. } => {
            let before = fetch(session, &update.target, None).await?;
            let ignored_tokens = ignored_tokens.iter().map(ToString::to_string).collect();
            let request =
                v1::UpdateRolloutRequest { force, ignored_tokens, ..request(session, &update) };
            let response = client.resume_rollout(request).await;
            let rejection = response.as_ref().err().and_then(Error::rejection);
            let is_conflict = rejection.is_some_and(|found| found.code == "ROLLOUT_CONFLICT");
            if is_conflict && ["rejection", "prediction"].contains(&&*before.pause_kind) {
                say!(
                    "note: to overrule a client that doesn't matter, pass --ignore-token with its token's name"
                );
            }
            let response = response?;
            print(session, response).await?;
            let reason = one_line(&before.reason);
            say!(
                "note: it was paused ({reason}); a promotion will replace the current stable value"
            );
            Ok(())
        }
        Rollouts::Promote { update, force, delivery } => {
            let request = proposable(session, update, &delivery);
            let request = v1::UpdateRolloutRequest { force, ..request };
            deliver(
                session,
                client.promote_rollout(request).await.map_err(explain_not_found)?,
                delivery,
            )
            .await
        }
        Rollouts::Abort { update, delivery } => {
            let request = proposable(session, update, &delivery);
            let response = client.abort_rollout(request).await.map_err(explain_not_found)?;
            deliver(session, response, delivery).await
        }
    }
}

fn start_request(
    session: &Session,
    args: &StartRollout,
) -> anyhow::Result<v1::StartRolloutRequest> {
    Ok(v1::StartRolloutRequest {
        namespace: args.target.namespace.clone(),
        key: args.target.key.clone(),
        environment: session.global.environment(),
        value: candidate::read(&args.candidate, &args.target.key)?.into(),
        steps: args.steps.clone(),
        every_seconds: args.every.map(|time| time.as_secs()),
        bake_seconds: args.bake.map(|time| time.as_secs()),
        abort_on: args.abort_on.iter().cloned().map(alert_labels).collect(),
        comment: args.comment.text.clone(),
        propose: args.delivery.propose.why.clone(),
        users: args.users.iter().map(|user| user.trim().to_owned()).collect(),
        guarded: args.guarded,
        ..Default::default()
    })
}

async fn start(session: &Session, args: StartRollout) -> anyhow::Result<()> {
    let request = start_request(session, &args)?;
    let response = session.client.start_rollout(request).await?;
    if let Some(proposal) = response.proposal {
        return changes::print_proposed(session, proposal).await;
    }
    let rollout = response.rollout.ok_or(Error::Malformed { missing: "rollout" })?;
    say!("{}", show::summary(&rollout));
    let inherited = Inherited::for_output(session.output.format, false);
    list::print(session, &rollout.namespace, &rollout.environment, inherited, false).await?;
    let written = written(&rollout, response.revision);
    report::revision(session, &written).await;
    clients::wait(session, written, args.delivery.wait).await
}

pub(crate) fn alert_labels(labels: Labels) -> v1::AlertLabels {
    v1::AlertLabels { labels: labels.into_iter().collect() }
}

async fn fetch(session: &Session, target: &Target, id: Option<u64>) -> anyhow::Result<v1::Rollout> {
    let request = v1::GetRolloutRequest {
        namespace: target.namespace.clone(),
        key: target.key.clone(),
        environment: session.global.environment(),
        id,
        read: None,
    };
    session.client.get_rollout(request).await.map_err(explain_not_found)
}

async fn get(session: &Session, target: Target, id: Option<u64>) -> anyhow::Result<()> {
    let rollout = fetch(session, &target, id).await?;
    session.output.print_text(&RolloutView::from(rollout.clone()), |_| show::details(&rollout))
}

fn request(session: &Session, update: &UpdateRollout) -> v1::UpdateRolloutRequest {
    v1::UpdateRolloutRequest {
        namespace: update.target.namespace.clone(),
        key: update.target.key.clone(),
        environment: session.global.environment(),
        id: update.id,
        comment: update.comment.text.clone(),
        ..Default::default()
    }
}

fn proposable(
    session: &Session,
    update: UpdateRollout,
    delivery: &ProposeOrWait,
) -> v1::UpdateRolloutRequest {
    v1::UpdateRolloutRequest { propose: delivery.propose.why.clone(), ..request(session, &update) }
}

/// Prints the result of an update, and then waits for clients if `--wait` is set.
async fn deliver(
    session: &Session,
    response: v1::RolloutResponse,
    delivery: ProposeOrWait,
) -> anyhow::Result<()> {
    match response.proposal {
        Some(proposal) => changes::print_proposed(session, proposal).await,
        None => clients::wait(session, print(session, response).await?, delivery.wait).await,
    }
}

/// Prints the result of an applied update, and returns what it wrote.
async fn print(session: &Session, response: v1::RolloutResponse) -> anyhow::Result<Written> {
    let rollout = response.rollout.ok_or(Error::Malformed { missing: "rollout" })?;
    let written = written(&rollout, response.revision);
    say!("{}", show::summary(&rollout));
    session.output.print_text(&RolloutView::from(rollout), |_| String::new())?;
    report::revision(session, &written).await;
    Ok(written)
}

fn written(rollout: &v1::Rollout, revision: u64) -> Written {
    let key = match rollout.state.as_str() {
        "promoted" => (rollout.key.clone(), true),
        state => (key_for(&rollout.key), state != "aborted"),
    };
    let (namespace, environment) = (rollout.namespace.clone(), rollout.environment.clone());
    Written { namespace, environment, revision, keys: vec![key] }
}

fn explain_not_found(error: Error) -> anyhow::Error {
    match error.is_not_found() {
        true => anyhow!("{error}; check --env, or see `llm-config rollout list`"),
        false => error.into(),
    }
}
