//! The `run` command, which replaces itself with a program that has a namespace's values in its
//! environment.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use llm_config_client::v1;
use llm_config_values::json;

use crate::args::Run;
use crate::commands::workflow::Workflow;
use crate::error::CannotRun;
use crate::formats::dotenv::is_variable_name;
use crate::formats::variables::{is_restricted, matches};
use crate::output::{self, view::raw};
use crate::session::{Session, layers};

/// Linux's limit on `NAME=VALUE`, without the terminating NUL.
const ASSIGNMENT_BYTES: usize = (128 << 10) - 1;

pub(crate) async fn run(session: &Session, args: Run) -> anyhow::Result<()> {
    let mut request = v1::ResolveRequest {
        namespace: args.namespace.clone(),
        environment: session.global.environment(),
        read: args.read.options(),
        reveal: false,
    };
    let mut values = layers::resolve(&session.client, request.clone(), None).await?.values;
    // Revealing needs a permission and a quorum, so do it only when the program gets a secret.
    let secrets = selected_secrets(&args, &values);
    if !secrets.is_empty() {
        request.reveal = true;
        let mut client = session.client.clone();
        if !args.only.is_empty() {
            // If the list is too long for a header, reveal all secrets.
            client = client.with_secrets(&secrets).unwrap_or(client);
        }
        let revealed = client.resolve(request).await;
        values =
            revealed.context("cannot reveal the secrets; use --only to leave them out")?.values;
    }
    values.retain(|value| is_selected(&args, value));
    // A secret that was created between the two reads is withheld, and must not be passed as `null`.
    if let Some(new) = values.iter().find(|value| value.secret && value.value == "null") {
        bail!("{:?} has just become a secret; the program was not started, so try again", new.key);
    }
    let source = format!("{} ({})", args.namespace, session.global.environment_name());
    for pattern in &args.only {
        let is_found = values.iter().any(|value| matches(pattern, &value.key));
        ensure!(is_found, "no key in {source} matches {pattern:?}; the program was not started");
    }
    ensure!(!values.is_empty(), "{source} has no values; the program was not started");

    let (mut variables, mut skipped) = (Vec::new(), BTreeMap::<_, Vec<String>>::new());
    for value in &values {
        let json =
            raw(&value.value).with_context(|| format!("invalid value for {:?}", value.key))?;
        let text = serde_json::from_str(json.get()).unwrap_or_else(|_| json::compact(&json));
        match obstacle(&args, &value.key, &text) {
            Some(reason) => skipped.entry(reason).or_default().push(format!("{:?}", value.key)),
            None => variables.push((&value.key, text)),
        }
    }
    let problems = Vec::from_iter(
        skipped
            .into_iter()
            .map(|(reason, keys)| format!("{}: {reason}", output::list(keys.into_iter()))),
    );
    // A program needs the keys that were selected for it, so it must not start without one.
    if !args.only.is_empty() && !problems.is_empty() {
        bail!("the program was not started; cannot pass {}", problems.join(". Cannot pass "));
    }
    for problem in problems {
        say!("warning: skipped {problem}");
    }
    let (program, arguments) = args.command.split_first().context("no program to run")?;
    let error = Command::new(program).args(arguments).envs(variables).exec();
    Err(anyhow::Error::new(CannotRun(error)).context(format!("cannot run {}", program.display())))
}

fn selected_secrets<'v>(args: &Run, values: &'v [v1::ResolvedValue]) -> Vec<&'v str> {
    let secrets = values.iter().filter(|value| value.secret && is_selected(args, value));
    secrets.map(|value| value.key.as_str()).collect()
}

fn is_selected(args: &Run, value: &v1::ResolvedValue) -> bool {
    Workflow::of(&args.namespace, &value.key, &value.value).is_none()
        && (args.only.is_empty() || args.only.iter().any(|pattern| matches(pattern, &value.key)))
}

/// Returns why a value isn't passed to the program.
fn obstacle(args: &Run, name: &str, text: &str) -> Option<&'static str> {
    if !is_variable_name(name) {
        Some("not a variable name, which has only letters, digits and `_`, and no leading digit")
    } else if text.contains('\0') || name.len() + 1 + text.len() > ASSIGNMENT_BYTES {
        Some("a variable can't contain NUL or exceed 128 KiB")
    } else if is_restricted(name, &args.allow) {
        Some("can load code or choose proxies and CAs; pass --allow NAME to set it")
    } else if !args.overrides && std::env::var_os(name).is_some_and(|current| current != text) {
        Some("already set to another value; pass --override to replace it")
    } else {
        None
    }
}
