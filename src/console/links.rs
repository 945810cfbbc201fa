//! Helpers for building console URLs and redirects. The constants are routes, which don't include
//! the path prefix, so pages must use [`link`] instead.

use axum::response::IntoResponse;
use http::{StatusCode, header};
use llm_config_api::http::HandlerResult;
use llm_config_api::http::path::ENCODED;
use llm_config_domain::rollouts::subject;
use llm_config_domain::{APPROVAL_POLICY_KEY, Address, Entry, Environment, Namespace};
use llm_config_service::Target;
use llm_config_service::auth::jwt::BACK;
use percent_encoding::utf8_percent_encode;

use crate::prefix;

pub(crate) const ROOT: &str = "/console/";

pub(crate) const SIGN_IN: &str = "/console/sign-in";

pub(crate) const SSO_START: &str = "/console/sign-in/go";

pub(crate) const CLI_LOGIN: &str = "/console/login";

pub(crate) const SIGN_OUT: &str = "/console/sign-out";

pub(crate) const SAMPLE_DATA: &str = "/console/sample-data";

pub(crate) const STYLE: &str = "/console/style.css";

/// Returns true if the path or route belongs to the console.
pub(crate) fn is_console_path(path: &str) -> bool {
    path == "/console" || path.starts_with(ROOT)
}

/// Returns true if the route requires the user to be signed in.
pub(crate) fn requires_sign_in(route: &str) -> bool {
    is_console_path(route)
        && ![SIGN_IN, SSO_START, BACK, CLI_LOGIN, SIGN_OUT, STYLE].contains(&route)
}

/// Builds a console URL, omitting empty query parameters.
pub(crate) fn link(parts: &[&str], query: &[(&str, &str)]) -> String {
    let parts = parts.iter().map(|part| utf8_percent_encode(part, ENCODED).to_string());
    let path = prefix::add(ROOT) + &parts.collect::<Vec<_>>().join("/");
    let mut fields = form_urlencoded::Serializer::new(String::new());
    fields.extend_pairs(query.iter().filter(|(_, text)| !text.is_empty()));
    match fields.finish() {
        fields if fields.is_empty() => path,
        fields => format!("{path}?{fields}"),
    }
}

pub(crate) fn entry_link(page: &str, target: &Target, query: &[(&str, &str)]) -> String {
    let mut fields = vec![("env", target.environment.as_str())];
    fields.extend(query);
    link(&[page, &target.namespace, &target.key], &fields)
}

/// Returns a 303 redirect, so that reloading the page after a write does not resubmit the form.
pub(crate) fn redirect(address: &str) -> HandlerResult {
    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, address)]).into_response())
}

/// Returns the proposal page URL, or `None` if `address` does not refer to a proposal.
pub(crate) fn proposal_link(address: &Address) -> Option<String> {
    let namespace = address
        .namespace
        .proposal_target()
        .filter(|_| address.key.as_str() != APPROVAL_POLICY_KEY)?;
    Some(entry_link(
        "change",
        &Target { namespace: namespace.to_string(), ..Target::of(address) },
        &[],
    ))
}

/// Returns the URL of the rollout with this ID, or of the most recent one. `address` is the stable
/// entry or its `rollout/KEY`.
pub(crate) fn rollout_link(address: &Address, id: Option<u64>) -> String {
    let target = Target::of(subject(address).as_ref().unwrap_or(address));
    entry_link("rollout", &target, &[("id", &id.map(|id| id.to_string()).unwrap_or_default())])
}

/// Returns the URL of the diff between this version of an entry and the previous version.
pub(crate) fn version_diff_link(entry: &Entry, previous: u64) -> String {
    let [from, to] = [previous, entry.version].map(|version| version.to_string());
    entry_link("difference", &Target::of(&entry.address), &[("from", &from), ("to", &to)])
}

pub(crate) fn revision_link(revision: u64) -> String {
    link(&["revision"], &[("revision", &revision.to_string())])
}

pub(crate) fn revert_link(revision: u64) -> String {
    link(&["revert"], &[("revision", &revision.to_string())])
}

pub(crate) fn policy_link(namespace: &Namespace, environment: Environment) -> String {
    link(&["policy", namespace.as_str()], &[("env", environment.as_str())])
}

/// Returns the URL of a page in the manual, such as `operations/backup#scheduled-backups`.
pub(crate) fn manual_link(page: &str) -> String {
    format!("{}/{page}", link(&["manual"], &[]))
}
