//! Reads and writes `.env` files.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context as _, anyhow, bail, ensure};
use llm_config_values::dotenv::{
    Ambiguity, BACKTICK, DOLLAR, EMPTY, ESCAPE_COMMENT, Escape, JSON_COMMENT, Variable, parse,
    parse_expanded,
};
use llm_config_values::json::{self, RawValue, Tree};

use crate::size::{self, Layout};
use crate::variables::is_restricted;
use crate::warnings::Warnings;

const NOT_EXPANDED: &str =
    "variables are not expanded without `import --expand`; to keep a `$`, use single quotes";

pub(crate) fn read(text: &str, warnings: &mut Warnings) -> anyhow::Result<Tree> {
    to_object(parse(text), warnings)
}

pub(crate) fn read_expanded(text: &str, warnings: &mut Warnings) -> anyhow::Result<Tree> {
    to_object(parse_expanded(text), warnings)
}

fn to_object(
    parsed: Result<Vec<Variable>, String>,
    warnings: &mut Warnings,
) -> anyhow::Result<Tree> {
    let variables = parsed.map_err(|problem| anyhow!(problem))?;
    let mut lines = HashMap::new();
    let mut members = Vec::new();
    for Variable { line, name, value, is_json, ambiguity } in variables {
        if let Some(first) = lines.insert(name.clone(), line) {
            bail!("lines {first} and {line}: duplicate key {name:?}");
        }
        match ambiguity {
            Some(Ambiguity::Variable) => warnings.add_ambiguous(&name, line, NOT_EXPANDED),
            Some(other) => warnings.add_ambiguous(&name, line, other.message()),
            None => {}
        }
        let value = if is_json {
            parse_json(&value).with_context(|| format!("line {line}"))?
        } else {
            Tree::String(value)
        };
        members.push((name, value));
    }
    Ok(Tree::Object(members))
}

fn parse_json(text: &str) -> anyhow::Result<Tree> {
    size::check_json(text, Layout::Value)?;
    Tree::parse(text).with_context(|| {
        format!("invalid JSON; remove `{JSON_COMMENT}` to import the value as a string")
    })
}

pub fn is_variable_name(key: &str) -> bool {
    !key.starts_with(|char: char| char.is_ascii_digit())
        && key.chars().all(|char| char.is_ascii_alphanumeric() || char == '_')
}

fn check_name(key: &str, allowed: &[String]) -> anyhow::Result<()> {
    ensure!(
        is_variable_name(key),
        "{key:?} is not a valid variable name; use letters, digits and `_` without a leading \
         digit, or move the entry to another namespace"
    );
    ensure!(
        !is_restricted(key, allowed),
        "{key:?} can load code or choose proxies and CAs; pass --allow {key} to export it"
    );
    Ok(())
}

/// Writes assignments for tools that take the rest of the line literally. Fails on a restricted
/// variable that is not in `allowed`.
pub fn write_unquoted(
    entries: &BTreeMap<String, Box<RawValue>>,
    allowed: &[String],
) -> anyhow::Result<String> {
    let mut lines = String::new();
    for (key, value) in entries {
        check_name(key, allowed)?;
        let text = serde_json::from_str(value.get()).unwrap_or_else(|_| json::compact(value));
        ensure!(
            !text.contains(['\n', '\r', '\0']),
            "the value of {key:?} contains a line break or NUL, which this format cannot represent; \
             use `llm-config run` instead"
        );
        lines.push_str(&format!("{key}={text}\n"));
    }
    Ok(lines)
}

/// Writes one assignment per entry. Keys are never renamed, so that an import restores them.
/// Fails on a restricted variable that is not in `allowed`.
pub fn write(
    entries: &BTreeMap<String, Box<RawValue>>,
    allowed: &[String],
) -> anyhow::Result<String> {
    let (mut assignments, mut escapes) = (String::new(), BTreeSet::new());
    for (key, value) in entries {
        check_name(key, allowed)?;
        let (text, comment) = match serde_json::from_str::<String>(value.get()) {
            Ok(text) => (text, String::new()),
            Err(_) => (json::compact(value), format!(" {JSON_COMMENT}")),
        };
        ensure!(
            !text.contains(['\r', '\0']),
            "the value of {key:?} contains a carriage return or NUL, which dotenv cannot \
             represent; remove the character, or export JSON or YAML"
        );
        assignments.push_str(&format!("{key}={}{comment}\n", quote(&text, &mut escapes)));
    }
    let mut definitions = String::new();
    for (name, text) in escapes {
        ensure!(!entries.contains_key(name), "{name:?} is reserved for quoting; rename the entry");
        definitions.push_str(&format!("{name}='{text}' {ESCAPE_COMMENT}\n"));
    }
    Ok(definitions + &assignments)
}

