//! The `rollout` command, which serves a new value to a percentage of users. The server owns the
//! rollout's state and takes the timed steps.

mod candidate;
pub(crate) mod list;
mod show;

use std::time::Duration;

use anyhow::anyhow;
use llm_config_api_types::RolloutView;
use llm_config_client::v1::txn_op::{Delete, Op};
use llm_config_client::{Environment, Error, v1};
use llm_config_values::rollout::{Labels, PREFIX};

use crate::args::{ProposeOrWait, Rollouts, StartRollout, Target, UpdateRollout};
use crate::commands::changes;
use crate::commands::clients::{self, Written};
use crate::error::rejection;
use crate::output::{name, one_line};
use crate::session::Session;

const WARNING_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(session: &Session, command: Rollouts) -> anyhow::Result<()> {
    execute(session, command).await.map_err(|error| match rejection(&error) {
        Some(rejection) if rejection.code == "UNIMPLEMENTED" => anyhow!(
            "a node runs a release without the rollout API; finish upgrading the cluster. Until \
             then, only `llm-config rollout abort` without --id is available"
        ),
        _ => error,
    })
}

async fn execute(session: &Session, command: Rollouts) -> anyhow::Result<()> {
    let client = &session.client;
    match command {
        Rollouts::Start(args) => start(session, args).await,
        Rollouts::Get { target, id } => get(session, target, id).await,
        Rollouts::List { scope, ended } => {
            let (namespace, environment) = scope.resolve(&session.global)?;
            list::print(session, &namespace, &environment, ended).await
        }
        Rollouts::Advance { update, percent, force, delivery } => {
            let request = proposable(session, update, &delivery);
            let request = v1::UpdateRolloutRequest { percent, force, ..request };
            deliver(session, client.advance_rollout(request).await, delivery).await
        }
        Rollouts::Pause(update) => {
            let response = client.pause_rollout(request(session, update)).await;
            print(session, response.map_err(explain_not_found)?).map(drop)
        }
        Rollouts::Resume { update, .. } => {
            let before = fetch(session, &update.target, None).await?;
            print(session, client.resume_rollout(request(session, update)).await?)?;
            let reason = one_line(&before.reason);
            say!(
                "note: it was paused ({reason}); a promotion will replace the current stable value"
            );
            Ok(())
        }
        Rollouts::Promote { update, force, delivery } => {
            let request = proposable(session, update, &delivery);
            let request = v1::UpdateRolloutRequest { force, ..request };
            deliver(session, client.promote_rollout(request).await, delivery).await
        }
        Rollouts::Abort { update, delivery } => {
            let request = proposable(session, update, &delivery);
            match client.abort_rollout(request.clone()).await {
                Err(error) if is_unimplemented(&error) && request.id.is_none() => {
                    abort_on_older_node(session, request, delivery).await
                }
                result => deliver(session, result, delivery).await,
            }
        }
    }
}

async fn start(session: &Session, args: StartRollout) -> anyhow::Result<()> {
    let request = v1::StartRolloutRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        value: candidate::read(&args.candidate)?.into(),
        steps: args.steps,
        every_seconds: args.every.map(|time| time.as_secs()),
        bake_seconds: args.bake.map(|time| time.as_secs()),
        abort_on: args.abort_on.into_iter().map(alert_labels).collect(),
        comment: args.comment.text,
        propose: args.delivery.propose.why,
        ..Default::default()
    };
    let response = session.client.start_rollout(request).await?;
    if let Some(proposal) = response.proposal {
        return changes::print_proposed(session, proposal);
    }
    let rollout = response.rollout.ok_or(Error::Malformed { missing: "rollout" })?;
    say!("{}", show::summary(&rollout));
    list::print(session, &rollout.namespace, &rollout.environment, false).await?;
    clients::wait(session, written(&rollout, response.revision), args.delivery.wait).await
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

fn request(session: &Session, update: UpdateRollout) -> v1::UpdateRolloutRequest {
    v1::UpdateRolloutRequest {
        namespace: update.target.namespace,
        key: update.target.key,
        environment: session.global.environment(),
        id: update.id,
        comment: update.comment.text,
        ..Default::default()
    }
}

