//! Reads the VALUE argument of `set` and `rollout start`: JSON, a string, a file or stdin.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::Path;

use anyhow::{bail, ensure};
use llm_config_formats::detect;
use llm_config_values::import::is_blank;
use llm_config_values::json::{RawValue, quoted};
use llm_config_values::likely_cause;
use llm_config_values::template::{has_front_matter, names, text_problem};
use llm_config_values::variables::PREFIX;

use crate::args::FileFormat;
use crate::error::Usage;
use crate::formats::document::{self, Format};
use crate::formats::input;
use crate::formats::size::{self, Layout};
use crate::formats::warnings::Warnings;
use crate::output;

/// Larger than the server's limit, to leave room for whitespace.
const BYTES_MAX: u64 = 16 << 20;
const CONVERT_FIRST: &str = "convert this file first (see docs/guides/prompt-files.md)";

/// A VALUE argument, and the options that say how to read it.
pub(crate) struct Argument<'a> {
    pub(crate) value: &'a OsStr,
    /// The entry that gets the value.
    pub(crate) key: &'a str,
    pub(crate) format: Option<FileFormat>,
    pub(crate) is_string: bool,
    pub(crate) is_secret: bool,
}

impl Argument<'_> {
    /// Returns the value as JSON. Fails instead of guessing the format of a file.
    pub(crate) fn read(&self) -> anyhow::Result<String> {
        let json = if self.is_string {
            self.string()?
        } else if self.is_file() {
            self.file()?
        } else {
            self.literal()?
        };
        size::check_json(&json, Layout::Value)?;
        Ok(json)
    }

    fn path(&self) -> &Path {
        Path::new(self.value)
    }

    fn is_stdin(&self) -> bool {
        self.value == "-"
    }

    fn text(&self) -> Result<&str, Usage> {
        self.value.to_str().ok_or_else(|| Usage("VALUE is not UTF-8".to_owned()))
    }

    fn is_file(&self) -> bool {
        // `7` is a number, even if the directory has a file with that name.
        let is_json = self.text().is_ok_and(|text| RawValue::parse(text).is_ok());
        // This includes pipes, which a shell passes for `<(command)`.
        let exists = self.path().metadata().is_ok_and(|metadata| !metadata.is_dir());
        self.is_stdin() || self.format.is_some() || exists && !is_json
    }

    fn literal(&self) -> Result<String, Usage> {
        let hint = if self.path().extension().is_some() {
            "check the path, or add --string to store it as a string"
        } else {
            "add --string to store it as a string"
        };
        let json = json(self.text()?, hint);
        let json = json.map_err(|reason| Usage(format!("VALUE is not a file and {reason}")))?;
        Ok(json.get().to_owned())
    }

    fn string(&self) -> anyhow::Result<String> {
        if self.is_stdin() {
            let text = input::text(self.path(), BYTES_MAX)?;
            return Ok(quoted(if self.is_secret { secret_text(&text) } else { &text }));
        }
        let text = self.text()?;
        let file = if self.path().is_file() { Some(text) } else { curl_file(text) };
        if let Some(file) = file
            && !self.is_secret
        {
            say!(
                "storing the literal string {text:?}; use `- < {file}` to store the file's contents"
            );
        }
        Ok(quoted(text))
    }

    fn file(&self) -> anyhow::Result<String> {
        let name = self.value.to_string_lossy();
        if name.ends_with(".prompt.yml") || name.ends_with(".prompt.yaml") {
            say!(
                "note: a GitHub prompt file must be converted first; see docs/guides/prompt-files.md"
            );
        }
        let format = match self.format {
            Some(format) => Some(format.into()),
            // An imported `.txt` file can be in any format, but a value is usually its text.
            None if self.has_extension("txt") => Some(Format::Text),
            None => {
                detect::by_name(self.path()).map_err(|error| Usage(format!("{name}: {error}")))?
            }
        };
        match format {
            Some(Format::Text) => self.text_file(),
            Some(format) => {
                document::read(self.path(), Some(format), Layout::Value, BYTES_MAX, |json| {
                    Ok(json.trim().to_owned())
                })
            }
            None => self.json_file(),
        }
    }

    fn has_extension(&self, extension: &str) -> bool {
        self.path().extension().is_some_and(|own| own.eq_ignore_ascii_case(extension))
    }

    /// Reads stdin, or a file whose name has no format. Only JSON is certain: a YAML parser accepts
    /// most prose, but joins its lines, drops the text after a `#`, and splits it at colons.
    fn json_file(&self) -> anyhow::Result<String> {
        let text = input::text(self.path(), BYTES_MAX)?;
        let name = if self.is_stdin() { "stdin".into() } else { self.value.to_string_lossy() };
        ensure!(
            !text.trim().is_empty(),
            Usage(format!("{name} is empty; check the file or command that provides the value"))
        );
        let error = match RawValue::parse(&text) {
            Ok(json) => return Ok(json.get().to_owned()),
            Err(error) => error,
        };
        let is_meant_as_json = text.trim_start().starts_with(['{', '[']);
        let hint = match likely_cause(&text, true) {
            Some(cause) if is_meant_as_json => cause,
            _ if self.has_extension("prompty") || self.has_extension("prompt") => {
                CONVERT_FIRST.to_owned()
            }
            _ if self.is_stdin() => {
                "add --string to store it as a string, or `--format yaml` to read YAML".to_owned()
            }
            _ => {
                "add `--format text` to store its text, or `--format yaml` to read YAML".to_owned()
            }
        };
        bail!(Usage(format!("{name} is not valid JSON ({error}); {hint}")))
    }

    fn text_file(&self) -> anyhow::Result<String> {
        let format = Some(Format::Text);
        let text = document::read(self.path(), format, Layout::Value, BYTES_MAX, |json| {
            let text: String = serde_json::from_str(json)?;
            self.check_text(&text)?;
            Ok(text)
        })?;
        if self.is_secret {
            return Ok(quoted(secret_text(&text)));
        }
        if self.key.starts_with(PREFIX) {
            report_variables(&text);
        }
        Ok(quoted(&text))
    }

    /// Fails if a prompt can't be rendered, or if only the file's name says that it is text.
    fn check_text(&self, text: &str) -> anyhow::Result<()> {
        let is_implied = self.format.is_none();
        let is_prompt = self.key.starts_with(PREFIX);
        let is_json = text.trim_start().starts_with(['{', '[']) && RawValue::parse(text).is_ok();
        if is_implied && is_json {
            bail!("the file contains JSON; pass `--format json` or `--format text`");
        }
        if is_implied && !is_prompt && self.has_extension("txt") && is_yaml_object(text) {
            bail!("the file looks like YAML; pass `--format yaml` or `--format text`");
        }
        match text_problem(text) {
            Some(problem) if is_prompt => bail!("{problem}"),
            Some(problem) if is_implied && has_front_matter(text) => {
                bail!("{problem}; to keep it, pass `--format text`")
            }
            _ => Ok(()),
        }
    }
}

