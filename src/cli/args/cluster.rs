//! Arguments for `status`, `cluster` and `backup`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, Subcommand};

use super::shared::Consistency;
use super::units::{age, seconds};

pub(super) const STATUS_EXAMPLES: &str = "\
Examples:
  llm-config status --watch
  llm-config status --output json";

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Refresh every TIME (default 2s) until interrupted.
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "2", value_parser = seconds)]
    pub(crate) watch: Option<Duration>,
}

pub(super) const DEBUG_EXAMPLES: &str = "\
Examples:
  llm-config debug
  llm-config debug --file incident.tar.gz --interval 1m";

#[derive(Debug, Args)]
pub(crate) struct DebugArchive {
    /// File to create, or `-` for stdout [default: llm-config-debug-TIME.tar.gz].
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Time between the two metric samples, up to 1h.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = at_most_an_hour)]
    pub(crate) interval: Duration,
}

fn at_most_an_hour(text: &str) -> Result<Duration, String> {
    let duration = age(text)?;
    if duration.as_secs() > 3_600 { Err("must be at most 1h".to_owned()) } else { Ok(duration) }
}

const ADD_EXAMPLES: &str = "\
Examples:
  llm-config cluster add --id 4 --raft d:50061 --http d:8080 --grpc d:50051";

const REPLACE_EXAMPLES: &str = "\
Examples:
  llm-config cluster replace 3 --with 4";

const CREATE_EXAMPLES: &str = "\
Examples:
  llm-config backup create store.backup
  llm-config backup create --to s3://backups/production --if-changed --keep-days 14";

const DOWNLOAD_EXAMPLES: &str = "\
Examples:
  llm-config backup download --from s3://backups/production latest store.backup";

