//! JSON-RPC handling and MCP methods. The server is stateless, so the same handlers serve all
//! protocol versions.

use llm_config_client::Error;
use llm_config_values::json::{Object, parse};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::scope::Scope;
use super::{catalog, parts, prompts, tools};
use crate::error::{at_path, rejection, violations};
use crate::formats::document;

/// Supported protocol versions, newest first. The newest has no handshake and is specified in each
/// request. Older versions start with `initialize`.
const VERSIONS: [&str; 5] = ["2026-07-28", "2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];
const BATCH_MAX: usize = 16;

const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
const METHOD_NOT_FOUND: i32 = -32601;
const INVALID_PARAMS: i32 = -32602;
const INTERNAL_ERROR: i32 = -32603;
const UNSUPPORTED_VERSION: i32 = -32022;

pub(crate) enum Message {
    Request {
        id: Value,
        method: String,
        params: Value,
    },
    /// A batch of messages. Only protocol version 2025-03-26 has batches.
    Batch(Vec<Message>),
    /// A cancellation of the request with this ID.
    Cancel(Value),
    Invalid(Value, Failure),
    /// Any other notification, a response, or an empty line.
    Ignored,
}

/// The `error` object of a JSON-RPC response.
pub(crate) struct Failure(Value);

impl Failure {
    fn new(code: i32, message: &str) -> Self {
        Self(json!({"code": code, "message": parts::truncate(message)}))
    }

    pub(super) fn request(reason: impl AsRef<str>) -> Self {
        Self::new(INVALID_REQUEST, reason.as_ref())
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        let is_store_error =
            error.downcast_ref::<Error>().is_some_and(|error| !error.is_not_found());
        Self::new(
            if is_store_error { INTERNAL_ERROR } else { INVALID_PARAMS },
            &format_error(&error),
        )
    }
}

impl Message {
    pub(crate) fn read(line: &[u8]) -> Self {
        if line.trim_ascii().is_empty() {
            return Self::Ignored;
        }
        match parse(line) {
            Ok(Value::Array(all)) if (1..=BATCH_MAX).contains(&all.len()) => {
                Self::Batch(all.into_iter().map(Self::of).collect())
            }
            Ok(message) => Self::of(message),
            Err(error) => {
                let reason = format!("invalid JSON: {error}");
                Self::Invalid(Value::Null, Failure::new(PARSE_ERROR, &reason))
            }
        }
    }

    fn of(mut message: Value) -> Self {
        let mut take = |name: &str| message.get_mut(name).map(Value::take);
        let is_response = take("result").or(take("error")).is_some();
        let is_id = |id: &Value| id.is_string() || id.is_number();
        let params = take("params").unwrap_or_default();
        match (take("id"), take("method")) {
            (Some(id), Some(Value::String(method))) if is_id(&id) => {
                Self::Request { id, method, params }
            }
            (None, Some(Value::String(method))) => match &params["requestId"] {
                id if method == "notifications/cancelled" && is_id(id) => Self::Cancel(id.clone()),
                _ => Self::Ignored,
            },
            (_, None) if is_response => Self::Ignored,
            (id, _) => {
                let reason = format!(
                    "expected an object with `id` and `method`, or a list of 1 to {BATCH_MAX} of them"
                );
                Self::Invalid(id.filter(is_id).unwrap_or_default(), Failure::request(reason))
            }
        }
    }

    /// Returns the request ID, or null for other messages.
    pub(super) fn id(&self) -> Value {
        if let Self::Request { id, .. } = self { id.clone() } else { Value::Null }
    }
}

pub(super) async fn respond(scope: &Scope<'_>, message: Message) -> Option<Value> {
    let (id, result) = match message {
        Message::Request { id, method, params } => (id, call(scope, &method, &params).await),
        Message::Invalid(id, failure) => (id, Err(failure)),
        Message::Batch(messages) => {
            let mut responses = Vec::new();
            for message in messages {
                responses.extend(Box::pin(respond(scope, message)).await);
            }
            return (!responses.is_empty()).then(|| responses.into());
        }
        Message::Cancel(_) | Message::Ignored => return None,
    };
    Some(match result {
        Ok(result) => json!({"jsonrpc": "2.0", "id": id, "result": result}),
        Err(Failure(error)) => json!({"jsonrpc": "2.0", "id": id, "error": error}),
    })
}

async fn call(scope: &Scope<'_>, method: &str, params: &Value) -> Result<Value, Failure> {
    let [newest, with_handshake @ ..] = VERSIONS;
    let version = params["_meta"]["io.modelcontextprotocol/protocolVersion"].as_str();
    if let Some(version) = version.filter(|version| !VERSIONS.contains(version)) {
        let mut failure = Failure::new(UNSUPPORTED_VERSION, "unsupported protocol version");
        failure.0["data"] = json!({"supported": VERSIONS, "requested": version});
        return Err(failure);
    }
    let server = json!({"name": "llm-config", "version": env!("CARGO_PKG_VERSION")});
    let capabilities = json!({"prompts": {}, "tools": {}});
    let mut result = match method {
        "server/discover" => json!({
            "supportedVersions": VERSIONS,
            "capabilities": capabilities,
            "instructions": catalog::instructions(scope),
        }),
        "initialize" => {
            let requested_version = with_handshake
                .into_iter()
                .find(|supported| params["protocolVersion"] == *supported);
            json!({
                "protocolVersion": requested_version.unwrap_or(with_handshake[0]),
                "serverInfo": server,
                "capabilities": capabilities,
                "instructions": catalog::instructions(scope),
            })
        }
        "ping" => json!({}),
        "prompts/list" => prompts::list(scope, param(params, "cursor")?).await?,
        "prompts/get" => {
            let Object(values) = param::<Option<_>>(params, "arguments")?.unwrap_or_default();
            prompts::get(scope, &param::<String>(params, "name")?, values).await?
        }
        "tools/list" => json!({"tools": catalog::tools()}),
        "tools/call" => {
            let tool = catalog::find(&param::<String>(params, "name")?)?;
            let Object(arguments) = param::<Option<_>>(params, "arguments")?.unwrap_or_default();
            // Report failures as tool results, because the model doesn't see JSON-RPC errors.
            let (text, is_error) = match tools::call(scope, tool, arguments).await {
                Ok(text) => (text, false),
                Err(error) => (parts::truncate(&format_error(&error)), true),
            };
            json!({"content": [{"type": "text", "text": text}], "isError": is_error})
        }
        _ => return Err(Failure::new(METHOD_NOT_FOUND, &format!("method not found: {method}"))),
    };
    let is_discovery = method == "server/discover";
    if is_discovery || version == Some(newest) {
        result["resultType"] = "complete".into();
        result["_meta"] = json!({"io.modelcontextprotocol/serverInfo": server});
        if is_discovery || method.ends_with("/list") {
            result["ttlMs"] = 0.into();
            result["cacheScope"] = "private".into();
        }
    }
    Ok(result)
}

fn param<T: DeserializeOwned>(params: &Value, name: &str) -> anyhow::Result<T> {
    document::typed(&params[name].to_string()).map_err(|error| error.context(name.to_owned()))
}

/// Formats an error with all schema violations and a next step that an agent can take.
fn format_error(error: &anyhow::Error) -> String {
    let mut lines = vec![format!("{error:#}")];
    let others = violations(error).iter().skip(1);
    lines.extend(others.map(|other| format!("also{}: {}", at_path(&other.path), other.message)));
    let code = rejection(error).map(|rejection| rejection.code.as_str());
    let hint = match (error.downcast_ref::<Error>(), code) {
        (Some(Error::OutcomeUnknown { .. }), _) => {
            "Retry the same proposal. It will not create a duplicate."
        }
        (Some(error), _) if error.is_outage() => "Try again later, or tell the user.",
        (_, Some("UNAUTHENTICATED")) => "Ask the user to configure this server with a valid token.",
        (_, Some("PERMISSION_DENIED")) => {
            "`whoami` shows your permissions. Ask the user if you need more."
        }
        (_, Some("VERSION_CONFLICT")) => "Read the entry again and retry with the current version.",
        (_, Some("SCHEMA_VIOLATION")) => "Use `schemas` to see the schema that values must match.",
        _ => return lines.join("\n"),
    };
    lines.push(hint.to_owned());
    lines.join("\n")
}
