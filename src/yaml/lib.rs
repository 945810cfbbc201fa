//! Size limits and supported tags for YAML input.
//!
//! Aliases let a small file describe a huge value, and deserializing takes a few hundred bytes per
//! node. [`check`] therefore reads the parser's events first and adds up their sizes. It stores only
//! the size of each anchor, so it never expands an alias. Call it before deserializing any YAML.
//!
//! The deserializer ignores unknown tags, so it would read `!ENV API_KEY` as the string `API_KEY`.
//! [`check`] rejects them.

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use serde_saphyr::Options;
use serde_saphyr::granit_parser::{self, ErrorKind, Event, Parser, ScalarStyle, Tag};

/// The maximum nesting depth. It fits the deepest stored value inside an export or a transaction.
const DEPTH_MAX: usize = 80;
/// The maximum number of nodes that a file contains itself.
pub const NODES_MAX: usize = 2_000_000;
/// The maximum number of nodes that all aliases expand to. The parser keeps a copy of each anchored
/// node, so anchors have the same limits.
const COPIED_NODES_MAX: usize = 1_000_000;
/// The maximum size of the text in those nodes.
const COPIED_BYTES_MAX: usize = 64 << 20;

/// The application tags that an error can quote. Any other might be a password that starts with `!`.
const COMMON_TAGS: &str = "env env_var file getatt include ref reference secret sub vault";

/// The reason why a file is rejected. Messages never include a value, since it may be a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("nesting exceeds the limit of {DEPTH_MAX} levels")]
    Depth,
    #[error("YAML is limited to {NODES_MAX} keys and values; split the file, or use JSON")]
    Length,
    /// A tag outside YAML's core schema, with its name if that is safe to show.
    #[error(
        "unsupported YAML tag{}; remove the line, or write the actual value and quote it if it starts with `!`",
        .0.as_ref().map(|name| format!(" {name}")).unwrap_or_default()
    )]
    Tag(Option<String>),
    #[error("YAML {0} expand to more than the limit of {COPIED_NODES_MAX} values; use fewer {0}")]
    Nodes(&'static str),
    #[error("YAML {kind} expand to more than the limit of {} MiB; use fewer {kind}", COPIED_BYTES_MAX >> 20)]
    Bytes { kind: &'static str },
    /// A value under this top-level key exceeds the [`ValueLimit`].
    #[error("a value is too large")]
    Value { key: String, has_aliases: bool },
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct Rejection {
    pub line: usize,
    pub problem: Problem,
}

/// A size limit for the individual values in a file.
#[derive(Clone, Copy)]
pub struct ValueLimit<'a> {
    /// The maximum size as compact JSON. Sizes are underestimated, so a larger value may pass.
    pub bytes: usize,
    /// Returns the number of collections that enclose each value under a top-level key.
    pub depth: &'a dyn Fn(&str) -> usize,
}

/// Checks `text` against the limits and the supported tags, and returns the options to deserialize it with. Syntax errors
/// are left for the deserializer to report.
pub fn check(text: &str, value_limit: Option<ValueLimit<'_>>) -> Result<Options, Rejection> {
    let text = text.trim_start_matches('\u{feff}');
    let mut counter = Counter { value_limit, ..Counter::default() };
    let options = granit_parser::options! { emit_comments: false };
    for result in Parser::new_from_str_with_options(text, options) {
        match result {
            Ok((event, span)) => {
                if let Some(tag) = event.tag() {
                    let line = span.tag_start().unwrap_or(span.start).line();
                    check_tag(tag).map_err(|problem| Rejection { line, problem })?;
                }
                counter
                    .add(&event)
                    .map_err(|problem| Rejection { line: span.start.line(), problem })?;
            }
            // The scanner reads ahead, so it can reach its own, higher limit first.
            Err(error) if matches!(error.kind(), ErrorKind::RecursionLimitExceeded) => {
                return Err(Rejection { line: error.marker().line(), problem: Problem::Depth });
            }
            Err(_) => break,
        }
    }
    // The default budget is meant for small files.
    Ok(serde_saphyr::options! {
        with_snippet: false,
        emit_comments: false,
        budget: None,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: 2 * COPIED_NODES_MAX },
    })
}

fn check_tag(tag: &Tag) -> Result<(), Problem> {
    let standard_name = tag.suffix_in_namespace("tag:yaml.org,2002:");
    // yq writes merge keys as `!!merge <<`.
    if tag.is_yaml_core_schema() || standard_name.as_deref() == Some("merge") {
        return Ok(());
    }
    let is_common = COMMON_TAGS.split(' ').any(|name| name.eq_ignore_ascii_case(tag.suffix()));
    let is_standard =
        matches!(standard_name.as_deref(), Some("binary" | "omap" | "pairs" | "set" | "timestamp"));
    Err(Problem::Tag((is_common || is_standard).then(|| tag.original())))
}

/// The size of a node with its aliases expanded.
#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    text_bytes: usize,
    /// A lower bound for the size as compact JSON, including one separator.
    json_bytes: usize,
    depth: usize,
    has_aliases: bool,
}

