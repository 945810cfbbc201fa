//! A prompt's variant, which identifies its version in SDK traces.

use llm_config_domain::Entry;
use llm_config_service::stable_variant;
use llm_config_values::variables::{PREFIX, is_prompt};
use maud::{Markup, html};

use super::value;

/// Returns the variant of this version, or `None` if it isn't a prompt.
pub(crate) fn of(entry: &Entry) -> Option<String> {
    let key = entry.address.key.as_str();
    let json = value::json(entry)?;
    // Lists call this for every row, so avoid parsing values where possible.
    let has_variant = key.starts_with(PREFIX)
        || (json.contains("\"messages\"") && is_prompt(key, &value::tree(entry)?));
    has_variant.then(|| stable_variant(entry.address.environment, entry.version))
}

pub(crate) fn line(entry: &Entry) -> Markup {
    html! { @if let Some(variant) = of(entry) { small { "Variant " code { (variant) } } } }
}