/// Quotes a value, and adds the variables that the result references to `escapes`.
fn quote(text: &str, escapes: &mut BTreeSet<Escape>) -> String {
    // python-dotenv interprets `\\` and `${` even inside single quotes.
    if !["'", r"\\", "${"].iter().any(|special| text.contains(special)) && !text.ends_with('\\') {
        return format!("'{text}'");
    }
    let mut reference = |escape: Escape| {
        escapes.insert(escape);
        format!("${{{}}}", escape.0)
    };
    let mut quoted = String::new();
    for char in text.chars() {
        match char {
            '$' => quoted.push_str(&reference(DOLLAR)),
            '`' => quoted.push_str(&reference(BACKTICK)),
            '"' | '\\' => quoted.extend(['\\', char]),
            _ => quoted.push(char),
        }
    }
    if text.ends_with('\\') {
        quoted.push_str(&reference(EMPTY));
    }
    format!("\"{quoted}\"")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::{Value, json};

    use super::*;

    fn export(entries: &Value) -> anyhow::Result<String> {
        write(&serde_json::from_str(&entries.to_string()).unwrap(), &[])
    }

    fn import(text: &str) -> Value {
        serde_json::from_str(&read(text, &mut Warnings::default()).unwrap().compact()).unwrap()
    }

    #[test]
    fn strings_survive_import_and_sh() {
        let parts = ["", "'", "\"", "\\", "$", "${_DOLLAR}", "$(echo)", "`", "\n", " #", "n", "é"];
        let texts = parts.map(|a| parts.map(|b| parts.map(|c| format!("{a}{b}{c}"))));
        let texts = texts.as_flattened().as_flattened();
        let entries: Value =
            texts.iter().enumerate().map(|(n, text)| (format!("V{n}"), text.as_str())).collect();
        let mut script = export(&entries).unwrap();
        assert_eq!(import(&script), entries);
        script.push_str(r"printf '%s\0'");
        script.extend((0..texts.len()).map(|n| format!(" \"$V{n}\"")));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), texts.join("\0") + "\0");
    }

    #[test]
    fn keeps_types_and_uses_portable_quoting() {
        let entries = json!({"a": 0.2, "b": "0.2", "c": ["it's"], "d": "${HOME}", "e": "C:\\"});
        let expected = r#"_DOLLAR='$' # llm-config: escape
_EMPTY='' # llm-config: escape
a='0.2' # llm-config: json
b='0.2'
c="[\"it's\"]" # llm-config: json
d="${_DOLLAR}{HOME}"
e="C:\\${_EMPTY}"
"#;
        assert_eq!(export(&entries).unwrap(), expected);
        assert_eq!(import(expected), entries);
        let unmarked = import("_DOLLAR='$'\na=\"${_DOLLAR}\"");
        assert_eq!(unmarked, json!({"_DOLLAR": "$", "a": "${_DOLLAR}"}));
    }

    #[test]
    fn exports_restricted_variable_only_if_allowed() {
        for writer in [write, write_unquoted] {
            for name in ["OPTIND", "RANDOM", "BASH_ENV", "PS1", "NODE_OPTIONS", "https_proxy"] {
                let entries = json!({name: "stored", "NODE_ENV": "test"}).to_string();
                let entries = serde_json::from_str(&entries).unwrap();
                let error = writer(&entries, &["PATH".to_owned()]).unwrap_err().to_string();
                assert!(error.contains(&format!("--allow {name}")), "{error}");
                assert!(!error.contains("stored"), "{error}");
                assert!(writer(&entries, &[name.to_owned()]).unwrap().contains("stored"));
            }
        }
    }

    #[test]
    fn reports_key_that_cannot_be_exported() {
        for (key, value) in
            [("a-b", ""), ("1a", ""), ("é", ""), ("a", "\r\n"), ("a", "\0"), ("_DOLLAR", "${x}")]
        {
            let error = export(&json!({key: value})).unwrap_err().to_string();
            assert!(error.contains(&format!("{key:?}")), "{error}");
        }
    }
}
