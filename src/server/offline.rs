//! Offline commands for verifying and restoring backups and for recovering data after quorum loss.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use jiff::{SignedDuration, Timestamp};
use llm_config_archive::{ArchiveError, Summary};
use llm_config_replica::{Recovery, RestoreTarget, Restored, StartError};
use llm_config_service::settings;

const UNDONE_ACCESS: &str = "note: the restore undid every access change after the backup was \
    created. Repeat any token revocations, user blocks, binding and role changes, approval policy \
    changes and erasures. Sessions have ended. Personal tokens wait for their owner's next sign-in, \
    unless `llm-config token suspension` is off.\n";
const PAUSED_WORK: &str = "note: restored rollouts are paused, and off-site uploads wait for your \
    consent. Check `llm-config rollout list` and `llm-config status`.\n";

/// Returns the warnings to print after restoring a backup.
pub(crate) fn restore_warnings(dropped_target: Option<u32>) -> String {
    let target = dropped_target.map(|voters| {
        format!(
            "warning: the restore dropped the target size of {voters}, so every node that joins \
             becomes a voter. Run `llm-config cluster resize {voters}` to set it again, and remove \
             any surplus voters.\n"
        )
    });
    format!("{UNDONE_ACCESS}{PAUSED_WORK}{}", target.unwrap_or_default())
}

/// The `backup` subcommands.
#[derive(Debug, Subcommand)]
pub enum Backup {
    /// Verify a backup and print its metadata
    Verify {
        /// Path to the backup file
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// Arguments for the `restore` command.
#[derive(Debug, Args)]
pub struct Restore {
    /// Path to the backup file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Data directory for the new node; must be empty except for `backups`, or not exist yet
    #[arg(long, env = "LLM_CONFIG_DATA_DIR", hide_env_values = true, value_name = "DIR")]
    data_dir: PathBuf,
    /// ID of the new node
    #[arg(long, env = "LLM_CONFIG_NODE_ID", hide_env_values = true, value_name = "N", value_parser = settings::node_id)]
    node_id: u64,
    /// Initial members of the new cluster; must be identical on every member
    #[arg(
        long,
        env = "LLM_CONFIG_INITIAL_CLUSTER",
        hide_env_values = true,
        value_name = "ID=HOST:RAFTPORT,…",
        value_parser = settings::members
    )]
    initial_cluster: BTreeMap<u64, String>,
    /// Arbitrary string that distinguishes clusters restored from the same backup with the same
    /// members; must be identical on every member
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    cluster_token: String,
}

/// Arguments for the `recover` command.
#[derive(Debug, Args)]
pub struct Recover {
    /// Data directory of a stopped node from the cluster that lost quorum
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Expected node ID; fail if the data directory belongs to a different node
    #[arg(long, value_name = "N", value_parser = settings::node_id)]
    node_id: Option<u64>,
    /// Path to write the backup to; must not already exist
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write the backup, acknowledging that some data may be lost
    #[arg(long, requires = "output")]
    yes: bool,
}

/// Runs the `backup` command and returns its output. This function blocks.
pub fn backup(command: &Backup) -> Result<String, StartError> {
    let Backup::Verify { file } = command;
    let (summary, record_format) = llm_config_archive::verify_restorable(file)
        .map_err(|error| to_start_error(file, &error))?;
    Ok(format!("{}record-format {record_format}\n", format_summary(&summary)))
}

/// Creates an initial member's data directory from a backup. This function blocks.
pub fn restore(command: &Restore) -> Result<String, StartError> {
    let target = RestoreTarget {
        data_dir: command.data_dir.clone(),
        node_id: command.node_id,
        initial_cluster: command.initial_cluster.clone(),
        token: command.cluster_token.clone(),
    };
    let Restored { cluster_id, node_id, revision, source, dropped_target } =
        llm_config_replica::restore(&command.file, &target)?;
    let warning = restore_warnings(dropped_target);
    Ok(format!(
        "restored {} into {}\n\
         new cluster   {cluster_id} (restored from cluster {})\n\
         node          {node_id}\n\
         revision      {revision}\n\
         master keys   {}\n\
         Restore the same file on every other member, then start all nodes with the same --initial-cluster.\n{warning}",
        command.file.display(),
        command.data_dir.display(),
        source.manifest.cluster_id,
        match &source.manifest.master_keys[..] {
            [] => "none required, or the backup was created by an older release".to_owned(),
            keys =>
                format!("{} (required in --master-key-file to decrypt secrets)", keys.join(", ")),
        },
    ))
}

