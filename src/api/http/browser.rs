//! Browser security: response headers, CORS, CSRF protection and rejection of tokens in URLs.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::header::{
    self, ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_SECURITY_POLICY, ORIGIN, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use llm_config_service::error::ServiceError;
use tower_http::cors::{AllowOrigin, CorsLayer};

use super::path::decode;

/// The CSP for API responses. Prevents anything from executing if a browser is tricked into
/// rendering a response as HTML.
const POLICY: HeaderValue = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
/// The CSP for the API docs page, which loads same-origin scripts and styles and calls the API.
const DOCUMENTATION_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' \
     data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
);
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);
const TOKEN_PARAMETERS: [&str; 5] =
    ["token", "access_token", "id_token", "api_key", "authorization"];

const METHODS: [Method; 5] = [Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::DELETE];
const REQUEST_HEADERS: [HeaderName; 9] = [
    header::AUTHORIZATION,
    header::CONTENT_TYPE,
    HeaderName::from_static("idempotency-key"),
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    HeaderName::from_static("last-event-id"),
    super::headers::BYPASS,
    HeaderName::from_static("x-config-timeout-ms"),
    HeaderName::from_static("x-request-id"),
];
/// The response headers exposed to cross-origin scripts, in addition to the CORS-safelisted ones.
const EXPOSED_HEADERS: [HeaderName; 13] = [
    header::ETAG,
    header::LOCATION,
    header::RETRY_AFTER,
    header::WWW_AUTHENTICATE,
    HeaderName::from_static("ratelimit-limit"),
    HeaderName::from_static("ratelimit-remaining"),
    HeaderName::from_static("ratelimit-reset"),
    HeaderName::from_static("x-config-cluster"),
    HeaderName::from_static("x-config-leader"),
    HeaderName::from_static("x-config-node"),
    HeaderName::from_static("x-config-revision"),
    HeaderName::from_static("x-config-staleness-ms"),
    HeaderName::from_static("x-request-id"),
];

#[derive(Debug, Clone, Default)]
pub struct Browser {
    origins: Arc<[HeaderValue]>,
}

impl Browser {
    /// Creates a policy that allows API calls from `cors_origins`. The origins are validated when
    /// the settings are loaded.
    pub fn new(cors_origins: &[String]) -> Self {
        let origins = cors_origins.iter().map(|origin| normalize_origin(origin));
        // Skip origins that aren't valid header values, since they could never match.
        let origins = origins.filter_map(|origin| HeaderValue::try_from(origin).ok()).collect();
        Self { origins }
    }

    /// Returns true for a state-changing request from a disallowed origin. Non-browser clients send
    /// neither `Origin` nor `Sec-Fetch-Site`, so they are unaffected.
    fn is_cross_site_write(&self, request: &Request) -> bool {
        if request.method().is_safe() {
            return false;
        }
        let headers = request.headers();
        let origin = headers.get(ORIGIN);
        if origin.is_some_and(|origin| self.origins.contains(origin)) {
            return false;
        }
        match (headers.get(SEC_FETCH_SITE).map(HeaderValue::as_bytes), origin) {
            (Some(b"same-origin" | b"none"), _) | (None, None) => false,
            (Some(_), _) => true,
            (None, Some(origin)) => !is_same_origin(origin, request),
        }
    }

    /// Returns an error for cross-site writes, and for tokens in the URL, where proxies could log
    /// them.
    pub(super) fn check_request(&self, request: &Request) -> Option<ServiceError> {
        if self.is_cross_site_write(request) {
            return Some(ServiceError::PermissionDenied {
                reason: "origin: cross-site writes are not allowed; add the origin to \
                         --cors-origins, or if this request came from the node's own console, \
                         configure your proxy to preserve the Host header"
                    .to_owned(),
                action: None,
            });
        }
        let name = request.uri().query().and_then(token_parameter)?;
        Some(ServiceError::invalid(
            name,
            "tokens must not be sent in the URL, where they can be logged; use the \
             `Authorization: Bearer …` header and rotate the exposed token",
        ))
    }

    /// Adds security headers to every response. CORS preflight requests are handled here because
    /// they carry no credentials.
    pub fn protect(&self, router: Router) -> Router {
        let router = match self.origins.is_empty() {
            true => router,
            false => router.layer(self.cors()),
        };
        router.layer(from_fn(headers))
    }

