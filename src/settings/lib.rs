//! Settings for `serve`. Flags take precedence over environment variables, followed by the
//! configuration file and the defaults. All settings are validated before the node starts.

pub mod address;
mod extra_issuers;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod issuer;
mod log_format;
mod membership;
mod off_site;
mod options;
mod parse;
mod security;
mod webhook;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::ArgMatches;
use llm_config_domain::limits;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};

use address::advertised;
use options::{Input, RawOptions};

pub use issuer::{JwtKeys, JwtSettings, SignInSettings, is_loopback, is_safe_url};
pub use log_format::LogFormat;
pub use membership::MembershipSettings;
pub use off_site::{OffSiteSettings, off_site_location};
pub use options::{Flags, OPTION_NAMES};
pub use parse::{duration, join, members, node_id};
pub use security::{
    BAN_DURATION_MAX, BanSettings, CertificateFiles, ClientTls, LimitSettings, RaftTls,
    SecuritySettings,
};
pub use webhook::{WebhookEvents, WebhookSettings};

const DATA_DIR_DEFAULT: &str = "/var/lib/llm-config";
const HTTP_ADDR_DEFAULT: &str = "127.0.0.1:8080";
const METRICS_ADDR_DEFAULT: &str = "127.0.0.1:9090";
const GRPC_ADDR_DEFAULT: &str = "127.0.0.1:50051";
const RAFT_ADDR_DEFAULT: &str = "127.0.0.1:50061";
const CACHE_BYTES_DEFAULT: u64 = 32 << 20;
/// The default storage quota, small enough that a restart or snapshot finishes within minutes.
const STORAGE_QUOTA_DEFAULT: u64 = 8 << 30;
/// The minimum storage quota. Even an empty store uses nearly this much for its open files.
const STORAGE_QUOTA_MIN: u64 = 64 << 20;
/// The default amount of disk space to keep free.
const DISK_RESERVE_DEFAULT: u64 = 256 << 20;
const STORAGE_BYTES_MAX: u64 = 1 << 50;
const CACHE_BYTES_MIN: u64 = 1 << 20;
const CACHE_BYTES_MAX: u64 = 1 << 40;
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(300);
const HEARTBEAT_INTERVAL_DEFAULT: Duration = Duration::from_millis(150);
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(50);
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The default and minimum election timeout, as a multiple of the heartbeat interval.
const HEARTBEATS_PER_ELECTION_TIMEOUT: u32 = 5;
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(15);
const AUTO_FINALIZE_DEFAULT: Duration = Duration::from_secs(72 * 3600);
const AUTO_FINALIZE_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
const BACKUP_INTERVAL_DEFAULT: Duration = Duration::from_secs(24 * 3600);
const BACKUP_INTERVAL_MIN: Duration = Duration::from_secs(1);
const BACKUP_INTERVAL_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
const BACKUP_KEEP_DEFAULT: usize = 7;
const BACKUP_KEEP_MAX: u64 = 1_000;

/// A configuration error. The message says where the problem is and how to fix it. Results in exit
/// code 2.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SettingsError {
    message: String,
    summary: String,
}

impl SettingsError {
    /// Creates an error whose message may quote an option's value.
    pub fn new(message: String) -> Self {
        Self::with_summary(message, "invalid options".to_owned())
    }

    /// Creates an error whose message contains no free text from the options.
    fn unquoted(message: String) -> Self {
        Self::with_summary(message.clone(), message)
    }

    fn with_summary(message: String, summary: String) -> Self {
        Self { message, summary }
    }

