//! Recognizes the requests that keep an application's values up to date.

use http::{HeaderMap, HeaderValue};
use llm_config_proto::v1::ReportRequest;

use crate::request::client_scope::ClientScope;

/// Describes the client. A rejected request's body is never read, so this is a header.
const CLIENT_HEADER: &str = "x-config-client";
pub(crate) const ID_BYTES_MAX: usize = 64;
pub(crate) const NAME_BYTES_MAX: usize = 128;

/// The prefixes of the paths that every version of the SDKs retries while it is locked out.
const PATHS: [&str; 6] = [
    "/api/v1/watch",
    "/api/v1/resolve/",
    "/api/v1/tenants/",
    "/llmconfig.v1.ConfigService/Watch",
    "/llmconfig.v1.ConfigService/Resolve",
    "/llmconfig.v1.TenantService/ListTenantEntries",
];

/// The sender of such a request. Its header is parsed on demand.
#[derive(Debug, Clone)]
pub(crate) struct Application(Option<HeaderValue>);

/// What an application says about itself. None of this is verified.
pub(super) struct Description {
    pub(super) id: String,
    pub(super) name: String,
    /// The layers or the tenant pattern, as the application wrote them.
    pub(super) namespace: String,
    pub(super) scope: ClientScope,
}

impl Application {
    pub(crate) fn of(headers: &HeaderMap, path: &str) -> Option<Self> {
        let header = headers.get(CLIENT_HEADER);
        let is_application =
            header.is_some() || PATHS.iter().any(|prefix| path.starts_with(prefix));
        is_application.then(|| Self(header.cloned()))
    }

    /// Returns `None` if the header is missing or invalid.
    pub(super) fn description(&self) -> Option<Description> {
        let header = self.0.as_ref()?;
        let field = |name: &str| {
            let mut fields = form_urlencoded::parse(header.as_bytes());
            fields.find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value)
        };
        let report = ReportRequest {
            namespace: field("namespace")?.into_owned(),
            environment: field("env").unwrap_or_default().into_owned(),
            ..Default::default()
        };
        Some(Description {
            id: single_line(&field("id")?, ID_BYTES_MAX),
            name: single_line(&field("name")?, NAME_BYTES_MAX),
            scope: ClientScope::of(&report).ok()?,
            namespace: report.namespace,
        })
    }
}

/// Truncates a string and replaces its control characters. Oversized fields are truncated because
/// rejecting them would hide the client.
pub(crate) fn single_line(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_at_char_boundary() {
        assert_eq!(single_line("a\nü", 3), "a ");
        assert_eq!(single_line("a\nü", 9), "a ü");
    }
}
