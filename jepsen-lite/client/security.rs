//! gRPC calls for tokens, roles, the audit log, key rotation and membership.

use jepsen_lite::history::{
    AuditRecord, Call, Chain, Member, Permission, Policy, Read, Reply, Target,
};
use llm_config_client::v1;
use tonic::Status;
use tonic::transport::Channel;
use v1::cluster_service_client::ClusterServiceClient;
use v1::security_service_client::SecurityServiceClient;

use super::calls::{CallResult, PAGE, RequestContext, revision_of};
use super::{Address, convert};

type Stub = SecurityServiceClient<Channel>;

pub(super) async fn invoke(
    channel: Channel,
    call: &Call,
    context: &RequestContext<'_>,
) -> CallResult {
    let mut stub = Stub::new(channel.clone());
    match call {
        Call::Policy { change } => {
            change_policy(&mut stub, change, context).await?;
            Ok((None, None))
        }
        Call::RotateKeys => {
            let target = v1::RotationTarget::Data.into();
            let request = v1::RotateKeysRequest { target, ..v1::RotateKeysRequest::default() };
            stub.rotate_keys(context.wrap(request)).await?;
            Ok((None, None))
        }
        Call::Audit { read } => audit(&mut stub, *read, context).await,
        Call::VerifyAudit => {
            let request = context.wrap(v1::VerifyAuditRequest {});
            let response = stub.verify_audit(request).await?.into_inner();
            let chain = chain(response.verdict)?;
            Ok((Some(response.revision), Some(Reply::Chain { chain })))
        }
        _ => {
            let request = context.wrap(v1::StatusRequest {});
            let status = ClusterServiceClient::new(channel).status(request).await?.into_inner();
            let member =
                |member: v1::Member| Member { id: member.id, votes: member.role != "learner" };
            let mut members: Vec<_> = status.members.into_iter().map(member).collect();
            members.sort_unstable();
            let reply = Reply::Members { term: status.term, leader: status.leader_id, members };
            Ok((Some(status.revision), Some(reply)))
        }
    }
}

async fn change_policy(
    stub: &mut Stub,
    change: &Policy,
    context: &RequestContext<'_>,
) -> Result<(), Status> {
    match change {
        Policy::CreateToken { token, role, namespace } => {
            let request = v1::CreateTokenRequest {
                name: token.clone(),
                roles: vec![role.clone()],
                namespaces: vec![namespace.clone()],
                ..v1::CreateTokenRequest::default()
            };
            let response = stub.create_token(context.wrap(request)).await?.into_inner();
            let info =
                response.info.ok_or_else(|| Status::internal("response is missing token info"))?;
            context.vault.insert_token(token, info.id, &response.token);
        }
        Policy::RevokeToken { token } => {
            let credential = context.vault.credential(token);
            let credential = credential.ok_or_else(|| Status::internal("unknown token"))?;
            let request = v1::RevokeTokenRequest { id: credential.id().to_owned(), force: false };
            stub.revoke_token(context.wrap(request)).await?;
        }
        Policy::PutRole { role, allows } => {
            let actions = allows.iter().map(|right: &Permission| right.word().to_owned()).collect();
            let grant = v1::Grant { actions, ..v1::Grant::default() };
            // The checker expects an audit record for every put, and an unchanged role has none.
            let description = context.request.clone();
            let role = v1::Role {
                name: role.clone(),
                description,
                grants: vec![grant],
                ..v1::Role::default()
            };
            let request = v1::PutRoleRequest { role: Some(role), force: false };
            stub.put_role(context.wrap(request)).await?;
        }
        Policy::DeleteRole { role } => {
            let request = v1::DeleteRoleRequest { name: role.clone(), force: false };
            stub.delete_role(context.wrap(request)).await?;
        }
    }
    Ok(())
}

async fn audit(stub: &mut Stub, read: Read, context: &RequestContext<'_>) -> CallResult {
    let mut records = Vec::new();
    let mut request = v1::ListAuditRequest {
        oldest_first: true,
        limit: PAGE,
        read: Some(convert::read(read)),
        ..v1::ListAuditRequest::default()
    };
    loop {
        let response = stub.list_audit(context.wrap(request.clone())).await?;
        let revision = revision_of(response.metadata());
        let page = response.into_inner();
        for record in page.items {
            records.push(self::record(record)?);
        }
        if page.next_cursor.is_empty() {
            return Ok((revision, Some(Reply::Audit { records })));
        }
        request.cursor = page.next_cursor;
    }
}

fn record(record: v1::AuditRecord) -> Result<AuditRecord, Status> {
    let time = record.time.ok_or_else(|| Status::internal("audit record has no timestamp"))?;
    let ms = time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000));
    let target = |target: v1::AuditTarget| {
        let v1::AuditTarget { namespace, key, environment, version } = target;
        Target { key: Address { namespace, key, environment }.to_string(), version }
    };
    Ok(AuditRecord {
        sequence: record.sequence,
        time_ms: u64::try_from(ms)
            .map_err(|_| Status::internal("audit timestamp is before 1970"))?,
        revision: record.revision,
        what: record.r#type,
        request: record.request_id,
        targets: record.targets.into_iter().map(target).collect(),
        previous: hex(&record.previous_hash),
        hash: hex(&record.hash),
    })
}

fn chain(verdict: Option<v1::verify_audit_response::Verdict>) -> Result<Chain, Status> {
    use v1::verify_audit_response::Verdict;
    match verdict {
        Some(Verdict::Whole(whole)) => Ok(Chain {
            first: whole.first_sequence,
            last: whole.last_sequence,
            head: hex(&whole.head),
            broken: None,
        }),
        Some(Verdict::Broken(broken)) => Ok(Chain {
            first: 0,
            last: 0,
            head: String::new(),
            broken: Some(format!("record {}: {}", broken.sequence, broken.reason)),
        }),
        None => Err(Status::internal("response is missing the verdict")),
    }
}

fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