    /// Says where the problem is, without quoting the options. A secret can end up in the wrong
    /// field, so show this instead of the message to anyone who can't read the configuration file.
    pub fn summary(&self) -> &str {
        &self.summary
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The node's ID. If the node joins automatically, this is its preferred ID, or 0 for none.
    pub node_id: u64,
    pub data_dir: PathBuf,
    pub http_addr: SocketAddr,
    pub metrics_addr: SocketAddr,
    pub grpc_addr: SocketAddr,
    pub raft_addr: SocketAddr,
    /// The HTTP address advertised to clients and other nodes. Defaults to the bound address.
    pub advertise_http: Option<String>,
    pub advertise_grpc: Option<String>,
    pub advertise_raft: Option<String>,
    /// The initial members, keyed by node ID. Can be empty once the cluster is bootstrapped.
    pub initial_cluster: BTreeMap<u64, String>,
    /// Address overrides for members that have moved, used until the cluster learns their new
    /// addresses.
    pub peer_addresses: BTreeMap<u64, String>,
    /// The nodes to join through, as `http://HOST:PORT` or `https://HOST:PORT`. Empty for initial
    /// members.
    pub join: Vec<String>,
    /// The number of versions to retain per entry. Only used at cluster bootstrap.
    pub history_limit: u64,
    pub auth: bool,
    /// Whether to allow `auth: false` on non-loopback listeners.
    pub insecure: bool,
    pub log_format: LogFormat,
    pub log_level: LevelFilter,
    pub cache_bytes: u64,
    pub request_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    /// The interval between scheduled backups, or `None` if they are disabled.
    pub backup_interval: Option<Duration>,
    pub backup_keep: usize,
    pub off_site: Option<OffSiteSettings>,
    /// The delay before an upgrade is finalized automatically, or `None` to wait for an operator.
    pub auto_finalize_after: Option<Duration>,
    /// The storage limit in bytes, above which the cluster rejects writes. 0 means unlimited.
    pub storage_quota: u64,
    /// The minimum free disk space in bytes, below which the disk counts as full.
    pub disk_reserve: u64,
    pub membership: MembershipSettings,
    pub security: SecuritySettings,
}

impl Settings {
    /// Loads and validates the settings. `matches` is used to distinguish flags from environment
    /// variables. Without `--node-id`, `stored_id` reads the ID from the data directory.
    pub fn load(
        flags: Flags,
        matches: &ArgMatches,
        file: Option<&Path>,
        stored_id: membership::ReadNodeId,
    ) -> Result<Self, SettingsError> {
        Self::of(&RawOptions::merge(flags, matches, file)?, stored_id)
    }

    /// Returns default settings with authentication disabled. The addresses are `[http, metrics,
    /// grpc, raft]`.
    pub fn without_auth(
        node_id: u64,
        data_dir: PathBuf,
        [http_addr, metrics_addr, grpc_addr, raft_addr]: [SocketAddr; 4],
        initial_cluster: BTreeMap<u64, String>,
    ) -> Self {
        Self {
            node_id,
            data_dir,
            http_addr,
            metrics_addr,
            grpc_addr,
            raft_addr,
            advertise_http: None,
            advertise_grpc: None,
            advertise_raft: None,
            initial_cluster,
            peer_addresses: BTreeMap::new(),
            join: Vec::new(),
            history_limit: limits::HISTORY_LIMIT_DEFAULT,
            auth: false,
            insecure: false,
            log_format: LogFormat::Text,
            log_level: LevelFilter::WARN,
            cache_bytes: CACHE_BYTES_DEFAULT,
            request_timeout: REQUEST_TIMEOUT_DEFAULT,
            heartbeat_interval: HEARTBEAT_INTERVAL_DEFAULT,
            election_timeout: HEARTBEAT_INTERVAL_DEFAULT * HEARTBEATS_PER_ELECTION_TIMEOUT,
            backup_interval: Some(BACKUP_INTERVAL_DEFAULT),
            backup_keep: BACKUP_KEEP_DEFAULT,
            off_site: None,
            auto_finalize_after: Some(AUTO_FINALIZE_DEFAULT),
            storage_quota: STORAGE_QUOTA_DEFAULT,
            disk_reserve: DISK_RESERVE_DEFAULT,
            membership: MembershipSettings::default(),
            security: SecuritySettings::nothing(),
        }
    }

    fn of(raw: &RawOptions, stored_id: membership::ReadNodeId) -> Result<Self, SettingsError> {
        let mut settings = Self::interpret(raw, stored_id)?;
        settings.default_advertised_hosts();
        settings.check_membership(raw)?;
        settings.check_advertised()?;
        settings.check_auth()?;
        Ok(settings)
    }

