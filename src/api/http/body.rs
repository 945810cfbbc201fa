//! Size-limited JSON request bodies, with errors that identify the invalid field.

use std::borrow::Cow;
use std::time::Instant;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, header};
use http_body_util::BodyExt;
use llm_config_api_types::JsonObject;
use llm_config_domain::limits;
use llm_config_service::Service;
use llm_config_service::error::{Result, ServiceError};
use llm_config_values::json::RawValue;
use serde::Deserialize;

use super::problem::Failure;

/// The maximum value size, plus headroom for other fields and whitespace.
pub(super) const ENTRY_BODY_BYTES_MAX: usize =
    limits::VALUE_BYTES_MAX + limits::VALUE_BYTES_MAX / 4;

/// The maximum size of a transaction body, equal to the maximum command size.
pub const TXN_BODY_BYTES_MAX: usize = limits::COMMAND_BYTES_MAX;

/// How much of an oversized body to drain before responding. Without draining, a client that is
/// still sending would miss the response.
const DISCARDED_BYTES_MAX: usize = 16 << 20;

/// The maximum number of input characters to echo in an error message.
const ECHO_CHARS_MAX: usize = 200;

/// A JSON request body of at most `MAX` bytes. Empty if the request has no body.
pub(super) struct JsonBody<const MAX: usize = ENTRY_BODY_BYTES_MAX>(pub(super) Bytes);

impl<const MAX: usize> FromRequest<Service> for JsonBody<MAX> {
    type Rejection = Failure;

    async fn from_request(request: Request, service: &Service) -> Result<Self, Failure> {
        let deadline = service.deadline(None);
        let (parts, body) = request.into_parts();
        let bytes = read(body, MAX, deadline).await?;
        // Many clients send a content type with every POST, even without a body.
        if !bytes.is_empty() {
            check_media_type(&parts.method, &parts.headers)?;
            check_encoding(&parts.headers)?;
        }
        Ok(JsonBody(bytes))
    }
}

impl<const MAX: usize> JsonBody<MAX> {
    pub(super) fn required<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        if self.0.is_empty() {
            return Err(ServiceError::invalid("body", "is empty; expected a JSON object"));
        }
        decode(&self.0)
    }

    pub(super) fn optional<'a, T: Deserialize<'a> + Default>(&'a self) -> Result<T> {
        if self.0.is_empty() { Ok(T::default()) } else { decode(&self.0) }
    }

    pub(super) fn text(&self, value: &RawValue) -> Bytes {
        self.0.slice_ref(value.get().as_bytes())
    }
}

/// Rejects a body that identifies another resource than the URL does.
pub(super) fn check_matches_url(
    field: &'static str,
    in_body: Option<&str>,
    in_url: &str,
) -> Result<()> {
    if let Some(in_body) = in_body
        && in_body != in_url
    {
        let reason = format!(
            "is {:?} in the body, but {:?} in the URL; correct the URL or remove the field",
            truncate(in_body),
            truncate(in_url)
        );
        return Err(ServiceError::invalid(field, reason));
    }
    Ok(())
}

pub async fn read(mut body: Body, limit: usize, deadline: Instant) -> Result<Bytes> {
    let mut buffer = BytesMut::new();
    let mut total = 0;
    let reading = async {
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|_| ServiceError::invalid("body", "unexpected end of stream"))?;
            let Ok(data) = frame.into_data() else { continue };
            total += data.len();
            if total <= limit {
                buffer.extend_from_slice(&data);
            } else if total > limit + DISCARDED_BYTES_MAX {
                break;
            }
        }
        Ok::<(), ServiceError>(())
    };
    match tokio::time::timeout_at(deadline.into(), reading).await {
        Ok(result) => result?,
        Err(_) if total <= limit => {
            return Err(ServiceError::invalid("body", "read timed out"));
        }
        Err(_) => {}
    }
    if total > limit {
        return Err(ServiceError::too_large("body", limit));
    }
    Ok(buffer.freeze())
}

