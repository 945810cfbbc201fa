//! The options for `serve`. Each table entry defines a flag, an environment variable and a
//! configuration file field.

use std::fmt;
use std::path::Path;

use clap::ArgMatches;
use clap::parser::ValueSource;
use llm_config_values::likely_cause;
use serde::Deserialize;
use serde_saphyr::Spanned;

use super::SettingsError;

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where a setting came from, for use in error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    Flag(&'static str),
    Environment(&'static str),
    File { path: String, line: u64, field: &'static str },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(f, "--{name}"),
            Self::Environment(name) => write!(f, "environment variable {name}"),
            Self::File { path, line, field } => write!(f, "{path} line {line}, field {field}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Input {
    pub(super) text: String,
    pub(super) origin: Origin,
}

/// The type of an option in the configuration file.
macro_rules! file_type {
    (extra_issuers) => {
        crate::extra_issuers::ExtraIssuers
    };
    ($other:ident) => {
        String
    };
}

macro_rules! options {
    // Flatten the groups by attaching each heading to its options.
    ($( $heading:literal { $( $field:ident $flag:tt $env:tt $value_name:tt $help:tt [$($extra:tt)*] )* } )*) => {
        options! { $($( $field $flag $env $value_name $help [help_heading = $heading, $($extra)*] )*)* }
    };
    ($( $field:ident $flag:tt $env:tt $value_name:tt $help:tt [$($extra:tt)*] )*) => {
        /// The `serve` options that can also be set in the configuration file.
        #[derive(Debug, Clone, Default, clap::Args)]
        pub struct Flags {
            $(
                #[arg(long = $flag, env = $env, value_name = $value_name, help = $help, hide_env_values = true, $($extra)*)]
                $field: Option<String>,
            )*
        }

        /// The configuration file. Field names match the flag names, and all fields are optional.
        #[derive(Debug, Default, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(super) struct File {
            $(
                #[serde(rename = $flag, default)]
                $field: Option<Spanned<file_type!($field)>>,
            )*
        }

        /// The raw value of each option, taken from the source with the highest precedence.
        #[derive(Debug, Default)]
        pub(super) struct RawOptions {
            $( pub(super) $field: Option<Input>, )*
        }

        pub const OPTION_NAMES: &[&str] = &[$($flag),*];

        impl RawOptions {
            /// Merges the configuration file with the flags and environment variables, which clap
            /// has already combined.
            pub(super) fn merge(flags: Flags, matches: &ArgMatches, file: Option<&Path>) -> Result<Self, SettingsError> {
                Ok(match file {
                    Some(path) => Self::of(flags, matches, &path.display().to_string(), read(path)?),
                    None => Self::of(flags, matches, "", File::default()),
                })
            }

            /// Like `merge`, but takes an already parsed file. `path` is only used in error
            /// messages.
            pub(super) fn of(flags: Flags, matches: &ArgMatches, path: &str, file: File) -> Self {
                Self {
                    $(
                        $field: from_command_line(flags.$field, matches, stringify!($field), $flag, $env)
                            .or_else(|| file.$field.map(|spanned| Input {
                                origin: Origin::File { path: path.to_owned(), line: spanned.referenced.line(), field: $flag },
                                text: spanned.value.into(),
                            })),
                    )*
                }
            }
        }
    };
}

options! {
    "Node" {
        node_id "node-id" "LLM_CONFIG_NODE_ID" "N"
            "ID of this node: a positive integer that is unique in the cluster and never reused with a different data directory. With --join and --join-token-file, this is only the preferred ID for an empty data directory [default: the ID in the data directory]" []
        data_dir "data-dir" "LLM_CONFIG_DATA_DIR" "DIR"
            "Path to the data directory [default: /var/lib/llm-config]" []
        cache_bytes "cache-bytes" "LLM_CONFIG_CACHE_BYTES" "SIZE"
            "Size of the in-memory cache, e.g. 64MiB. Resolved namespaces can use up to half [default: 32MiB]" []
    }
    "Cluster" {
        initial_cluster "initial-cluster" "LLM_CONFIG_INITIAL_CLUSTER" "ID=HOST:RAFTPORT,…"
            "Initial members for bootstrapping a new cluster. Must be identical on every member. Not needed after bootstrap" []
        join "join" "LLM_CONFIG_JOIN" "URL[,URL…]"
            "HTTP addresses of nodes in an existing cluster. The node joins that cluster instead of bootstrapping a new one. Without --join-token-file, it waits for `llm-config cluster add`" []
        join_token_file "join-token-file" "LLM_CONFIG_JOIN_TOKEN_FILE" "FILE"
            "File containing the join token, which must be the same on every node. A node with --join and an empty data directory uses it to become a voter automatically, and members accept such joins" []
        retired_members_file "retired-members-file" "LLM_CONFIG_RETIRED_MEMBERS_FILE" "FILE"
            "File listing Raft addresses, one per line. The leader removes a member at such an address once it is stopping or down. Reloaded every second" []
        dead_voter_timeout "dead-voter-timeout" "LLM_CONFIG_DEAD_VOTER_TIMEOUT" "TIME"
            "How long a standby, or a voter that a standby can replace, must be unreachable before the leader removes it [default: 5m]" []
        vote_swap_delay "vote-swap-delay" "LLM_CONFIG_VOTE_SWAP_DELAY" "TIME"
            "How long a voter must be down, paused or stuck before a standby takes its vote [default: --dead-voter-timeout if you set it, and otherwise 10s]" []
        zone "zone" "LLM_CONFIG_ZONE" "NAME"
            "Availability zone or rack of this node, e.g. eu-west-1a. The leader uses standbys to spread the votes across zones" []
        kubernetes_statefulset "kubernetes-statefulset" "LLM_CONFIG_KUBERNETES_STATEFULSET" "NAME"
            "StatefulSet whose replica count sets the cluster's size. Overrides --retired-members-file. Set by the Helm chart" []
        shutdown_quorum_wait "shutdown-quorum-wait" "LLM_CONFIG_SHUTDOWN_QUORUM_WAIT" "TIME"
            "Maximum time to keep running after SIGTERM while the cluster needs this node for its quorum, e.g. 24h [default: 0]" []
        peer_addresses "peer-addresses" "LLM_CONFIG_PEER_ADDRESSES" "ID=HOST:RAFTPORT,…"
            "Override the Raft addresses of other members. Only needed when so many members have moved that no leader can be elected" []
        history_limit "history-limit" "LLM_CONFIG_HISTORY_LIMIT" "VERSIONS"
            "Number of versions to retain per entry. Only used at cluster bootstrap [default: 100]" []
        heartbeat_interval "heartbeat-interval" "LLM_CONFIG_HEARTBEAT_INTERVAL" "TIME"
            "Interval between leader heartbeats. Should be at least the round-trip time between nodes [default: 150ms]" []
        election_timeout "election-timeout" "LLM_CONFIG_ELECTION_TIMEOUT" "TIME"
            "How long a follower waits for a heartbeat before starting an election. Must be at least 5 times --heartbeat-interval [default: 5 times --heartbeat-interval, i.e. 750ms]" []
    }
    "Listeners" {
        http_addr "http-addr" "LLM_CONFIG_HTTP_ADDR" "HOST:PORT"
            "Address to listen on for the REST API, health checks and the console. Also accepts gRPC [default: 127.0.0.1:8080]" []
        grpc_addr "grpc-addr" "LLM_CONFIG_GRPC_ADDR" "HOST:PORT"
            "Address to listen on for gRPC clients [default: 127.0.0.1:50051]" []
        raft_addr "raft-addr" "LLM_CONFIG_RAFT_ADDR" "HOST:PORT"
            "Address to listen on for peer traffic [default: 127.0.0.1:50061]" []
        metrics_addr "metrics-addr" "LLM_CONFIG_METRICS_ADDR" "HOST:PORT"
            "Address to serve Prometheus metrics on, at /metrics [default: 127.0.0.1:9090]" []
        advertise_http "advertise-http" "LLM_CONFIG_ADVERTISE_HTTP" "HOST:PORT"
            "HTTP address to advertise to clients and peers [default: --http-addr, with a wildcard host replaced by the advertised Raft host]" []
        advertise_grpc "advertise-grpc" "LLM_CONFIG_ADVERTISE_GRPC" "HOST:PORT"
            "gRPC address to advertise to clients and peers [default: --grpc-addr, with a wildcard host replaced by the advertised Raft host]" []
        advertise_raft "advertise-raft" "LLM_CONFIG_ADVERTISE_RAFT" "HOST:PORT"
            "Raft address to advertise to peers [default: this node's entry in --initial-cluster, or --raft-addr]" []
        console "console" "LLM_CONFIG_CONSOLE" "on|off"
            "Serve the web console at /console/ on the HTTP address [default: on]" []
        cors_origins "cors-origins" "LLM_CONFIG_CORS_ORIGINS" "URL[,URL…]"
            "Origins allowed to make cross-origin requests to the HTTP API [default: none]" []
        trusted_proxies "trusted-proxies" "LLM_CONFIG_TRUSTED_PROXIES" "CIDR[,CIDR…]"
            "Proxies trusted to report the client address in X-Forwarded-For [default: no proxies are trusted]" []
    }
    "TLS" {
        tls_cert "tls-cert" "LLM_CONFIG_TLS_CERT" "FILE"
            "Server certificate chain (PEM) for HTTP and gRPC. Reloaded when the file changes" []
        tls_key "tls-key" "LLM_CONFIG_TLS_KEY" "FILE"
            "Private key (PEM) for --tls-cert" []
        tls_client_ca "tls-client-ca" "LLM_CONFIG_TLS_CLIENT_CA" "FILE"
            "CA bundle (PEM) for verifying client certificates. Lets clients authenticate with a certificate instead of a bearer token" []
        tls_ca "tls-ca" "LLM_CONFIG_TLS_CA" "FILE"
            "CA bundle (PEM) for verifying the --join addresses. If set, addresses without a scheme use HTTPS [default: system CA certificates]" []
        raft_tls_cert "raft-tls-cert" "LLM_CONFIG_RAFT_TLS_CERT" "FILE"
            "Certificate chain (PEM) for peer traffic. Must be valid for the name peer.llm-config, which all nodes can share, or node-ID.llm-config" []
        raft_tls_key "raft-tls-key" "LLM_CONFIG_RAFT_TLS_KEY" "FILE"
            "Private key (PEM) for --raft-tls-cert" []
        raft_tls_ca "raft-tls-ca" "LLM_CONFIG_RAFT_TLS_CA" "FILE"
            "CA bundle (PEM) for verifying peer certificates" []
    }
    "Authentication" {
        auth "auth" "LLM_CONFIG_AUTH" "on|off"
            "Require clients to authenticate [default: on]" []
        insecure "insecure" "LLM_CONFIG_INSECURE" "true|false"
            "Allow disabling authentication on non-loopback addresses [default: false]"
            [num_args = 0..=1, require_equals = true, default_missing_value = "true"]
        bootstrap_token_file "bootstrap-token-file" "LLM_CONFIG_BOOTSTRAP_TOKEN_FILE" "FILE"
            "File containing the initial admin token. Only used at cluster bootstrap [default: generate a token and write it to DATA_DIR/bootstrap-token]" []
    }
    "Single sign-on" {
        jwt_issuer "jwt-issuer" "LLM_CONFIG_JWT_ISSUER" "URL"
            "OpenID Connect issuer to accept tokens from. Must exactly match the iss claim" []
        jwt_audience "jwt-audience" "LLM_CONFIG_JWT_AUDIENCE" "TEXT"
            "Required value of the aud claim. Tokens issued for --sign-in-client are also accepted" []
        jwt_keys "jwt-keys" "LLM_CONFIG_JWT_KEYS" "FILE|URL"
            "Path or URL of the issuer's key set (JWKS) [default: discovered from --jwt-issuer]" []
        jwt_roles_claim "jwt-roles-claim" "LLM_CONFIG_JWT_ROLES_CLAIM" "NAME"
            "Claim that contains the user's groups, e.g. groups or realm_access.roles [default: roles]" []
        jwt_role_groups "jwt-role-groups" "LLM_CONFIG_JWT_ROLE_GROUPS" "off"
            "Accepts only off. To grant a role to a group, use `binding create --group` [default: off]" []
        jwt_name_claim "jwt-name-claim" "LLM_CONFIG_JWT_NAME_CLAIM" "NAME"
            "Claim that identifies the user in the history, the audit log and `binding create --user`, e.g. email [default: sub]" []
        jwt_ca "jwt-ca" "LLM_CONFIG_JWT_CA" "FILE"
            "CA bundle (PEM) for verifying the issuer [default: system CA certificates]" []
        extra_issuers "extra-issuers" "LLM_CONFIG_EXTRA_ISSUERS" "YAML"
            "Additional issuers to accept tokens from, such as GitHub Actions or Kubernetes: `{NAME: {issuer: URL, audience: TEXT}}`. Optional fields: keys, ca, token-file, name-claim, groups-claim" []
        sign_in_client "sign-in-client" "LLM_CONFIG_SIGN_IN_CLIENT" "ID"
            "OpenID Connect client ID for the console. Lets users sign in with their --jwt-issuer accounts" []
        sign_in_secret_file "sign-in-secret-file" "LLM_CONFIG_SIGN_IN_SECRET_FILE" "FILE"
            "File containing the client secret for --sign-in-client. Omit for a public client" []
        console_url "console-url" "LLM_CONFIG_CONSOLE_URL" "URL"
            "External URL of the console, for sign-in and for links in notifications. Include a path to serve the console under that prefix. Register URL/console/sign-in/back as a redirect URI with the issuer" []
    }
    "Notifications" {
        webhook_url_file "webhook-url-file" "LLM_CONFIG_WEBHOOK_URL_FILE" "FILE"
            "File containing the URL to send notifications to, such as a Slack incoming webhook. Set it on every node" []
        webhook_secret_file "webhook-secret-file" "LLM_CONFIG_WEBHOOK_SECRET_FILE" "FILE"
            "File containing the base64-encoded secret for signing notifications. Required with --webhook-url-file" []
        webhook_ca "webhook-ca" "LLM_CONFIG_WEBHOOK_CA" "FILE"
            "CA bundle (PEM) for verifying the webhook receiver [default: system CA certificates]" []
        webhook_events "webhook-events" "LLM_CONFIG_WEBHOOK_EVENTS" "GROUP[,…]"
            "Events to send to the webhook: proposals, bypasses, policies, secrets, rollouts, production, protected [default: proposals]" []
    }
    "Secrets" {
        master_key_file "master-key-file" "LLM_CONFIG_MASTER_KEY_FILE" "FILE"
            "File containing the master keys for encrypting secrets: one base64-encoded 32-byte key per line, current key first. If unset, this node cannot write or reveal secrets" []
    }
    "Backups" {
        backup_interval "backup-interval" "LLM_CONFIG_BACKUP_INTERVAL" "TIME"
            "Interval between scheduled backups to DATA_DIR/backups, e.g. 24h or 30m. `off` or 0 disables scheduled backups [default: 24h]" []
        backup_keep "backup-keep" "LLM_CONFIG_BACKUP_KEEP" "N"
            "Number of backups to retain in DATA_DIR/backups. Older backups are deleted after a new backup completes [default: 7]" []
        off_site_location "off-site-location" "LLM_CONFIG_OFF_SITE_LOCATION" "s3://BUCKET/PREFIX"
            "Have the leader upload and verify backups here, using the AWS_* environment variables. Set the same location on every node" []
        off_site_interval "off-site-interval" "LLM_CONFIG_OFF_SITE_INTERVAL" "TIME"
            "How often the leader checks for changes to upload (1s to 12h) [default: 2m]" []
        off_site_keep_days "off-site-keep-days" "LLM_CONFIG_OFF_SITE_KEEP_DAYS" "N|off"
            "Keep the newest 30 uploads, one an hour for a day, and one a day for at least N days. `off` never deletes a backup [default: 30]" []
        auto_finalize_after "auto-finalize-after" "LLM_CONFIG_AUTO_FINALIZE_AFTER" "TIME|off"
            "Finalize an upgrade when every member has run the new release for this long. Until then, nodes can go back to the previous release [default: 72h]" []
    }
    "Limits" {
        request_timeout "request-timeout" "LLM_CONFIG_REQUEST_TIMEOUT" "TIME"
            "Maximum time to wait for a request to complete, e.g. 5s or 500ms [default: 5s]" []
        storage_quota "storage-quota" "LLM_CONFIG_STORAGE_QUOTA" "SIZE"
            "Reject writes when this node's storage exceeds this size. `off` or 0 disables the quota [default: 8GiB]" []
        disk_reserve "disk-reserve" "LLM_CONFIG_DISK_RESERVE" "SIZE"
            "Treat the disk as full when its free space drops below this size [default: 256MiB]" []
        rate_limit "rate-limit" "LLM_CONFIG_RATE_LIMIT" "N"
            "Maximum requests per second from each principal to this node, with bursts of up to twice the rate. `off` or 0 disables the limit [default: 20000, or 0 with --auth off]" []
        rate_limit_address "rate-limit-address" "LLM_CONFIG_RATE_LIMIT_ADDRESS" "N"
            "Maximum requests per second from each client address, with bursts of up to twice the rate. `off` or 0 disables the limit [default: 20000, or 0 with --auth off]" []
        ban_failures "ban-failures" "LLM_CONFIG_BAN_FAILURES" "N"
            "Ban an address after this many unknown or forged tokens in one minute. `off` or 0 disables bans [default: 10]" []
        ban_duration "ban-duration" "LLM_CONFIG_BAN_DURATION" "TIME"
            "Duration of an address's first ban. Doubles with each repeat ban, up to 24h [default: 1m]" []
        limit_exempt "limit-exempt" "LLM_CONFIG_LIMIT_EXEMPT" "CIDR[,CIDR…]"
            "Addresses that are exempt from rate limits and bans [default: none]" []
    }
    "Logging" {
        log_format "log-format" "LLM_CONFIG_LOG_FORMAT" "text|json"
            "Format of the logs written to stderr [default: text]" []
        log_level "log-level" "LLM_CONFIG_LOG_LEVEL" "LEVEL"
            "Log level: error, warn, info or debug [default: info]" []
    }
}

/// Returns the value of a flag or environment variable. An empty variable is treated as unset,
/// since Compose files and systemd units often define empty variables.
fn from_command_line(
    text: Option<String>,
    matches: &ArgMatches,
    id: &str,
    flag: &'static str,
    env: &'static str,
) -> Option<Input> {
    let text = text?;
    match matches.value_source(id) {
        Some(ValueSource::EnvVariable) if text.is_empty() => None,
        Some(ValueSource::EnvVariable) => Some(Input { text, origin: Origin::Environment(env) }),
        _ => Some(Input { text, origin: Origin::Flag(flag) }),
    }
}

fn read(path: &Path) -> Result<File, SettingsError> {
    let text = llm_config_text::read_file(path, FILE_BYTES_MAX).map_err(|error| {
        let file_name = path.display();
        SettingsError::unquoted(format!(
            "--config {file_name}: {error}; specify a readable YAML file"
        ))
    })?;
    decode(&text, path)
}

/// Parses a configuration file. `path` is only used in error messages.
pub(super) fn decode(text: &str, path: &Path) -> Result<File, SettingsError> {
    // YAML also accepts a carriage return as a line break.
    let is_empty = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    if text.split(['\n', '\r']).all(is_empty) {
        return Ok(File::default());
    }
    let file = format!("--config {}", path.display());
    let options = llm_config_yaml::check(text, None).map_err(|error| {
        SettingsError::with_summary(format!("{file}: {error}"), format!("{file}: invalid YAML"))
    })?;
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let line = error.location().map_or(0, |location| location.line());
        let cause =
            likely_cause(text, false).map_or_else(String::new, |cause| format!("; {cause}"));
        let mut reason = reason(&error);
        // For an unknown key, serde lists every option, which buries the key.
        if let Some(list_start) = reason.rfind(", expected one of node-id") {
            reason.truncate(list_start);
        }
        let location = format!("{file}: line {line}{}", field_of(text, line));
        SettingsError::with_summary(
            format!("{location}: {reason}{cause}; see --help for the available options"),
            format!("{location}: invalid YAML, or an unknown or repeated option"),
        )
    })
}

