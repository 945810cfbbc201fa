//! A prompt from a live config, with the labels that identify it in traces. If a rollout's candidate
//! fails to render, the stable prompt takes its place. If that fails too, the versions that it
//! replaced are tried.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};

use llm_config_values::template::{
    Parts, Problem, Prompt, Required, render_text, required_by_text,
};
use serde_json::Value;

use super::prediction::Render;
use super::prompt_fields::is_parsing;
use super::recorder::{Recorder, Subject};
use super::replaced::Kept;
use super::template::Template;

pub(super) const NOT_A_PROMPT: &str = "the value is not a prompt";
pub(super) const NOT_TEXT: &str = "this is a chat prompt; use `request` or `parts`";

/// The version of a prompt that one user gets. Dereferences to [`Prompt`], which has no messages for a
/// text prompt.
///
/// Get one from [`Config::prompt`](crate::Config::prompt), or use it as a field of a live config's
/// type.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LivePrompt {
    /// The entry's key without the `prompt/` prefix.
    pub name: String,
    /// See [`Snapshot::variant`](crate::Snapshot::variant).
    pub variant: Option<String>,
    /// OpenTelemetry span attributes that identify the prompt and its variant.
    pub attributes: Vec<(&'static str, String)>,
    prompt: Prompt,
    /// The template, if the entry is a string.
    text: Option<String>,
    /// The prompt to try if this one fails to render.
    backup: Option<Arc<Self>>,
    /// The versions that this stable prompt has replaced, newest first. Parsed at the first failure.
    previous: OnceLock<Vec<(Weak<Kept>, Self)>>,
    /// Whether the entry isn't a prompt, so that the other fields describe the version that it replaced.
    is_stand_in: bool,
    /// `None` if the prompt isn't an entry of a live config.
    recorder: Option<Arc<Recorder>>,
}

impl LivePrompt {
    pub(super) fn new(template: Template, variant: Option<String>, recorder: Recorder) -> Self {
        let Subject { stable, layers, .. } = &recorder.subject;
        let name = stable.key.strip_prefix("prompt/").unwrap_or(&stable.key).to_owned();
        let mut attributes = vec![
            ("gen_ai.prompt.name", name.clone()),
            ("feature_flag.key", stable.key.clone()),
            ("feature_flag.set.id", layers.clone()),
            ("feature_flag.provider.name", "llm-config".to_owned()),
        ];
        if let Some(variant) = &variant {
            attributes.push(("feature_flag.result.variant", variant.clone()));
            attributes.push(("gen_ai.prompt.version", variant.clone()));
        }
        let recorder = Some(Arc::new(recorder));
        Self { name, variant, attributes, recorder, ..Self::detached(template) }
    }

    pub(super) fn detached(template: Template) -> Self {
        let (prompt, text) = match template {
            Template::Chat(prompt) => (prompt, None),
            Template::Text(text) => (
                Prompt { messages: Vec::new(), model: None, params: Default::default() },
                Some(text),
            ),
        };
        Self {
            name: String::new(),
            variant: None,
            attributes: Vec::new(),
            prompt,
            text,
            backup: None,
            previous: OnceLock::new(),
            is_stand_in: false,
            recorder: None,
        }
    }

    pub(super) fn with_backup(self, backup: Option<Self>) -> Self {
        Self { backup: backup.map(Arc::new), ..self }
    }

    pub(super) fn into_stand_in(self) -> Self {
        Self { is_stand_in: true, ..self }
    }

    pub(super) fn is_stand_in(&self) -> bool {
        self.is_stand_in
    }

    /// Renders the prompt as a chat completion request body, like [`Prompt::request`].
    ///
    /// If a rollout's candidate fails to render but the stable prompt succeeds, this returns the
    /// stable prompt's request and rejects the rollout, which pauses it. If the stable prompt fails
    /// after a write, this returns the request of the version that the write replaced.
    ///
    /// # Errors
    /// Fails if no version renders. The failure is reported to the cluster, without the values.
    pub fn request<N>(&self, values: impl IntoIterator<Item = (N, Value)>) -> Result<Value, Problem>
    where
        N: Into<String>,
    {
        Ok(self.render(values)?.0)
    }

    /// Like [`LivePrompt::request`], but also returns the prompt that was rendered. Label the request
    /// with that prompt's `variant` and `attributes`.
    ///
    /// # Errors
    /// See [`LivePrompt::request`].
    pub fn render<N: Into<String>>(
        &self,
        values: impl IntoIterator<Item = (N, Value)>,
    ) -> Result<(Value, &Self), Problem> {
        self.attempt(values, |own, values| own.chat()?.request_with(values))
    }

    /// Like [`LivePrompt::render`], but returns the system text, messages and parameters separately.
    ///
    /// # Errors
    /// See [`LivePrompt::request`] and [`Prompt::parts`].
    pub fn parts<N: Into<String>>(
        &self,
        values: impl IntoIterator<Item = (N, Value)>,
    ) -> Result<(Parts, &Self), Problem> {
        self.attempt(values, |own, values| own.chat()?.parts_with(values))
    }

