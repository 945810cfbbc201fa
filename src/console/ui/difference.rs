//! Side-by-side diffs with word-level highlighting.

use llm_config_domain::Entry;
use llm_config_values::diff::{self, Line, Row};
use llm_config_values::json::Tree;
use maud::{Markup, html};

use super::value::{self, kind, member, messages, tree, without};
use super::widgets::{count, text, visible};

/// Prompts with more messages than this are diffed as a single document.
const MESSAGES_MAX: usize = 12;

/// Diff options: the two column headings, and whether to show unchanged lines.
#[derive(Clone, Copy)]
pub(crate) struct DiffView<'n>(pub(crate) [&'n str; 2], pub(crate) bool);

impl DiffView<'_> {
    pub(crate) fn entries(self, entries: [Option<&Entry>; 2]) -> Markup {
        if entries.iter().flatten().any(|entry| entry.is_secret()) {
            return html! { p.card { "Diffs are not available for secrets." } };
        }
        let [before, after] = entries.map(|entry| entry.and_then(tree));
        self.values([before.as_ref(), after.as_ref()])
    }

    pub(crate) fn values(self, values: [Option<&Tree>; 2]) -> Markup {
        // Diffing two large values is CPU-intensive.
        tokio::task::block_in_place(|| match values {
            [None, Some(after)] if kind(after) == "prompt" => html! {
                p.notice.good { "This prompt is new." } (value::render(after))
                details { summary { "View as JSON" } (self.documents("Value", values)) }
            },
            [Some(before), Some(after)] if before.same(after) => {
                html! { p.card { "The values are identical." } }
            }
            [Some(before), Some(after)] if kind(before) != kind(after) => html! {
                p.notice.warn { "The type changes from " (kind(before)) " to " (kind(after)) "." }
                (self.documents("Value", values))
            },
            _ => self.prompts(values).unwrap_or_else(|| self.documents("Value", values)),
        })
    }

    /// Diffs two prompts message by message. Returns `None` if the messages differ in anything
    /// other than their content.
    fn prompts(self, [before, after]: [Option<&Tree>; 2]) -> Option<Markup> {
        let (old, new) = (messages(before?)?, messages(after?)?);
        let has_text = |message: &Tree| message.get("content").and_then(Tree::as_str).is_some();
        let position =
            |object: &Tree, name: &str| object.members().iter().position(|field| field.0 == name);
        let are_alike = |(old, new): (&Tree, &Tree)| {
            old.same(new)
                || has_text(old)
                    && has_text(new)
                    && position(old, "content") == position(new, "content")
                    && without(old, &["content"]).same(&without(new, &["content"]))
        };
        if old.len() != new.len() || new.len() > MESSAGES_MAX || !old.iter().zip(new).all(are_alike)
        {
            return None;
        }
        let rest = [before?, after?].map(|prompt| without(prompt, &["messages"]));
        if rest[0].same(&rest[1]) && position(before?, "messages") != position(after?, "messages") {
            return None;
        }
        Some(html! {
            @for (index, (old, new)) in old.iter().zip(new).enumerate() {
                @let caption = format!("Message {} ({})", index + 1, member(new, "role"));
                (self.strings(&caption, &[old, new].map(|message| member(message, "content").to_owned())))
            }
            (self.documents("Model, parameters and variables", rest.each_ref().map(Some)))
        })
    }

    /// Diffs two whole values. Anything other than plain text is shown in a monospace font.
    fn documents(self, caption: &str, values: [Option<&Tree>; 2]) -> Markup {
        let is_code = values.iter().flatten().any(|value| value.as_str().is_none());
        html! { div.structured[is_code] { (self.strings(caption, &diff::texts(values))) } }
    }

    /// Renders a diff of two strings. The result is empty if they are equal.
    pub(crate) fn strings(self, caption: &str, [before, after]: &[String; 2]) -> Markup {
        let Self(names, show_unchanged) = self;
        let rows = diff::rows(before, after, show_unchanged);
        html! {
            @if !rows.shown.is_empty() {
                table.difference {
                    caption { (text(caption)) }
                    thead { tr { @for name in names { th scope="col" { (name) } } } }
                    tbody {
                        @for row in &rows.shown {
                            tr {
                                @match row {
                                    Row::Gap(lines) => td.gap colspan="2" { (count(*lines, "unchanged line")) },
                                    Row::Same(lines) => { @for line in lines { (cell("same", Some(line))) } }
                                    Row::Changed([old, new]) => { (cell("removed", old.as_ref())) (cell("added", new.as_ref())) }
                                }
                            }
                        }
                    }
                }
            }
            @if rows.omitted > 0 { p.notice.warn { (rows.omitted) " more lines are not shown." } }
        }
    }
}

fn cell(class: &str, line: Option<&Line>) -> Markup {
    let Some(line) = line else { return html! { td {} } };
    html! {
        td class=(class) data-line=(line.number) {
            div.prose {
                @for (differs, words) in &line.pieces {
                    @if !differs { (visible(words)) }
                    @else if class == "added" { ins { (visible(words)) } }
                    @else { del { (visible(words)) } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_reordered_keys() {
        let before =
            Tree::parse(r#"{"messages":[{"role":"user","content":""}],"params":{"a":1,"b":2}}"#);
        for after in [
            r#"{"messages":[{"role":"user","content":""}],"params":{"b":2,"a":1}}"#,
            r#"{"messages":[{"content":"","role":"user"}],"params":{"a":1,"b":2}}"#,
            r#"{"params":{"a":1,"b":2},"messages":[{"role":"user","content":""}]}"#,
        ] {
            let diff =
                DiffView(["", ""], false).values([before.as_ref(), Tree::parse(after).as_ref()]);
            assert!(diff.into_string().contains(r#"class="added""#), "{after}");
        }
    }
}
