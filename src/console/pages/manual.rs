//! The manual. Release binaries embed it, so it matches the running version and works offline.

use std::borrow::Cow;
use std::io;

use llm_config_api::http::HandlerResult;
use llm_config_service::error::ServiceError;
use maud::{Markup, html};

use crate::links::{link, manual_link, redirect};
use crate::request::ConsoleCall;
use crate::ui::markdown;
use crate::ui::page::Page;

struct Chapter {
    /// The URL path below `/console/manual/`.
    name: &'static str,
    /// The path in the repository, which relative links refer to.
    file: &'static str,
    read: fn() -> io::Result<Cow<'static, str>>,
}

/// Release builds embed each page. Debug builds read it from the source tree, so that editing the
/// manual doesn't rebuild the server.
macro_rules! chapter {
    ($name:literal, $file:literal) => {
        Chapter {
            name: $name,
            file: $file,
            #[cfg(debug_assertions)]
            read: || std::fs::read_to_string(source_path!($file)).map(Cow::Owned),
            #[cfg(not(debug_assertions))]
            read: || Ok(Cow::Borrowed(include_str!(source_path!($file)))),
        }
    };
}

macro_rules! source_path {
    ($file:literal) => {
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../", $file)
    };
}

static CHAPTERS: &[Chapter] = include!(concat!(env!("OUT_DIR"), "/chapters.rs"));
const SUMMARY: &str = include_str!("../../../docs/SUMMARY.md");

/// The pages that only point to another page, and the sections that they point to.
const POINTERS: &[(&str, &str)] = &[
    ("/operations/monitoring", "MONITORING#queries"),
    ("/operations/runbooks/health-checks", "operations/runbooks/common-issues#health-checks"),
    (
        "/operations/runbooks/performance-troubleshooting",
        "operations/runbooks/common-issues#performance",
    ),
];

pub(crate) async fn index(call: ConsoleCall) -> HandlerResult {
    // The preamble and the section for contributors mostly list files that are not embedded.
    let sections = SUMMARY.split("\n# ").skip(1).filter(|section| !section.starts_with("Project"));
    let source: String = sections.flat_map(|section| ["\n## ", section]).collect();
    Ok(Page::new("Manual").render(&call, &article("docs/SUMMARY.md", &source).1))
}

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let name = call.uri.path().splitn(4, '/').last();
    if let Some((_, section)) = POINTERS.iter().find(|(path, _)| path.strip_prefix('/') == name) {
        return redirect(&manual_link(section));
    }
    let chapter = CHAPTERS.iter().find(|chapter| Some(chapter.name) == name).ok_or_else(|| {
        let what = "This page is not in the manual. Select “Manual” to see the contents.".into();
        ServiceError::NotFound { what, revision: None }
    })?;
    let source = (chapter.read)().map_err(|error| {
        let what =
            format!("This debug build can't read {} from its source tree: {error}.", chapter.file);
        ServiceError::NotFound { what, revision: None }
    })?;
    let (title, main) = article(chapter.file, &source);
    Ok(Page::new(title).breadcrumb("Manual", link(&["manual"], &[])).render(&call, &main))
}

fn article(file: &str, source: &str) -> (String, Markup) {
    let (title, body) = markdown::render(source, |path| resolve(file, path));
    (title, html! { article.manual { (body) } })
}

/// Returns the URL for a link in `file`, or `None` if the target is not embedded. A leading slash
/// refers to the repository root.
fn resolve(file: &str, path: &str) -> Option<String> {
    let mut segments: Vec<_> = file.split('/').collect();
    segments.pop();
    for segment in path.split('/') {
        match segment {
            "" => segments.clear(),
            "." => {}
            ".." => _ = segments.pop()?,
            name => segments.push(name),
        }
    }
    let target = segments.join("/");
    CHAPTERS.iter().find(|chapter| chapter.file == target).map(|chapter| manual_link(chapter.name))
}
