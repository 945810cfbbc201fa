//! The `import` and `delete --prefix` commands. Both read a snapshot of the namespace, then write
//! in a transaction that is conditional on the snapshot's versions.

mod credentials;
mod plan;
mod secrets;
mod submit;
mod workflows;

use std::collections::{BTreeSet, HashSet};

use anyhow::{Context as _, bail, ensure};
use llm_config_client::v1::plan_request::ImportScope;
use llm_config_client::{Client, v1};
use llm_config_formats::warnings::{self, AmbiguousValues, list_keys as list};
use llm_config_values::import::SKIPPED_REFERENCE;

use crate::args::{DeleteEntries, FileFormat, Import};
use crate::commands::clients::{self, Written};
use crate::commands::export::{self, Snapshot};
use crate::commands::plans::report;
use crate::commands::plans::secrets::{Implied, empty_error};
use crate::commands::txn::OPERATIONS_MAX;
use crate::error::{Usage, rejected_operation};
use crate::formats::document::{self, Entries, Format, FormatOptions};
use crate::formats::litellm;
use crate::formats::size::Layout;
use crate::output;
use crate::session::{Session, hints, permissions};
use plan::{Destination, Plan, Scope, plan};
pub(crate) use plan::{Step, parts, parts_beside};

/// Four times the size of a namespace that applications can load, to leave room for whitespace.
const FILE_BYTES_MAX: u64 = 256 << 20;
const ATTEMPTS: u32 = 5;
/// The maximum number of concurrent changes listed in a message.
const CHANGES_SHOWN: usize = 10;

#[derive(Debug, Default)]
struct Progress {
    keys: HashSet<String>,
    /// The keys that are secrets, or that a dry run would store as secrets.
    secrets: HashSet<String>,
    added: usize,
    changed: usize,
    deleted: usize,
    revision: u64,
    /// What `--wait` waits for: each transaction, and the entries that were already up to date.
    parts: Vec<Written>,
}

/// Options that control how a document is applied.
struct ApplyOptions<'a> {
    /// Entries in this scope are deleted if they are missing from the document.
    deletes: Option<Scope<'a>>,
    /// The rollouts in the document, which can only lower the percentage of a running rollout.
    rollouts: Entries,
    ambiguous: &'a AmbiguousValues,
    skip_confirmation: bool,
    several_transactions: bool,
    dry_run: bool,
    /// If set, a proposal is created with this reason instead of writing.
    propose: Option<&'a str>,
    import_scope: Option<ImportScope>,
}

pub(crate) async fn run(session: &Session, import: &Import) -> anyhow::Result<()> {
    ensure!(
        !import.is_swapped(),
        Usage("pass the namespace first: llm-config import NS FILE".to_owned())
    );
    let format = import.format.map(Format::from);
    let label = import.label.as_deref();
    let format_options = FormatOptions { label, expand: import.expand, ..FormatOptions::default() };
    format_options.check_label(format).map_err(|problem| Usage(problem.to_owned()))?;
    let (entries, mut warnings) = document::read_with_warnings(
        import.file(),
        format,
        format_options,
        Layout::Entries,
        FILE_BYTES_MAX,
        document::entries,
    )?;
    let (mut entries, rollouts) = workflows::separate(entries, import);
    for warning in warnings::about_values(&entries) {
        say!("warning: {warning}");
    }
    let namespace = &import.namespace();
    let environment = &session.global.environment_name();
    let before = snapshot(&session.client, namespace, environment).await?;
    let guesses = credentials::take_unchanged_guesses(&mut entries, &before, import);
    let mut detected = if import.format == Some(FileFormat::Litellm) {
        // The names of a model's secrets must also match those that the environment inherits.
        let served = with_inherited(&session.client, namespace, environment, &before).await?;
        credentials::encrypt(&mut entries, &served, import)?
    } else {
        credentials::encrypt(&mut entries, &before, import)?
    };
    // The file still has these keys, so `--replace` must not delete them.
    let checked_count = entries.len();
    entries.extend(guesses);
    let implied =
        &secrets::implied(session, &entries, &warnings.ambiguous, &before, import).await?;
    if import.detect_secrets == Some(true) {
        detected.extend(implied.keys().cloned());
    }
    if !detected.is_empty() {
        warnings.remove(litellm::PLAINTEXT_CREDENTIAL);
    }
    document::print_warnings(&warnings, import.file());
    credentials::report_secrets(&entries[..checked_count], &detected, &before);
    let destination = Destination {
        namespace,
        environment,
        comment: &import.comment.text,
        secret: import.secret,
        detected: &detected,
        implied,
        allow_empty: import.allow_empty,
        is_proposed: import.propose.why.is_some(),
    };
    let scope = Scope {
        prefix: &import.prefix,
        format,
        rollouts: import.include_rollouts,
        all_rollouts: false,
        skipped: &warnings.skipped_keys,
        proposals: false,
        secrets: import.secret,
    };
    let import_scope = import.propose.why.is_some().then(|| ImportScope {
        namespace: destination.namespace.to_owned(),
        environment: destination.environment.to_owned(),
        keys: entries.iter().chain(&rollouts).map(|(key, _)| key.clone()).collect(),
        replaced_prefixes: Vec::from_iter(scope.replaced_prefix().filter(|_| import.replace)),
    });
    let options = ApplyOptions {
        import_scope,
        deletes: import.replace.then_some(scope),
        rollouts,
        ambiguous: &warnings.ambiguous,
        skip_confirmation: import.yes,
        several_transactions: import.in_parts,
        dry_run: import.dry_run,
        propose: import.propose.why.as_deref(),
    };
    let mut progress = Progress {
        secrets: detected.iter().chain(implied.keys()).cloned().collect(),
        ..Progress::default()
    };
    let result = apply(session, &entries, before, destination, options, &mut progress).await;
    if !import.secret && (result.is_ok() || !progress.keys.is_empty()) {
        credentials::warn_about_plaintext(import, &entries[..checked_count], &progress.secrets);
    }
    result?;
    Box::pin(clients::wait_for_parts(session, &progress.parts, &import.wait)).await
}

