//! The embedded manual, and the console's links to it.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use super::*;

const MANUAL: &str = "/console/manual";

/// Returns the last argument of a call if it is a string literal. `rest` follows the opening
/// parenthesis.
fn last_literal(rest: &str) -> Option<&str> {
    let mut depth = 1;
    let end = rest.find(|char| {
        depth += i32::from(char == '(') - i32::from(char == ')');
        depth == 0
    })?;
    rest[..end].trim_end_matches([',', ' ', '\n']).strip_suffix('"')?.rsplit('"').next()
}

/// Returns the manual pages that the source files under `path` refer to.
fn targets(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .flat_map(|file| targets(&file.unwrap().path()))
            .collect();
    }
    let source = fs::read_to_string(path).unwrap();
    let calls = ["manual_link(", "empty_state("].iter().flat_map(|call| source.split(call).skip(1));
    let mut found: Vec<_> = calls.filter_map(last_literal).map(str::to_owned).collect();
    // Banners pass their page or alert name through a variable.
    for literal in source.split('"').filter(|literal| !literal.contains('{')) {
        let sections =
            ["concepts/", "get-started/", "guides/", "operations/", "reference/", "sdks/"];
        let is_camel_case = literal.chars().all(char::is_alphabetic)
            && literal.matches(char::is_uppercase).count() > 1
            && literal.ends_with(char::is_lowercase);
        if sections.iter().any(|section| literal.starts_with(section)) {
            found.push(literal.to_owned());
        } else if is_camel_case && source.contains("alert_runbook") {
            found.push(format!("operations/runbooks/alerts#{}", literal.to_lowercase()));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn links_from_the_console_and_between_pages_resolve() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let targets = targets(Path::new("../console"));
    assert!(targets.iter().any(|target| target.ends_with("#quorumlost")), "{targets:?}");
    let mut pending: Vec<_> = targets.iter().map(|target| format!("{MANUAL}/{target}")).collect();
    pending.push(MANUAL.to_owned());
    let mut articles = HashMap::new();
    while let Some(url) = pending.pop() {
        let (path, anchor) = url.split_once('#').unwrap_or((&url, ""));
        if !articles.contains_key(path) {
            let page = user.open(path).await;
            let article =
                page.split_once("<article").unwrap().1.split_once("</article>").unwrap().0;
            for unwanted in ["<h1", "<img", "<!--", " style=\"", "<th></th>"] {
                assert!(!article.contains(unwanted), "{path} contains {unwanted}");
            }
            let links = article.split('<').filter_map(|tag| attribute(tag, "href"));
            for link in links.filter(|link| !link.starts_with("http")) {
                pending.push(if link.starts_with('#') { format!("{path}{link}") } else { link });
            }
            articles.insert(path.to_owned(), article.to_owned());
        }
        let has_anchor = anchor.is_empty() || articles[path].contains(&format!(" id=\"{anchor}\""));
        assert!(has_anchor, "{url}: heading not found");
    }
    assert_eq!(href(&articles[MANUAL], "Node"), "/console/manual/sdks/node");
    assert_contains(&articles["/console/manual/sdks/python"], "/console/manual/sdks/live-config");
    assert_eq!(user.send(Method::GET, "/console/manual/missing", "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn pointer_pages_redirect_to_their_sections() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for name in ["monitoring", "runbooks/health-checks", "runbooks/performance-troubleshooting"] {
        let url = format!("{MANUAL}/operations/{name}");
        let response = user.send(Method::GET, &url, "").await;
        assert_eq!(response.status, 303, "{url}");
        let (path, anchor) = response.header("location").split_once('#').unwrap();
        let page = user.open(path).await;
        assert!(page.contains(&format!(" id=\"{anchor}\"")), "{url}: heading not found");
    }
}