    fn interpret(
        raw: &RawOptions,
        stored_id: membership::ReadNodeId,
    ) -> Result<Self, SettingsError> {
        let data_dir =
            optional(&raw.data_dir, data_dir)?.unwrap_or_else(|| PathBuf::from(DATA_DIR_DEFAULT));
        let node_id = membership::node_id(raw, &data_dir, stored_id)?;
        let initial_cluster = optional(&raw.initial_cluster, members)?.unwrap_or_default();
        let advertise_raft = optional(&raw.advertise_raft, advertised)?
            .or_else(|| initial_cluster.get(&node_id).cloned());
        let auth = optional(&raw.auth, parse::switch)?.unwrap_or(true);
        let (heartbeat_interval, election_timeout) = raft_timing(raw)?;
        Ok(Self {
            node_id,
            data_dir,
            http_addr: listen(&raw.http_addr, HTTP_ADDR_DEFAULT)?,
            metrics_addr: listen(&raw.metrics_addr, METRICS_ADDR_DEFAULT)?,
            grpc_addr: listen(&raw.grpc_addr, GRPC_ADDR_DEFAULT)?,
            raft_addr: listen(&raw.raft_addr, RAFT_ADDR_DEFAULT)?,
            advertise_http: optional(&raw.advertise_http, advertised)?,
            advertise_grpc: optional(&raw.advertise_grpc, advertised)?,
            advertise_raft,
            initial_cluster,
            peer_addresses: optional(&raw.peer_addresses, members)?.unwrap_or_default(),
            // `--tls-cert` only configures the listeners. A node with TLS can join members without it.
            join: optional(&raw.join, |text| parse::join(text, raw.tls_ca.is_some()))?
                .unwrap_or_default(),
            history_limit: optional(&raw.history_limit, |text| {
                parse::number(text, 1, limits::HISTORY_LIMIT_MAX)
            })?
            .unwrap_or(limits::HISTORY_LIMIT_DEFAULT),
            auth,
            insecure: optional(&raw.insecure, parse::switch)?.unwrap_or(false),
            log_format: optional(&raw.log_format, LogFormat::from_str)?.unwrap_or(LogFormat::Text),
            log_level: optional(&raw.log_level, log_level)?.unwrap_or(LevelFilter::INFO),
            cache_bytes: optional(&raw.cache_bytes, |text| {
                parse::bytes(text, CACHE_BYTES_MIN, CACHE_BYTES_MAX)
            })?
            .unwrap_or(CACHE_BYTES_DEFAULT),
            request_timeout: optional(&raw.request_timeout, |text| {
                parse::duration(text, REQUEST_TIMEOUT_MIN, REQUEST_TIMEOUT_MAX)
            })?
            .unwrap_or(REQUEST_TIMEOUT_DEFAULT),
            heartbeat_interval,
            election_timeout,
            backup_interval: optional(&raw.backup_interval, backup_interval)?
                .unwrap_or(Some(BACKUP_INTERVAL_DEFAULT)),
            auto_finalize_after: optional(&raw.auto_finalize_after, auto_finalize_after)?
                .unwrap_or(Some(AUTO_FINALIZE_DEFAULT)),
            backup_keep: optional(&raw.backup_keep, |text| {
                parse::number(text, 1, BACKUP_KEEP_MAX)
            })?
            .map_or(BACKUP_KEEP_DEFAULT, |keep| usize::try_from(keep).unwrap_or(usize::MAX)),
            off_site: OffSiteSettings::interpret(raw)?,
            storage_quota: optional(&raw.storage_quota, storage_quota)?
                .unwrap_or(STORAGE_QUOTA_DEFAULT),
            disk_reserve: optional(&raw.disk_reserve, |text| {
                parse::bytes(text, 0, STORAGE_BYTES_MAX)
            })?
            .unwrap_or(DISK_RESERVE_DEFAULT),
            membership: MembershipSettings::interpret(raw)?,
            security: SecuritySettings::interpret(raw, auth)?,
        })
    }

    fn check_membership(&self, raw: &RawOptions) -> Result<(), SettingsError> {
        let Some(input) = &raw.initial_cluster else { return Ok(()) };
        if let Some(join) = &raw.join {
            return Err(SettingsError::unquoted(format!(
                "{} and {} cannot be used together; use --initial-cluster to bootstrap a new \
                 cluster, or --join to add a node to an existing cluster",
                join.origin, input.origin
            )));
        }
        if self.initial_cluster.contains_key(&self.node_id) {
            return Ok(());
        }
        Err(SettingsError::unquoted(format!(
            "{}: node {} is not in the list; add {}=HOST:RAFTPORT or check --node-id",
            input.origin, self.node_id, self.node_id
        )))
    }

    /// Defaults the advertised HTTP and gRPC addresses of wildcard listeners to the advertised Raft
    /// host.
    fn default_advertised_hosts(&mut self) {
        let raft = self.advertise_raft.clone().unwrap_or_else(|| self.raft_addr.to_string());
        let Some((host, _)) = raft.rsplit_once(':') else { return };
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        if host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified()) {
            return;
        }
        for (address, advertised) in
            [(self.http_addr, &mut self.advertise_http), (self.grpc_addr, &mut self.advertise_grpc)]
        {
            if address.ip().is_unspecified() && advertised.is_none() {
                *advertised = Some(format!("{host}:{}", address.port()));
            }
        }
    }

