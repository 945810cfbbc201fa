//! Parses `.env` files. Values are strings, except on the lines that an export marks with a comment.
//! Variables are only expanded on request.
//!
//! The format has no specification. Where python-dotenv, Node's dotenv and Docker Compose read a
//! line differently, the variable has an [`Ambiguity`].

mod expand;

use std::collections::BTreeSet;

use expand::Definitions;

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

const VARIABLES_MAX: usize = 100_000;

/// A variable's name and value.
pub type Escape = (&'static str, &'static str);

pub struct Variable {
    pub line: u64,
    pub name: String,
    pub value: String,
    /// Whether an export marked the value as JSON.
    pub is_json: bool,
    pub ambiguity: Option<Ambiguity>,
}

/// Syntax that `.env` parsers disagree about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ambiguity {
    /// A `$` that some parsers expand, in a file that is read without expansion.
    Variable,
    /// An unquoted `\$`. It is an escape if variables are expanded, as in a shell.
    EscapedDollar,
    /// `$$`, which is kept. Compose reads it as `$`.
    DoubleDollar,
    /// A leading backtick, which is read as a quote, as in Node's dotenv.
    Backtick,
    /// A `#` without a space before it, which is kept. Node's dotenv starts a comment there.
    Hash,
    /// `\\` in single quotes, which is kept. python-dotenv reads it as one backslash.
    QuotedBackslashes,
}

impl Ambiguity {
    /// Describes the problem and its fix, without the value.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::Variable => "variables are not expanded; to keep a `$`, use single quotes",
            Self::EscapedDollar => {
                "only some .env parsers read `\\$` as `$`; put the exact value in single quotes"
            }
            Self::DoubleDollar => {
                "only some .env parsers read `$$` as `$`; put the exact value in single quotes"
            }
            Self::Backtick => {
                "only some .env parsers read a backtick as a quote; use single or double quotes"
            }
            Self::QuotedBackslashes => {
                "only some .env parsers read `\\\\` in single quotes as one backslash; use double quotes, and write each backslash as `\\\\`"
            }
            Self::Hash => {
                "only some .env parsers start a comment at a `#` without a space before it; quote the value, or add the space"
            }
        }
    }
}

/// Splits a `NAME=VALUE` line into the name and the unparsed value.
///
/// # Errors
/// Describes why the line isn't an assignment, without quoting it.
pub fn assignment(line: &str) -> Result<(&str, &str), &'static str> {
    let line = line.trim_start();
    if line.starts_with('[') {
        return Err("expected NAME=VALUE, without sections");
    }
    let without_export = line.strip_prefix("export ").unwrap_or(line);
    let (name, value) = without_export.split_once('=').ok_or("expected NAME=VALUE")?;
    let name = name.trim();
    match name.chars().find(|char| !char.is_ascii_alphanumeric() && !"_.-".contains(*char)) {
        None if name.is_empty() => Err("expected NAME=VALUE"),
        None => Ok((name, value)),
        Some(':') => Err("a name can't contain `:`; use letters, digits, `_`, `.` and `-`"),
        Some(_) => Err("expected NAME=VALUE, with only letters, digits, `_`, `.` and `-` in NAME"),
    }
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

fn parse_with(text: &str, definitions: Option<Definitions>) -> Result<Vec<Variable>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut parser = Parser { definitions, escapes: BTreeSet::new(), variables: Vec::new() };
    let mut rest = text.as_str();
    let mut line = 1;
    while !rest.is_empty() {
        let after = parser.read(rest, line).map_err(|problem| format!("line {line}: {problem}"))?;
        if parser.variables.len() > VARIABLES_MAX {
            return Err(format!("the file exceeds the limit of {VARIABLES_MAX} variables"));
        }
        line += rest[..rest.len() - after.len()].matches('\n').count() as u64;
        rest = after;
    }
    if parser.variables.is_empty() {
        return Err("no NAME=VALUE lines found".into());
    }
    Ok(parser.variables)
}

struct Parser {
    /// The earlier variables, if references are expanded.
    definitions: Option<Definitions>,
    /// The escapes that the file has defined so far.
    escapes: BTreeSet<Escape>,
    variables: Vec<Variable>,
}

