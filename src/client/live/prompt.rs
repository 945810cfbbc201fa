//! A prompt from a live config, with the labels that identify it in traces. If a rollout's candidate
//! fails to render, the stable prompt takes its place.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use llm_config_values::template::{Parts, Problem, Prompt, render_text};
use serde_json::Value;

use super::Context;
use super::candidate::{Candidate, Rejected, variant};
use super::entries::{layer_of, with_key};
use super::rollouts::Rollouts;
use crate::error::{Error, Rejection};
use crate::secrets::is_withheld;
use crate::v1::ResolvedValue;
use crate::value::decode;

pub(super) const NOT_A_PROMPT: &str = "the value is not a prompt";
pub(super) const NOT_TEXT: &str = "this is a chat prompt; use `request` or `parts`";

/// The version of a prompt that one user gets. Dereferences to [`Prompt`], which has no messages for a
/// text prompt.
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
    recorder: Arc<Recorder>,
}

/// The prompts that a user gets, in the order in which they are tried.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Order {
    StableOnly,
    CandidateFirst,
    /// The candidate has failed, but some callers may pass only the candidate's variables.
    StableFirst,
}

/// Records the renders of one stable prompt or candidate.
struct Recorder {
    context: Arc<Context>,
    /// For a candidate, this is the rollout's entry.
    entry: Arc<ResolvedValue>,
    stable: Arc<ResolvedValue>,
    layers: String,
    revision: u64,
    /// The candidate's value, or `None` for a stable prompt.
    candidate: Option<Bytes>,
    /// Stops a prompt that outlives its rollout from rejecting it repeatedly.
    has_rejected: AtomicBool,
}

impl LivePrompt {
    /// Renders the prompt as a chat completion request body, like [`Prompt::request`].
    ///
    /// If a rollout's candidate fails to render but the stable prompt succeeds, this returns the
    /// stable prompt's request and rejects the rollout, which pauses it.
    ///
    /// # Errors
    /// Fails if neither prompt renders. The failure is reported to the cluster, without the values.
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

    /// Renders this prompt, or else its backup.
    fn attempt<N: Into<String>, R>(
        &self,
        values: impl IntoIterator<Item = (N, Value)>,
        render: impl Fn(&Self, &BTreeMap<String, Value>) -> Result<R, Problem>,
    ) -> Result<(R, &Self), Problem> {
        let values = values.into_iter().map(|(name, value)| (name.into(), value)).collect();
        let problem = match render(self, &values) {
            Ok(request) => {
                self.record_success(&values);
                return Ok((request, self));
            }
            Err(problem) => problem,
        };
        let is_candidate = self.recorder.candidate.is_some();
        match self.backup.as_deref().map(|backup| (backup, render(backup, &values))) {
            Some((backup, Ok(request))) => {
                if is_candidate {
                    self.recorder.record(describe(&problem));
                }
                backup.record_success(&values);
                return Ok((request, backup));
            }
            // The stable prompt fails too, so the arguments are more likely wrong than the candidate.
            // A predicted failure is the exception: the caller may pass only the candidate's variables.
            Some((stable, Err(stable_problem))) if is_candidate => {
                if self.recorder.is_predicted_to_fail() {
                    self.recorder.record(describe(&problem));
                }
                stable.recorder.record(describe(&stable_problem));
            }
            _ => self.recorder.record(describe(&problem)),
        }
        Err(problem)
    }

    fn record_success(&self, values: &BTreeMap<String, Value>) {
        let Recorder { context, stable, layers, .. } = &*self.recorder;
        let is_chat = !self.is_text();
        if context.predictor.record(&stable.key, layer_of(stable, layers), values, is_chat) {
            context.failures.request_check();
        }
    }