/// Deletes all entries with a key prefix.
pub(crate) async fn delete(session: &Session, args: &DeleteEntries) -> anyhow::Result<()> {
    let prefix = args.prefix.as_deref().unwrap_or_default();
    ensure!(
        args.all || !prefix.is_empty(),
        Usage("an empty --prefix would match every key; to delete them all, use --all".to_owned())
    );
    let destination = Destination {
        namespace: &args.namespace,
        environment: &session.global.environment_name(),
        comment: &args.write.comment.text,
        secret: false,
        detected: &BTreeSet::new(),
        implied: &Implied::new(),
        allow_empty: false,
        is_proposed: args.propose.why.is_some(),
    };
    let before = snapshot(&session.client, destination.namespace, destination.environment).await?;
    let options = ApplyOptions {
        deletes: Some(Scope {
            prefix,
            format: None,
            rollouts: true,
            all_rollouts: args.all,
            skipped: &[],
            proposals: true,
            secrets: true,
        }),
        rollouts: Entries::new(),
        ambiguous: &AmbiguousValues::default(),
        skip_confirmation: args.yes,
        several_transactions: args.in_parts,
        dry_run: args.dry_run,
        propose: args.propose.why.as_deref(),
        import_scope: None,
    };
    apply(session, &Entries::new(), before, destination, options, &mut Progress::default()).await?;
    if args.dry_run || args.propose.why.is_some() {
        return Ok(());
    }
    hints::mention_still_inherited(session, &args.namespace, prefix).await;
    if args.all {
        hints::mention_remaining(session, &args.namespace).await;
        hints::mention_children(session, &args.namespace).await;
    }
    Ok(())
}

