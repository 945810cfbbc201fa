//! The `cluster` command, which manages cluster membership.

use std::cmp::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use llm_config_api_types::{ClusterView, MemberView, UpgradeView};
use llm_config_client::v1;
use serde::Serialize;

use crate::args::{AddMember, Cluster, Force, Format, ReplaceMember};
use crate::output::view::views;
use crate::output::{cell, confirm, display_or_dash, one_line, or_dash, table, yes_or_no};
use crate::session::Session;

const PROGRESS_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize)]
struct ClearedView {
    node_id: u64,
    entries: Option<u64>,
    error: Option<String>,
}

impl From<v1::ClearedCache> for ClearedView {
    fn from(v1::ClearedCache { node_id, entries, error }: v1::ClearedCache) -> Self {
        Self { node_id, entries, error }
    }
}

/// Runs a `cluster` subcommand. Membership changes block until there is a leader, so this prints a
/// notice if the request is slow.
pub(crate) async fn run(session: &Session, command: Cluster) -> anyhow::Result<()> {
    if matches!(command, Cluster::Finalize { yes: false, .. }) {
        let question =
            "finalize the upgrade? Nodes can then no longer go back to the previous release.";
        anyhow::ensure!(
            confirm(question)?,
            "the upgrade was not finalized; use --yes to confirm that you no longer need to downgrade"
        );
    }
    let change = execute(session, command);
    tokio::pin!(change);
    tokio::select! {
        result = &mut change => return result,
        () = tokio::time::sleep(PROGRESS_DELAY) => {}
    }
    say!("still waiting for a response; press Ctrl-C to cancel");
    change.await
}

async fn execute(session: &Session, command: Cluster) -> anyhow::Result<()> {
    let read_replica = match command {
        Cluster::Add(AddMember { id, read_replica: true, .. })
        | Cluster::Demote { id, read_replica: true, .. } => Some(id),
        _ => None,
    };
    let (mut members, mut message) = match command {
        Cluster::DebugLogs { duration, off } => {
            return super::debug::set_logging(session, if off { Duration::ZERO } else { duration })
                .await;
        }
        Cluster::ClearCache => return clear_cache(session).await,
        Cluster::Finalize { skip_backup, .. } => return finalize(session, skip_backup).await,
        Cluster::List => return print_cluster(session, session.client.cluster().await?),
        Cluster::Resize { voters } => {
            let request =
                v1::UpdateMembershipRequest { target_voters: Some(voters), read_replica: None };
            return print_cluster(session, session.client.update_membership(request).await?);
        }
        Cluster::Add(AddMember { id, raft, http, grpc, force: Force { force }, .. }) => {
            let request = v1::MemberAddRequest { id, raft, http, grpc, force };
            let members = session.client.member_add(request).await?.members;
            let is_learner =
                members.iter().any(|member| member.id == id && member.role == "learner");
            let message = if is_learner {
                format!(
                    "node {id} is a learner. When it has caught up, run `llm-config cluster promote {id}` or \
                     `llm-config cluster replace OLD --with {id}`"
                )
            } else {
                format!("node {id} is a member")
            };
            (members, message)
        }
        Cluster::Promote { id, force: Force { force } } => {
            let response =
                session.client.member_promote(v1::MemberPromoteRequest { id, force }).await?;
            warn_above_target(session, &response.members).await;
            (response.members, format!("node {id} is a voter"))
        }
        Cluster::Demote { id, force: Force { force }, .. } => {
            let response =
                session.client.member_demote(v1::MemberDemoteRequest { id, force }).await?;
            let message = format!("node {id} is a learner; run `cluster promote {id}` to undo");
            (response.members, message)
        }
        Cluster::Remove { id, force: Force { force } } => {
            let response =
                session.client.member_remove(v1::MemberRemoveRequest { id, force }).await?;
            let message = format!(
                "node {id} was removed and its ID cannot be reused. Stop its process and delete its data"
            );
            (response.members, message)
        }
        Cluster::Replace(ReplaceMember { old, with, force: Force { force } }) => {
            let request = v1::MemberReplaceRequest { old_id: old, new_id: with, force };
            let response = session.client.member_replace(request).await?;
            let message = format!(
                "node {with} is a voter; node {old} was removed and its ID cannot be reused"
            );
            (response.members, message)
        }
        Cluster::TransferLeader { to, force: Force { force } } => {
            let response =
                session.client.transfer_leader(v1::TransferLeaderRequest { to, force }).await?;
            let leader = response.leader_id.context("the response is missing the leader ID")?;
            (response.members, format!("node {leader} is the leader"))
        }
    };
    if let Some(id) = read_replica {
        let request = v1::UpdateMembershipRequest { target_voters: None, read_replica };
        let status = session.client.update_membership(request).await;
        members = status.with_context(|| format!("the membership change succeeded, but node {id} was not marked as a read replica"))?.members;
        message = format!("node {id} is a read replica");
    }
    let members: Vec<MemberView> = views(members);
    session.output.print(&members, |members| members_table(members))?;
    say!("{message}");
    Ok(())
}

async fn warn_above_target(session: &Session, members: &[v1::Member]) {
    let voters = members.iter().filter(|member| member.role != "learner").count();
    let target = session.client.cluster().await.ok().and_then(|status| status.target_voters);
    if let Some(target) = target.filter(|target| voters > *target as usize) {
        say!(
            "warning: the target size is {target}, so the leader will remove a voter that stays down; \
             to keep {voters} voters, run `llm-config cluster resize {voters}`"
        );
    }
}