/// Reports the state of a stopped node and optionally writes it to a backup. This function blocks.
pub fn recover(command: &Recover) -> Result<String, StartError> {
    let output = command.output.as_deref().filter(|_| command.yes);
    let recovery = llm_config_replica::recover(&command.data_dir, command.node_id, output)?;
    Ok(report(&recovery, command.output.as_deref(), command.yes))
}

fn to_start_error(file: &Path, error: &ArchiveError) -> StartError {
    let text = format!("{}: {error}", file.display());
    match error {
        ArchiveError::Io(error) if error.kind() == std::io::ErrorKind::NotFound => {
            StartError::Usage(format!("{text}; specify the path to a backup file"))
        }
        ArchiveError::Io(_) => StartError::Runtime(text),
        _ => StartError::DataDir(text),
    }
}

fn timestamp(time_ms: u64) -> Timestamp {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}

/// Formats a time and its age, such as `2026-01-31T12:00:00Z (26h 5m ago)`.
fn format_with_age(time: Timestamp) -> String {
    let age = SignedDuration::from_secs(Timestamp::now().duration_since(time).as_secs());
    if age.is_negative() {
        return format!("{time:.0} (ahead of this machine's clock)");
    }
    format!("{time:.0} ({age:#} ago)")
}

fn format_summary(summary: &Summary) -> String {
    let manifest = &summary.manifest;
    let voters: Vec<_> =
        manifest.voters.iter().map(|(id, address)| format!("{id}={address}")).collect();
    let created_at = timestamp(manifest.created_at_ms);
    let lines = [
        ("cluster", manifest.cluster_id.clone()),
        ("node", manifest.node_id.to_string()),
        ("voters", voters.join(",")),
        ("revision", manifest.revision.to_string()),
        ("created", format!("{created_at:.3}")),
        ("history-limit", manifest.history_limit.to_string()),
        ("master-keys", manifest.master_keys.join(",")),
        ("version", manifest.product_version.clone()),
        ("format", summary.format.to_string()),
        ("records", summary.pairs.to_string()),
        ("bytes", summary.file_bytes.to_string()),
        ("sha256", summary.digest_hex()),
    ];
    let mut text = "backup is valid\n".to_owned();
    for (name, value) in lines {
        // Writing to a string cannot fail.
        let _written = writeln!(text, "{name:<13} {value}");
    }
    text
}

/// Formats the recovery report: the node's state, potential data loss and next steps.
fn report(recovery: &Recovery, output: Option<&Path>, yes: bool) -> String {
    let mut text = String::new();
    for warning in &recovery.warnings {
        let _written = writeln!(text, "warning: {warning}");
    }
    let voters: Vec<_> =
        recovery.voters.iter().map(|(id, address)| format!("{id}={address}")).collect();
    for (name, value) in [
        ("cluster", recovery.cluster_id.clone()),
        ("node", recovery.node_id.to_string()),
        ("voters", voters.join(",")),
        ("term", recovery.term.to_string()),
        ("applied", format!("index {}, revision {}", recovery.applied_index, recovery.revision)),
        ("committed", format!("index {} (last known to this node)", recovery.committed_index)),
        ("last", format!("index {}, term {}", recovery.last_index, recovery.last_term)),
        ("written", format_with_age(timestamp(recovery.written_at_ms))),
    ] {
        let _written = writeln!(text, "{name:<10} {value}");
    }
    let _written = writeln!(
        text,
        "\nMAY BE LOST: writes that were acknowledged by the lost nodes but never replicated to \
         this node. If several nodes survived, recover from the most up-to-date node: the one with \
         the highest last term, then the highest last index.\n\
         MAY BE OUTDATED: a backup that was created after the `written` time can have newer data. \
         Compare the two as described in docs/operations/backup.md#recover-from-quorum-loss.\n\
         MAY APPEAR: {} entries at the end of the log are not known to be committed. They are \
         included in the backup, so writes that failed with an unknown outcome may take effect.",
        recovery.uncommitted,
    );
    text.push_str(&match (&recovery.archive, output) {
        (Some(summary), Some(output)) => format!(
            "\nwrote {}: revision {}, {} bytes. Restore it on every initial member of a NEW cluster, using the \
             same member list:\n  llm-config-manager restore {} --data-dir DIR --node-id N --initial-cluster \
             1=HOST:RAFTPORT,2=HOST:RAFTPORT,3=HOST:RAFTPORT\nWith automatic membership, start empty nodes and pass \
             the file to `llm-config-manager bootstrap --from` instead.\nDo not restart any node from the old cluster.\n",
            output.display(),
            summary.manifest.revision,
            summary.file_bytes,
            output.display(),
        ),
        _ if yes => String::new(),
        _ => "\nNothing was written. Re-run with --output FILE --yes to create the backup.\n".to_owned(),
    });
    text
}
