//! Settings for automatic membership, and the choice of a node's ID.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::options::RawOptions;
use super::security::file;
use super::{SettingsError, optional, parse};

const QUORUM_WAIT_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
const DEAD_VOTER_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);
const VOTE_SWAP_DELAY_DEFAULT: Duration = Duration::from_secs(10);
const ZONE_BYTES_MAX: usize = 63;

/// Returns the node ID that a data directory contains.
pub(super) type ReadNodeId = fn(&Path) -> Result<Option<u64>, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipSettings {
    /// The file containing the join token. Setting it enables automatic joins.
    pub join_token_file: Option<PathBuf>,
    pub retired_members_file: Option<PathBuf>,
    pub kubernetes_statefulset: Option<String>,
    /// The maximum time to delay a shutdown that would cost the cluster its quorum.
    pub shutdown_quorum_wait: Duration,
    /// How long a member must be unreachable before the leader evicts it.
    pub dead_voter_timeout: Duration,
    /// How long a voter must be down, paused or stuck before a standby takes its vote.
    pub vote_swap_delay: Duration,
    pub zone: Option<String>,
}

impl Default for MembershipSettings {
    fn default() -> Self {
        Self {
            join_token_file: None,
            retired_members_file: None,
            kubernetes_statefulset: None,
            shutdown_quorum_wait: Duration::ZERO,
            dead_voter_timeout: DEAD_VOTER_TIMEOUT_DEFAULT,
            vote_swap_delay: VOTE_SWAP_DELAY_DEFAULT,
            zone: None,
        }
    }
}

impl MembershipSettings {
    pub(super) fn interpret(raw: &RawOptions) -> Result<Self, SettingsError> {
        let wait = optional(&raw.shutdown_quorum_wait, |text| match text {
            "0" => Ok(Duration::ZERO),
            _ => parse::duration(text, Duration::ZERO, QUORUM_WAIT_MAX),
        })?;
        let delay = |text: &str| parse::duration(text, Duration::from_secs(1), QUORUM_WAIT_MAX);
        let timeout = optional(&raw.dead_voter_timeout, delay)?;
        // An operator who sets only the timeout expects a failed voter to keep its vote that long.
        let swap_delay = optional(&raw.vote_swap_delay, delay)?.or(timeout);
        let statefulset = optional(&raw.kubernetes_statefulset, resource_name)?;
        Ok(Self {
            join_token_file: optional(&raw.join_token_file, file)?,
            retired_members_file: optional(&raw.retired_members_file, file)?
                .filter(|_| statefulset.is_none()),
            kubernetes_statefulset: statefulset,
            shutdown_quorum_wait: wait.unwrap_or_default(),
            dead_voter_timeout: timeout.unwrap_or(DEAD_VOTER_TIMEOUT_DEFAULT),
            vote_swap_delay: swap_delay.unwrap_or(VOTE_SWAP_DELAY_DEFAULT),
            zone: optional(&raw.zone, zone)?,
        })
    }

    pub(super) fn fields(&self) -> [(&'static str, Value); 7] {
        [
            ("join-token-file", json!(self.join_token_file)),
            ("retired-members-file", json!(self.retired_members_file)),
            ("dead-voter-timeout", json!(format!("{}ms", self.dead_voter_timeout.as_millis()))),
            ("vote-swap-delay", json!(format!("{}ms", self.vote_swap_delay.as_millis()))),
            ("zone", json!(self.zone)),
            ("kubernetes-statefulset", json!(self.kubernetes_statefulset)),
            ("shutdown-quorum-wait", json!(format!("{}ms", self.shutdown_quorum_wait.as_millis()))),
        ]
    }
}

/// Ignores case, because two spellings of one zone would look like redundancy.
fn zone(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !(1..=ZONE_BYTES_MAX).contains(&text.len()) || !text.bytes().all(is_allowed) {
        return Err(format!(
            "expected up to {ZONE_BYTES_MAX} letters, digits, hyphens, underscores and periods, such as eu-west-1a"
        ));
    }
    Ok(text.to_ascii_lowercase())
}

fn resource_name(text: &str) -> Result<String, String> {
    let is_valid = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "expected lowercase letters, digits and hyphens".to_owned())
}

/// Returns `--node-id`, or the ID on the disk if the option is missing. A node that joins
/// automatically reads its disk later, so its ID is only a preference and 0 means none.
pub(super) fn node_id(
    raw: &RawOptions,
    data_dir: &Path,
    stored_id: ReadNodeId,
) -> Result<u64, SettingsError> {
    let configured = optional(&raw.node_id, parse::node_id)?;
    if raw.join.is_some() && raw.join_token_file.is_some() {
        return Ok(configured.unwrap_or(0));
    }
    let required = "--node-id is required; assign each node a unique positive integer";
    configured.map_or_else(
        || match stored_id(data_dir) {
            Ok(node_id) => node_id.ok_or_else(|| SettingsError::unquoted(required.to_owned())),
            Err(error) => Err(SettingsError::with_summary(
                format!("{required} ({error})"),
                required.to_owned(),
            )),
        },
        Ok,
    )
}