async fn apply(
    session: &Session,
    entries: &Entries,
    mut before: Snapshot,
    destination: Destination<'_>,
    options: ApplyOptions<'_>,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    progress.secrets.extend(
        before.entries.values().filter(|entry| entry.secret).map(|entry| entry.key.clone()),
    );
    let mut may_delete = options.skip_confirmation;
    let mut attempts = 0;
    loop {
        let mut plan = plan(entries, &before, destination, options.deletes, &progress.keys);
        workflows::lower_percentages(&mut plan, &options.rollouts, &before, destination)?;
        check_values(&plan)?;
        let compared = secrets::skip_unchanged(&session.client, &mut plan).await?;
        let checked = options.ambiguous.check_secrets(plan.secrets());
        checked.map_err(|problem| Usage(format!("{problem}. Nothing was written")))?;
        // A proposal reports its own warnings.
        if options.propose.is_none() {
            compared.iter().for_each(report::risks);
        }
        let mask_count = plan.masked;
        let report_secrets = || {
            if mask_count > 0 {
                say!("secrets that are masked in the file were left unchanged ({mask_count})");
            }
            for key in &plan.references {
                say!("warning: {} {SKIPPED_REFERENCE}", output::name(key));
            }
            if !plan.kept.is_empty() {
                let keys = list(plan.kept.iter().map(String::as_str));
                say!(
                    "kept the secrets that are not in the file: {keys}; use `delete` to remove a secret"
                );
            }
        };
        if options.dry_run {
            report_secrets();
            submit::dry_run(session, plan.steps, &mut plan.preview).await?;
            let secrets = plan.preview.changes.into_iter().filter(|change| change.secret);
            progress.secrets.extend(secrets.map(|change| change.key));
            return Ok(());
        }
        // Skip the confirmation prompt, since approvers review the deletes.
        if let Some(why) = options.propose {
            say!("{}", plan.preview.counts());
            report_secrets();
            return submit::propose(session, plan.steps, options.import_scope, why).await;
        }
        if plan.deletes().next().is_some() && !may_delete {
            confirm_deletes(&plan, destination)?;
            may_delete = true;
        }
        let unchanged = plan.preview.unchanged;
        let parts = parts(plan.steps);
        if parts.len() > 1 && !options.several_transactions {
            let operations: usize = parts.iter().map(Vec::len).sum();
            bail!(
                "{operations} entries differ, but a transaction is limited to {OPERATIONS_MAX} entries or 4 MiB. \
                 Use --in-parts to write them in {} transactions",
                parts.len()
            );
        }
        if write(session, destination, parts, progress).await? {
            // An import that is retried after a failed wait writes nothing, but must still wait.
            progress.parts.push(already_written(entries, &before, destination, &progress.keys));
            let at = if progress.revision == 0 { before.revision } else { progress.revision };
            let Progress { added, changed, deleted, .. } = progress;
            say!(
                "{added} added, {changed} changed, {deleted} deleted, {unchanged} unchanged, at revision {at}"
            );
            report_secrets();
            return Ok(());
        }
        let after =
            snapshot(&session.client, destination.namespace, destination.environment).await?;
        let conflicts = describe_changes(&before, &after);
        attempts += 1;
        if attempts == ATTEMPTS {
            let state = match progress.keys.len() {
                0 => "nothing was written".to_owned(),
                written => format!("earlier transactions wrote {}", output::entries(written)),
            };
            bail!(
                "all {ATTEMPTS} attempts conflicted with concurrent writes; {state}:\n{conflicts}"
            );
        }
        say!("entries were modified concurrently; retrying:\n{conflicts}");
        before = after;
    }
}

/// Returns the file's entries that are stored, and that the import didn't need to write.
fn already_written(
    entries: &Entries,
    stored: &Snapshot,
    destination: Destination<'_>,
    changed_keys: &HashSet<String>,
) -> Written {
    let unchanged = entries
        .iter()
        .filter(|(key, _)| stored.entries.contains_key(key) && !changed_keys.contains(key));
    Written {
        namespace: destination.namespace.to_owned(),
        environment: destination.environment.to_owned(),
        revision: stored.revision,
        keys: unchanged.map(|(key, _)| (key.clone(), true)).collect(),
    }
}

/// Fails if the file has a value that can't be imported.
fn check_values(plan: &Plan) -> anyhow::Result<()> {
    if !plan.unknown.is_empty() {
        bail!(
            "the file contains a masked secret instead of a value for {}; these keys were not written",
            list(plan.unknown.iter().map(String::as_str))
        );
    }
    if !plan.blank.is_empty() {
        return Err(empty_error(&list(plan.blank.iter().map(String::as_str))).into());
    }
    // With --in-parts, the server would reject the value only after the earlier parts are written.
    if let Some(step) = plan.steps.iter().find(|step| step.is_oversized()) {
        bail!("{}; nothing was written", Layout::Entries.too_large(&step.key));
    }
    Ok(())
}

async fn snapshot(client: &Client, namespace: &str, environment: &str) -> anyhow::Result<Snapshot> {
    export::snapshot(client, namespace, environment).await.context("cannot read the stored entries")
}

/// Adds the inherited entries that the caller can read to an environment's own.
async fn with_inherited(
    client: &Client,
    namespace: &str,
    environment: &str,
    own: &Snapshot,
) -> anyhow::Result<Snapshot> {
    let mut entries = own.entries.clone();
    for parent in
        permissions::readable_sources(client, namespace, environment).await?.into_iter().skip(1)
    {
        for (key, entry) in snapshot(client, namespace, parent).await?.entries {
            entries.entry(key).or_insert(entry);
        }
    }
    Ok(Snapshot { revision: own.revision, entries })
}