/// A value without its quotes and escapes.
#[derive(Default)]
struct Value {
    text: String,
    /// The offset of each `$` that can start a reference.
    dollars: Vec<usize>,
    ambiguity: Option<Ambiguity>,
}

impl Parser {
    /// Reads the comment or assignment at the start of `text`, and returns the following lines.
    fn read<'t>(&mut self, text: &'t str, line: u64) -> Result<&'t str, &'static str> {
        let (first, after) = split_line(text);
        if is_blank_or_comment(first) {
            return Ok(after);
        }
        let (name, unparsed) = assignment(first)?;
        // A quoted value can span multiple lines.
        let (mut value, rest) = self.value(&text[first.len() - unparsed.len()..])?;
        let (comment, after) = split_line(rest);
        if !is_blank_or_comment(comment) {
            return Err("unexpected text after the closing quote");
        }
        if let Some(definitions) = &mut self.definitions {
            value.text = definitions.add(name, &value.text, &value.dollars)?;
        } else if !value.dollars.is_empty() {
            value.ambiguity = Some(Ambiguity::Variable);
        }
        match ESCAPES.into_iter().find(|escape| escape.0 == name) {
            Some(escape) if comment.trim() == ESCAPE_COMMENT => self.escapes.extend([escape]),
            _ => self.variables.push(Variable {
                line,
                name: name.to_owned(),
                value: value.text,
                is_json: comment.trim() == JSON_COMMENT,
                ambiguity: value.ambiguity,
            }),
        }
        Ok(after)
    }

    /// Reads the value at the start of `text`, and returns it with the text that follows.
    fn value<'t>(&self, text: &'t str) -> Result<(Value, &'t str), &'static str> {
        const UNTERMINATED: &str = "unterminated quote";
        let literal =
            |text: &str, ambiguity| Value { text: text.to_owned(), dollars: Vec::new(), ambiguity };
        let trimmed = text.trim_start_matches([' ', '\t']);
        if let Some(quoted) = trimmed.strip_prefix('\'') {
            let (inner, rest) = quoted.split_once('\'').ok_or(UNTERMINATED)?;
            let ambiguity = inner.contains(r"\\").then_some(Ambiguity::QuotedBackslashes);
            return Ok((literal(inner, ambiguity), rest));
        }
        if let Some(quoted) = trimmed.strip_prefix('"') {
            return self.double_quoted(quoted).ok_or(UNTERMINATED);
        }
        if let Some(quoted) = trimmed.strip_prefix('`')
            && let Some((inner, rest)) = quoted.split_once('`')
            && is_blank_or_comment(split_line(rest).0)
        {
            return Ok((literal(inner, Some(Ambiguity::Backtick)), rest));
        }
        let (line, _) = split_line(text);
        let mut hashes = line.match_indices('#').map(|(offset, _)| offset);
        let comment_start = hashes.find(|offset| line[..*offset].ends_with([' ', '\t']));
        let (unquoted, rest) = text.split_at(comment_start.unwrap_or(line.len()));
        Ok((self.unquoted(unquoted.trim()), rest))
    }

    fn unquoted(&self, text: &str) -> Value {
        let mut value = Value::default();
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            let rest = chars.as_str();
            match char {
                '\\' if rest.starts_with('$') => {
                    value.text.push_str(if self.definitions.is_some() { "$" } else { "\\$" });
                    value.ambiguity = Some(Ambiguity::EscapedDollar);
                    chars.next();
                }
                '$' => chars = value.push_dollar(rest).chars(),
                '#' => {
                    value.text.push('#');
                    value.ambiguity = Some(Ambiguity::Hash);
                }
                char => value.text.push(char),
            }
        }
        value
    }

    /// Unescapes a double-quoted string, and returns it with the text after the closing quote.
    fn double_quoted<'t>(&self, text: &'t str) -> Option<(Value, &'t str)> {
        let mut value = Value::default();
        let mut chars = text.chars();
        loop {
            match chars.next()? {
                '"' => return Some((value, chars.as_str())),
                '\\' => match chars.next()? {
                    'n' => value.text.push('\n'),
                    'r' => value.text.push('\r'),
                    't' => value.text.push('\t'),
                    char @ ('"' | '\\' | '$' | '\'') => value.text.push(char),
                    char => value.text.extend(['\\', char]),
                },
                '$' => {
                    let rest = chars.as_str();
                    let escape = self.escapes.iter().find_map(|&(name, text)| {
                        Some((text, rest.strip_prefix('{')?.strip_prefix(name)?.strip_prefix('}')?))
                    });
                    if let Some((text, rest)) = escape {
                        value.text.push_str(text);
                        chars = rest.chars();
                    } else {
                        chars = value.push_dollar(rest).chars();
                    }
                }
                char => value.text.push(char),
            }
        }
    }
}