    fn with_backup(self, backup: Option<Self>) -> Self {
        Self { backup: backup.map(Arc::new), ..self }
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

impl Recorder {
    fn is_predicted_to_fail(&self) -> bool {
        let Self { context, stable, layers, candidate, .. } = self;
        let Some(candidate) = candidate else { return false };
        context.predictor.verdict(stable, candidate, &OnceLock::new(), layers).is_some()
    }

    fn record(&self, reason: String) {
        let Self { context, entry, layers, revision, .. } = self;
        if self.candidate.is_none() {
            let reason = if entry.secret { "failed to render a secret".to_owned() } else { reason };
            context.failures.fail(entry, layers, reason);
        } else if !self.has_rejected.swap(true, Ordering::AcqRel) {
            context.failures.reject(vec![Rejected::unrenderable(entry, layers, *revision, reason)]);
        }
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

impl<T> Rollouts<T> {
    /// `is_own_layer` selects the layers whose fallback prompts apply.
    pub(super) fn prompt(
        &self,
        key: &str,
        user: Option<&str>,
        is_own_layer: impl Fn(&str) -> bool,
    ) -> Result<Arc<LivePrompt>, Error> {
        let stable = self.stable_prompt(key, is_own_layer).ok_or_else(|| Rejection {
            code: "NOT_FOUND".to_owned(),
            message: format!(
                "{key} not found in {}; pass the full key, such as prompt/support",
                self.resolution.resolved.namespace
            ),
            details: HashMap::new(),
            violations: Vec::new(),
        })?;
        let candidate = user.and_then(|user| self.candidate_for(user, key));
        let order = match candidate {
            None => Order::StableOnly,
            Some(new) if self.context.failures.has_failed_to_render(&new.entry) => {
                Order::StableFirst
            }
            Some(_) => Order::CandidateFirst,
        };
        let cache_key = (Arc::as_ptr(stable).addr(), order);
        if let Some(prompt) = self.cache().prompts.get(&cache_key) {
            return Ok(Arc::clone(prompt));
        }
        let new = candidate.and_then(|_| self.parse_prompt(stable, candidate).ok());
        let old = self.parse_prompt(stable, None);
        // The application renders a chat prompt, possibly through a `&Prompt` that can't fall back.
        let new =
            new.filter(|new| !new.is_text() || old.as_ref().map_or(true, LivePrompt::is_text));
        let prompt = Arc::new(match (old, new) {
            (Ok(old), Some(new)) if order == Order::StableFirst => old.with_backup(Some(new)),
            (old, Some(new)) => new.with_backup(old.ok()),
            (Ok(old), None) => {
                if candidate.is_some() {
                    self.recorder(stable, candidate).record(NOT_A_PROMPT.to_owned());
                }
                old
            }
            (Err(error), None) => {
                self.recorder(stable, None).record(NOT_A_PROMPT.to_owned());
                return Err(error);
            }
        });
        self.cache().prompts.insert(cache_key, Arc::clone(&prompt));
        Ok(prompt)
    }

    /// Returns the entry at `key`, or the application's fallback prompt if there is no such entry.
    pub(super) fn stable_prompt(
        &self,
        key: &str,
        is_own_layer: impl Fn(&str) -> bool,
    ) -> Option<&Arc<ResolvedValue>> {
        if let Some(stored) = with_key(&self.values, key).first() {
            return Some(stored);
        }
        if with_key(&self.resolution.resolved.values, key).iter().any(|value| is_withheld(value)) {
            return None;
        }
        let fallbacks = with_key(&self.context.fallback_prompts, key);
        fallbacks.iter().find(|prompt| is_own_layer(&prompt.namespace))
    }

    fn parse_prompt(
        &self,
        stable: &Arc<ResolvedValue>,
        candidate: Option<&Candidate<T>>,
    ) -> Result<LivePrompt, Error> {
        let (key, namespace) = (&stable.key, &self.resolution.resolved.namespace);
        let json = candidate.map_or(&stable.value, |candidate| &candidate.value);
        // A masked secret is a string too.
        let text = serde_json::from_slice(json)
            .ok()
            .filter(|_| !stable.secret || self.resolution.revealed);
        let prompt = match text {
            Some(_) => Prompt { messages: Vec::new(), model: None, params: Default::default() },
            None => decode(json, namespace, key, stable.secret)?,
        };
        let name = key.strip_prefix("prompt/").unwrap_or(key).to_owned();
        let variant = variant(stable, candidate);
        let mut attributes = vec![
            ("gen_ai.prompt.name", name.clone()),
            ("feature_flag.key", key.clone()),
            ("feature_flag.set.id", namespace.clone()),
            ("feature_flag.provider.name", "llm-config".to_owned()),
        ];
        attributes.extend(variant.clone().map(|variant| ("feature_flag.result.variant", variant)));
        let recorder = Arc::new(self.recorder(stable, candidate));
        Ok(LivePrompt { name, variant, attributes, prompt, text, backup: None, recorder })
    }

    fn recorder(&self, stable: &Arc<ResolvedValue>, candidate: Option<&Candidate<T>>) -> Recorder {
        Recorder {
            context: Arc::clone(&self.context),
            entry: Arc::clone(candidate.map_or(stable, |candidate| &candidate.entry)),
            stable: Arc::clone(stable),
            layers: self.resolution.resolved.namespace.clone(),
            revision: self.resolution.resolved.revision,
            candidate: candidate.map(|candidate| candidate.value.clone()),
            has_rejected: AtomicBool::new(false),
        }
    }
}
