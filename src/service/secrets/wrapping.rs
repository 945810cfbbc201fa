//! Chooses the master key that wraps a new data key.
//!
//! Operators update the key files one node at a time, so the first key in this node's file may exist
//! nowhere else. Secrets that depended on that key would be lost with this machine.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Instant;

use llm_config_replica::Role;

use super::values::unavailable;
use super::{KeyError, MasterKey};
use crate::Service;
use crate::error::{Result, ServiceError};

/// The master keys that a member has confirmed.
struct MemberKeys {
    id: u64,
    is_voter: bool,
    /// `None` if the member is unreachable.
    names: Option<Vec<String>>,
}

impl MemberKeys {
    fn has(&self, name: &String) -> bool {
        self.names.as_ref().is_some_and(|names| names.contains(name))
    }
}

impl Service {
    /// Returns the master key for new data keys. The cluster keeps its current key until every member
    /// has a newer one, and never switches to a key that only a minority of the voters has.
    ///
    /// Fails with `SECRETS_UNAVAILABLE` if this node has no suitable key.
    pub(super) async fn wrapping_key(&self, deadline: Instant) -> Result<Arc<MasterKey>> {
        let masters = self.inner.guards.keys.masters();
        let masters = masters.ok_or_else(|| unavailable(KeyError::NoMasterKey))?;
        let first = masters.current();
        // Outside a rotation, there is nothing to decide, so a write doesn't wait for a slow peer.
        if self.masters_in_use() == [first.id().to_string()] {
            return Ok(first);
        }
        // Without a quorum, report that instead of blaming the key files.
        self.catch_up(deadline).await?;
        let keys: Vec<_> = masters.ids().into_iter().filter_map(|id| masters.by_id(id)).collect();
        let own: Vec<_> = keys.iter().map(|key| key.id().to_string()).collect();
        let members = self.member_keys(&own).await;
        match choose(&own, &self.masters_in_use(), &members) {
            Some(index) => Ok(Arc::clone(&keys[index])),
            None => Err(not_shared(&first.id().to_string(), &members)),
        }
    }

    fn masters_in_use(&self) -> Vec<String> {
        let index = self.inner.shared.key_index.lock();
        index.needed_masters().map(|(id, _)| id.to_string()).collect()
    }

    async fn member_keys(&self, own: &[String]) -> Vec<MemberKeys> {
        let replica = self.replica();
        let mut reported = vec![(replica.node_id(), Some(own.to_vec()))];
        for (id, reply) in replica.ping_others().await {
            reported.push((id, reply.map(|reply| reply.master_keys)));
        }
        let members = replica.status().members;
        let is_voter = |id| members.iter().any(|it| it.id == id && it.role != Role::Learner);
        let describe = |(id, names)| MemberKeys { id, is_voter: is_voter(id), names };
        reported.into_iter().map(describe).collect()
    }
}

/// Returns the index of the best key in `own`, which is sorted newest first.
fn choose(own: &[String], in_use: &[String], members: &[MemberKeys]) -> Option<usize> {
    let is_everywhere = |name| members.iter().all(|member| member.has(name));
    if let Some(index) = own.iter().position(is_everywhere) {
        return Some(index);
    }
    // A member is down or has the wrong file. Like any write, the key must then reach a majority.
    let voters: Vec<_> = members.iter().filter(|member| member.is_voter).collect();
    let copies = |index: usize| voters.iter().filter(|voter| voter.has(&own[index])).count();
    let durable = (0..own.len()).filter(|index| copies(*index) * 2 > voters.len());
    // An absent member most likely has the key that is already in use.
    durable.max_by_key(|&index| (in_use.contains(&own[index]), copies(index), Reverse(index)))
}

/// Describes a node that hasn't confirmed the key `name`. `names` is `None` if it is unreachable.
pub(super) fn key_problem(id: u64, names: Option<&[String]>, name: &str) -> Option<String> {
    match names {
        Some(names) if names.iter().any(|known| known == name) => None,
        Some(_) => Some(format!("node {id} is missing the key")),
        None => Some(format!("node {id} is unreachable")),
    }
}

fn not_shared(name: &str, members: &[MemberKeys]) -> ServiceError {
    let voters = members.iter().filter(|member| member.is_voter);
    let problems: Vec<_> =
        voters.filter_map(|voter| key_problem(voter.id, voter.names.as_deref(), name)).collect();
    let reason = format!(
        "master key {name} is not available on a majority of the voters: {}; install the same \
         --master-key-file on every node",
        problems.join(", ")
    );
    ServiceError::SecretsUnavailable { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_keys_only_when_it_is_safe() {
        let names = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        // The first file is this node's. Members after the third are learners.
        for (files, in_use, expected) in [
            ("new old, old, old", "old", Some("old")),
            ("new old, new old, old", "old", Some("old")),
            ("new old, new old, down", "old", Some("old")),
            ("new old, new old, new old, old", "old", Some("old")),
            ("new old, new old, new old", "old", Some("new")),
            ("new old, new old, down", "new old", Some("new")),
            // The cluster has no secrets yet.
            ("new old, old, down", "", Some("old")),
            ("old, old, down", "", Some("old")),
            // The old key is lost, or is only in this node's memory.
            ("new, new, down", "old", Some("new")),
            ("new old, new, down", "old", Some("new")),
            // This node has the wrong file.
            ("new, old, old", "old", None),
            ("new, old, down, new, new", "", None),
        ] {
            let members = (1..).zip(files.split(", ")).map(|(id, file)| MemberKeys {
                id,
                is_voter: id <= 3,
                names: (file != "down").then(|| names(file)),
            });
            let members = Vec::from_iter(members);
            let own = members[0].names.clone().unwrap();
            let chosen = choose(&own, &names(in_use), &members).map(|index| own[index].as_str());
            assert_eq!(chosen, expected, "files: {files}; in use: {in_use}");
        }
    }
}