/// Requires a JSON content type, because browsers can POST forms cross-origin without a preflight.
/// The form content type is allowed for PUT, since `curl -X PUT -d` sends it by default.
pub(super) fn check_media_type(method: &Method, headers: &HeaderMap) -> Result<()> {
    let Some(content_type) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    let content_type = String::from_utf8_lossy(content_type.as_bytes());
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if essence == "application/json"
        || (essence.starts_with("application/") && essence.ends_with("+json"))
        || (method == Method::PUT && essence == "application/x-www-form-urlencoded")
    {
        return Ok(());
    }
    Err(unsupported("content-type", &essence))
}

fn check_encoding(headers: &HeaderMap) -> Result<()> {
    let content_encoding =
        headers.get(header::CONTENT_ENCODING).filter(|encoding| *encoding != "identity");
    content_encoding.map_or(Ok(()), |encoding| {
        Err(unsupported("content-encoding", &String::from_utf8_lossy(encoding.as_bytes())))
    })
}

fn unsupported(header: &str, value: &str) -> ServiceError {
    let value: String = value.chars().take(64).collect();
    ServiceError::UnsupportedMediaType { found: format!("{header}: {value}") }
}

/// The UTF-8 BOM, which some editors prepend to files.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T> {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let text = std::str::from_utf8(body).map_err(|error| {
        ServiceError::invalid("body", format!("invalid UTF-8 at byte {}", error.valid_up_to()))
    })?;
    let mut json = serde_json::Deserializer::from_str(text);
    let JsonObject(decoded) = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let path = error.path().to_string();
        json_error(&path, error.inner())
    })?;
    json.end().map_err(|error| json_error(".", &error))?;
    Ok(decoded)
}

