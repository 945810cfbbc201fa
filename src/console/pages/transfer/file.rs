//! Turns an uploaded file into the writes that make an environment match it. `llm_config_formats`
//! reads the file as it does for the CLI, and the service skips the unchanged values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use llm_config_domain::Entry;
use llm_config_domain::rollouts::rollout;
use llm_config_formats::credentials::{self, Stored};
use llm_config_formats::document::{Entries, Format, FormatOptions};
use llm_config_formats::warnings::{self, AmbiguousValues};
use llm_config_formats::{litellm, rollouts, upload};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    Context, DeleteRequest, ImportRules, ImportScope, Intent, Plan, SetRequest, Target,
    TxnOpRequest, WriteOptions,
};
use llm_config_values::json::same_text;
use llm_config_values::rollout::{is_rollout, target_key};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use crate::request::Fields;
use crate::ui::value;

/// The fields that the review passes on to the request that applies the import.
pub(super) const FIELDS: [&str; 7] =
    ["document", "file", "format", "label", "expand", "replace", "plaintext"];

/// The form value and the label of each format.
pub(super) const FORMATS: [(&str, &str, Option<Format>); 7] = [
    ("", "Detect JSON, YAML, TOML or .env", None),
    ("json", "JSON", Some(Format::Json)),
    ("yaml", "YAML", Some(Format::Yaml)),
    ("toml", "TOML", Some(Format::Toml)),
    ("dotenv", ".env", Some(Format::Dotenv)),
    ("litellm", "LiteLLM config.yaml", Some(Format::Litellm)),
    ("langfuse", "Langfuse prompts", Some(Format::Langfuse)),
];

/// The CLI options that messages about a file mention, and their equivalents in the form.
const CONTROLS: [(&str, &str); 13] = [
    ("without `import --expand`", "unless you select that option"),
    ("pass --format toml or --format dotenv", "select one of them as the format"),
    ("pass --format toml", "select the TOML format"),
    ("pass --format dotenv", "select the .env format"),
    ("pass --format if", "select a format if"),
    ("--expand requires", "“Expand the variables” requires"),
    ("--label requires --format langfuse", "a label requires the Langfuse format"),
    ("pass --label latest", "enter the label latest"),
    ("check --label", "check the label"),
    ("pass --format litellm", "select the LiteLLM format"),
    ("import with --detect-secrets", "clear “Store credentials in plaintext”"),
    ("use `rollout advance` or --include-rollouts", "advance the rollout on its page"),
    ("use --include-rollouts", "use `llm-config import --include-rollouts`"),
];

/// Converting a file takes many times its size in memory, so a node converts one at a time.
static CONVERSIONS: Semaphore = Semaphore::const_new(1);

/// A file and the options for importing it.
pub(super) struct Upload {
    contents: String,
    name: String,
    format: Option<Format>,
    label: Option<String>,
    expand: bool,
    replace: bool,
    detect_secrets: bool,
    is_proposal: bool,
}

pub(super) struct Import {
    pub(super) intent: Intent,
    /// The warnings about the file. The plan has the notices about its effects.
    pub(super) warnings: Vec<String>,
    ambiguous: AmbiguousValues,
}

impl Import {
    /// Returns whether [`Self::check_secrets`] can fail.
    pub(super) fn has_ambiguous_values(&self) -> bool {
        !self.ambiguous.is_empty()
    }

    /// Fails if the import's plan writes an ambiguous value as a secret.
    pub(super) fn check_secrets(&self, plan: &Plan) -> Result<()> {
        let secrets =
            plan.writes.iter().map(|write| &write.after).filter(|after| after.is_secret());
        self.ambiguous
            .check_secrets(secrets.map(|after| after.address.key.as_str()))
            .map_err(invalid)
    }
}

impl Upload {
    pub(super) fn of(form: &Fields) -> Result<Self> {
        let Some((_, _, format)) = FORMATS.iter().find(|(name, ..)| *name == form.text("format"))
        else {
            return Err(ServiceError::invalid("format", "select a format from the list"));
        };
        let label = form.text("label").trim();
        Ok(Self {
            contents: form.text("document").to_owned(),
            name: form.text("file").to_owned(),
            format: *format,
            label: (!label.is_empty()).then(|| label.to_owned()),
            expand: form.has("expand"),
            replace: form.has("replace"),
            detect_secrets: !form.has("plaintext"),
            is_proposal: form.text("do") == "propose",
        })
    }

    /// Returns whether credentials move to new secrets, whose names depend on the inherited entries.
    pub(super) fn moves_credentials(&self) -> bool {
        self.detect_secrets && self.format == Some(Format::Litellm)
    }

    /// Converts the file on a blocking thread. Fails if the file is invalid, or if the conversion
    /// doesn't finish before the request's deadline.
    pub(super) async fn convert(
        self,
        context: &Context,
        scope: Target,
        own: BTreeMap<String, Entry>,
        inherited: BTreeMap<String, Entry>,
    ) -> Result<Import> {
        let conversion = async {
            let permit = CONVERSIONS.acquire().await;
            // The thread keeps the permit, because it continues after a timeout.
            let task = spawn_blocking(move || {
                let _permit = permit;
                self.import(scope, &own, &inherited)
            });
            task.await.map_err(|_| ServiceError::internal("failed to convert the file"))?
        };
        timeout_at(context.deadline.into(), conversion).await.map_err(|_| {
            ServiceError::Overloaded { reason: "timed out converting the file".to_owned() }
        })?
    }