    /// Requires an advertised address for every wildcard listener, since peers cannot connect to a
    /// wildcard address.
    fn check_advertised(&self) -> Result<(), SettingsError> {
        let listeners = [
            ("http", self.http_addr, &self.advertise_http),
            ("grpc", self.grpc_addr, &self.advertise_grpc),
            ("raft", self.raft_addr, &self.advertise_raft),
        ];
        for (name, address, advertised) in listeners {
            if address.ip().is_unspecified() && advertised.is_none() {
                return Err(SettingsError::unquoted(format!(
                    "--{name}-addr {address} is a wildcard address and cannot be advertised; \
                     add --advertise-{name} HOST:{}",
                    address.port()
                )));
            }
        }
        Ok(())
    }

    fn check_auth(&self) -> Result<(), SettingsError> {
        if self.auth || self.insecure {
            return Ok(());
        }
        match self.listeners().into_iter().find(|(_, address)| !address.ip().is_loopback()) {
            None => Ok(()),
            Some((flag, address)) => Err(SettingsError::unquoted(format!(
                "--auth off gives full access to anyone who can reach {flag} {address}; listen on \
                 127.0.0.1, or pass --insecure if the network is trusted"
            ))),
        }
    }

    /// Returns the join token file if this node joins its cluster automatically.
    pub fn automatic_join(&self) -> Option<&Path> {
        self.membership.join_token_file.as_deref().filter(|_| !self.join.is_empty())
    }

    pub fn listeners(&self) -> [(&'static str, SocketAddr); 4] {
        [
            ("--http-addr", self.http_addr),
            ("--metrics-addr", self.metrics_addr),
            ("--grpc-addr", self.grpc_addr),
            ("--raft-addr", self.raft_addr),
        ]
    }

    pub fn to_yaml(&self) -> Result<String, SettingsError> {
        // Scripts read each option from one line, so a long path must not be folded.
        let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
        serde_saphyr::to_string_with_options(self, options)
            .map_err(|error| SettingsError::new(format!("--print-config: {error}")))
    }
}

/// Serializes the settings in the configuration file format.
impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = [
            ("node-id", json!(Some(self.node_id).filter(|id| *id != 0))),
            ("data-dir", json!(self.data_dir)),
            ("http-addr", json!(self.http_addr)),
            ("metrics-addr", json!(self.metrics_addr)),
            ("grpc-addr", json!(self.grpc_addr)),
            ("raft-addr", json!(self.raft_addr)),
            ("advertise-http", effective_address(&self.advertise_http, self.http_addr)),
            ("advertise-grpc", effective_address(&self.advertise_grpc, self.grpc_addr)),
            ("advertise-raft", effective_address(&self.advertise_raft, self.raft_addr)),
            ("initial-cluster", members_text(&self.initial_cluster)),
            ("peer-addresses", members_text(&self.peer_addresses)),
            ("join", joined(&self.join)),
            ("history-limit", json!(self.history_limit)),
            ("auth", json!(if self.auth { "on" } else { "off" })),
            ("insecure", json!(self.insecure)),
            ("log-format", json!(self.log_format.as_str())),
            ("log-level", json!(self.log_level.to_string())),
            ("cache-bytes", json!(self.cache_bytes)),
            ("request-timeout", json!(format!("{}ms", self.request_timeout.as_millis()))),
            ("heartbeat-interval", json!(format!("{}ms", self.heartbeat_interval.as_millis()))),
            ("election-timeout", json!(format!("{}ms", self.election_timeout.as_millis()))),
            (
                "backup-interval",
                match self.backup_interval {
                    Some(interval) => json!(format!("{}s", interval.as_secs())),
                    None => json!("0"),
                },
            ),
            ("backup-keep", json!(self.backup_keep)),
            (
                "auto-finalize-after",
                match self.auto_finalize_after {
                    Some(delay) => json!(format!("{}s", delay.as_secs())),
                    None => json!("off"),
                },
            ),
            ("storage-quota", json!(self.storage_quota)),
            ("disk-reserve", json!(self.disk_reserve)),
        ];
        let fields = fields.into_iter().chain(self.membership.fields());
        let fields = fields.chain(OffSiteSettings::fields(self.off_site.as_ref()));
        serializer.collect_map(fields.chain(self.security.fields()))
    }
}

