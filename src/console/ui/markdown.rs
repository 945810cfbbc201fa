//! Renders the manual's Markdown as accessible HTML that the Content Security Policy allows.

use std::collections::HashMap;

use maud::{Markup, PreEscaped, Render as _, html};
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};

use super::widgets::copyable;

/// Returns the title and the body, without raw HTML or images. `resolve` returns the URL for a
/// linked file, or `None` to render the link as plain text.
pub(crate) fn render(source: &str, resolve: impl Fn(&str) -> Option<String>) -> (String, Markup) {
    let mut events = Parser::new_ext(source, Options::ENABLE_TABLES | Options::ENABLE_TASKLISTS)
        .collect::<Vec<_>>()
        .into_iter();
    let (mut title, mut output, mut ids) = (String::new(), Vec::new(), HashMap::new());
    let (mut columns, mut column, mut is_linked) = (Vec::new(), None::<usize>, false);
    let raw = |html: String| Event::Html(html.into());
    while let Some(mut event) = events.next() {
        match &mut event {
            Event::Html(_) | Event::InlineHtml(_) => continue,
            Event::Start(Tag::Image { .. }) => {
                take_text(&mut events, TagEnd::Image);
                continue;
            }
            Event::Start(Tag::Heading { level: HeadingLevel::H1, .. }) => {
                title = take_text(&mut events, TagEnd::Heading(HeadingLevel::H1));
                continue;
            }
            Event::Start(Tag::Heading { level, id, .. }) => {
                let text = take_text(events.as_slice().iter().cloned(), TagEnd::Heading(*level));
                *id = Some(heading_id(&text, &mut ids).into());
            }
            Event::Start(Tag::Link { dest_url, .. }) => {
                let url = destination(dest_url, &resolve);
                is_linked = url.is_some();
                let Some(url) = url else { continue };
                *dest_url = url.into();
            }
            Event::End(TagEnd::Link) if !is_linked => continue,
            Event::End(TagEnd::Link) => is_linked = false,
            // The SDK READMEs ship in packages, so they cite repository paths instead of linking.
            Event::Code(path) if !is_linked => {
                if let Some(url) = destination(&format!("/{path}"), &resolve) {
                    event = raw(html! { a href=(url) { code { (path) } } }.into_string());
                }
            }
            Event::Start(Tag::CodeBlock(_)) => {
                let code = take_text(&mut events, TagEnd::CodeBlock);
                event = raw(copyable("Example", code.trim_end()).into_string());
            }
            Event::TaskListMarker(is_done) => {
                event = Event::Text(if *is_done { "☑ " } else { "☐ " }.into())
            }
            Event::Start(Tag::Table(alignments)) => {
                // Alignment would be rendered as an inline style.
                alignments.clear();
                (columns, column) = (Vec::new(), None);
                output.push(raw(
                    r#"<div class="table" tabindex="0" role="group" aria-label="Table">"#.into(),
                ));
            }
            Event::End(TagEnd::Table) => event = raw("</tbody></table></div>".into()),
            Event::Start(Tag::TableRow) => column = Some(0),
            // Narrow screens hide the header row and label each cell instead.
            Event::Start(Tag::TableCell) => match &mut column {
                None => {
                    columns.push(take_text(events.as_slice().iter().cloned(), TagEnd::TableCell))
                }
                Some(index) => {
                    let head =
                        columns.get(*index).map_or("", String::as_str).render().into_string();
                    event = raw(format!(r#"<td data-head="{head}">"#));
                    *index += 1;
                }
            },
            _ => {}
        }
        output.push(event);
    }
    let mut body = String::new();
    pulldown_cmark::html::push_html(&mut body, output.into_iter());
    (title, PreEscaped(body))
}

/// Consumes the events up to and including `end`, and returns their text.
fn take_text<'s>(events: impl Iterator<Item = Event<'s>>, end: TagEnd) -> String {
    let text = |event| match event {
        Event::Text(text) | Event::Code(text) => Some(text.into_string()),
        _ => None,
    };
    events.take_while(|event| *event != Event::End(end)).filter_map(text).collect()
}

/// Returns the ID that GitHub and mdBook assign to a heading. `counts` numbers repeated headings.
fn heading_id(text: &str, counts: &mut HashMap<String, usize>) -> String {
    let mut id = text.to_lowercase().replace(' ', "-");
    id.retain(|char| char.is_alphanumeric() || "-_".contains(char));
    match *counts.entry(id.clone()).and_modify(|count| *count += 1).or_default() {
        0 => unreserved(&id),
        count => format!("{id}-{count}"),
    }
}

/// Renames the IDs that the page layout already uses.
fn unreserved(id: &str) -> String {
    if ["main", "search"].contains(&id) { format!("{id}-section") } else { id.to_owned() }
}

fn destination(url: &str, resolve: impl Fn(&str) -> Option<String>) -> Option<String> {
    match url.split_once('#') {
        _ if url.starts_with("https://") || url.starts_with("http://") => Some(url.to_owned()),
        Some(("", id)) => Some(format!("#{}", unreserved(id))),
        Some((path, id)) => Some(format!("{}#{}", resolve(path)?, unreserved(id))),
        None => resolve(url),
    }
}
