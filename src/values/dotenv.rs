//! Parses `.env` files. Values are strings, except on the lines that an export marks with a comment.
//! Variables are only expanded on request.

mod expand;

use std::collections::BTreeSet;

use expand::Definitions;

pub const TOML_UNSUPPORTED: &str =
    "TOML is not supported; supported formats: json, yaml, dotenv, litellm, langfuse";

/// Marks a value that isn't a string, so that an import restores its type.
pub const JSON_COMMENT: &str = "# llm-config: json";
/// Marks the definition of one of the `ESCAPES`, which is not an entry.
pub const ESCAPE_COMMENT: &str = "# llm-config: escape";
/// Variables that represent a character inside double quotes. sh, python-dotenv and Docker Compose
/// have no common escape sequence for these characters, but they all expand `${NAME}` exactly once.
/// The empty variable follows a trailing backslash, which python-dotenv would otherwise read as an
/// escape for the closing quote.
const ESCAPES: [Escape; 3] = [DOLLAR, BACKTICK, EMPTY];
pub const DOLLAR: Escape = ("_DOLLAR", "$");
pub const BACKTICK: Escape = ("_BACKTICK", "`");
pub const EMPTY: Escape = ("_EMPTY", "");

/// A variable's name and value.
pub type Escape = (&'static str, &'static str);

pub struct Variable {
    pub line: u64,
    pub name: String,
    pub value: String,
    /// Whether an export marked the value as JSON.
    pub is_json: bool,
    /// Whether a shell would have expanded a `$` in the value.
    pub has_reference: bool,
}

/// Splits a `NAME=VALUE` line into the name and the unparsed value.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let line = line.trim_start();
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let name = name.trim();
    let is_name_char = |char: char| char.is_ascii_alphanumeric() || "_.-".contains(char);
    (!name.is_empty() && name.chars().all(is_name_char)).then_some((name, value))
}

/// Returns true if `line` is a TOML table header such as `[section]`.
fn is_toml_section(line: &str) -> bool {
    let header = line.split('#').next().unwrap_or_default().trim();
    header.starts_with('[') && header.ends_with(']')
}

/// Returns true if the first line that isn't blank or a comment is an assignment.
#[must_use]
pub fn is_dotenv(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    first.and_then(assignment).is_some()
}

/// # Errors
/// Reports the line of a syntax error, without its contents.
pub fn parse(text: &str) -> Result<Vec<Variable>, String> {
    parse_with(text, None)
}

/// Like [`parse`], but replaces `$NAME`, `${NAME}` and `${NAME:-DEFAULT}` with the value from an earlier line.
///
/// # Errors
/// Also reports the line of a reference that can't be expanded.
pub fn parse_expanded(text: &str) -> Result<Vec<Variable>, String> {
    parse_with(text, Some(Definitions::default()))
}

fn parse_with(text: &str, mut definitions: Option<Definitions>) -> Result<Vec<Variable>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut members, mut escapes) = (Vec::new(), BTreeSet::new());
    let (mut rest, mut line) = (text.as_str(), 1);
    while !rest.is_empty() {
        let (first, mut after) = rest.split_once('\n').unwrap_or((rest, ""));
        if !matches!(first.trim_start().chars().next(), None | Some('#')) {
            if is_toml_section(first) {
                return Err(format!("line {line}: {TOML_UNSUPPORTED}"));
            }
            let (name, plain) =
                assignment(first).ok_or_else(|| format!("line {line}: expected NAME=VALUE"))?;
            // A quoted value can span multiple lines.
            let remainder =
                rest.split_at(first.len() - plain.len()).1.trim_start_matches([' ', '\t']);
            let mut dollars = Vec::new();
            let literal = match remainder.chars().next() {
                Some('\'') => Some(remainder[1..].split_once('\'').map(|(v, b)| (v.to_owned(), b))),
                Some('"') => Some(unescape(&remainder[1..], &escapes, &mut dollars)),
                _ => None,
            };
            let (mut value, comment) = match literal {
                Some(literal) => {
                    let (value, remainder) =
                        literal.ok_or_else(|| format!("line {line}: unterminated quote"))?;
                    let (tail, next) = remainder.split_once('\n').unwrap_or((remainder, ""));
                    after = next;
                    if !matches!(tail.trim_start().chars().next(), None | Some('#')) {
                        return Err(format!(
                            "line {line}: unexpected text after the closing quote"
                        ));
                    }
                    (value, tail.trim())
                }
                None => {
                    let comment = plain.find(" #").or_else(|| plain.find("\t#"));
                    let (value, comment) = plain.split_at(comment.unwrap_or(plain.len()));
                    dollars.extend(value.trim().match_indices('$').map(|(offset, _)| offset));
                    (value.trim().to_owned(), comment.trim())
                }
            };
            let mut has_reference =
                value.contains('$') && !remainder.starts_with('\'') && !escapes.contains(&DOLLAR);
            if let Some(definitions) = &mut definitions {
                value = definitions
                    .add(name, &value, &dollars)
                    .map_err(|problem| format!("line {line}: {problem}"))?;
                has_reference = false;
            }
            match ESCAPES.into_iter().find(|escape| escape.0 == name) {
                Some(escape) if comment == ESCAPE_COMMENT => escapes.extend([escape]),
                _ => {
                    let (name, is_json) = (name.to_owned(), comment == JSON_COMMENT);
                    members.push(Variable { line, name, value, is_json, has_reference });
                }
            }
        }
        let read = rest.split_at(rest.len() - after.len()).0;
        line += read.matches('\n').count() as u64;
        rest = after;
    }
    if members.is_empty() {
        return Err("no NAME=VALUE lines found".into());
    }
    Ok(members)
}

/// Unescapes a double-quoted string and returns it with the input after the closing quote. Adds the
/// offset of each `$` that wasn't escaped to `dollars`.
fn unescape<'t>(
    text: &'t str,
    escapes: &BTreeSet<Escape>,
    dollars: &mut Vec<usize>,
) -> Option<(String, &'t str)> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                char @ ('"' | '\\' | '$' | '\'') => value.push(char),
                char => value.extend(['\\', char]),
            },
            '$' => {
                let rest = chars.as_str();
                let expansion = escapes.iter().find_map(|&(name, text)| {
                    Some((text, rest.strip_prefix('{')?.strip_prefix(name)?.strip_prefix('}')?))
                });
                if expansion.is_none() {
                    dollars.push(value.len());
                }
                let (text, rest) = expansion.unwrap_or(("$", rest));
                value.push_str(text);
                chars = rest.chars();
            }
            char => value.push(char),
        }
    }
}
