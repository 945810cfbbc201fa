//! Parses preconditions, the idempotency key, the timeout and the bypass reason from the headers.
//!
//! Invalid preconditions are rejected, since ignoring one could cause a lost update.

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::response::{IntoResponse as _, Response};
use http::request::Parts;
use http::{HeaderMap, HeaderName, StatusCode, header};
use llm_config_domain::Clearance;
use llm_config_service::error::{Result, ServiceError};

use super::path::parse_u64;
use super::render::ResponseRevision;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const TIMEOUT_MS: HeaderName = HeaderName::from_static("x-config-timeout-ms");
pub(super) const BYPASS: HeaderName = HeaderName::from_static("x-config-bypass");
const ONE_VERSION: &str = "must be a single quoted version, such as \"3\"";

pub(super) struct Headers(pub(super) HeaderMap);

impl<S: Sync> FromRequestParts<S> for Headers {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        Ok(Headers(parts.headers.clone()))
    }
}

/// A write precondition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Any,
    /// The entry must be at this version, or must not exist if the version is 0.
    Version(u64),
    /// The entry must exist at any version (`If-Match: *`).
    Existing,
}

impl Expected {
    /// Combines two preconditions, returning `None` if they conflict.
    fn and(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Any, precondition) | (precondition, Self::Any) => Some(precondition),
            (Self::Existing, Self::Version(version @ 1..))
            | (Self::Version(version @ 1..), Self::Existing) => Some(Self::Version(version)),
            _ => (self == other).then_some(self),
        }
    }

    pub(super) fn version(self) -> Option<u64> {
        if let Self::Version(version) = self { Some(version) } else { None }
    }
}

impl Headers {
    /// Combines `If-Match`, `If-None-Match: *` and `expected_version`, and fails if they conflict.
    pub(super) fn expected(&self, body: Option<u64>) -> Result<Expected> {
        let from_headers =
            [(header::IF_MATCH, self.if_match()?), (header::IF_NONE_MATCH, self.must_not_exist()?)];
        let body = body.map_or(Expected::Any, Expected::Version);
        from_headers.into_iter().try_fold(body, |expected, (name, precondition)| {
            expected.and(precondition).ok_or_else(|| {
                ServiceError::invalid(canonical(&name), "conflicts with another precondition")
            })
        })
    }

    /// Like [`Self::expected`], for writes that don't support `If-Match: *`.
    pub(super) fn expected_version(&self, body: Option<u64>) -> Result<Option<u64>> {
        match self.expected(body)? {
            Expected::Existing => Err(ServiceError::invalid("If-Match", ONE_VERSION)),
            expected => Ok(expected.version()),
        }
    }

    fn if_match(&self) -> Result<Expected> {
        let Some(text) = self.single(header::IF_MATCH)? else { return Ok(Expected::Any) };
        if text.trim() == "*" {
            return Ok(Expected::Existing);
        }
        // Compressing proxies turn the ETag into a weak one, but it still identifies a single
        // version.
        let version = text
            .trim()
            .trim_start_matches("W/")
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'))
            .filter(|digits| !digits.is_empty())
            .and_then(parse_u64);
        version.map(Expected::Version).ok_or_else(|| ServiceError::invalid("If-Match", ONE_VERSION))
    }

    fn must_not_exist(&self) -> Result<Expected> {
        match self.single(header::IF_NONE_MATCH)? {
            None => Ok(Expected::Any),
            Some(text) if text.trim() == "*" => Ok(Expected::Version(0)),
            Some(_) => Err(ServiceError::invalid(
                "If-None-Match",
                "only * is supported for writes, to require that the entry does not exist",
            )),
        }
    }

    /// Replaces the response with a 304 if its `ETag` matches `If-None-Match`.
    pub(super) fn or_not_modified(&self, response: Response) -> Response {
        let tag = response.headers().get(header::ETAG).cloned();
        match tag.filter(|tag| tag.to_str().is_ok_and(|tag| self.matches_etag(tag))) {
            None => response,
            Some(tag) => {
                let mut empty_response = StatusCode::NOT_MODIFIED.into_response();
                empty_response.headers_mut().insert(header::ETAG, tag);
                let revision = response.extensions().get::<ResponseRevision>().copied();
                revision.map(|revision| empty_response.extensions_mut().insert(revision));
                empty_response
            }
        }
    }

    pub(super) fn accepts_gzip(&self) -> bool {
        super::compression::is_accepted(&self.0)
    }

