//! Finds out which provider receives each secret that a LiteLLM model references.

use crate::credentials::VARIABLE;
use crate::json::Tree;

/// The service that a deployment sends its credentials to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// The provider's name, such as `openai`.
    pub name: String,
    api_base: Option<String>,
}

/// A deployment's reference to an environment variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The name of the variable, which is also the key of its secret.
    pub variable: String,
    /// The deployment's model, such as `openai/gpt-4o`.
    pub model: String,
    /// The deployment's provider.
    pub provider: Provider,
}

/// Returns the model and the provider of a deployment, or `None` if the value isn't a deployment.
#[must_use]
pub fn of(deployment: &Tree) -> Option<(&str, Provider)> {
    let parameters = deployment.get("litellm_params")?;
    let field = |name| parameters.get(name).and_then(Tree::as_str);
    let model = field("model")?;
    let name = field("custom_llm_provider").unwrap_or_else(|| provider_name(model));
    let api_base = field("api_base").or(field("base_url")).map(|url| url.trim_end_matches('/'));
    Some((model, Provider { name: name.to_owned(), api_base: api_base.map(str::to_owned) }))
}

fn provider_name(model: &str) -> &str {
    if let Some((prefix, _)) = model.split_once('/') {
        return prefix;
    }
    // LiteLLM infers a missing prefix. Treating any other family as a separate provider is safe.
    match model.split('-').next().unwrap_or(model) {
        "gpt" | "o1" | "o3" | "o4" => "openai",
        "claude" => "anthropic",
        family => family,
    }
}

/// Returns the references in a list of deployments, in order.
#[must_use]
pub fn references(json: &str) -> Vec<Reference> {
    let mut references = Vec::new();
    // Check the raw text first to avoid parsing most values.
    if !json.contains("litellm_params") {
        return references;
    }
    let Some(deployments) = Tree::parse(json) else { return references };
    for deployment in deployments.items() {
        let Some((model, provider)) = of(deployment) else { continue };
        let mut pending = vec![deployment];
        while let Some(value) = pending.pop() {
            pending.extend(value.members().iter().rev().map(|(_, field)| field));
            if let Some(variable) = value.as_str().and_then(|text| text.strip_prefix(VARIABLE)) {
                references.push(Reference {
                    variable: variable.to_owned(),
                    model: model.to_owned(),
                    provider: provider.clone(),
                });
            }
        }
    }
    references
}
