//! The `export` command, which prints a namespace as a single document without secrets, rollouts
//! or proposals. Also provides the snapshots that `import` compares against.

use std::collections::BTreeMap;

use anyhow::Context as _;
use llm_config_client::{Client, v1};

use crate::args::{Consistency, Export, ExportFormat, Format};
use crate::commands::workflow::Workflow;
use crate::formats::{dotenv, litellm, yaml};
use crate::output;
use crate::output::view::raw;
use crate::session::{Session, hints, layers};

/// The entries of a namespace in one environment, at one revision.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) revision: u64,
    pub(crate) entries: BTreeMap<String, v1::Entry>,
}

pub(crate) async fn run(session: &Session, export: &Export) -> anyhow::Result<()> {
    let response = read(session, &session.client, export).await?;
    let document = document(session, export, &response)?;
    output::write(&document.text)?;
    say!("{}{}", document.summary, document.omissions);
    let namespace = export.namespace.name();
    if response.values.is_empty() {
        hints::explain_empty(session, namespace).await;
    }
    if !export.resolves() {
        // Secrets are omitted even with --resolve.
        hints::mention_inherited(session, namespace, "", "add `--resolve`", |value| !value.secret)
            .await;
    }
    Ok(())
}

/// An exported document and a summary for stderr.
pub(crate) struct Document {
    pub(crate) text: String,
    pub(crate) summary: String,
    /// The lines that follow the summary, each with a leading newline.
    pub(crate) omissions: String,
}

impl Document {
    /// Returns true if nothing was exported.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self.text.as_str(), "" | "{}\n")
    }
}

/// Reads the values to export, including inherited values if the export resolves them.
pub(crate) async fn read(
    session: &Session,
    client: &Client,
    export: &Export,
) -> anyhow::Result<v1::ResolveResponse> {
    let (namespace, environment) =
        (export.namespace.name().to_owned(), session.global.environment());
    let read = Some(Consistency::Linearizable.options());
    if export.resolves() {
        let request = v1::ResolveRequest { namespace, environment, read, reveal: false };
        return layers::resolve(client, request, None).await;
    }
    let request = v1::ExportRequest { namespace, environment, read };
    let llm_config_client::Export { revision, entries, .. } = client.export(request).await?;
    let values = entries.into_iter().map(stored_value);
    Ok(v1::ResolveResponse { revision, values: values.collect(), ..Default::default() })
}

pub(crate) fn stored_value(entry: v1::Entry) -> v1::ResolvedValue {
    v1::ResolvedValue {
        key: entry.key,
        value: entry.value,
        source: entry.environment,
        secret: entry.secret,
        version: entry.version,
        namespace: String::new(),
        rollout_id: entry.rollout_id,
        rollout_users: entry.rollout_users,
        rollout_guarded: entry.rollout_guarded,
    }
}

pub(crate) fn document(
    session: &Session,
    export: &Export,
    read: &v1::ResolveResponse,
) -> anyhow::Result<Document> {
    let mut values = BTreeMap::new();
    let (mut secrets, mut rollouts, mut proposals) = (0, 0, 0);
    for resolved in &read.values {
        let is_layered = !resolved.namespace.is_empty();
        let namespace = if is_layered { &resolved.namespace } else { export.namespace.name() };
        match Workflow::of(namespace, &resolved.key, &resolved.value) {
            Some(Workflow::Rollout) if !export.include_rollouts => rollouts += 1,
            Some(Workflow::Proposal) => proposals += 1,
            _ if resolved.secret => secrets += 1,
            _ => {
                let value = raw(&resolved.value)
                    .with_context(|| format!("invalid value for {:?}", resolved.key))?;
                values.insert(resolved.key.clone(), value);
            }
        }
    }
    let text = match (export.format, session.output.format) {
        // JSON output has one line per key and preserves each value's original text.
        (None, Format::Table | Format::Json) => {
            format!("{}\n", serde_json::to_string_pretty(&values)?)
        }
        (None, Format::Yaml) => yaml::of(&values)?,
        (Some(ExportFormat::Dotenv), _) => dotenv::write(&values, &export.allow)?,
        (Some(ExportFormat::EnvFile), _) => dotenv::write_unquoted(&values, &export.allow)?,
        (Some(ExportFormat::Litellm), Format::Json) => litellm::write(&values)?.pretty() + "\n",
        (Some(ExportFormat::Litellm), _) => yaml::document(&litellm::write(&values)?),
    };
    let summary = format!(
        "{} from {:?} ({}) at revision {}",
        output::entries(values.len()),
        export.namespace.name(),
        session.global.environment(),
        read.revision,
    );
    let mut omissions = String::new();
    for (count, noun, command) in [
        (secrets, "secret", "`get --reveal` to read"),
        (rollouts, "rollout", "`rollout list` to see"),
        (proposals, "proposal", "`change list` to see"),
    ] {
        if count > 0 {
            let (omitted, pronoun) =
                (output::count(count, noun), if count == 1 { "it" } else { "them" });
            omissions.push_str(&format!("\nomitted {omitted}; use {command} {pronoun}"));
        }
    }
    Ok(Document { text, summary, omissions })
}

/// Takes a snapshot using a linearizable read.
pub(crate) async fn snapshot(
    client: &Client,
    namespace: &str,
    environment: &str,
) -> anyhow::Result<Snapshot> {
    let request = v1::ExportRequest {
        namespace: namespace.to_owned(),
        environment: environment.to_owned(),
        read: Some(Consistency::Linearizable.options()),
    };
    let export = client.export(request).await?;
    let entries = export.entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
    Ok(Snapshot { revision: export.revision, entries })
}