fn proposable(
    session: &Session,
    update: UpdateRollout,
    delivery: &ProposeOrWait,
) -> v1::UpdateRolloutRequest {
    v1::UpdateRolloutRequest { propose: delivery.propose.why.clone(), ..request(session, update) }
}

/// Prints the result of an update, and then waits for clients if `--wait` is set.
async fn deliver(
    session: &Session,
    result: Result<v1::RolloutResponse, Error>,
    delivery: ProposeOrWait,
) -> anyhow::Result<()> {
    let response = result.map_err(explain_not_found)?;
    match response.proposal {
        Some(proposal) => changes::print_proposed(session, proposal),
        None => clients::wait(session, print(session, response)?, delivery.wait).await,
    }
}

/// Prints the result of an applied update, and returns what it wrote.
fn print(session: &Session, response: v1::RolloutResponse) -> anyhow::Result<Written> {
    let rollout = response.rollout.ok_or(Error::Malformed { missing: "rollout" })?;
    let written = written(&rollout, response.revision);
    say!("{}", show::summary(&rollout));
    session.output.print_text(&RolloutView::from(rollout), |_| String::new())?;
    Ok(written)
}

fn written(rollout: &v1::Rollout, revision: u64) -> Written {
    let key = match rollout.state.as_str() {
        "promoted" => (rollout.key.clone(), true),
        state => (format!("{PREFIX}{}", rollout.key), state != "aborted"),
    };
    let (namespace, environment) = (rollout.namespace.clone(), rollout.environment.clone());
    Written { namespace, environment, revision, keys: vec![key] }
}

/// Deletes the rollout's entry, so that a bad rollout can be stopped during a rolling upgrade.
async fn abort_on_older_node(
    session: &Session,
    request: v1::UpdateRolloutRequest,
    delivery: ProposeOrWait,
) -> anyhow::Result<()> {
    let v1::UpdateRolloutRequest { namespace, key, environment, comment, .. } = request;
    let rollout_key = format!("{PREFIX}{key}");
    let delete = Delete {
        namespace: namespace.clone(),
        key: rollout_key.clone(),
        environment: environment.clone(),
        comment,
        ..Default::default()
    };
    let txn = changes::single(Op::Delete(delete), String::new());
    if let Some(why) = delivery.propose.why {
        return changes::propose(session, txn, why).await;
    }
    let revision = session.client.txn(txn).await.map_err(explain_not_found)?.revision;
    say!("aborted the rollout of {}", name(&key));
    let written = Written { namespace, environment, revision, keys: vec![(rollout_key, false)] };
    clients::wait(session, written, delivery.wait).await
}

fn is_unimplemented(error: &Error) -> bool {
    error.rejection().is_some_and(|rejection| rejection.code == "UNIMPLEMENTED")
}

fn explain_not_found(error: Error) -> anyhow::Error {
    match error.is_not_found() {
        true => anyhow!("{error}; check --env, or see `llm-config rollout list`"),
        false => error.into(),
    }
}

/// Warns that the users in a rollout will not see a write to its entry. The write has succeeded, so
/// errors are ignored.
pub(crate) async fn warn(session: &Session, namespace: &str, was_written: impl Fn(&str) -> bool) {
    let warn = async {
        // Without the `read` permission, listing the rollouts would be audited as a denied request.
        let request = v1::ListNamespacesRequest {
            prefix: namespace.to_owned(),
            limit: 1,
            ..Default::default()
        };
        let readable = session.client.list_namespaces(request).await?.items;
        if !readable.iter().any(|item| item.namespace == namespace) {
            return Ok(());
        }
        let written: Environment = session.global.environment().parse()?;
        for rollout in list::fetch(&session.client, namespace, "", false).await? {
            let v1::Rollout { id, key, environment, percent, state, .. } = &rollout;
            if state == "paused"
                && was_written(key)
                && environment.parse::<Environment>()?.fallback().contains(&written)
            {
                say!(
                    "warning: rollout {id} of {} in {environment} is paused, and {percent}% of users still \
                     get its value; to end it, run `llm-config rollout abort`",
                    name(key)
                );
            }
        }
        anyhow::Ok(())
    };
    drop(tokio::time::timeout(WARNING_TIMEOUT, warn).await);
}
