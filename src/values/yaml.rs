//! A YAML writer that preserves number literals. Its output parses the same way in YAML 1.1 and
//! 1.2.

use std::borrow::Cow;

use serde::Serialize;

use crate::json::{RawValue, Tree, quoted};

/// Keys longer than this need YAML's explicit `? key` syntax.
const KEY_CHARS_MAX: usize = 1000;

/// Serializes `data` as YAML. It is converted to JSON text first to preserve number literals.
pub fn of<T: Serialize>(data: &T) -> serde_json::Result<String> {
    crate::json::to_raw_value(data).map(|value| write(&value))
}

/// Formats a value as a YAML document with a trailing newline.
pub fn write(value: &RawValue) -> String {
    let Some(tree) = Tree::of(value) else {
        // The value is nested too deeply. Fall back to JSON, which is also valid YAML.
        return format!("{}\n", value.get());
    };
    document(&tree)
}

pub fn document(tree: &Tree) -> String {
    render(tree, is_literal)
}

/// Formats a value for display. Multiline strings always use block style, even if they wouldn't
/// round-trip. Like [`Tree::pretty`], it falls back to JSON on one line.
pub fn shown(tree: &Tree) -> String {
    if !tree.is_indentable() {
        return tree.compact() + "\n";
    }
    render(tree, |text| text.contains('\n'))
}

fn render(tree: &Tree, use_block_style: fn(&str) -> bool) -> String {
    let mut out = String::new();
    block(&mut out, tree, 0, false, use_block_style);
    out.push('\n');
    out.trim_start_matches(['\n', ' ']).to_owned()
}

/// Normalizes a number for YAML 1.1 parsers such as PyYAML, which treat scientific notation as a
/// string unless it has a decimal point and a signed exponent. Other literals are returned
/// unchanged.
pub fn number(text: &str) -> Cow<'_, str> {
    match text.split_once(['e', 'E']) {
        // The guard excludes `true` and `false`, which also contain an `e`.
        Some((mantissa, exponent)) if mantissa.ends_with(|char: char| char.is_ascii_digit()) => {
            let point = if mantissa.contains('.') { "" } else { ".0" };
            let letter = if text.contains('E') { 'E' } else { 'e' };
            let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
            format!("{mantissa}{point}{letter}{sign}{exponent}").into()
        }
        _ => text.into(),
    }
}

/// Writes the value that follows a key or a dash, including the leading space or newline.
fn block(
    out: &mut String,
    tree: &Tree,
    depth: usize,
    is_after_dash: bool,
    use_block_style: fn(&str) -> bool,
) {
    let indent = "  ".repeat(depth);
    match tree {
        Tree::Object(members) if !members.is_empty() => {
            for (index, (name, value)) in members.iter().enumerate() {
                start_line(out, &indent, is_after_dash && index == 0);
                if name.chars().count() > KEY_CHARS_MAX {
                    out.push_str(&format!("? {}\n{indent}:", escaped(name)));
                } else {
                    out.push_str(&format!("{}:", scalar(name)));
                }
                block(out, value, depth + 1, false, use_block_style);
            }
        }
        Tree::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                start_line(out, &indent, is_after_dash && index == 0);
                out.push('-');
                block(out, item, depth + 1, true, use_block_style);
            }
        }
        Tree::Object(_) => out.push_str(" {}"),
        Tree::Array(_) => out.push_str(" []"),
        Tree::Plain(text) => out.push_str(&format!(" {}", number(text))),
        Tree::String(text) if use_block_style(text) => {
            let (mark, body) =
                text.strip_suffix('\n').map_or(("|-", text.as_str()), |body| ("|", body));
            // Block scalars must be indented even at the top level.
            let indent = if depth == 0 { "  " } else { &indent };
            out.push_str(&format!(" {mark}"));
            for line in body.split('\n') {
                out.push('\n');
                if !line.is_empty() {
                    out.push_str(indent);
                    out.push_str(line);
                }
            }
        }
        Tree::String(text) => out.push_str(&format!(" {}", scalar(text))),
    }
}

/// Starts a field or an item. The first one in a list item shares the line of that item's dash.
fn start_line(out: &mut String, indent: &str, shares_line: bool) {
    if shares_line {
        out.push(' ');
    } else {
        out.push('\n');
        out.push_str(indent);
    }
}

/// Returns true if `text` round-trips as a literal block scalar.
fn is_literal(text: &str) -> bool {
    let body = text.strip_suffix('\n').unwrap_or(text);
    text.contains('\n')
        && !body.is_empty()
        && !body.starts_with([' ', '\n', '\t'])
        && !body.ends_with(['\n', ' ', '\t'])
        && text.chars().all(|char| char == '\n' || is_printable(char))
}

/// Formats a string, quoting it unless it is safe as a plain scalar.
fn scalar(text: &str) -> String {
    let starts_with_letter = text.chars().next().is_some_and(|char| char.is_ascii_alphabetic());
    let plain = |char: char| char.is_ascii_alphanumeric() || "_-./".contains(char);
    let is_not_keyword = !matches!(
        text.to_ascii_lowercase().as_str(),
        "true" | "false" | "null" | "yes" | "no" | "on" | "off" | "y" | "n"
    );
    if starts_with_letter && is_not_keyword && text.chars().all(plain) {
        text.to_owned()
    } else {
        escaped(text)
    }
}

/// Formats a string as a double-quoted scalar.
fn escaped(text: &str) -> String {
    let mut out = String::new();
    for char in quoted(text).chars() {
        if is_printable(char) {
            out.push(char);
        } else {
            out.push_str(&format!("\\U{:08x}", u32::from(char)));
        }
    }
    out
}

fn is_printable(char: char) -> bool {
    !char.is_control()
        && !matches!(char, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_valid_in_yaml_1_1() {
        let written = |json: &str| write(&serde_json::from_str::<Box<RawValue>>(json).unwrap());
        assert_eq!(
            written("[3e-07, 1E5, 1.5e6, -2e+3, 0.5E-7, 1.10, true, false, \"1e5\"]"),
            "- 3.0e-07\n- 1.0E+5\n- 1.5e+6\n- -2.0e+3\n- 0.5E-7\n- 1.10\n- true\n- false\n- \"1e5\"\n"
        );
    }
}