impl Size {
    fn add_copy(&mut self, copy: Self, kind: &'static str) -> Result<(), Problem> {
        self.nodes += copy.nodes;
        self.text_bytes += copy.text_bytes;
        if self.nodes > COPIED_NODES_MAX {
            return Err(Problem::Nodes(kind));
        }
        if self.text_bytes > COPIED_BYTES_MAX {
            return Err(Problem::Bytes { kind });
        }
        Ok(())
    }
}

/// A sequence or mapping that the parser is still reading.
struct Collection {
    size: Size,
    anchor: Option<usize>,
    is_mapping: bool,
    expects_key: bool,
    /// Whether the current key is `<<`. Merged fields can be overridden, or become separate values,
    /// so they don't count toward the [`ValueLimit`].
    is_merging: bool,
}

#[derive(Default)]
struct Counter<'a> {
    value_limit: Option<ValueLimit<'a>>,
    open: Vec<Collection>,
    nodes: usize,
    top_level_key: String,
    anchors: HashMap<usize, Size>,
    anchored: Size,
    aliased: Size,
}

impl Counter<'_> {
    fn add(&mut self, event: &Event<'_>) -> Result<(), Problem> {
        let tag_bytes = event.tag().map_or(0, |tag| tag.handle().len() + tag.suffix().len());
        match event {
            Event::SequenceStart(..) | Event::MappingStart(..) => {
                let is_mapping = matches!(event, Event::MappingStart(..));
                self.open.push(Collection {
                    size: Size {
                        nodes: 1,
                        text_bytes: tag_bytes,
                        json_bytes: 2,
                        depth: 1,
                        has_aliases: false,
                    },
                    anchor: event.anchor_id(),
                    is_mapping,
                    expects_key: is_mapping,
                    is_merging: false,
                });
                if self.open.len() > DEPTH_MAX { Err(Problem::Depth) } else { Ok(()) }
            }
            Event::SequenceEnd | Event::MappingEnd => {
                self.open.pop().map_or(Ok(()), |closed| self.complete(closed.size, closed.anchor))
            }
            Event::Scalar(text, style, ..) => {
                if let [root] = &self.open[..]
                    && root.expects_key
                {
                    self.top_level_key = text.to_string();
                }
                if let Some(parent) = self.open.last_mut().filter(|parent| parent.expects_key) {
                    parent.is_merging = text == "<<";
                }
                // Tagged scalars and numbers such as `0x01` can be shorter in JSON.
                let may_shrink = tag_bytes > 0
                    || *style == ScalarStyle::Plain && !text.starts_with(char::is_alphabetic);
                let json_bytes = 1 + if may_shrink { 1 } else { text.len() };
                let size = Size {
                    nodes: 1,
                    text_bytes: tag_bytes + text.len(),
                    json_bytes,
                    ..Size::default()
                };
                self.complete(size, event.anchor_id())
            }
            Event::Alias(anchor) => {
                // An anchor that is still open has no size. The deserializer rejects the cycle.
                let size = self.anchors.get(anchor).copied().unwrap_or_default();
                self.aliased.add_copy(size, "aliases")?;
                self.complete(Size { has_aliases: true, ..size }, None)
            }
            _ => Ok(()),
        }
    }

    /// Adds a complete node to its parent.
    fn complete(&mut self, size: Size, anchor: Option<usize>) -> Result<(), Problem> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(Problem::Length);
        }
        if self.open.len() + size.depth > DEPTH_MAX {
            return Err(Problem::Depth);
        }
        if let Some(anchor) = anchor {
            self.anchored.add_copy(size, "anchors")?;
            self.anchors.insert(anchor, size);
        }
        self.check_value(size)?;
        if let Some(parent) = self.open.last_mut() {
            parent.size.nodes += size.nodes;
            parent.size.text_bytes += size.text_bytes;
            parent.size.json_bytes += if parent.is_merging { 0 } else { size.json_bytes };
            parent.size.depth = parent.size.depth.max(size.depth + 1);
            parent.size.has_aliases |= size.has_aliases;
            parent.expects_key = parent.is_mapping && !parent.expects_key;
        }
        Ok(())
    }

    /// Checks the part of the current value that has been read so far, ending with `last`.
    fn check_value(&self, last: Size) -> Result<(), Problem> {
        let Some(limit) = self.value_limit else { return Ok(()) };
        let Some(parts) = self.open.get((limit.depth)(&self.top_level_key)..) else {
            return Ok(());
        };
        let bytes = last.json_bytes + parts.iter().map(|part| part.size.json_bytes).sum::<usize>();
        if bytes > limit.bytes + 1 && !self.open.iter().any(|parent| parent.is_merging) {
            let has_aliases = last.has_aliases || parts.iter().any(|part| part.size.has_aliases);
            return Err(Problem::Value { key: self.top_level_key.clone(), has_aliases });
        }
        Ok(())
    }
}
