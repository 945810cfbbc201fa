//! Fuzz targets for HTTP request parsing.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use llm_config_api_types::{SetBody, TxnBody};
use llm_config_domain::JsonValue;
use llm_config_service::{
    AddMemberRequest, CreateTokenRequest, DeleteRequest, SetRequest, TxnOpRequest,
};
use llm_config_values::json::RawValue;
use serde::Deserialize;

use super::alerts::AlertsBody;
use super::body::{ENTRY_BODY_BYTES_MAX, JsonBody, TXN_BODY_BYTES_MAX, check_media_type};
use super::configs::{self, RollbackBody};
use super::headers::Headers;
use super::members::{ForceBody, ReplaceBody, TransferBody};
use super::params::{self, ParameterSet, Query, parameters};
use super::path::{self, Segments};
use super::rollouts::{self, StartRolloutBody, UpdateRolloutBody};
use super::security::{RoleBody, RotateBody};
use super::txn::{compare, ops};
use super::{
    audit, changes, cluster, compression, history, identity, intents, listings, plans, policies,
    watch,
};
use crate::convert::accepted;
use crate::request_id::RequestId;

pub fn http_path(data: &[u8]) {
    let Some(uri) = std::str::from_utf8(data).ok().and_then(|text| text.parse::<Uri>().ok()) else {
        return;
    };
    let segments = Segments(uri);
    accepted(segments.version());
    accepted(segments.member());
    let Some(target) = accepted(configs::target(&segments, String::new())) else { return };
    let Some(address) = accepted(target.parse()) else { return };
    let location = path::entry_url(address.namespace.as_str(), address.key.as_str(), "base");
    let round_tripped =
        location.parse().ok().map(|uri| configs::target(&Segments(uri), String::new()));
    let round_tripped =
        round_tripped.and_then(|target| accepted(target).and_then(|target| target.parse().ok()));
    assert_eq!(round_tripped, Some(address), "location did not round-trip");
}

parameters! {
    /// A combined parameter set for fuzzing. No real route accepts all of these.
    AllParameters: [
        ENV, CONSISTENCY, MIN_REVISION, MAX_STALENESS, RESOLVE, VERSION, PREFIX, LIMIT, CURSOR, EXPECTED_VERSION, COMMENT,
        FROM, TO, ENV_FROM, ENV_TO, NAMESPACE, FROM_REVISION, FORCE, ENDED, ROLLOUT_ID,
    ]
}

pub fn http_query(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    parameters::<configs::GetParameters>(text);
    parameters::<configs::DeleteParameters>(text);
    parameters::<listings::ListParameters>(text);
    parameters::<history::DiffParameters>(text);
    parameters::<watch::WatchParameters>(text);
    parameters::<audit::AuditParameters>(text);
    parameters::<rollouts::GetParameters>(text);
    parameters::<rollouts::ListParameters>(text);
    parameters::<changes::ListAllParameters>(text);
    parameters::<params::NoParameters>(text);
    let Some(query) = parameters::<AllParameters>(text) else { return };
    accepted(query.read_options());
    for param in AllParameters::PARAMS {
        let number = accepted(query.number(*param)).flatten();
        if let (Some(number), Some(text)) = (number, query.get(*param)) {
            assert_eq!(text.trim_start_matches('0').parse().unwrap_or(0), number);
        }
        accepted(query.flag(*param));
    }
}

fn parameters<A: ParameterSet>(text: &str) -> Option<Query<A>> {
    let query = accepted(Query::<A>::parse(text))?;
    let params = A::PARAMS.iter().filter(|param| query.get(**param).is_some()).count();
    let pairs = text.split('&').filter(|pair| !pair.is_empty()).count();
    assert_eq!(params, pairs, "a parameter was ignored");
    Some(query)
}