fn print_cluster(session: &Session, status: v1::StatusResponse) -> anyhow::Result<()> {
    let view = ClusterView::from(status);
    session.output.print(&view, |view| members_table(&view.members))?;
    if session.output.format == Format::Table {
        for note in membership_notes(view.target_voters, &view.members) {
            say!("{note}");
        }
    }
    Ok(())
}

/// Describes the target size, the zones and the state of each learner.
pub(super) fn membership_notes(target: Option<u32>, members: &[MemberView]) -> Vec<String> {
    let voters = members.iter().filter(|member| member.role != "learner").count();
    let target = target.map(|target| {
        let advice = match voters.cmp(&(target as usize)) {
            Ordering::Less => "; nodes that join automatically are promoted",
            Ordering::Equal => "",
            Ordering::Greater => "; remove the surplus with `llm-config cluster remove ID`",
        };
        format!("target size {target}, current size {voters}{advice}")
    });
    let learners = members.iter().filter_map(|MemberView { id, learner_state, .. }| {
        Some(format!("node {id} doesn't vote: {}", cell(learner_state.as_ref()?)))
    });
    let zone_of = |member: &MemberView| {
        Some(format!("node {} in {}", member.id, cell(member.zone.as_ref()?)))
    };
    let zones: Vec<_> = members.iter().filter_map(zone_of).collect();
    let zones = (!zones.is_empty()).then(|| format!("zones: {}", zones.join(", ")));
    target.into_iter().chain(zones).chain(learners).collect()
}

async fn finalize(session: &Session, skip_backup: bool) -> anyhow::Result<()> {
    // Find the leader first, so that every request waits for the same backup.
    let members = session.client.status().await?.members;
    let upgrade = loop {
        let response = session.client.finalize_upgrade(v1::FinalizeUpgradeRequest { skip_backup });
        let upgrade = UpgradeView::from(response.await?);
        if upgrade.is_finalized() {
            break upgrade;
        }
    };
    // A leader that isn't upgraded yet doesn't know the new format, and reports its own as finalized.
    let is_older_leader = upgrade.supported_format < u32::from(llm_config_domain::COMMAND_FORMAT);
    if is_older_leader && has_newer_member(&members, upgrade.node_id) {
        anyhow::bail!(
            "cannot finalize the upgrade: a member runs an older release; see `llm-config status`"
        );
    }
    if let Some(name) = &upgrade.backup {
        say!(
            "node {} saved backups/{name}, which the previous release can restore",
            upgrade.node_id
        );
    }
    session.output.print_text(&upgrade, |upgrade| one_line(&upgrade.summary()) + "\n")
}

/// Returns whether a member runs a later minor release than the leader. Members that seem older don't
/// count: the leader checks them itself, and a node records its new version only after it has started.
fn has_newer_member(members: &[v1::Member], leader_id: u64) -> bool {
    let leader = members.iter().find(|member| member.id == leader_id);
    let Some(leader_release) = leader.and_then(minor_release) else {
        return false;
    };
    members.iter().filter_map(minor_release).any(|release| release > leader_release)
}

fn minor_release(member: &v1::Member) -> Option<(u32, u32)> {
    let mut numbers = member.version.split('.');
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

async fn clear_cache(session: &Session) -> anyhow::Result<()> {
    let response = session.client.clear_cache(v1::ClearCacheRequest {}).await?;
    let nodes: Vec<ClearedView> = views(response.nodes);
    session.output.print(&nodes, |nodes| {
        table(["NODE", "ENTRIES", "ERROR"], nodes, |node| {
            let error = or_dash(node.error.as_deref().unwrap_or_default());
            [node.node_id.to_string(), display_or_dash(node.entries), error]
        })
    })?;
    let has_errors = nodes.iter().any(|node| node.error.is_some());
    anyhow::ensure!(
        !has_errors,
        "failed to clear the cache on some nodes; retry when they are reachable"
    );
    Ok(())
}

fn members_table(members: &[MemberView]) -> comfy_table::Table {
    let header = ["ID", "ROLE", "REACHABLE", "MATCHED", "VERSION", "HTTP", "GRPC", "RAFT"];
    table(header, members, |member| {
        [
            member.id.to_string(),
            cell(&member.role),
            yes_or_no(member.reachable),
            display_or_dash(member.matched_index),
            or_dash(&member.version),
            or_dash(&member.addresses.http),
            or_dash(&member.addresses.grpc),
            or_dash(&member.addresses.raft),
        ]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_release_than_the_leaders_means_an_unfinished_upgrade() {
        for (leader, follower, expected) in [
            ("0.7.0", "0.8.0", true),
            ("0.9.3", "0.10.0", true),
            ("0.7.0", "0.7.0", false),
            ("0.7.0", "0.7.1", false),
            // The follower was just restarted, and hasn't recorded its new version yet.
            ("0.7.0", "0.6.0", false),
            ("0.7.0", "unknown", false),
            ("", "0.7.0", false),
        ] {
            let member = |id, version: &str| v1::Member {
                id,
                version: version.to_owned(),
                ..Default::default()
            };
            let members = [member(1, follower), member(2, leader)];
            assert_eq!(has_newer_member(&members, 2), expected, "{leader} and {follower}");
        }
    }
}