fn field_of(text: &str, line: u64) -> String {
    let index = usize::try_from(line).unwrap_or(0).checked_sub(1);
    let name = index
        .and_then(|index| text.lines().nth(index)?.split_once(':'))
        .map(|(name, _)| name.trim());
    match name {
        Some(name) if OPTION_NAMES.contains(&name) => format!(", field {name}"),
        _ => String::new(),
    }
}

/// Formats a parser error as a single line, without the location or developer-oriented hints.
pub(super) fn reason(error: &serde_saphyr::Error) -> String {
    if let serde_saphyr::Error::DuplicateMappingKey { .. } = error.without_snippet() {
        return "the field is set twice; remove one occurrence".to_owned();
    }
    let message = error.without_snippet().render().replace('\n', " ");
    let reason = message.split(" at line ").next().unwrap_or_default();
    match reason.trim_start_matches("error: ") {
        "expected string scalar" => "expected a single string or number".to_owned(),
        reason => reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;

    #[test]
    fn limits_yaml_aliases() {
        let text = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), "*a,".repeat(1_000));
        let from_file = decode(&text, Path::new("f")).err().unwrap().to_string();
        for error in [from_file, crate::extra_issuers::parse(&text).unwrap_err()] {
            assert!(error.contains("aliases expand to more than the limit of 64 MiB"), "{error}");
        }
    }

    #[test]
    fn rejects_yaml_tags() {
        let text = "node-id: 1\ndata-dir: !ENV DATA_DIR\n";
        let from_file = decode(text, Path::new("f")).err().unwrap().to_string();
        for error in [from_file, crate::extra_issuers::parse(text).unwrap_err()] {
            assert!(error.contains("line 2: unsupported YAML tag !ENV"), "{error}");
        }
    }

    #[test]
    fn every_option_has_help_heading() {
        let command = Flags::augment_args(clap::Command::new("serve"));
        assert_eq!(command.get_arguments().count(), OPTION_NAMES.len());
        for option in command.get_arguments() {
            assert!(option.get_help_heading().is_some(), "{} has no heading", option.get_id());
        }
    }
}
