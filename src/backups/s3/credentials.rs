//! Recognizes the requests with which `object_store` gets its credentials.

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, StatusCode, Uri};
use object_store::client::HttpRequest;

const ECS_AGENT: &str = "169.254.170.2";
const TOKEN_BYTES_MAX: u64 = 64 << 10;
const METADATA_HEADER: &str = "x-aws-ec2-metadata-token";

/// The settings of the services that provide credentials.
#[derive(Debug, Clone, Default)]
pub(super) struct CredentialServices {
    /// The URL of the EKS Pod Identity agent, and the file with the token for it.
    pub(super) agent: Option<(Uri, String)>,
    pub(super) allows_imdsv1: bool,
}

impl CredentialServices {
    /// Returns the name of the service that `request` is for, or `None` for the object store.
    pub(super) fn name(&self, request: &HttpRequest) -> Option<String> {
        let uri = request.uri();
        let host = uri.host().unwrap_or_default();
        let is_metadata =
            request.headers().keys().any(|name| name.as_str().starts_with(METADATA_HEADER));
        let name = if query_value(request, "WebIdentityToken").is_some() {
            "AWS STS"
        } else if host == ECS_AGENT || self.token_file(request).is_some() {
            "the container credentials agent"
        } else if is_metadata {
            "the EC2 metadata service"
        } else {
            return None;
        };
        Some(format!("{name} at {host}"))
    }

    fn token_file(&self, request: &HttpRequest) -> Option<&str> {
        let (uri, file) = self.agent.as_ref()?;
        (uri == request.uri()).then_some(file)
    }

    /// Adds the token to a request for the agent. `object_store` would panic on a final newline in
    /// the file. The token rotates, so it is read for each request.
    pub(super) fn authorize(&self, request: &mut HttpRequest) -> Result<(), String> {
        let Some(file) = self.token_file(request) else { return Ok(()) };
        let problem = |reason| format!("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE {file}: {reason}");
        let token = llm_config_text::read_file(file, TOKEN_BYTES_MAX)
            .map_err(|error| problem(error.to_string()))?;
        let token = HeaderValue::from_str(token.trim())
            .map_err(|_| problem("the token contains an invalid character".to_owned()))?;
        request.headers_mut().insert(AUTHORIZATION, token);
        Ok(())
    }

    /// Returns the status that makes `object_store` continue without an IMDSv2 token, if it asks for one.
    pub(super) fn fallback_status(&self, request: &HttpRequest) -> Option<StatusCode> {
        let asks_for_token = request.method() == Method::PUT && self.name(request).is_some();
        (self.allows_imdsv1 && asks_for_token).then_some(StatusCode::FORBIDDEN)
    }
}

/// Returns the tokens in a request, which an error message must not repeat.
pub(super) fn tokens(request: &HttpRequest) -> Vec<String> {
    let headers = ["authorization", "x-amz-security-token", METADATA_HEADER].into_iter();
    let headers = headers.filter_map(|name| request.headers().get(name)?.to_str().ok());
    let tokens = headers.map(str::to_owned).chain(query_value(request, "WebIdentityToken"));
    tokens.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty()).collect()
}

fn query_value(request: &HttpRequest, name: &str) -> Option<String> {
    let mut pairs = url::form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}