/// Writes each part in order. Returns false as soon as a version comparison fails.
async fn write(
    session: &Session,
    destination: Destination<'_>,
    parts: Vec<Vec<Step>>,
    progress: &mut Progress,
) -> anyhow::Result<bool> {
    let count = parts.len();
    for (index, part) in parts.into_iter().enumerate() {
        let keys: Vec<String> = part.iter().map(|step| step.key.clone()).collect();
        let new = part.iter().filter(|step| step.compare.version == 0).count();
        let deletes = part
            .iter()
            .filter(|step| matches!(step.op.op, Some(v1::txn_op::Op::Delete(_))))
            .count();
        let (compare, success) = part.into_iter().map(|step| (step.compare, step.op)).unzip();
        let request = v1::TxnRequest { compare, success, ..Default::default() };
        let response = session.client.txn(request).await.map_err(|error| {
            let bad_key = rejected_operation(&error).and_then(|index| keys.get(index));
            let reason = bad_key.map(|key| format!(" because of {key:?}")).unwrap_or_default();
            let is_unknown = matches!(error, llm_config_client::Error::OutcomeUnknown { .. });
            let state = match progress.keys.len() {
                written if is_unknown => {
                    format!("the import wrote {written} entries, and possibly {} more", keys.len())
                }
                0 => format!("no entries were written to {:?}", destination.namespace),
                written => format!("the import stopped after writing {written} entries"),
            };
            anyhow::Error::new(error).context(state + &reason)
        })?;
        if !response.succeeded {
            return Ok(false);
        }
        let entries = response.results.iter().filter_map(|result| result.entry.as_ref());
        let written = Written {
            namespace: destination.namespace.to_owned(),
            environment: destination.environment.to_owned(),
            revision: response.revision,
            keys: entries.clone().map(|entry| (entry.key.clone(), !entry.deleted)).collect(),
        };
        // The other secrets were compared before the write.
        let has_unexpected_secrets = !destination.secret
            && entries.clone().any(|entry| entry.secret && !progress.secrets.contains(&entry.key));
        let plan = report::revision_with_secrets(session, &written, has_unexpected_secrets).await;
        for entry in entries.filter(|entry| entry.secret && !destination.secret) {
            if progress.secrets.insert(entry.key.clone()) {
                report::implicit_secret(&plan, &entry.key);
            }
        }
        progress.added += new;
        progress.deleted += deletes;
        progress.changed += keys.len() - new - deletes;
        progress.revision = response.revision;
        if count > 1 {
            let entries = output::entries(keys.len());
            say!("part {} of {count}: {entries}, at revision {}", index + 1, response.revision);
        }
        progress.keys.extend(keys);
        progress.parts.push(written);
    }
    Ok(true)
}

fn confirm_deletes(plan: &Plan, destination: Destination<'_>) -> anyhow::Result<()> {
    let keys = list(plan.deletes());
    let action =
        format!("delete {keys} from {:?} ({})", destination.namespace, destination.environment);
    let is_confirmed = output::confirm(&format!("{action}?"))?;
    ensure!(
        is_confirmed,
        "this would {action}; nothing was written. Use --yes to confirm or --dry-run to preview"
    );
    Ok(())
}

/// Describes the changes between two snapshots, with their authors.
fn describe_changes(before: &Snapshot, after: &Snapshot) -> String {
    let mut lines = Vec::new();
    let mut more = 0;
    let mut line = |text: String| {
        if lines.len() < CHANGES_SHOWN {
            lines.push(text);
        } else {
            more += 1;
        }
    };
    for (key, entry) in &after.entries {
        let old_version = before.entries.get(key).map_or(0, |before| before.version);
        if entry.version != old_version {
            let author = if entry.updated_by.is_empty() { "-" } else { &entry.updated_by };
            let at = entry.updated_at.map(|time| format!(" at {time}")).unwrap_or_default();
            line(format!("  {key:?}: version {}, by {author}{at}", entry.version));
        }
    }
    for key in before.entries.keys().filter(|key| !after.entries.contains_key(*key)) {
        line(format!("  {key:?}: deleted"));
    }
    if more > 0 {
        lines.push(format!("  … and {more} more"));
    }
    if lines.is_empty() {
        lines.push("  (the changes were reverted)".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_concurrent_changes_with_authors() {
        let snapshot = |entries: &[(&str, u64)]| {
            let entry = |(key, version): &(&str, u64)| {
                let entry =
                    v1::Entry { version: *version, updated_by: "ann".into(), ..Default::default() };
                ((*key).to_owned(), entry)
            };
            Snapshot { revision: 1, entries: entries.iter().map(entry).collect() }
        };
        let text = describe_changes(
            &snapshot(&[("a", 1), ("b", 1), ("c", 1)]),
            &snapshot(&[("a", 1), ("b", 2)]),
        );
        assert_eq!(text, "  \"b\": version 2, by ann\n  \"c\": deleted");
    }
}
