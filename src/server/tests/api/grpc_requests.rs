//! Tests the gRPC requests of clients from other releases: removed calls and unknown fields.

use bytes::{Buf as _, BufMut as _};
use llm_config_domain::query;
use prost::Message as _;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Status};

use crate::support::grpc::*;
use crate::support::*;

/// Field 99 with the value 1.
const UNKNOWN: &[u8] = b"\x98\x06\x01";

/// Passes encoded messages through, so that a test can send what the generated types can't express.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let length = buffer.remaining();
        Ok(Some(buffer.copy_to_bytes(length).to_vec()))
    }
}

/// Calls `SERVICE/METHOD` on the node's gRPC port with the [`ROOT`] token.
async fn call(node: &Api, method: &str, message: Vec<u8>) -> Result<Vec<u8>, Status> {
    let mut grpc = tonic::client::Grpc::new(channel(node.grpc_address).await);
    grpc.ready().await.unwrap();
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {ROOT}").parse().unwrap());
    let path = http::uri::PathAndQuery::try_from(format!("/llmconfig.v1.{method}")).unwrap();
    Ok(grpc.unary(request, path, RawCodec).await?.into_inner())
}

/// Encodes a string or a nested message as the field with this number.
fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &content.to_vec(), &mut bytes);
    bytes
}

fn with_unknown_field(message: &[u8]) -> Vec<u8> {
    [message, UNKNOWN].concat()
}

/// Returns the revisions of the entries and of the access policy.
fn revisions(node: &Api) -> (u64, u64) {
    let meta = query::meta(&node.service.replica().view()).unwrap();
    (meta.revision, meta.policy_revision)
}

/// Returns a `ReportRequest` from the client `web`.
fn report() -> Vec<u8> {
    message!(ReportRequest, namespace: "ns", id: "web", name: "web").encode_to_vec()
}

/// Wraps a `ReportRequest` in a `ReportStatusRequest`.
fn status_report(report: &[u8], sequence: u64) -> Vec<u8> {
    let rest = message!(ReportStatusRequest, sequence: sequence).encode_to_vec();
    [field(1, &field(1, report)), rest].concat()
}

async fn client_names(node: &Api) -> Vec<Value> {
    column(&node.get_as(ROOT, "/api/v1/clients").await.expect(200)["items"], "name")
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_call_names_the_upgrade_step_and_changes_nothing() {
    let node = secured().await;
    call(&node, "ConfigService/Set", set("k", "1").encode_to_vec()).await.unwrap();
    let before = revisions(&node);
    let token = message!(CreateTokenRequest, name: "ada", roles: ["admin".into()]).encode_to_vec();
    let subject_token = [field(1, &token), field(2, b"ada@example.com")].concat();
    let start = key_request!(StartRolloutRequest, "k", value: "2".into()).encode_to_vec();
    let details = field(1, &start);
    for (method, request, step) in [
        ("BackupCopyService/StreamBackup", Vec::new(), "BackupService.Create"),
        ("IdentityService/CreateServiceToken", token, "CreateToken"),
        ("IdentityService/CreateWorkloadBinding", Vec::new(), "CreateBinding"),
        ("PlanService/ApplyPlanWithOptions", Vec::new(), "call ApplyPlan"),
        ("PlanService/GetPlanWithOptions", Vec::new(), "call GetPlan"),
        ("RolloutService/ResumeRolloutWithOptions", Vec::new(), "call ResumeRollout"),
        ("RolloutService/StartRolloutWithOptions", field(1, &details), "call StartRollout"),
        ("RolloutService/StartRolloutWithDetails", details, "call StartRollout"),
        ("SecurityService/CreateSubjectToken", subject_token, "binding create --user"),
        ("SecurityService/ListRolePage", Vec::new(), "ListRoles"),
        ("SecurityService/ListTokenPage", Vec::new(), "ListTokens"),
    ] {
        let status = call(&node, method, request).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{method}: {status:?}");
        assert_eq!(reason(&status), "UPGRADE_PENDING", "{method}");
        contains_all(status.message(), &["upgrade", "replace the CLI", step]);
    }
    assert_eq!(revisions(&node), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn write_with_an_unknown_field_is_rejected_and_changes_nothing() {
    let node = secured().await;
    let entry = set("k", "1").encode_to_vec();
    let token = message!(CreateTokenRequest, name: "ada", roles: ["admin".into()]).encode_to_vec();
    let operation = key_request!(txn_op::Set, "other", value: "1".into()).encode_to_vec();
    let txn = |operation: &[u8]| field(2, &field(1, operation));
    for (method, invalid, valid, message_type) in [
        ("ConfigService/Set", with_unknown_field(&entry), entry, "SetRequest"),
        ("ConfigService/Txn", txn(&with_unknown_field(&operation)), txn(&operation), "TxnOp.Set"),
        ("SecurityService/CreateToken", with_unknown_field(&token), token, "CreateTokenRequest"),
    ] {
        let before = revisions(&node);
        let status = call(&node, method, invalid).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{method}: {status:?}");
        assert_eq!(reason(&status), "INVALID_ARGUMENT");
        let expected = format!("unknown field 99 in llmconfig.v1.{message_type}");
        assert_contains(status.message(), &expected);
        assert_eq!(revisions(&node), before, "{method}");

        call(&node, method, valid).await.unwrap();
        assert_ne!(revisions(&node), before, "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_ignores_an_unknown_field_except_on_the_strict_path() {
    let node = secured().await;
    call(&node, "ConfigService/Set.strict", set("k", "1").encode_to_vec()).await.unwrap();
    let request = get("k").encode_to_vec();
    for (method, request) in [
        ("ConfigService/Get", with_unknown_field(&request)),
        ("ConfigService/Get.strict", request.clone()),
    ] {
        let response = call(&node, method, request).await.unwrap();
        let entry = v1::GetResponse::decode(&response[..]).unwrap().entry.unwrap();
        assert_eq!(&entry.value[..], b"1", "{method}");
    }
    let strict = call(&node, "ConfigService/Get.strict", with_unknown_field(&request)).await;
    assert_contains(strict.unwrap_err().message(), "unknown field 99 in llmconfig.v1.GetRequest");
}

#[tokio::test(flavor = "multi_thread")]
async fn report_ignores_unknown_fields() {
    let node = secured().await;
    let request = with_unknown_field(&status_report(&with_unknown_field(&report()), 1));
    call(&node, "ReportService/ReportStatus", request).await.unwrap();
    assert_eq!(client_names(&node).await, ["web"]);
}

/// The 0.6 Rust SDK sends this call when an application exits.
#[tokio::test(flavor = "multi_thread")]
async fn leave_with_options_removes_the_client() {
    let node = secured().await;
    call(&node, "ReportService/ReportStatus", status_report(&report(), 1)).await.unwrap();
    assert_eq!(client_names(&node).await, ["web"]);

    let leave = message!(LeaveRequest, id: "web").encode_to_vec();
    let mut request = field(1, &leave);
    prost::encoding::uint64::encode(2, &3, &mut request);
    call(&node, "ClientService/LeaveWithOptions", request).await.unwrap();
    assert_eq!(client_names(&node).await, [""; 0]);

    // The goodbye's sequence number orders it after a report that arrives late.
    call(&node, "ReportService/ReportStatus", status_report(&report(), 2)).await.unwrap();
    assert_eq!(client_names(&node).await, [""; 0]);
}
