//! A prompt from a live config, with the labels that identify it in traces.

use std::ops::Deref;

use llm_config_values::template::Prompt;

/// The version of a prompt that one user gets. Dereferences to [`Prompt`].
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
}

impl LivePrompt {
    pub(super) fn new(prompt: Prompt, namespace: &str, key: &str, variant: Option<String>) -> Self {
        let name = key.strip_prefix("prompt/").unwrap_or(key).to_owned();
        let mut attributes = vec![
            ("gen_ai.prompt.name", name.clone()),
            ("feature_flag.key", key.to_owned()),
            ("feature_flag.set.id", namespace.to_owned()),
            ("feature_flag.provider.name", "llm-config".to_owned()),
        ];
        attributes.extend(variant.clone().map(|variant| ("feature_flag.result.variant", variant)));
        Self { name, variant, attributes, prompt }
    }
}

impl Deref for LivePrompt {
    type Target = Prompt;

    fn deref(&self) -> &Prompt {
        &self.prompt
    }
}