fn is_yaml_object(text: &str) -> bool {
    let warnings = &mut Warnings::default();
    let json = document::json(text, Some(Format::Yaml), Layout::Value, Path::new("-"), warnings);
    json.is_ok_and(|json| json.starts_with('{'))
}

/// Strips the newline that `echo` and editors add to a one-line key or password. A secret with several
/// lines stays as it is, because formats such as PEM require their final newline.
fn secret_text(text: &str) -> &str {
    let Some(line) = text.strip_suffix('\n') else { return text };
    if line.trim().contains('\n') {
        return text;
    }
    line.strip_suffix('\r').unwrap_or(line)
}

/// Shows how a text prompt was understood, because a code sample can look like a variable.
fn report_variables(text: &str) {
    let variables = BTreeSet::from_iter(names(text, |_| false).into_iter().map(|(_, name)| name));
    if !variables.is_empty() {
        say!(
            "note: applications must pass these variables: {}",
            output::list(variables.into_iter())
        );
    }
    if text.contains("$ARGUMENTS") {
        say!("warning: $ARGUMENTS is sent as is; {CONVERT_FIRST}");
    }
}

/// Warns about a blank string from stdin, which usually comes from an empty file or a failed
/// command.
pub(crate) fn warn_if_blank(json: &str) {
    if is_blank(json) {
        say!("warning: stdin is empty, so the new value is a blank string; check your input file");
    }
}

/// Parses an argument as JSON. On failure, the error includes a hint on how to fix the input.
pub(crate) fn json<'t>(text: &'t str, string_hint: &str) -> Result<&'t RawValue, String> {
    RawValue::parse(text).map_err(|error| {
        let hint = match curl_file(text) {
            Some(file) => format!("use `- < {file}` to read the file"),
            None if !text.starts_with(['{', '[', '\'']) => string_hint.to_owned(),
            None if text.contains('"') => "use `- < FILE` to read the value from a file".to_owned(),
            None => "your shell may have stripped the double quotes; escape them as \\\" or use \
                     `- < FILE` to read the value from a file"
                .to_owned(),
        };
        format!("is not valid JSON ({error}); {hint}")
    })
}

/// Returns the path if `text` is a curl-style reference to an existing file, such as `@prompt.txt`.
fn curl_file(text: &str) -> Option<&str> {
    text.strip_prefix('@').filter(|file| Path::new(file).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_one_line_secret_loses_its_final_newline() {
        for (text, expected) in [
            ("sk-1", "sk-1"),
            ("sk-1\n", "sk-1"),
            ("sk-1\r\n", "sk-1"),
            ("sk-1\n\n", "sk-1\n"),
            ("BEGIN\nEND\n", "BEGIN\nEND\n"),
            ("BEGIN\r\nEND\r\n", "BEGIN\r\nEND\r\n"),
        ] {
            assert_eq!(secret_text(text), expected);
        }
    }

    #[test]
    fn suggests_fix_for_invalid_json() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value.json");
        std::fs::write(&path, "1").unwrap();
        let with_file = format!("@{}", path.display());
        for (text, hint) in [
            ("hello", "for text"),
            ("@absent", "for text"),
            (with_file.as_str(), "value.json` to read"),
            ("{name:claude}", "stripped the double quotes"),
            ("'{name:claude}'", "stripped the double quotes"),
            ("[a]", "stripped the double quotes"),
            ("{\"a\": 1,}", "`- < FILE`"),
        ] {
            let reason = json(text, "for text").unwrap_err();
            assert!(reason.starts_with("is not valid JSON (") && reason.contains(hint), "{reason}");
        }
        assert_eq!(json(" [1.10]\n", "").unwrap().get(), "[1.10]");
    }
}
