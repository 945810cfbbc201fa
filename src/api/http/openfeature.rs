//! The OpenFeature Remote Evaluation Protocol (OFREP) 0.3, which lets any OpenFeature SDK read
//! entries.
//!
//! Each entry is exposed as a flag. During a rollout, some users receive the candidate value.
//! Providers parse 400 and 404 response bodies, so these use the OFREP error format. For other
//! errors providers only check the status code, so we return the usual problem details.

use std::collections::BTreeMap;

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use llm_config_api_types::{Json, JsonObject};
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Choice, Flag, ResolveRequest, Target};
use llm_config_values::json::RawValue;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body::JsonBody;
use super::call::Call;
use super::headers::Headers;
use super::params::{NamespacePath, parameters};
use super::problem::ReadErrors;
use super::{HandlerResult, render};
use crate::shared_body::{Encoder, encoding_error};

/// A flag evaluation request.
#[derive(Deserialize, Default, ToSchema)]
#[schema(as = OpenFeatureRequest)]
pub(super) struct Evaluation<'a> {
    /// The evaluation context. `targetingKey` must be a string.
    #[serde(borrow)]
    #[schema(value_type = Option<std::collections::HashMap<String, serde_json::Value>>)]
    context: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Context {
    #[serde(rename = "targetingKey")]
    targeting_key: Option<String>,
}

type Metadata = BTreeMap<&'static str, u64>;

/// An evaluated flag.
#[derive(Serialize, ToSchema)]
#[schema(as = OpenFeatureFlag)]
pub(super) struct FlagDocument {
    key: String,
    /// The flag value. Omitted if the entry is `null`, in which case the application uses its
    /// default value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value, required = false)]
    value: Option<Json>,
    /// The evaluation reason, which is `SPLIT` during a rollout and `STATIC` otherwise.
    #[schema(example = "STATIC")]
    reason: &'static str,
    /// The source environment and version of the value, or `rollout@ID` for a rollout's candidate.
    /// The variant is recorded in traces, so you can see which version of a prompt was used.
    #[schema(example = "production@7")]
    variant: String,
    #[serde(skip_serializing_if = "Metadata::is_empty")]
    #[schema(value_type = BTreeMap<String, u64>, required = false)]
    metadata: Metadata,
}

/// All flags in a namespace. There are no other fields, because the Kotlin provider rejects unknown
/// ones.
#[derive(Serialize, ToSchema)]
#[schema(as = OpenFeatureFlags)]
pub(super) struct FlagsDocument {
    flags: Vec<FlagDocument>,
}

/// An OFREP error response.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = OpenFeatureRefusal)]
pub(super) struct OfrepError {
    /// The flag key. Only present for single-flag evaluations.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[schema(example = "FLAG_NOT_FOUND")]
    error_code: &'static str,
    error_details: String,
}

parameters! {
    /// Providers send these parameters after a change event. They are ignored, since the current
    /// state is always returned.
    EvaluateParameters: [FLAG_CONFIG_ETAG, FLAG_CONFIG_LAST_MODIFIED]
}

/// Evaluate a flag (OpenFeature)
///
/// To use this endpoint, configure an OFREP provider with the base URL
/// `/api/v1/openfeature/{ns}/{env}`.
#[utoipa::path(
    post, path = "/api/v1/openfeature/{ns}/{env}/ofrep/v1/evaluate/flags/{*key}",
    tag = "configs", operation_id = "evaluateFlag",
    params(
        NamespacePath,
        ("env" = String, Path, description = "The environment."),
        ("key" = String, Path, description = "The flag key. Slashes do not need to be encoded."),
    ),
    request_body = Option<Evaluation>,
    responses(
        (status = 200, description = "The evaluated flag", body = FlagDocument),
        ReadErrors,
        (status = 400, description = "The flag is a secret, or the request is invalid", body = OfrepError),
        (status = 404, description = "The flag was not found", body = OfrepError),
    )
)]
pub(super) async fn evaluate(call: Call<EvaluateParameters>, body: JsonBody) -> HandlerResult {
    let key = call.path.flag()?;
    into_ofrep(flag(&call, &body, key.clone()).await, Some(key))
}

async fn flag(call: &Call<EvaluateParameters>, body: &JsonBody, key: String) -> Result<Response> {
    let target = match target(body, Some(&key)) {
        Ok(target) => target,
        Err(error) => return Ok(error_response(StatusCode::BAD_REQUEST, &error)),
    };
    let entry = Target {
        namespace: call.path.namespace()?,
        key: key.clone(),
        environment: call.path.environment()?,
    };
    let failure =
        |error_code, error_details| OfrepError { key: Some(key), error_code, error_details };
    let result = match call.service.flag(&call.context(), entry, target.as_deref()).await {
        Ok(result) => result,
        Err(ServiceError::NotFound { what, .. }) => {
            return Ok(error_response(StatusCode::NOT_FOUND, &failure("FLAG_NOT_FOUND", what)));
        }
        Err(error) => return Err(error),
    };
    if result.flag.value.is_none() {
        let reason =
            "secrets cannot be evaluated as flags; read the entry with `reveal` instead".to_owned();
        return Ok(error_response(StatusCode::BAD_REQUEST, &failure("GENERAL", reason)));
    }
    let entry = &result.entry;
    let metadata = [("version", entry.version), ("revision", entry.revision)].into();
    let flag = FlagDocument { metadata, ..result.flag.into() };
    Ok(render::serialized(StatusCode::OK, result.revision, &flag))
}

