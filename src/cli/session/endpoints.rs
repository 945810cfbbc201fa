//! Per-endpoint clients, for reading node-local state.

use llm_config_client::{Client, Error, Options, TlsOptions};
use llm_config_values::scheme::Scheme;

use crate::args::Global;

pub(crate) fn each<'a>(
    global: &'a Global,
    options: &Options,
) -> Result<Vec<(&'a String, Client)>, Error> {
    let mut options = options.clone();
    // The scheme depends on the whole list, and each client only sees one endpoint.
    if scheme(global, &options) == "https" {
        options.tls.get_or_insert_with(TlsOptions::default);
    }
    let connect = |endpoint: &'a String| Ok((endpoint, single(endpoint, &options)?));
    global.endpoints.iter().map(connect).collect()
}

/// Returns a client that sends every request to `endpoint`.
pub(crate) fn single(endpoint: &str, options: &Options) -> Result<Client, Error> {
    // Allow time for only one attempt, so that a dead node does not delay the other responses.
    let once = options.timeout.min(options.attempt_timeout);
    let options = options.clone().follow_members(false).wait_for_ready(false).timeout(once);
    Client::with_options([endpoint], options)
}

/// Returns the URL scheme for the addresses that members advertise.
pub(crate) fn scheme(global: &Global, options: &Options) -> &'static str {
    let listed = global.endpoints.iter().map(|endpoint| Scheme::split(endpoint).0);
    Scheme::implied(listed, options.tls.is_some()).as_str()
}

/// Strips the scheme and any trailing slash from an endpoint.
pub(crate) fn address(endpoint: &str) -> &str {
    Scheme::split(endpoint).1.trim_end_matches('/')
}
