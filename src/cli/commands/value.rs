//! Parses values from the command line, with hints for common shell quoting mistakes.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{bail, ensure};
use llm_config_values::import::is_blank;
use llm_config_values::template::{has_front_matter, names, text_problem};
use llm_config_values::variables::PREFIX;
use llm_config_values::json::RawValue;

use crate::args::{FileFormat, Set};
use crate::error::Usage;
use crate::formats::size::{self, Layout};
use crate::formats::warnings::Warnings;
use crate::formats::{document, input};
use crate::output;

/// Larger than the server's limit, to leave room for whitespace.
const BYTES_MAX: u64 = 16 << 20;

/// Other files need `--format`, because a YAML parser accepts most plain text but joins its lines.
const DOCUMENT: [&str; 3] = ["json", "yaml", "yml"];
pub(crate) const TEXT: [&str; 3] = ["md", "markdown", "txt"];

/// Reads the VALUE argument and returns it as JSON.
pub(crate) fn read(args: &Set) -> anyhow::Result<String> {
    let path = Path::new(&args.value);
    let is_text =
        args.format.is_none() && !args.string && has_extension(path, &TEXT) && path.exists();
    if is_text || args.format == Some(FileFormat::Text) {
        let json = read_text(path, &args.target.key, is_text)?;
        let mut text: String = serde_json::from_str(&json)?;
        if args.secret == Some(true) {
            text = secret_text(&text).to_owned();
        }
        if args.secret != Some(true) && args.target.key.starts_with(PREFIX) {
            report_variables(&text);
        }
        return Ok(serde_json::to_string(&text)?);
    }
    if !args.string && [".prompt.yml", ".prompt.yaml"].iter().any(|end| args.value.ends_with(end)) {
        say!("note: a GitHub prompt file must be converted first; see docs/guides/prompt-files.md");
    }
    if args.format.is_some() || (!args.string && has_extension(path, &DOCUMENT) && path.exists()) {
        return read_document(path, args.format);
    }
    let mut text = args.value.clone();
    if text == "-" {
        text = input::text(path, BYTES_MAX)?;
        ensure!(
            args.string || !text.trim().is_empty(),
            Usage("stdin is empty; check the file or command that provides the value".to_owned())
        );
        if args.string && args.secret == Some(true) {
            text = secret_text(&text).to_owned();
        }
    }
    let json = if args.string {
        let is_file = args.value != "-" && path.is_file();
        if let Some(file) =
            file(&text).or(is_file.then_some(text.as_str())).filter(|_| args.secret != Some(true))
        {
            say!(
                "storing the literal string {text:?}; use `- < {file}` to store the file's contents"
            );
        }
        serde_json::to_string(&text)?
    } else {
        let hint = match args.value.as_str() {
            "-" => "add --string to store it as a string, or `--format yaml` to read YAML",
            _ if has_extension(path, &["prompty", "prompt"]) => {
                "convert this file first (see docs/guides/prompt-files.md)"
            }
            _ if path.is_file() => {
                "add --format to read this file, or use `- --string < FILE` to store its text"
            }
            _ if has_extension(path, &DOCUMENT) || has_extension(path, &TEXT) => {
                "check the path, or add --string to store it as a string"
            }
            _ => "add --string to store it as a string",
        };
        let json = json(&text, hint);
        json.map_err(|reason| Usage(format!("VALUE {reason}")))?.get().to_owned()
    };
    size::check_json(&json, Layout::Value)?;
    Ok(json)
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

pub(crate) fn has_extension(path: &Path, known: &[&str]) -> bool {
    let extension = path.extension().unwrap_or_default();
    known.iter().any(|known| extension.eq_ignore_ascii_case(known))
}

/// Reads a text file for the entry `key`, and returns it as a JSON string. `is_guess` means that only
/// the file's name says that it is text.
pub(crate) fn read_text(path: &Path, key: &str, is_guess: bool) -> anyhow::Result<String> {
    document::read(path, Some(FileFormat::Text), Layout::Value, BYTES_MAX, |json| {
        let text: String = serde_json::from_str(json)?;
        ensure!(
            !(is_guess && text.trim_start().starts_with(['{', '[']) && input::json(&text).is_ok()),
            "the file contains JSON; pass `--format json` or `--format text`"
        );
        let is_yaml = || {
            let (format, warnings) = (Some(FileFormat::Yaml), &mut Warnings::default());
            let json = document::json(&text, format, Layout::Value, path, warnings);
            json.is_ok_and(|json| json.starts_with('{'))
        };
        ensure!(
            !(is_guess && !key.starts_with(PREFIX) && has_extension(path, &["txt"]) && is_yaml()),
            "the file looks like YAML; pass `--format yaml` or `--format text`"
        );
        let is_checked = key.starts_with(PREFIX) || is_guess && has_front_matter(&text);
        match text_problem(&text).filter(|_| is_checked) {
            Some(problem) if key.starts_with(PREFIX) => bail!("{problem}"),
            Some(problem) => bail!("{problem}; to keep it, pass `--format text`"),
            None => Ok(json.to_owned()),
        }
    })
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
        say!(
            "warning: $ARGUMENTS is sent as is; convert this file first (see docs/guides/prompt-files.md)"
        );
    }
}

/// Reads a file that contains one value, and returns the value as JSON.
pub(crate) fn read_document(path: &Path, format: Option<FileFormat>) -> anyhow::Result<String> {
    document::read(path, format, Layout::Value, BYTES_MAX, |json| {
        Ok(serde_json::from_str::<&RawValue>(json)?.get().to_owned())
    })
}

/// Warns about a blank string from stdin, which usually comes from an empty file or a failed
/// command.
pub(crate) fn warn_if_blank(json: &str) {
    if is_blank(json) {
        say!("warning: stdin is empty, so the new value is a blank string; check your input file");
    }
}

/// Parses `text` as JSON. On failure, the error includes a hint on how to fix the input.
pub(crate) fn json<'t>(text: &'t str, string_hint: &str) -> Result<&'t RawValue, String> {
    serde_json::from_str(text).map_err(|error| {
        let hint = match file(text) {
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
fn file(text: &str) -> Option<&str> {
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
