//! Verifies the sender and receiver of each peer message.
//!
//! A stale DNS record or a reused address can route a message to a node in another cluster, and a
//! node with a replaced disk can respond under its old ID. Every request therefore includes the
//! cluster ID, the target node ID, and the target's incarnation (the ID of its data directory). The
//! receiver rejects the request if any of them doesn't match. With TLS, the sender's ID must also
//! match its certificate, unless the certificate is shared.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use llm_config_net::tls::PeerScope;
use llm_config_proto::internal as pb;
use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Request, Status};

use super::peer_tls::TlsPeer;
use crate::config::Join;
use crate::error::StartError;
use crate::local::Local;
use crate::storage::directory::RESTORED;

const CLUSTER: &str = "x-cluster-id";
const FOUNDING: &str = "x-founding";
const SOURCE: &str = "x-source-node";
const SOURCE_INCARNATION: &str = "x-source-incarnation";
const TARGET: &str = "x-target-node";
const TARGET_INCARNATION: &str = "x-target-incarnation";

const RESTORED_HINT: &str = "; every initial member of a restored cluster must be restored from \
    the same backup with the same --initial-cluster and --cluster-token, and cannot start with an \
    empty data directory";

/// Returns a hint to append to a cluster mismatch error if the node was restored from a backup, or
/// an empty string otherwise.
pub(crate) fn restored_hint(founding: &str) -> &'static str {
    if founding.starts_with(RESTORED) { RESTORED_HINT } else { "" }
}

/// Adds sender and receiver identity metadata to an outgoing request.
pub(crate) fn stamp<T>(local: &Local, target: u64, request: &mut Request<T>) {
    let metadata = request.metadata_mut();
    insert(metadata, SOURCE, &local.node_id().to_string());
    insert(metadata, SOURCE_INCARNATION, &local.identity.incarnation);
    insert(metadata, TARGET, &target.to_string());
    insert(metadata, FOUNDING, &local.identity.founding);
    if let Some(cluster_id) = local.cluster_id() {
        insert(metadata, CLUSTER, &cluster_id);
    }
    if let Some(incarnation) = local.state.incarnation(target) {
        insert(metadata, TARGET_INCARNATION, &incarnation);
    }
}

fn insert(metadata: &mut MetadataMap, key: &'static str, value: &str) {
    if let Ok(value) = MetadataValue::<Ascii>::try_from(value) {
        metadata.insert(key, value);
    }
}

fn get_str<'a>(metadata: &'a MetadataMap, key: &str) -> Option<&'a str> {
    metadata.get(key).and_then(|value| value.to_str().ok()).filter(|value| !value.is_empty())
}

fn get_u64(metadata: &MetadataMap, key: &str) -> Option<u64> {
    get_str(metadata, key).and_then(|value| value.parse().ok())
}

/// Returns the node ID claimed by the sender, or 0 if it is missing.
pub(crate) fn source(metadata: &MetadataMap) -> u64 {
    get_u64(metadata, SOURCE).unwrap_or_default()
}

/// Returns whether the sender was removed from this node's cluster. Returns `false` for a node with
/// the same ID in another cluster.
pub(crate) fn sender_was_removed(local: &Local, metadata: &MetadataMap) -> bool {
    let same_cluster = match (local.cluster_id(), get_str(metadata, CLUSTER)) {
        (Some(ours), Some(theirs)) => ours == theirs,
        // An initial member that lost its disk has no cluster ID, but its initial cluster still
        // matches.
        (Some(_), None) => {
            let founding = get_str(metadata, FOUNDING).unwrap_or_default();
            !founding.is_empty() && founding == local.identity.founding
        }
        (None, _) => false,
    };
    same_cluster && get_u64(metadata, SOURCE).is_some_and(|source| local.state.is_removed(source))
}

/// The sender of an accepted request.
pub(crate) struct Caller {
    /// The sender's node ID.
    pub(crate) source: u64,
    /// The sender's cluster ID, if this node is waiting to join a cluster and is allowed to join
    /// this one.
    pub(crate) joins: Option<String>,
}

/// Checks that the sender's node ID matches its certificate. The claimed ID must not be trusted
/// before this check.
#[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
pub(crate) fn check_certificate<T>(local: &Local, request: &Request<T>) -> Result<(), Status> {
    let Some(secure) = &local.secure else { return Ok(()) };
    let sender_id = get_u64(request.metadata(), SOURCE);
    let scope = request.extensions().get::<TlsPeer>().map(|peer| peer.scope);
    let (peer, reason) = match (sender_id, scope) {
        (_, Some(PeerScope::AnyNode)) => return Ok(()),
        (Some(sender), Some(PeerScope::Node(id))) if sender == id => return Ok(()),
        (Some(sender), Some(PeerScope::Node(id))) => {
            (id, format!("sender claims to be node {sender}, but its certificate is for node {id}"))
        }
        (None, Some(PeerScope::Node(id))) => {
            (id, format!("missing sender ID; the certificate is for node {id}"))
        }
        // The listener already rejects connections without a certificate.
        (_, None) => (0, "missing client certificate".to_owned()),
    };
    secure.impersonations.note(format_args!("node {peer}"), &reason);
    // `FailedPrecondition` signals to the sender that the request was not executed.
    Err(Status::failed_precondition(reason))
}

