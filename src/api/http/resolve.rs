//! The resolve endpoint, which returns a namespace's effective values after applying environment
//! fallbacks.

use http::{HeaderValue, header};
use llm_config_api_types::Resolved;
use llm_config_proto::v1;
use llm_config_service::ResolveRequest;
use llm_config_service::error::Result;
use llm_config_service::secrets::SecretSelection;

use super::HandlerResult;
use super::call::Call;
use super::headers::Headers;
use super::params::{CHANGE, ENV, REVEAL, SecretHeaders, parameters};
use super::problem::ReadErrors;
use super::render;
use crate::convert::{add_warning, tracks_overridden};
use crate::shared_body::{Encoder, encoding_error};

parameters! {
    ResolveParameters: [ENV, REVEAL, CHANGE, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
}

/// Resolve a namespace
///
/// Returns the effective value of each key after applying environment fallbacks. Secrets are masked
/// unless `reveal=true` is set. The `ETag` depends only on the content, so requests with
/// `If-None-Match` return 304 until the namespace changes.
///
/// This endpoint works even if the node has lost quorum. The response reflects every write
/// committed more than `X-Config-Staleness-Ms` milliseconds ago.
#[utoipa::path(
    get, path = "/api/v1/resolve/{ns}", tag = "configs", operation_id = "resolve",
    params(
        ("ns" = String, Path, description = "A namespace, or a comma-separated list of up to four layers, highest priority first. Encode `/` as `%2F`."),
        ("If-None-Match" = Option<String>, Header, description = "The `ETag` from a previous response."),
        ("X-Config-Overridden" = Option<bool>, Header, description = "If `true`, the response also lists the entries that are overridden."),
        SecretHeaders,
        ResolveParameters,
    ),
    responses(
        (status = 200, description = "The resolved values with their source environments and versions", body = Resolved),
        (status = 304, description = "Not modified"),
        ReadErrors,
    )
)]
pub(super) async fn resolve(call: Call<ResolveParameters>, headers: Headers) -> HandlerResult {
    let request = ResolveRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        reveal: call.query.flag(REVEAL)?,
        secrets: SecretSelection::from_headers(&headers.0)?,
        read: call.query.read_options()?,
        change: call.query.get(CHANGE).map(str::to_owned),
    };
    let reveal = request.reveal;
    let lists_secrets = reveal && request.secrets.is_explicit();
    let context = call.context();
    let client_has = |digest: &str| headers.matches_etag(&render::weak_etag(digest));
    let overridden = tracks_overridden(&headers.0);
    let result = call.service.resolve_with(&context, request, overridden, client_has).await?;
    // Use a weak ETag because the body also includes the revision, which changes more often than
    // the values.
    let tag = render::weak_etag(&result.digest);
    let (revision, staleness_ms) = (result.revision, result.staleness_ms);
    let warning = result.warning.clone();
    let response = if result.resolution.is_none() {
        render::not_modified(revision)
    } else {
        let allow_gzip = !reveal && headers.accepts_gzip();
        let encoder =
            Encoder { service: &call.service, context: &context, format: "json", allow_gzip };
        let write = if lists_secrets { write_with_secret_keys } else { write_values };
        let body = encoder.encode_resolved(result, write).await?;
        render::shared(body, format!("{revision}}}"), revision)
    };
    let mut response = render::tagged(response, &tag);
    response.headers_mut().insert("x-config-staleness-ms", staleness_ms.into());
    add_warning(response.headers_mut(), warning.as_deref());
    // Clients may cache the response but must revalidate it. Secrets must not be cached.
    let cache_control = if reveal { "no-store" } else { "private, no-cache" };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static(cache_control));
    Ok(response)
}

fn write_values(response: v1::ResolveResponse, out: &mut Vec<u8>) -> Result<()> {
    write_up_to_revision(&response.into(), out)
}

fn write_with_secret_keys(response: v1::ResolveResponse, out: &mut Vec<u8>) -> Result<()> {
    let secrets = response.values.iter().filter(|value| value.secret);
    let secret_keys = secrets.map(|value| value.key.clone()).collect();
    write_up_to_revision(&Resolved { secret_keys, ..response.into() }, out)
}

/// Writes the JSON object up to the value of `revision`, which is its last field.
fn write_up_to_revision(resolved: &Resolved, out: &mut Vec<u8>) -> Result<()> {
    serde_json::to_writer(&mut *out, resolved).map_err(encoding_error)?;
    out.truncate(out.len() - "0}".len());
    Ok(())
}
