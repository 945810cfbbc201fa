//! Reads a file that a user sent to a server.
//!
//! The size of a file says little about its cost. Aliases and references repeat text. The CLI
//! spends its user's own memory on that, but a node has other requests to serve, so an upload has
//! lower limits.

use std::path::Path;

use anyhow::anyhow;
use llm_config_domain::limits::TXN_OPS_MAX;
use llm_config_values::credentials::credential_paths;
use llm_config_values::json::{self, RawValue};
use serde_saphyr::Budget;

use crate::document::{self, Entries, Format, FormatOptions};
use crate::size::{Layout, TooLarge, VALUE_BYTES_MAX};
use crate::warnings::Warnings;

/// The number of YAML nodes, with aliases expanded. Each takes a few hundred bytes of memory.
const NODES_MAX: usize = 250_000;
/// The size of the text, with YAML aliases and Langfuse references expanded.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The same limit for the CLI.
const LOCAL_TEXT_BYTES_MAX: usize = 64 << 20;
/// The number of credentials in a LiteLLM file. Naming them takes quadratic time.
const CREDENTIALS_MAX: usize = 500;

/// Whose resources a file uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Limits {
    #[default]
    Local,
    Upload,
}

impl Limits {
    pub(crate) fn text_bytes(self) -> usize {
        match self {
            Self::Local => LOCAL_TEXT_BYTES_MAX,
            Self::Upload => TEXT_BYTES_MAX,
        }
    }

    pub(crate) fn yaml_budget(self) -> Option<Budget> {
        if self == Self::Local {
            return None;
        }
        serde_saphyr::budget! {
            max_nodes: NODES_MAX,
            max_total_scalar_bytes: TEXT_BYTES_MAX,
            max_aliases: NODES_MAX,
            max_anchors: NODES_MAX,
            max_merge_keys: NODES_MAX,
            // `size::check_yaml` has already checked the depth and the aliases.
            max_depth: NODES_MAX,
            enforce_alias_anchor_ratio: false,
        }
    }

    /// Returns the error for a file that expands to more than [`Self::text_bytes`].
    pub(crate) fn too_much_text(self) -> TooLarge {
        match self {
            Self::Local => TooLarge::Document(format!(
                "the prompts expand to more than the limit of {} MiB; split the file",
                LOCAL_TEXT_BYTES_MAX >> 20
            )),
            Self::Upload => too_large(),
        }
    }
}

pub(crate) fn too_large() -> TooLarge {
    TooLarge::Document("too large to upload; split the file, or use `llm-config import`".to_owned())
}

/// Returns the entries of an uploaded file, as compact JSON. `name` is only used to detect the format,
/// and can be empty. The caller limits the size of `contents`.
pub fn read(
    contents: &[u8],
    name: &str,
    format: Option<Format>,
    options: FormatOptions<'_>,
) -> anyhow::Result<(Entries, Warnings)> {
    options.check_label(format).map_err(|problem| anyhow!(problem))?;
    let options = FormatOptions { limits: Limits::Upload, ..options };
    let mut warnings = Warnings::default();
    let text = llm_config_text::decode(contents)?;
    let json =
        document::convert(&text, format, options, Layout::Entries, Path::new(name), &mut warnings)?;
    let mut entries = document::entries(&json)?;
    if entries.len() > TXN_OPS_MAX {
        return Err(too_large().into());
    }
    let mut credentials = 0;
    for (key, value) in &mut entries {
        *value = RawValue::from_string(json::compact(value))?;
        if value.get().len() > VALUE_BYTES_MAX {
            return Err(Layout::Entries.too_large(key).into());
        }
        if format == Some(Format::Litellm) {
            credentials += credential_paths(key, value).len();
        }
    }
    if credentials > CREDENTIALS_MAX {
        return Err(too_large().into());
    }
    Ok((entries, warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
        (0..count).map(|number| line(number) + "\n").collect()
    }

    #[test]
    fn rejects_small_files_that_are_expensive() {
        let text = "x".repeat(100_000);
        let items = ["1"; 1_000].join(",");
        let aliases = |count| lines(count, |n| format!("k{n}: *a"));
        let reference = "@@@langfusePrompt:name=a|version=1@@@";
        let prompts = lines(100, |n| format!(r#"{{"name": "p{n}", "prompt": "{reference}"}},"#));
        let models = lines(501, |n| format!("- {{model_name: m{n}, api_key: sk-SECRET}}"));
        for (format, file) in [
            (Format::Yaml, format!("a: &a {text}\n{}", aliases(100))),
            (Format::Yaml, format!("a: &a [{items}]\n{}", aliases(300))),
            (Format::Dotenv, lines(TXN_OPS_MAX + 1, |n| format!("K{n}="))),
            (Format::Litellm, format!("model_list:\n{models}")),
            (
                Format::Langfuse,
                format!(r#"[{prompts}{{"name": "a", "version": 1, "prompt": "{text}"}}]"#),
            ),
        ] {
            let error = read(file.as_bytes(), "", Some(format), FormatOptions::default());
            assert_eq!(error.unwrap_err().to_string(), too_large().to_string(), "{}", &file[..30]);
        }
    }

    #[test]
    fn deep_files_fit_the_stack_of_a_node() {
        let key = ["a"; 79].join(".");
        let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(79), close.repeat(79));
        for (format, file, is_valid) in [
            (Format::Yaml, format!("a: {}", nested("{a: ", "}")), true),
            (Format::Litellm, format!("a: {}", nested("[", "]")), true),
            (Format::Toml, format!("a = {}", nested("[", "]")), true),
            (Format::Toml, format!("a = {}", nested(&format!("{{{key} = "), "}")), false),
        ] {
            let upload = move || read(file.as_bytes(), "", Some(format), FormatOptions::default());
            let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(upload).unwrap();
            assert_eq!(thread.join().unwrap().is_ok(), is_valid, "{format:?}");
        }
    }

    #[test]
    fn accepts_many_aliases_of_one_anchor() {
        let file = format!("d: &d {{a: 1}}\n{}", lines(500, |n| format!("k{n}: {{<<: *d, b: 2}}")));
        let (entries, _) = read(file.as_bytes(), "", None, FormatOptions::default()).unwrap();
        assert_eq!(entries.len(), 501);
    }
}