impl Value {
    /// Adds an unescaped `$` that is followed by `rest`, and returns the text to continue with.
    fn push_dollar<'t>(&mut self, rest: &'t str) -> &'t str {
        if let Some(rest) = rest.strip_prefix('$') {
            self.text.push_str("$$");
            self.ambiguity = Some(Ambiguity::DoubleDollar);
            return rest;
        }
        if rest.starts_with(|next: char| next.is_ascii_alphanumeric() || "_{(".contains(next)) {
            self.dollars.push(self.text.len());
        }
        self.text.push('$');
        rest
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank_or_comment(line: &str) -> bool {
    matches!(line.trim_start().chars().next(), None | Some('#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_values_that_parsers_disagree_about() {
        use Ambiguity::{Backtick, DoubleDollar, EscapedDollar, Hash, QuotedBackslashes};
        for (text, literal, expanded, ambiguity) in [
            (r"pa\$USER", r"pa\$USER", "pa$USER", Some(EscapedDollar)),
            ("`it's \"x\" #1` # why", "it's \"x\" #1", "it's \"x\" #1", Some(Backtick)),
            ("pa$$USER", "pa$$USER", "pa$$USER", Some(DoubleDollar)),
            ("\"pa$$\"", "pa$$", "pa$$", Some(DoubleDollar)),
            ("pa#ss # why", "pa#ss", "pa#ss", Some(Hash)),
            ("#ss", "#ss", "#ss", Some(Hash)),
            (r"'a\\b'", r"a\\b", r"a\\b", Some(QuotedBackslashes)),
            (" # why", "", "", None),
            ("a\t# why # not", "a", "a", None),
            ("`a", "`a", "`a", None),
            (r"C:\5$", r"C:\5$", r"C:\5$", None),
            (r#""pa\$USER#""#, "pa$USER#", "pa$USER#", None),
            (r"'`pa\$$USER#'", r"`pa\$$USER#", r"`pa\$$USER#", None),
        ] {
            let file = format!("USER=app\nV={text}\nLAST=1");
            for (parsed, value) in [(parse(&file), literal), (parse_expanded(&file), expanded)] {
                let variables = parsed.unwrap();
                assert_eq!((&*variables[1].value, variables[1].ambiguity), (value, ambiguity));
                assert_eq!(variables[2].line, 3);
            }
        }
    }

    #[test]
    fn a_variable_is_ambiguous_unless_it_is_expanded() {
        let file = "USER=app\nV=pa$USER";
        assert_eq!(parse(file).unwrap()[1].ambiguity, Some(Ambiguity::Variable));
        assert_eq!(parse_expanded(file).unwrap()[1].ambiguity, None);
    }

    #[test]
    fn reports_the_cause_of_an_error() {
        for (text, cause) in [
            ("A=1\nLogging:Level=debug", "line 2: a name can't contain `:`"),
            ("A='1\n2'\n[default]", "line 3: expected NAME=VALUE, without sections"),
            ("A='1' 2", "line 1: unexpected text"),
            (&"A=\n".repeat(VARIABLES_MAX + 1), "the file exceeds the limit of 100000 variables"),
        ] {
            let error = parse(text).err().unwrap();
            assert!(error.starts_with(cause), "{error}");
        }
    }
}
