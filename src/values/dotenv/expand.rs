//! Expands references to the variables that a `.env` file has already defined. The process
//! environment is never used, so that a file gives the same result on every machine.

use std::collections::HashMap;

use crate::credentials::{Kind, classify};

/// The total size of the inserted text. A few lines that each double a value could exhaust memory.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Definitions {
    values: HashMap<String, (String, Kind)>,
    expanded_bytes: usize,
}

struct Reference<'t> {
    name: &'t str,
    default: Option<&'t str>,
    /// The length of the text after the `$`.
    length: usize,
}

impl Definitions {
    /// Defines a variable, and returns its value. `dollars` are the offsets in `text` that can start a
    /// reference. Errors never quote the text, because a `$` can be part of a password.
    pub(super) fn add(
        &mut self,
        name: &str,
        text: &str,
        dollars: &[usize],
    ) -> Result<String, &'static str> {
        let mut value = String::new();
        let mut copied = 0;
        let mut includes_credential = false;
        for &offset in dollars {
            let Some(reference) = reference(&text[offset + 1..])? else { continue };
            let default = reference.default.map(|text| (text, classify(reference.name, text)));
            let (replacement, kind) = match (self.values.get(reference.name), default) {
                (Some((defined, _)), Some(default)) if defined.is_empty() => default,
                (Some((defined, kind)), _) => (defined.as_str(), *kind),
                (None, Some(default)) => default,
                (None, None) => {
                    return Err(
                        "references a variable that no earlier line defines; to keep a `$`, use single quotes",
                    );
                }
            };
            self.expanded_bytes += replacement.len();
            if self.expanded_bytes > EXPANDED_BYTES_MAX {
                return Err("the expanded values are too large");
            }
            includes_credential |= kind == Kind::Credential;
            value.push_str(&text[copied..offset]);
            value.push_str(replacement);
            copied = offset + 1 + reference.length;
        }
        value.push_str(&text[copied..]);
        let kind = classify(name, &value);
        if includes_credential && kind != Kind::Credential {
            return Err(
                "copies a credential into a value that wouldn't be recognized as one; store that value as a secret separately",
            );
        }
        self.values.insert(name.to_owned(), (value.clone(), kind));
        Ok(value)
    }
}

/// Parses the text after a `$`. Returns `None` if the `$` is literal, as in `$5`.
fn reference(text: &str) -> Result<Option<Reference<'_>>, &'static str> {
    const UNSUPPORTED: &str = "only $NAME, ${NAME} and ${NAME:-DEFAULT} can be expanded";
    let is_name_char = |char: char| char.is_ascii_alphanumeric() || char == '_';
    if let Some(braced) = text.strip_prefix('{') {
        let (inner, _) = braced.split_once('}').ok_or(UNSUPPORTED)?;
        let (name, default) = match inner.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (inner, None),
        };
        if inner.contains('$') || !name.chars().all(is_name_char) {
            return Err(UNSUPPORTED);
        }
        return Ok(Some(Reference { name, default, length: inner.len() + 2 }));
    }
    let length = text.find(|char| !is_name_char(char)).unwrap_or(text.len());
    if length == 0 || text.starts_with(|char: char| char.is_ascii_digit()) {
        return Ok(None);
    }
    Ok(Some(Reference { name: &text[..length], default: None, length }))
}

#[cfg(test)]
mod tests {
    use crate::dotenv::parse_expanded;

    fn expand(lines: &str) -> Result<String, String> {
        let file = format!("HOST=dé\r\nBLANK=\r\nPASSWORD=hunter\r\nV={lines}");
        Ok(parse_expanded(&file)?.pop().unwrap().value)
    }

    #[test]
    fn expands_earlier_lines_unless_quoted_or_escaped() {
        for (text, expected) in [
            (" é$HOST/${HOST}x # $NONE", "édé/déx"),
            (r#""\n${HOST} \$HOST""#, "\ndé $HOST"),
            ("'${HOST}'\nW=$V", "${HOST}"),
            ("${HOST:-a}${BLANK:-b}${NONE:-c}$BLANK", "débc"),
            ("$5 or 5$", "$5 or 5$"),
            ("pg://me:${PASSWORD}@db", "pg://me:hunter@db"),
        ] {
            assert_eq!(expand(text).unwrap(), expected);
        }
    }

    #[test]
    fn reports_the_cause_without_the_value() {
        for (text, cause) in [
            ("pa$hunter", "line 4: references a variable"),
            ("$V", "line 4: references a variable"),
            ("${hunter", "line 4: only"),
            ("${HOST:?hunter}", "line 4: only"),
            ("${NONE:-$HOST}", "line 4: only"),
            ("--login $PASSWORD", "line 4: copies a credential"),
            (&format!("x{}", "\nV=$V$V".repeat(60)), "too large"),
        ] {
            let error = expand(text).unwrap_err();
            assert!(error.contains(cause) && !error.contains("hunter"), "{error}");
        }
    }
}
