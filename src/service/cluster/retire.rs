//! Removes members whose address is listed in `--retired-members-file`.
//!
//! A running member is never removed. Nodes can have different versions of the file for a while, and
//! an outdated file must not evict a node that has just joined.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::join_all;
use llm_config_replica::{Member, MemberChange, Probe, Role};
use tokio_util::sync::CancellationToken;

use crate::Service;
use crate::settings::address::advertised;
use crate::util::ticks::next_round;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a retired member must be unreachable before it counts as down.
const DOWN_AFTER: Duration = Duration::from_secs(5);
/// The delay after a failure. Every attempt is audited, so retries must be infrequent.
const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Service {
    /// Removes retired members, one at a time, whenever this node is the leader.
    pub async fn run_retirement(self, file: PathBuf, closing: CancellationToken) {
        let (mut down_since, mut delay) = (BTreeMap::new(), INTERVAL);
        while next_round(delay, &closing).await {
            delay = INTERVAL;
            let round = self.retire_one(&file, &mut down_since);
            if let Some(Err(reason)) = closing.run_until_cancelled(round).await {
                tracing::warn!(reason, "failed to remove retired member; retrying");
                delay = RETRY_DELAY;
            }
        }
    }

    async fn retire_one(
        &self,
        file: &Path,
        down_since: &mut BTreeMap<u64, Instant>,
    ) -> Result<(), String> {
        let replica = self.replica();
        let previous = std::mem::take(down_since);
        if replica.leader_id() != Some(replica.node_id()) {
            return Ok(());
        }
        let retired = match tokio::fs::read_to_string(file).await {
            Ok(text) => parse(&text),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => Err(error.to_string()),
        };
        let retired = retired
            .map_err(|reason| format!("--retired-members-file {}: {reason}", file.display()))?;
        let mut peers = replica.status().members;
        peers.retain(|member| member.id != replica.node_id());
        if !peers.iter().any(|peer| retired.contains(&peer.addresses.raft)) {
            return Ok(());
        }
        let probes =
            join_all(peers.iter().map(|peer| replica.probe(peer.id, &peer.addresses.raft)));
        let peers: Vec<_> = peers.iter().zip(probes.await.into_iter().map(Result::ok)).collect();
        let mut removable = None;
        for (Member { id, addresses, .. }, probe) in &peers {
            let can_remove = match probe {
                Some(probe) => probe.is_stopping && has_quorum_without(*id, &peers),
                // Removing a member that is down can't cost the cluster its quorum.
                None => {
                    let since = previous.get(id).copied().unwrap_or_else(Instant::now);
                    down_since.insert(*id, since);
                    since.elapsed() >= DOWN_AFTER
                }
            };
            if can_remove && retired.contains(&addresses.raft) {
                removable = Some(*id);
            }
        }
        let Some(id) = removable else { return Ok(()) };
        let change = MemberChange::Remove { id };
        self.audited_change(&self.as_system(), change, false).await.map_err(|e| e.to_string())
    }
}

/// Returns whether this node and the peers that stay running are a majority of the other voters.
fn has_quorum_without(id: u64, peers: &[(&Member, Option<Probe>)]) -> bool {
    let voters = peers.iter().filter(|(peer, _)| peer.id != id && peer.role != Role::Learner);
    let staying =
        voters.clone().filter(|(_, probe)| probe.as_ref().is_some_and(|p| !p.is_stopping));
    (staying.count() + 1) * 2 > voters.count() + 1
}

fn parse(text: &str) -> Result<Vec<String>, String> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        // Don't quote the line, in case the option points to a file that contains a secret.
        .map(|(line, number)| {
            advertised(line).map_err(|_| format!("line {number}: expected HOST:RAFTPORT"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses() {
        assert_eq!(parse("\u{feff}a:1\r\n\r\n# old\r\n b:2 ").unwrap(), ["a:1", "b:2"]);
        assert_eq!(parse("a:1\nsecret").unwrap_err(), "line 2: expected HOST:RAFTPORT");
    }
}
