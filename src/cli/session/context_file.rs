//! Reads and writes the context file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};

use crate::args::{Format, TokenText};
use crate::error::Usage;
use crate::formats::{atomic_file, input, yaml};

/// The environment variable that overrides the context file path.
pub(crate) const FILE: &str = "LLM_CONFIG_FILE";

const BYTES_MAX: u64 = 1 << 20;
const NAME_CHARS_MAX: usize = 64;

#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// Connection settings and default options for one cluster.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) endpoints: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<TokenText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tls_ca: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tls_cert: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tls_key: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) environment: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) output: Option<Format>,
}

pub(crate) fn path(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let set = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(path) = set(FILE) {
        return Some(path);
    }
    // The XDG specification says to ignore relative paths.
    let home = || set("HOME").map(|home| home.join(".config"));
    let directory = set("XDG_CONFIG_HOME").filter(|path| path.is_absolute()).or_else(home)?;
    Some(directory.join("llm-config").join("config.yaml"))
}

impl File {
    /// Reads the context file. A missing file is treated as empty.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::PermissionDenied];
        // Under `sudo`, the directory may be inaccessible to the target user.
        if std::fs::metadata(path).is_err_and(|error| absent.contains(&error.kind())) {
            return Ok(Self::default());
        }
        let file = Self::parse(&input::text(path, BYTES_MAX)?);
        Ok(file.map_err(|error| Usage(format!("{}: {error:#}", path.display())))?)
    }

    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let file: Self = yaml::typed(text).context("invalid context file")?;
        for (name, context) in &file.contexts {
            check_name(name).map_err(|error| anyhow!(error.0))?;
            if context.token.is_some() && context.token_file.is_some() {
                return Err(anyhow!("context {name:?} sets both token and token_file; remove one"));
            }
        }
        if let Some(current) = &file.current
            && !file.contexts.contains_key(current)
        {
            return Err(anyhow!("current context {current:?} not found"));
        }
        Ok(file)
    }

    /// Writes the context file atomically, readable only by its owner.
    pub(crate) fn write(&self, path: &Path) -> anyhow::Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        atomic_file::replace(path, &yaml::of(self)?, 0o600)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn named(&self, name: &str, path: &Path) -> Result<&Context, Usage> {
        self.contexts.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            let list = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            Usage(format!("context {name:?} not found in {}; available: {list}", path.display()))
        })
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), Usage> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
    if name.is_empty() || name.len() > NAME_CHARS_MAX || !name.chars().all(is_allowed) {
        return Err(Usage(format!(
            "invalid context name {name:?}: expected 1 to {NAME_CHARS_MAX} letters, digits, '.', '_' or '-'"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fails(text: &str) -> String {
        format!("{:#}", File::parse(text).unwrap_err())
    }

    #[test]
    fn path_follows_xdg_spec() {
        let path_with = |set: &[(&str, &str)]| {
            path(|name| {
                set.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into())
            })
        };
        let home = ("HOME", "/h");
        assert_eq!(path_with(&[]), None);
        assert_eq!(path_with(&[home]), Some("/h/.config/llm-config/config.yaml".into()));
        assert_eq!(
            path_with(&[home, ("XDG_CONFIG_HOME", "/x")]),
            Some("/x/llm-config/config.yaml".into())
        );
        assert_eq!(
            path_with(&[home, ("XDG_CONFIG_HOME", "relative")]),
            Some("/h/.config/llm-config/config.yaml".into())
        );
        assert_eq!(path_with(&[home, (FILE, "f")]), Some("f".into()));
    }

    #[test]
    fn errors_identify_invalid_field() {
        assert!(fails("contexts:\n  a:\n    endpoint: x\n").contains("endpoint"));
        assert!(fails("context: {}\n").contains("context"));
        assert!(fails("current: a\n").contains("context \"a\" not found"));
        assert!(fails("contexts:\n  a: {token: t, token_file: f}\n").contains("token_file"));
        assert!(fails("contexts:\n  \"a b\": {}\n").contains("a b"));
        assert!(fails("contexts:\n  a: {output: xml}\n").contains("table, json, yaml"));
        assert_eq!(File::parse(" \n").unwrap(), File::default());
    }

    #[test]
    fn written_file_is_private_and_round_trips() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("deep/config.yaml");
        assert_eq!(File::read(&path).unwrap(), File::default());
        let context = Context {
            endpoints: vec!["a:1".into(), "https://b:2".into()],
            token_file: Some("/t".into()),
            environment: Some("production".into()),
            output: Some(Format::Json),
            ..Default::default()
        };
        let file = File { current: Some("p".into()), contexts: [("p".to_owned(), context)].into() };
        file.write(&path).unwrap();
        assert_eq!(File::read(&path).unwrap(), file);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let link = directory.path().join("link.yaml");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        File::default().write(&link).unwrap();
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(File::read(&path).unwrap(), File::default());
    }

    #[test]
    fn debug_output_hides_the_token() {
        let file = File::parse("contexts: {a: {token: lcm_hidden}}").unwrap();
        assert!(!format!("{file:?}").contains("hidden"));
    }
}