    fn cors(&self) -> CorsLayer {
        CorsLayer::new()
            .allow_origin(AllowOrigin::list(self.origins.iter().cloned()))
            .allow_methods(METHODS)
            .allow_headers(REQUEST_HEADERS)
            .expose_headers(EXPOSED_HEADERS)
            .max_age(PREFLIGHT_MAX_AGE)
    }
}

/// Normalizes an origin to the form browsers send: lowercase and without the default port.
fn normalize_origin(origin: &str) -> String {
    let origin = origin.to_ascii_lowercase();
    let without_port = match origin.split_once("://") {
        Some(("https", _)) => origin.strip_suffix(":443"),
        Some(("http", _)) => origin.strip_suffix(":80"),
        _ => None,
    };
    without_port.map_or(origin.clone(), str::to_owned)
}

fn is_same_origin(origin: &HeaderValue, request: &Request) -> bool {
    let host = match request.uri().authority() {
        Some(authority) => Some(authority.as_str()),
        None => request.headers().get(header::HOST).and_then(|host| host.to_str().ok()),
    };
    let origin_host = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    match (origin_host, host) {
        (Some((_, origin_host)), Some(host)) => origin_host.eq_ignore_ascii_case(host),
        _ => false,
    }
}

async fn headers(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_documentation = path == "/docs" || path.starts_with("/docs/");
    let policy = if is_documentation { DOCUMENTATION_POLICY } else { POLICY };
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.entry(REFERRER_POLICY).or_insert(HeaderValue::from_static("no-referrer"));
    headers.entry(CONTENT_SECURITY_POLICY).or_insert(policy);
    if !headers.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        strip_cors_headers(headers);
    }
    response
}

/// Removes the CORS headers from a response to a disallowed origin.
fn strip_cors_headers(headers: &mut HeaderMap) {
    for name in [
        header::ACCESS_CONTROL_ALLOW_METHODS,
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        header::ACCESS_CONTROL_MAX_AGE,
    ] {
        headers.remove(name);
    }
}

fn token_parameter(query: &str) -> Option<&'static str> {
    query.split('&').find_map(|pair| {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        let name = decode(name, "query").ok()?;
        TOKEN_PARAMETERS.into_iter().find(|parameter| name.eq_ignore_ascii_case(parameter))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_origins() {
        for (origin, normalized) in [
            ("https://a.example", "https://a.example"),
            ("https://A.Example:443", "https://a.example"),
            ("http://a.example:80", "http://a.example"),
            ("http://a.example:443", "http://a.example:443"),
            ("http://[::1]:3000", "http://[::1]:3000"),
        ] {
            assert_eq!(normalize_origin(origin), normalized);
        }
    }

    #[test]
    fn detects_tokens_in_query() {
        for query in ["token=x", "a=b&access_token=x", "tok%65n=x", "TOKEN=x", "token", "api_key"] {
            assert!(token_parameter(query).is_some(), "{query}");
        }
        for query in ["", "tokens=x", "key=token", "prefix=access_token", "%ff=token"] {
            assert!(token_parameter(query).is_none(), "{query}");
        }
    }

    #[test]
    fn detects_cross_site_writes() {
        let browser = Browser::new(&["https://console.example".to_owned()]);
        let is_cross_site = |method: &str, headers: &[(&str, &str)]| {
            let mut request = http::Request::builder().method(method).uri("/x");
            request = request.header("host", "127.0.0.1:8080");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            browser.is_cross_site_write(&request.body(axum::body::Body::empty()).unwrap())
        };
        for headers in [
            vec![],
            vec![("origin", "http://127.0.0.1:8080")],
            vec![("origin", "https://console.example")],
            vec![("origin", "https://console.example"), ("sec-fetch-site", "cross-site")],
            // A proxy may have rewritten the Host header.
            vec![("origin", "https://public.example"), ("sec-fetch-site", "same-origin")],
            vec![("sec-fetch-site", "none")],
        ] {
            assert!(!is_cross_site("POST", &headers), "{headers:?}");
        }
        for headers in [
            vec![("origin", "https://evil.example")],
            vec![("origin", "null")],
            vec![("origin", "http://127.0.0.1:8081")],
            vec![("origin", "http://127.0.0.1:8080"), ("sec-fetch-site", "same-site")],
            vec![("sec-fetch-site", "cross-site")],
        ] {
            for method in ["POST", "PUT", "DELETE", "PATCH", "BREW"] {
                assert!(is_cross_site(method, &headers), "{method} {headers:?}");
            }
            for method in ["GET", "HEAD", "OPTIONS"] {
                assert!(!is_cross_site(method, &headers), "{method} {headers:?}");
            }
        }
    }
}