    fn import(
        &self,
        scope: Target,
        own: &BTreeMap<String, Entry>,
        inherited: &BTreeMap<String, Entry>,
    ) -> Result<Import> {
        let label = self.label.as_deref();
        let options = FormatOptions { label, expand: self.expand, ..FormatOptions::default() };
        let (file, mut warnings) =
            upload::read(self.contents.as_bytes(), &self.name, self.format, options)
                .map_err(invalid)?;
        let (rollouts, mut entries): (Entries, Entries) =
            file.into_iter().partition(|(key, json)| is_rollout(key, json.get().as_bytes()));
        let about_values = warnings::about_values(&entries);
        let mut new_secrets = BTreeSet::new();
        if self.detect_secrets {
            new_secrets = self.extract_secrets(&mut entries, own, inherited)?;
            warnings.remove(litellm::PLAINTEXT_CREDENTIAL);
        }

        let kept = entries.iter().map(|(key, _)| key).chain(&warnings.skipped_keys);
        let deleted = self.deleted(own, &kept.map(String::as_str).collect());
        let running = |key: &str| rollout(own.get(key).filter(|_| !deleted.contains(key))?);
        let lowered = rollouts::lower_percentages(&rollouts, running).map_err(invalid)?;

        let target = |key: &str| Target { key: key.to_owned(), ..scope.clone() };
        let sets = lowered.entries.iter().chain(&entries).map(|(key, json)| {
            TxnOpRequest::Set(SetRequest {
                target: target(key),
                value: json.get().to_owned().into(),
                secret: new_secrets.contains(key).then_some(true),
                ..SetRequest::default()
            })
        });
        let deletes = deleted.iter().map(|key| {
            TxnOpRequest::Delete(DeleteRequest { target: target(key), ..DeleteRequest::default() })
        });
        let operations = sets.chain(deletes).collect();
        let replaced_prefix = self.format.map_or("", Format::replaced_prefix);
        let import_scope = ImportScope {
            namespace: scope.namespace,
            environment: scope.environment,
            keys: entries.into_iter().chain(rollouts).map(|(key, _)| key).collect(),
            replaced_prefixes: Vec::from_iter(self.replace.then(|| replaced_prefix.to_owned())),
        };
        let rules = ImportRules { allow_empty: false, detect_secrets: self.detect_secrets };
        let intent = Intent::Write {
            options: WriteOptions { compare_secrets: true, import: Some(rules) },
            operations,
            compare: Vec::new(),
            import_scope: self.is_proposal.then_some(import_scope),
        };
        let messages =
            warnings.messages().chain(about_values).chain(lowered.notes).chain(lowered.warning);
        let messages = messages.map(with_control_names).collect();
        Ok(Import { intent, warnings: messages, ambiguous: warnings.ambiguous })
    }

    /// Gives each credential its own entry. Returns the secrets that the service might not detect,
    /// because they were moved out of a LiteLLM value.
    fn extract_secrets(
        &self,
        entries: &mut Entries,
        own: &BTreeMap<String, Entry>,
        inherited: &BTreeMap<String, Entry>,
    ) -> Result<BTreeSet<String>> {
        let own_values = values(own);
        if !self.moves_credentials() {
            // Detection is the default here, so it must not reject an unchanged export.
            let is_unchanged = |key: &str, json: &str| {
                own_values.get(key).copied().flatten().is_some_and(|old| same_text(old, json))
            };
            let changed = entries.iter().filter(|(key, json)| !is_unchanged(key, json.get()));
            credentials::extract(&mut changed.cloned().collect(), false, &own_values)
                .map_err(invalid)?;
            return Ok(BTreeSet::new());
        }
        let guesses = credentials::take_unchanged_guesses(entries, &own_values);
        let mut served = values(inherited);
        served.extend(own_values);
        let mut secrets = credentials::extract(entries, true, &served).map_err(invalid)?;
        entries.extend(guesses);
        // Declaring an existing secret would rotate it without approval.
        secrets.retain(|key| !own.get(key).is_some_and(Entry::is_secret));
        Ok(secrets)
    }

    /// Returns the keys that the import deletes. `kept` are the keys in the file.
    fn deleted<'e>(
        &self,
        own: &'e BTreeMap<String, Entry>,
        kept: &BTreeSet<&str>,
    ) -> BTreeSet<&'e str> {
        if !self.replace {
            return BTreeSet::new();
        }
        // Exports omit secrets and rollouts, so a file that is missing one doesn't delete it.
        let is_exported = |entry: &Entry| !entry.is_secret() && rollout(entry).is_none();
        let is_dropped = |key: &str| {
            !kept.contains(key)
                && own.get(key).is_some_and(is_exported)
                && self.format.is_none_or(|format| format.can_contain(key, false))
        };
        let mut deleted = BTreeSet::new();
        for (key, entry) in own {
            // A rollout can't outlive its entry.
            let subject = if rollout(entry).is_some() { target_key(key) } else { Some(&**key) };
            if subject.is_some_and(is_dropped) {
                deleted.insert(key.as_str());
            }
        }
        deleted
    }
}

fn values(entries: &BTreeMap<String, Entry>) -> Stored<'_> {
    entries.iter().map(|(key, entry)| (key.as_str(), value::json(entry))).collect()
}

fn invalid(error: impl Display) -> ServiceError {
    ServiceError::invalid("file", with_control_names(format!("{error:#}")))
}

fn with_control_names(message: String) -> String {
    CONTROLS.iter().fold(message, |message, (option, control)| message.replace(option, control))
}
