//! Per-endpoint clients, for reading node-local state.

use llm_config_client::{Client, Error, Options};

use crate::args::Global;

pub(crate) fn each<'a>(
    global: &'a Global,
    options: &Options,
) -> Result<Vec<(&'a String, Client)>, Error> {
    let connect = |endpoint: &'a String| Ok((endpoint, single(endpoint, options)?));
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
    let has_https = global.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
    if options.tls.is_some() || has_https { "https" } else { "http" }
}

/// Strips the scheme from an endpoint.
pub(crate) fn address(endpoint: &str) -> &str {
    endpoint.rsplit("//").next().unwrap_or(endpoint)
}