fn truncate(text: &str) -> String {
    match text.char_indices().nth(ECHO_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Converts a JSON error to a service error that identifies the invalid field.
fn json_error(path: &str, error: &serde_json::Error) -> ServiceError {
    let (path, message) = (truncate(path), truncate(&error.to_string()));
    let path = path.as_str();
    if error.classify() != serde_json::error::Category::Data {
        return ServiceError::invalid("body", format!("invalid JSON: {message}"));
    }
    let root = path == ".";
    // serde reports these two errors on the enclosing object, so the field name has to be added to
    // the path.
    for (prefix, reason) in
        [("missing field `", "is required"), ("duplicate field `", "is specified more than once")]
    {
        if let Some(name) = message.strip_prefix(prefix).and_then(|rest| rest.split('`').next()) {
            let inside = root || path == name || path.ends_with(&format!(".{name}"));
            let field = match (root, inside) {
                (true, _) => name.to_owned(),
                (false, true) => path.to_owned(),
                (false, false) => format!("{path}.{name}"),
            };
            return ServiceError::invalid(field, reason);
        }
    }
    let field = if root { Cow::Borrowed("body") } else { Cow::Owned(path.to_owned()) };
    ServiceError::InvalidArgument { field, reason: message }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use llm_config_api_types::present;

    use super::*;

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "most fields are only deserialized")]
    struct Sample<'a> {
        #[serde(borrow, default, deserialize_with = "present")]
        value: Option<&'a RawValue>,
        tags: Option<Vec<String>>,
        inner: Option<JsonObject<Inner>>,
    }

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "the field is only deserialized")]
    struct Inner {
        name: String,
    }

    #[test]
    fn preserves_null_and_number_formatting() {
        let sample: Sample<'_> = decode(br#"{"value": null}"#).unwrap();
        assert_eq!(sample.value.unwrap().get(), "null");
        let sample: Sample<'_> = decode(br#"{"value": 1.10}"#).unwrap();
        assert_eq!(sample.value.unwrap().get(), "1.10");
        let sample: Sample<'_> = decode(b"{}").unwrap();
        assert!(sample.value.is_none());
    }

    #[test]
    fn strips_byte_order_mark() {
        let sample: Sample<'_> = decode(b"\xef\xbb\xbf{\"value\": 1}").unwrap();
        assert_eq!(sample.value.unwrap().get(), "1");
    }

    #[test]
    fn errors_include_field_path() {
        let table: [(&[u8], &str); 14] = [
            (br#"{"valeu": 1}"#, "valeu: unknown field"),
            (br#"{"tags": 5}"#, "tags: invalid type"),
            (br#"{"tags": ["a", 5]}"#, "tags[1]: invalid type"),
            (br#"{"tags": [], "tags": []}"#, "tags: is specified more than once"),
            (br#"{"inner": {}}"#, "inner.name: is required"),
            (
                br#"{"inner": {"name": "a", "name": "b"}}"#,
                "inner.name: is specified more than once",
            ),
            (br#"{"inner": {"nam": "a"}}"#, "inner.nam: unknown field"),
            (br#"[1]"#, "body: invalid type: sequence, expected a JSON object"),
            (br#"{"inner": ["a"]}"#, "inner: invalid type: sequence, expected a JSON object"),
            (br#"1"#, "body: invalid type: integer"),
            (br#"{"value": 1"#, "body: invalid JSON"),
            (br#"{"value": 1} x"#, "body: invalid JSON"),
            (br#"{"value": nul}"#, "body: invalid JSON"),
            (b"{\"value\": \"\xff\"}", "body: invalid UTF-8 at byte 11"),
        ];
        for (body, expected) in table {
            let error = decode::<Sample<'_>>(body).err().unwrap();
            assert!(
                error.to_string().starts_with(expected),
                "{}: {error}",
                String::from_utf8_lossy(body)
            );
        }
    }

    #[test]
    fn errors_truncate_long_input() {
        let long = "x".repeat(1 << 20);
        for body in [
            format!("{{\"{long}\": 1}}"),
            format!("{{\"tags\": \"{long}\"}}"),
            format!("{{\"inner\": {{\"{long}\": 1}}}}"),
        ] {
            let error = decode::<Sample<'_>>(body.as_bytes()).err().unwrap().to_string();
            assert!(error.len() < 1000 && error.contains('…'), "{error}");
        }
    }

    #[test]
    fn deep_nesting_does_not_overflow_stack() {
        let deep = "[".repeat(500_000);
        for body in [format!("{{\"value\": {deep}"), format!("{{\"tags\": {deep}"), deep.clone()] {
            assert!(decode::<Sample<'_>>(body.as_bytes()).is_err());
        }
    }

    #[test]
    fn requires_json_content_type() {
        let check = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, text.parse().unwrap());
            check_media_type(&Method::POST, &headers).is_ok()
        };
        assert!(check_media_type(&Method::POST, &HeaderMap::new()).is_ok());
        let mut form = HeaderMap::new();
        let curl_default = "application/x-www-form-urlencoded".parse().unwrap();
        form.insert(header::CONTENT_TYPE, curl_default);
        assert!(check_media_type(&Method::PUT, &form).is_ok());
        assert!(check_media_type(&Method::POST, &form).is_err());
        for good in
            ["application/json", "Application/JSON; charset=utf-8", "application/merge-patch+json"]
        {
            assert!(check(good), "{good}");
        }
        for bad in ["text/plain", "application/x-www-form-urlencoded", "application/jsonl", ""] {
            assert!(!check(bad), "{bad}");
        }
    }

    #[tokio::test]
    async fn enforces_size_limit_and_timeout() {
        let deadline = Instant::now() + Duration::from_secs(5);
        assert_eq!(read(Body::from("12345"), 5, deadline).await.unwrap(), "12345");
        assert_eq!(
            read(Body::from("123456"), 5, deadline).await.unwrap_err().code(),
            "PAYLOAD_TOO_LARGE"
        );
        let stuck = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        let error = read(stuck, 5, Instant::now() + Duration::from_millis(20)).await.unwrap_err();
        assert_eq!(error.to_string(), "body: read timed out");
    }
}
