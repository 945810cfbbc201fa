//! Selects the format of a file that the user passed without one.
//!
//! A telling name decides. The contents only decide if no other format would read them differently.

use std::path::Path;

use anyhow::{bail, ensure};
use llm_config_values::dotenv::{JSON_COMMENT, assignment};

use crate::document::Format;
use crate::toml::SyntaxError;
use crate::warnings::Warnings;
use crate::{dotenv, toml};

/// The suffixes of copies, as in `settings.toml.example`.
const COPY_SUFFIXES: [&str; 5] = [".example", ".sample", ".template", ".dist", ".bak"];

/// Returns the format that a file's name implies, if any. Fails if that format is not supported.
pub fn by_name(file: &Path) -> anyhow::Result<Option<Format>> {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let name = COPY_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(&name);
    let unsupported = match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("json" | "jsonc" | "json5") => return Ok(Some(Format::Json)),
        Some("yaml" | "yml") => return Ok(Some(Format::Yaml)),
        Some("toml") => return Ok(Some(Format::Toml)),
        Some("env") => return Ok(Some(Format::Dotenv)),
        Some("md" | "markdown") => return Ok(Some(Format::Text)),
        Some("properties") => "Java properties",
        Some("ini") => "INI",
        Some("jsonl" | "ndjson") => "JSON Lines",
        Some("hcl" | "tf" | "tfvars") => "HCL",
        Some("csv" | "tsv") => "CSV",
        Some("xml") => "XML",
        _ if name.starts_with(".env.") => return Ok(Some(Format::Dotenv)),
        _ => return Ok(None),
    };
    bail!(
        "{unsupported} files are not supported; convert the file to JSON, YAML, TOML or .env, or pass --format if it already is one"
    )
}

/// Returns the format of a document without a telling name. Fails if the format is uncertain.
pub(crate) fn by_contents(text: &str) -> anyhow::Result<Format> {
    let first = content_lines(text).next().map_or("", |(_, line)| line);
    if assignment(first).is_ok() {
        check_dotenv(text)?;
        return Ok(Format::Dotenv);
    }
    let is_bracketed = text.trim_start().starts_with(['{', '[']);
    let could_be_toml = !first.starts_with('{') && (first.starts_with('[') || first.contains('='));
    if could_be_toml && crate::document::json(text).is_err() {
        let is_toml = toml::read(text, &mut Warnings::default()).is_ok();
        ensure!(!is_toml, "this looks like TOML; if it is, pass --format toml");
    }
    Ok(if is_bracketed { Format::Json } else { Format::Yaml })
}

/// Fails if `NAME=VALUE` lines could be TOML or Java properties with other values.
fn check_dotenv(text: &str) -> anyhow::Result<()> {
    let mut unusual = content_lines(text).filter(|(_, line)| !is_usual_dotenv(line)).peekable();
    // An export keeps the case of its keys.
    if unusual.peek().is_none() || text.contains(JSON_COMMENT) {
        return Ok(());
    }
    let as_dotenv = dotenv::read(text, &mut Warnings::default()).ok();
    match toml::read(text, &mut Warnings::default()) {
        Ok(as_toml) if Some(&as_toml) == as_dotenv.as_ref() => return Ok(()),
        Err(error) if error.is::<SyntaxError>() => {}
        _ => bail!(
            "TOML and .env would read this file differently; pass --format toml or --format dotenv"
        ),
    }
    for (number, line) in unusual {
        let Ok((_, value)) = assignment(line) else { continue };
        let is_quoted = value.trim_start().starts_with(['"', '\'']);
        let has_comment = value.contains(" #") || value.contains("\t#");
        ensure!(
            is_quoted || !(has_comment || value.contains('\\')),
            "line {number}: Java properties and .env would read this line differently, and Java properties are not supported; for a .env file, pass --format dotenv"
        );
    }
    Ok(())
}

/// Returns true for `export name=…` and `UPPERCASE_NAME=…`, which the other formats don't use.
fn is_usual_dotenv(line: &str) -> bool {
    let is_name_char = |char| matches!(char, 'A'..='Z' | '0'..='9' | '_');
    let is_uppercase = line.starts_with(|first: char| !first.is_ascii_digit())
        && line.trim_start_matches(is_name_char).starts_with('=');
    is_uppercase || line.starts_with("export ")
}

/// Returns the lines that aren't blank or comments, with their numbers.
fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().flat_map(|line| line.split('\r')).map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_telling_name_decides() {
        for (name, format) in [
            ("x.YAML", Some(Format::Yaml)),
            ("dir.toml/x.json", Some(Format::Json)),
            ("settings.toml", Some(Format::Toml)),
            ("settings.toml.example", Some(Format::Toml)),
            (".env", Some(Format::Dotenv)),
            (".env.local", Some(Format::Dotenv)),
            (".env.yaml", Some(Format::Yaml)),
            ("support.md", Some(Format::Text)),
            ("settings.txt", None),
            ("toml", None),
            ("-", None),
        ] {
            assert_eq!(by_name(Path::new(name)).unwrap(), format, "{name}");
        }
        let error = by_name(Path::new("application.properties")).unwrap_err().to_string();
        assert!(error.starts_with("Java properties files are not supported"), "{error}");
    }

    #[test]
    fn contents_decide_if_they_have_one_meaning() {
        for (text, format) in [
            ("a: 1", Format::Yaml),
            ("a: b=c", Format::Yaml),
            (" \n{\"a\":1}", Format::Json),
            ("[1]", Format::Json),
            ("# x\nexport a=1", Format::Dotenv),
            ("PORT=80\nDIR=C:\\ # why", Format::Dotenv),
            ("model=gpt\ntemperature=0.2", Format::Dotenv),
            ("model = \"gpt\" # why", Format::Dotenv),
            ("limit='5' # llm-config: json", Format::Dotenv),
        ] {
            assert_eq!(by_contents(text).unwrap(), format, "{text:?}");
        }
    }

    #[test]
    fn rejects_contents_that_another_format_reads_differently() {
        for (text, cause) in [
            ("stream = false\ntemperature = 0.2\nstop = [\"END\"]", "pass --format toml or"),
            ("PORT = 80", "pass --format toml or"),
            ("limit = inf", "pass --format toml or"),
            ("0=0", "pass --format toml or"),
            ("stream=false", "pass --format toml or"),
            ("model.name = 'gpt'", "pass --format toml or"),
            ("name = \"caf\\u00e9\"", "pass --format toml or"),
            ("A=1\n[server]\nB=2", "pass --format toml or"),
            ("# x\n[server]\nport = 80", "this looks like TOML"),
            ("\"a b\" = \"c: d\"", "this looks like TOML"),
            ("a=b\nurl=https\\://llm.example/v1", "line 2: Java properties"),
            ("system=Ask in #help first", "line 1: Java properties"),
        ] {
            let error = by_contents(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }
}