const RESTORE_EXAMPLES: &str = "\
Examples:
  llm-config backup restore store.backup --initial-cluster 1=a:50061,2=b:50061,3=c:50061";

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// List the cluster members as reported by the leader.
    List,
    /// Set the intended number of voters.
    ///
    /// The leader promotes nodes that joined automatically up to this size, and keeps the rest as
    /// standbys. It never removes a running voter.
    Resize {
        /// Target size, or 0 to clear the target.
        #[arg(value_name = "N")]
        voters: u32,
    },
    /// Add a node as a non-voting learner.
    ///
    /// Start the node with --join first. It logs the full command to run.
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddMember),
    /// Promote a caught-up learner to voter.
    Promote {
        /// ID of the learner to promote.
        #[arg(value_name = "ID", value_parser = node_id())]
        id: u64,
        #[command(flatten)]
        force: Force,
    },
    /// Demote a voter to learner.
    Demote {
        /// ID of the voter to demote.
        #[arg(value_name = "ID", value_parser = node_id())]
        id: u64,
        /// Mark the learner as a read replica, which raises no alert.
        #[arg(long)]
        read_replica: bool,
        #[command(flatten)]
        force: Force,
    },
    /// Remove a member. The node stops, and its ID cannot be reused.
    Remove {
        /// ID of the member to remove.
        #[arg(value_name = "ID", value_parser = node_id())]
        id: u64,
        #[command(flatten)]
        force: Force,
    },
    /// Replace a running or failed member with a caught-up learner.
    #[command(after_help = REPLACE_EXAMPLES)]
    Replace(ReplaceMember),
    /// Transfer leadership to another voter.
    TransferLeader {
        /// ID of the new leader [default: the best candidate].
        #[arg(long, value_name = "ID", value_parser = node_id())]
        to: Option<u64>,
        #[command(flatten)]
        force: Force,
    },
    /// Clear the cache on every node to free memory. Exits with code 1 if a node does not respond.
    ClearCache,
    /// Turn on debug logging on every node for a limited time.
    ///
    /// Works without a quorum. Exits with code 1 if a node does not respond.
    DebugLogs {
        /// How long to keep debug logging on, up to 1h.
        #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = at_most_an_hour)]
        duration: Duration,
        /// Restore the configured log level now.
        #[arg(long, conflicts_with = "duration")]
        off: bool,
    },
    /// Finalize an upgrade. Afterward, nodes cannot go back to the previous release.
    ///
    /// Every member must be reachable and run the new release. A node saves a backup in its data
    /// directory first. Prompts for confirmation.
    Finalize {
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
        /// Don't save a backup first. Use this if the node has no room for one.
        #[arg(long)]
        skip_backup: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Force {
    /// Proceed even if the cluster could lose quorum.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AddMember {
    /// ID of the new node, as set with --node-id.
    #[arg(long, value_name = "N", value_parser = node_id())]
    pub(crate) id: u64,
    /// Raft address that other nodes connect to.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) raft: String,
    /// HTTP address that clients connect to.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) http: String,
    /// gRPC address that clients connect to.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) grpc: String,
    /// Mark the learner as a read replica, which raises no alert.
    #[arg(long)]
    pub(crate) read_replica: bool,
    #[command(flatten)]
    pub(crate) force: Force,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceMember {
    /// ID of the member to remove.
    #[arg(value_name = "OLD", value_parser = node_id())]
    pub(crate) old: u64,
    /// ID of the learner that replaces it.
    #[arg(long, value_name = "NEW", value_parser = node_id())]
    pub(crate) with: u64,
    #[command(flatten)]
    pub(crate) force: Force,
}

fn node_id() -> RangedU64ValueParser<u64> {
    clap::value_parser!(u64).range(1..)
}

#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Back up the cluster to a file, a directory or S3, and verify the backup.
    ///
    /// For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For other S3-compatible
    /// stores, also set AWS_ENDPOINT_URL.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateBackup),
    /// List the backups stored on each node in --endpoints, newest first.
    List {
        /// List a directory or `s3://BUCKET/PREFIX` instead. Needs no cluster.
        #[arg(long, value_name = "LOCATION")]
        from: Option<String>,
    },
    /// Copy a backup from a directory or S3 to a file, and verify it. Needs no cluster.
    #[command(after_help = DOWNLOAD_EXAMPLES)]
    Download(DownloadBackup),
    /// Create a backup in the data directory of the node that handles the request.
    Keep,
    /// Have the cluster upload a backup to its --off-site-location now, and wait until it is verified.
    Upload {
        /// Start uploading to a location that only has other clusters' backups, as after a restore.
        /// Don't use this in a rehearsal, because it makes `latest` ambiguous.
        #[arg(long)]
        allow_other_clusters: bool,
    },
    /// Verify a backup file and print a summary. Works offline.
    Verify {
        /// Backup file, or `-` for stdin.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Print the commands that restore a backup into a new cluster, without running them.
    ///
    /// Verifies the backup, but restores nothing. Run each command on the corresponding host before
    /// starting the node.
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(RestoreBackup),
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackup {
    /// Output file, or `-` for stdout. An existing file is overwritten.
    #[arg(value_name = "FILE", required_unless_present = "to")]
    pub(crate) file: Option<PathBuf>,
    /// Store the backup under a generated name in a directory or `s3://BUCKET/PREFIX`.
    #[arg(long, value_name = "LOCATION", conflicts_with = "file")]
    pub(crate) to: Option<String>,
    /// After a successful backup, delete all but this cluster's newest N backups in --to.
    #[arg(long, value_name = "N", conflicts_with = "file", value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    pub(crate) keep: Option<usize>,
    /// After a successful backup, delete this cluster's backups in --to that are older than AGE,
    /// such as 30d. The newest three are always kept.
    #[arg(long, value_name = "AGE", conflicts_with_all = ["file", "keep"], value_parser = age)]
    pub(crate) max_age: Option<Duration>,
    /// After a successful backup, thin out this cluster's backups in --to. Keeps the newest 30, one
    /// an hour for a day, and one a day for at least N days. Only deletes backups that were created
    /// with this option.
    #[arg(long, value_name = "N", conflicts_with_all = ["file", "keep", "max_age"], value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    pub(crate) keep_days: Option<usize>,
    /// Skip the backup if --to has a verified backup of the current state from the last 12 hours.
    /// For jobs that run every few minutes.
    #[arg(long, conflicts_with_all = ["file", "consistency"])]
    pub(crate) if_changed: bool,
    /// Count the directory in --to as off-site storage. S3 always counts.
    #[arg(long, conflicts_with_all = ["file", "consistency"])]
    pub(crate) off_site: bool,
    /// Read consistency. Use `cached` if the cluster has no leader.
    #[arg(long, value_enum, default_value_t = Consistency::Linearizable)]
    pub(crate) consistency: Consistency,
}

#[derive(Debug, Args)]
pub(crate) struct DownloadBackup {
    /// Directory or `s3://BUCKET/PREFIX` that contains the backup.
    #[arg(long, value_name = "LOCATION")]
    pub(crate) from: String,
    /// Name from `backup list --from`, or `latest` for the highest revision if all backups there are
    /// from one cluster.
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Output file, or `-` for stdout. An existing file is overwritten.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreBackup {
    /// Backup file.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Initial members of the new cluster.
    #[arg(long, value_name = "ID=HOST:RAFTPORT,…")]
    pub(crate) initial_cluster: String,
    /// Data directory on each node.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/llm-config")]
    pub(crate) data_dir: PathBuf,
    /// String that distinguishes clusters restored from the same backup with the same members.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) cluster_token: String,
}