    /// Like [`LivePrompt::render`], but for an entry that is a string.
    ///
    /// # Errors
    /// See [`LivePrompt::request`].
    pub fn text<N: Into<String>>(
        &self,
        values: impl IntoIterator<Item = (N, Value)>,
    ) -> Result<(String, &Self), Problem> {
        self.attempt(values, |own, values| match &own.text {
            Some(template) => render_text(template, values),
            None => Err(wrong_kind(NOT_TEXT)),
        })
    }

    /// Returns whether the entry is a string.
    #[must_use]
    pub fn is_text(&self) -> bool {
        self.text.is_some()
    }

    fn chat(&self) -> Result<&Prompt, Problem> {
        let problem = || {
            wrong_kind(
                "a prompt must be an object with a list of messages; use `text` for a text prompt",
            )
        };
        (!self.is_text()).then_some(&self.prompt).ok_or_else(problem)
    }

    /// Renders this prompt, or else the first of its fallbacks that succeeds.
    fn attempt<'p, N: Into<String>, R>(
        &'p self,
        values: impl IntoIterator<Item = (N, Value)>,
        render: impl Fn(&Self, &BTreeMap<String, Value>) -> Result<R, Problem>,
    ) -> Result<(R, &'p Self), Problem> {
        let values = values.into_iter().map(|(name, value)| (name.into(), value)).collect();
        let recorder = match &self.recorder {
            // A `Deserialize` implementation that renders a field wants to validate this version.
            Some(recorder) if !is_parsing() => recorder,
            _ => return Ok((render(self, &values)?, self)),
        };
        let render = |prompt: &Self| {
            if prompt.is_stand_in {
                return Err(wrong_kind(NOT_A_PROMPT));
            }
            render(prompt, &values)
        };
        let succeed = |result, prompt: &'p Self| {
            prompt.record_success(&values);
            Ok((result, prompt))
        };
        let problem = match render(self) {
            Ok(result) => return succeed(result, self),
            Err(problem) => problem,
        };
        let is_candidate = recorder.candidate.is_some();
        let reject_candidate = || {
            if is_candidate {
                recorder.record_failure(describe(&problem));
            }
        };

        let (mut stable, mut stable_reason) = (self, describe(&problem));
        if let Some(backup) = self.backup.as_deref() {
            match render(backup) {
                Ok(result) => {
                    reject_candidate();
                    return succeed(result, backup);
                }
                Err(problem) if is_candidate => {
                    (stable, stable_reason) = (backup, describe(&problem))
                }
                Err(_) => {}
            }
        }
        let stable_recorder = stable.recorder.as_ref().unwrap_or(recorder);
        for previous in stable.previous() {
            if let Ok(result) = render(previous) {
                reject_candidate();
                stable_recorder.record_fallback(stable_reason);
                return succeed(result, previous);
            }
        }

        // Every version fails, so the arguments are more likely wrong than the candidate. A predicted
        // failure is the exception: the caller may pass only the candidate's variables.
        if recorder.is_predicted_to_fail() {
            reject_candidate();
        }
        stable_recorder.record_failure(stable_reason);
        Err(problem)
    }

    /// Returns the versions that this stable prompt has replaced, and that are still kept.
    fn previous(&self) -> impl Iterator<Item = &Self> {
        let previous = self.previous.get_or_init(|| {
            let Some(Recorder { subject, candidate: None, .. }) = self.recorder.as_deref() else {
                return Vec::new();
            };
            let versions = subject.context.replaced.versions(&subject.stable);
            let parse = |kept: &Arc<Kept>| Some((Arc::downgrade(kept), subject.previous(&kept.0)?));
            versions.iter().filter_map(parse).collect()
        });
        previous.iter().filter(|(kept, _)| kept.strong_count() > 0).map(|(_, prompt)| prompt)
    }

    fn record_success(&self, values: &BTreeMap<String, Value>) {
        let Some(recorder) = &self.recorder else { return };
        recorder.record_success(&Render {
            values,
            required: &|| self.required_variables(),
            is_chat: !self.is_text(),
            is_candidate: recorder.candidate.is_some(),
            has_user: recorder.subject.has_user,
        });
    }

    fn required_variables(&self) -> Vec<Required> {
        let required =
            self.text.as_deref().map_or_else(|| self.prompt.required(), required_by_text);
        required.unwrap_or_default()
    }
}

impl Deref for LivePrompt {
    type Target = Prompt;

    fn deref(&self) -> &Prompt {
        &self.prompt
    }
}

fn wrong_kind(message: &str) -> Problem {
    Problem { path: String::new(), message: message.to_owned() }
}

/// Describes a problem for a report, without the quoted excerpt of an invalid template.
pub(super) fn describe(problem: &Problem) -> String {
    problem.to_string().split(" \"").next().unwrap_or_default().to_owned()
}