fn header_lines(data: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in data.split(|byte| *byte == b'\n').take(64) {
        let at = line.iter().position(|byte| *byte == b':');
        let (name, value) = line.split_at(at.unwrap_or(line.len()));
        let value = value.get(1..).unwrap_or_default().trim_ascii();
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name), HeaderValue::from_bytes(value))
        {
            headers.append(name, value);
        }
    }
    headers
}

pub fn http_headers(data: &[u8]) {
    let map = header_lines(data);
    let id = RequestId::of(&map);
    assert!((1..=128).contains(&id.text().len()));
    assert_eq!(id.text().as_bytes(), id.clone().into_header().as_bytes());
    for method in [Method::PUT, Method::POST] {
        accepted(check_media_type(&method, &map));
    }
    compression::is_accepted(&map);
    let headers = Headers(map);
    headers.matches_etag("\"a\"");
    accepted(headers.last_event_id());
    if let Some(Some(key)) = accepted(headers.idempotency_key()) {
        assert!(!key.is_empty() && key.is_ascii());
    }
    if let Some(Some(version)) = accepted(headers.expected_version(None)) {
        assert_eq!(headers.expected_version(Some(version)), Ok(Some(version)));
        let other = version.wrapping_add(1);
        assert!(headers.expected_version(Some(other)).is_err(), "a precondition was ignored");
    }
}

pub fn http_body(data: &[u8]) {
    let body = JsonBody::<ENTRY_BODY_BYTES_MAX>(Bytes::copy_from_slice(data));
    if let Some(set) = accepted(body.required::<SetBody<'_>>())
        && let Some(value) = set.value
    {
        check_value(body.text(value), value);
    }
    decoded::<AddMemberRequest>(&body);
    decoded::<ReplaceBody>(&body);
    decoded::<CreateTokenRequest>(&body);
    decoded::<RoleBody>(&body);
    decoded::<identity::PutBindingBody>(&body);
    decoded::<policies::PolicyBody>(&body);
    decoded::<RotateBody>(&body);
    decoded::<AlertsBody>(&body);
    decoded::<StartRolloutBody<'_>>(&body);
    decoded::<history::EraseBody>(&body);
    decoded::<identity::SuspensionBody>(&body);
    decoded::<plans::ApplyPlanBody<'_>>(&body);
    plan(&JsonBody(Bytes::copy_from_slice(data)));
    accepted(body.optional::<cluster::FinalizeBody>());
    accepted(body.optional::<UpdateRolloutBody>());
    accepted(body.optional::<RollbackBody>());
    accepted(body.optional::<ForceBody>());
    accepted(body.optional::<TransferBody>());
    let body = JsonBody::<TXN_BODY_BYTES_MAX>(Bytes::copy_from_slice(data));
    let Some(txn) = accepted(body.required::<TxnBody<'_>>()) else { return };
    for compared in txn.compare.into_iter().map(compare) {
        accepted(compared.target.parse());
    }
    let bodies = txn.success.len();
    let Some(ops) = accepted(ops("success", txn.success, &body)) else { return };
    assert_eq!(ops.len(), bodies);
    for op in ops {
        let (TxnOpRequest::Set(SetRequest { target, .. })
        | TxnOpRequest::Delete(DeleteRequest { target, .. })
        | TxnOpRequest::Get(target)) = op;
        accepted(target.parse());
    }
}

fn plan(body: &intents::Body) {
    if let Some(plan) = accepted(body.required::<intents::PlanBody<'_>>()) {
        accepted(plan.intent(body));
    }
}

fn decoded<'a, T: Deserialize<'a>>(body: &'a JsonBody<ENTRY_BODY_BYTES_MAX>) {
    accepted(body.required::<T>());
}

/// Checks that the value is a slice of the body.
fn check_value(text: Bytes, value: &RawValue) {
    assert_eq!(text, value.get());
    if let Ok(value) = JsonValue::parse(&text) {
        assert!(value.as_bytes().len() <= text.len());
    }
}