/// Validates the identity metadata of an incoming request.
#[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
pub(crate) fn check<T>(local: &Local, request: &Request<T>) -> Result<Caller, Status> {
    check_certificate(local, request)?;
    let metadata = request.metadata();
    let source = get_u64(metadata, SOURCE)
        .ok_or_else(|| Status::invalid_argument("missing x-source-node header"))?;
    let target = get_u64(metadata, TARGET)
        .ok_or_else(|| Status::invalid_argument("missing x-target-node header"))?;
    if target != local.node_id() {
        return Err(reject(format!(
            "this is node {}, not node {target}; check the addresses",
            local.node_id()
        )));
    }
    let theirs = get_str(metadata, CLUSTER);
    let ours = local.cluster_id();
    let joins = match (&ours, &local.join) {
        (None, Some(join)) => Some(joinable(join, source, theirs)?),
        (Some(_), _) | (None, None) => None,
    };
    let founding = get_str(metadata, FOUNDING).unwrap_or_default();
    let hint = match restored_hint(founding) {
        "" => restored_hint(&local.identity.founding),
        hint => hint,
    };
    match (ours.as_deref(), theirs) {
        (None, _) if joins.is_some() => {}
        (Some(ours), Some(theirs)) if ours != theirs => {
            return Err(reject(format!(
                "this node belongs to cluster {ours}, but node {source} belongs to cluster {theirs}{hint}"
            )));
        }
        (Some(_), Some(_)) => {}
        // At least one side doesn't have the cluster ID yet, so compare the initial clusters
        // instead.
        _ if founding != local.identity.founding => {
            return Err(reject(format!(
                "node {source} was started with a different --initial-cluster than node {}{hint}",
                local.node_id()
            )));
        }
        _ => {}
    }
    if let (Some(registration), Some(claimed)) =
        (local.state.registered(source), get_str(metadata, SOURCE_INCARNATION))
        && registration.incarnation != claimed
    {
        return Err(reject(format!("node {source} is registered with a different data directory")));
    }
    if let Some(expected) = get_str(metadata, TARGET_INCARNATION)
        && expected != local.identity.incarnation
    {
        // The sender may be left over from an earlier restore of the same backup, so a node that
        // has data only exits if a majority agrees (see `PingError::OtherHistory`).
        if ours.is_none() {
            local.fail(StartError::DataDir(format!(
                "node {} is registered in the cluster with a different data directory; a node ID \
                cannot be reused after its data is lost or wiped. Start this node with a new ID \
                and replace the old member",
                local.node_id()
            )));
        }
        return Err(reject(format!(
            "node {source} has a different data directory registered for node {target}"
        )));
    }
    if local.state.is_removed(source) {
        return Err(reject(format!("node {source} was removed from this cluster")));
    }
    Ok(Caller { source, joins })
}

/// Records the source IP of a ping that passed [`check`], so that the sender can be reached while
/// DNS still returns its previous IP.
pub(crate) fn record_ping_source(local: &Local, request: &Request<pb::IdentifyRequest>) {
    let (sender, address) = (source(request.metadata()), &request.get_ref().address);
    // A member's new address must be reachable on its own before it replaces the registered one.
    if local.addresses.registered_address(sender).is_some_and(|registered| registered != *address) {
        return;
    }
    let tls_address = request.extensions().get::<TlsPeer>().map(|peer| peer.address);
    if let Some(remote) = tls_address.or_else(|| request.remote_addr()) {
        local.connections.record_ping_source(sender, address, remote.ip());
    }
}

/// Returns the sender's cluster ID if this node is allowed to join that cluster.
#[allow(clippy::result_large_err, reason = "tonic's error type is large by design")]
fn joinable(join: &Join, source: u64, theirs: Option<&str>) -> Result<String, Status> {
    let Some(theirs) = theirs else {
        return Err(reject(format!(
            "this node is waiting to join a running cluster, but node {source} is not in a cluster \
            yet"
        )));
    };
    if let Some(required) = join.cluster_id.as_deref().filter(|required| *required != theirs) {
        return Err(reject(format!(
            "this node is waiting to join cluster {required}, but node {source} belongs to cluster \
            {theirs}"
        )));
    }
    Ok(theirs.to_owned())
}

/// Rate-limits log messages, since a misconfigured peer retries forever. Returns `true` if
/// `message` has not been logged in the last minute.
pub(crate) fn should_log(message: &str) -> bool {
    static LOGGED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());
    let mut logged = LOGGED.lock();
    logged.retain(|_, at| at.elapsed() < Duration::from_secs(60));
    logged.len() < 100 && logged.insert(message.to_owned(), Instant::now()).is_none()
}

fn reject(message: String) -> Status {
    if should_log(&message) {
        tracing::warn!(reason = message, "rejected peer message");
    }
    Status::failed_precondition(message)
}