    pub(super) fn matches_etag(&self, tag: &str) -> bool {
        let tags =
            self.0.get_all(header::IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
        tags.flat_map(|list| list.split(',')).map(str::trim).any(|candidate| {
            let strong = |tag: &str| tag.strip_prefix("W/").unwrap_or(tag).to_owned();
            candidate == "*" || strong(candidate) == strong(tag)
        })
    }

    pub(super) fn idempotency_key(&self) -> Result<Option<String>> {
        let key = self.single(IDEMPOTENCY_KEY)?;
        if key.as_ref().is_some_and(String::is_empty) {
            return Err(ServiceError::invalid(
                "Idempotency-Key",
                "must be 1 to 64 characters, or omitted",
            ));
        }
        Ok(key)
    }

    /// Returns the last revision the client received in full. A leading zero in the ID means that
    /// revision was only partially received.
    pub(super) fn last_event_id(&self) -> Result<Option<u64>> {
        let Some(text) = self.single(LAST_EVENT_ID)?.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let id = parse_u64(&text)
            .ok_or_else(|| ServiceError::invalid("Last-Event-ID", "must be a revision number"))?;
        Ok(Some(if text.starts_with('0') { id.saturating_sub(1) } else { id }))
    }

    fn single(&self, name: HeaderName) -> Result<Option<String>> {
        Ok(single(&self.0, &name)?.map(str::to_owned))
    }
}

/// Parses the client's timeout from the `X-Config-Timeout-Ms` header.
pub(super) fn caller_timeout(headers: &HeaderMap) -> Result<Option<Duration>> {
    let Some(text) = single(headers, &TIMEOUT_MS)? else { return Ok(None) };
    let timeout_ms = parse_u64(text).filter(|&ms| ms > 0).ok_or_else(|| {
        let reason = "must be a positive integer in milliseconds, such as 4000";
        ServiceError::invalid(canonical(&TIMEOUT_MS), reason)
    })?;
    Ok(Some(Duration::from_millis(timeout_ms)))
}

/// Parses the reason for bypassing an approval policy from the `X-Config-Bypass` header.
pub(super) fn bypass(headers: &HeaderMap) -> Result<Option<Clearance>> {
    Ok(headers.get(BYPASS).map(|reason| Clearance::bypass(reason.as_bytes())).transpose()?)
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(ServiceError::invalid(canonical(name), "is specified more than once"));
    }
    let invalid =
        |_| ServiceError::invalid(canonical(name), "must contain only printable ASCII characters");
    value.to_str().map(Some).map_err(invalid)
}

fn canonical(name: &HeaderName) -> &'static str {
    match name.as_str() {
        "if-match" => "If-Match",
        "if-none-match" => "If-None-Match",
        "idempotency-key" => "Idempotency-Key",
        "x-config-timeout-ms" => "X-Config-Timeout-Ms",
        _ => "Last-Event-ID",
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> Headers {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, HeaderValue::from_static(value));
        }
        Headers(map)
    }

    #[test]
    fn rejects_conflicting_preconditions() {
        let expected = |pairs: &[(&'static str, &'static str)], body| headers(pairs).expected(body);
        for (pairs, body, combined) in [
            (vec![], None, Expected::Any),
            (vec![], Some(2), Expected::Version(2)),
            (vec![("if-match", "\"3\"")], None, Expected::Version(3)),
            (vec![("if-match", "\"3\"")], Some(3), Expected::Version(3)),
            (vec![("if-match", "W/\"3\"")], None, Expected::Version(3)),
            (vec![("if-match", "*")], None, Expected::Existing),
            (vec![("if-match", "*")], Some(3), Expected::Version(3)),
            (vec![("if-none-match", "*")], None, Expected::Version(0)),
        ] {
            assert_eq!(expected(&pairs, body).unwrap(), combined, "{pairs:?}");
        }
        assert!(headers(&[("if-match", "*")]).expected_version(None).is_err());
        for (pairs, body, field) in [
            (vec![("if-match", "\"3\"")], Some(2), "If-Match: "),
            (vec![("if-match", "3")], None, "If-Match: "),
            (vec![("if-match", "*")], Some(0), "If-Match: "),
            (vec![("if-match", "\"\"")], None, "If-Match: "),
            (vec![("if-match", "\"1\", \"2\"")], None, "If-Match: "),
            (vec![("if-match", "\"1\""), ("if-match", "\"2\"")], None, "If-Match: "),
            (vec![("if-none-match", "\"3\"")], None, "If-None-Match: "),
            (vec![("if-none-match", "*")], Some(1), "If-None-Match: "),
            (vec![("if-none-match", "*"), ("if-match", "\"1\"")], None, "If-None-Match: "),
            (vec![("if-none-match", "*"), ("if-match", "*")], None, "If-None-Match: "),
        ] {
            let error = expected(&pairs, body).unwrap_err().to_string();
            assert!(error.starts_with(field), "{pairs:?}: {error}");
        }
    }

    #[test]
    fn if_none_match_compares_tags() {
        for (value, hit) in [
            ("\"a\"", true),
            ("W/\"a\"", true),
            ("\"b\", \"a\"", true),
            ("*", true),
            ("\"b\"", false),
            ("a", false),
        ] {
            assert_eq!(headers(&[("if-none-match", value)]).matches_etag("\"a\""), hit, "{value}");
        }
    }

    #[test]
    fn last_event_id_must_be_a_number() {
        for (value, revision) in [("", None), ("0", Some(0)), ("7", Some(7)), ("07", Some(6))] {
            assert_eq!(headers(&[("last-event-id", value)]).last_event_id().unwrap(), revision);
        }
        assert!(headers(&[("last-event-id", "x")]).last_event_id().is_err());
    }
}