/// Evaluate all flags (OpenFeature)
///
/// Secrets are excluded. The `ETag` changes only when the evaluated flags change.
#[utoipa::path(
    post, path = "/api/v1/openfeature/{ns}/{env}/ofrep/v1/evaluate/flags",
    tag = "configs", operation_id = "evaluateFlags",
    params(
        NamespacePath,
        ("env" = String, Path, description = "The environment."),
        ("If-None-Match" = Option<String>, Header, description = "The `ETag` from a previous response."),
    ),
    request_body = Option<Evaluation>,
    responses(
        (status = 200, description = "The flags, sorted by key", body = FlagsDocument),
        (status = 304, description = "Not modified"),
        ReadErrors,
        (status = 400, description = "The request is invalid", body = OfrepError),
    )
)]
pub(super) async fn evaluate_all(
    call: Call<EvaluateParameters>,
    headers: Headers,
    body: JsonBody,
) -> HandlerResult {
    into_ofrep(all_flags(&call, &headers, &body).await, None)
}

async fn all_flags(
    call: &Call<EvaluateParameters>,
    headers: &Headers,
    body: &JsonBody,
) -> Result<Response> {
    let target = match target(body, None) {
        Ok(target) => target,
        Err(error) => return Ok(error_response(StatusCode::BAD_REQUEST, &error)),
    };
    let (namespace, environment) = (call.path.namespace()?, call.path.environment()?);
    let context = call.context();
    let request =
        ResolveRequest { namespace: namespace.clone(), environment, ..Default::default() };
    let scope = format!("{namespace} {}", request.environment);
    let client_has = |digest: &str| headers.matches_etag(&render::weak_etag(digest));
    let result = call.service.flags(&context, request, target, client_has).await?;
    let tag = render::weak_etag(&result.digest);
    let Some(flags) = result.flags else {
        return Ok(render::tagged(render::not_modified(result.revision), &tag));
    };
    let allow_gzip = headers.accepts_gzip();
    let encoder =
        Encoder { service: &call.service, context: &context, format: "ofrep", allow_gzip };
    // A writer can craft any flag digest, so it identifies content only within one scope.
    let (content_id, bytes) = (format!("{scope} {tag}"), flags.resolution.bytes);
    let body = encoder.encode(&content_id, (flags, bytes), |flags, out| {
        let flags = flags.evaluate()?.into_iter().map(Into::into).collect();
        serde_json::to_writer(out, &FlagsDocument { flags }).map_err(encoding_error)
    });
    Ok(render::tagged(render::shared(body.await?, String::new(), result.revision), &tag))
}

impl From<Flag> for FlagDocument {
    fn from(flag: Flag) -> Self {
        let is_static = flag.choice == Choice::Everybody;
        FlagDocument {
            key: flag.key.to_string(),
            value: flag.value.filter(|value| *value != "null").map(Into::into),
            reason: if is_static { "STATIC" } else { "SPLIT" },
            variant: flag.variant,
            metadata: Metadata::new(),
        }
    }
}

/// Returns the request's targeting key, if any.
fn target(body: &JsonBody, key: Option<&String>) -> Result<Option<String>, OfrepError> {
    let failure = |error_code, error: String| OfrepError {
        key: key.cloned(),
        error_code,
        error_details: error,
    };
    let evaluation: Evaluation<'_> =
        body.optional().map_err(|error| failure("PARSE_ERROR", error.to_string()))?;
    let Some(context) = evaluation.context else { return Ok(None) };
    match serde_json::from_str::<JsonObject<Context>>(context.get()) {
        Ok(context) => Ok(context.0.targeting_key),
        Err(_) => Err(failure(
            "INVALID_CONTEXT",
            "context: must be an object, and targetingKey must be a string".to_owned(),
        )),
    }
}

/// Converts 400 errors to the OFREP error format, which providers expect.
fn into_ofrep(result: Result<Response>, key: Option<String>) -> HandlerResult {
    match result {
        Err(error) if error.status() == StatusCode::BAD_REQUEST => {
            let error = OfrepError { key, error_code: "GENERAL", error_details: error.to_string() };
            Ok(error_response(StatusCode::BAD_REQUEST, &error))
        }
        result => Ok(result?),
    }
}

fn error_response(status: StatusCode, error: &OfrepError) -> Response {
    (status, axum::Json(error)).into_response()
}