/// Parses the heartbeat interval and the election timeout.
fn raft_timing(raw: &RawOptions) -> Result<(Duration, Duration), SettingsError> {
    let heartbeat_interval = optional(&raw.heartbeat_interval, |text| {
        parse::duration(text, HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_MAX)
    })?
    .unwrap_or(HEARTBEAT_INTERVAL_DEFAULT);
    let minimum = heartbeat_interval * HEARTBEATS_PER_ELECTION_TIMEOUT;
    let election_timeout = optional(&raw.election_timeout, |text| {
        parse::duration(text, minimum, ELECTION_TIMEOUT_MAX).map_err(|problem| {
            format!("{problem} (the minimum is {HEARTBEATS_PER_ELECTION_TIMEOUT} times --heartbeat-interval)")
        })
    })?;
    Ok((heartbeat_interval, election_timeout.unwrap_or(minimum)))
}

fn members_text(members: &BTreeMap<u64, String>) -> Value {
    let members: Vec<_> = members.iter().map(|(id, address)| format!("{id}={address}")).collect();
    joined(&members)
}

fn joined<T: ToString>(items: &[T]) -> Value {
    let strings: Vec<_> = items.iter().map(ToString::to_string).collect();
    if strings.is_empty() { Value::Null } else { json!(strings.join(",")) }
}

/// Returns the advertised address, or null if the port is assigned by the OS and not known yet.
fn effective_address(advertised: &Option<String>, bound: SocketAddr) -> Value {
    match advertised {
        Some(address) => json!(address),
        None if bound.port() == 0 => Value::Null,
        None => json!(bound),
    }
}

fn interpret<T>(
    input: &Input,
    parse_value: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, SettingsError> {
    let Input { text, origin } = input;
    parse_value(text.trim()).map_err(|reason| {
        let summary = format!("{origin}: invalid value");
        SettingsError::with_summary(format!("{origin}: {reason}"), summary)
    })
}

fn optional<T>(
    input: &Option<Input>,
    parse_value: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, SettingsError> {
    input.as_ref().map(|input| interpret(input, parse_value)).transpose()
}

fn listen(input: &Option<Input>, default: &str) -> Result<SocketAddr, SettingsError> {
    match input {
        Some(input) => interpret(input, parse::listen),
        None => parse::listen(default).map_err(SettingsError::new),
    }
}

/// Parses the storage quota. 0 means unlimited.
fn storage_quota(text: &str) -> Result<u64, String> {
    if parse::is_off(text) {
        return Ok(0);
    }
    parse::bytes(text, STORAGE_QUOTA_MIN, STORAGE_BYTES_MAX)
        .map_err(|reason| format!("{reason}, or 0 to disable the quota"))
}

fn data_dir(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        Err("must not be empty; specify a directory".to_owned())
    } else {
        Ok(PathBuf::from(text))
    }
}

/// Parses the backup interval, truncated to whole seconds. 0 disables scheduled backups.
fn backup_interval(text: &str) -> Result<Option<Duration>, String> {
    if parse::is_off(text) {
        return Ok(None);
    }
    let interval = parse::duration(text, BACKUP_INTERVAL_MIN, BACKUP_INTERVAL_MAX)
        .map_err(|reason| format!("{reason}, or 0 to disable scheduled backups"))?;
    Ok(Some(Duration::from_secs(interval.as_secs())))
}

/// Parses the delay, truncated to whole seconds.
fn auto_finalize_after(text: &str) -> Result<Option<Duration>, String> {
    if parse::is_off(text) {
        return Ok(None);
    }
    let delay = parse::duration(text, Duration::from_secs(1), AUTO_FINALIZE_MAX)
        .map_err(|_| format!("invalid delay {text:?}: expected 1s to 366d, such as 72h, or off"))?;
    Ok(Some(Duration::from_secs(delay.as_secs())))
}

/// Parses a log level. In release builds, `trace` is the same as `debug`.
pub fn log_level(text: &str) -> Result<LevelFilter, String> {
    let level = match text {
        "error" => LevelFilter::ERROR,
        "warn" => LevelFilter::WARN,
        "info" => LevelFilter::INFO,
        "debug" => LevelFilter::DEBUG,
        "trace" => LevelFilter::TRACE,
        _ => {
            return Err(format!(
                "invalid log level {text:?}: expected error, warn, info, debug or trace"
            ));
        }
    };
    Ok(level.min(STATIC_MAX_LEVEL))
}
