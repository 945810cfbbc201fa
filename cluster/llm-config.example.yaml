# Example configuration file for `llm-config-manager serve --config FILE`.
#
# Every option can also be set with a flag (--http-addr) or an environment variable
# (LLM_CONFIG_HTTP_ADDR). Flags take precedence over environment variables, which take precedence
# over this file. Use `--print-config` to print the effective configuration. Commented-out options
# show their default values.

# Unique ID of this node. The ID is tied to the data directory, so a replacement disk needs a new
# ID. Optional once the data directory has an ID. With join-token-file, this is only the preferred
# ID for an empty data directory.
node-id: 1

# Path to the data directory.
#data-dir: /var/lib/llm-config

# Initial members for bootstrapping the cluster, as ID=HOST:RAFTPORT. Must be identical on every
# member. Only used on the first start.
initial-cluster: 1=127.0.0.1:50061

# HTTP addresses of nodes in an existing cluster. Set this instead of initial-cluster to join that
# cluster. Without join-token-file, the node logs the `llm-config cluster add` command to run.
#join: null

# File containing the join token (at least 32 characters, identical on every node). Enables
# automatic membership: a node with `join` and an empty data directory becomes a voter, and replaces
# any member at its Raft address. With systemd, use
# /run/credentials/llm-config-manager.service/join-token.
#join-token-file: null

# File that lists the Raft addresses of retired members, one per line. The leader removes such a
# member once it is stopping or down.
#retired-members-file: null

# StatefulSet whose replica count sets the cluster's size. Set by the Helm chart.
#kubernetes-statefulset: null

# How long a standby, or a voter that a standby can replace, must be unreachable before the leader
# removes it.
#dead-voter-timeout: 5m

# How long a voter must be down, paused or stuck before a standby takes its vote. If you set only
# dead-voter-timeout, that value applies here too.
#vote-swap-delay: 10s

# Availability zone or rack of this node. The leader uses standbys to spread the votes across zones.
#zone: null

# How long a voter keeps serving after SIGTERM while stopping would cost the cluster its quorum.
# With systemd, raise TimeoutStopSec by the same amount.
#shutdown-quorum-wait: 0

# Address to listen on for the HTTP API and health checks. Also accepts gRPC.
#http-addr: 127.0.0.1:8080

# Address to serve Prometheus metrics on.
#metrics-addr: 127.0.0.1:9090

# Address to listen on for gRPC clients.
#grpc-addr: 127.0.0.1:50051

# Address to listen on for peer traffic.
#raft-addr: 127.0.0.1:50061

# Addresses to advertise to clients and peers, if different from the listen addresses. The Raft
# address defaults to this node's entry in initial-cluster. If the HTTP or gRPC listener is bound to
# 0.0.0.0, the Raft host is advertised instead.
#advertise-http: 127.0.0.1:8080
#advertise-grpc: 127.0.0.1:50051
#advertise-raft: 127.0.0.1:50061

# Overrides for the Raft addresses of other members, as ID=HOST:RAFTPORT. Only needed when so many
# members have moved that no leader can be elected. Can be removed once there is a leader.
#peer-addresses: null

# Number of versions to retain per entry (1 to 10000). Only used at cluster bootstrap.
#history-limit: 100

# Require clients to authenticate. `off` is only allowed with loopback listeners, unless `insecure`
# is set.
#auth: on

# Allow `auth: off` on non-loopback addresses. This gives full permissions to anyone with network
# access.
#insecure: false

# Format of the logs written to stderr: text or json.
#log-format: text

# Log level: error, warn, info or debug.
#log-level: info

# Size of the in-memory entry cache (at least 1MiB).
#cache-bytes: 32MiB

# Request timeout (100ms to 5m).
#request-timeout: 5s

# Interval between leader heartbeats (50ms to 2s). Should be at least the round-trip time between
# nodes.
#heartbeat-interval: 150ms

# How long a follower waits for a heartbeat before starting an election (at most 15s). Defaults to 5
# times heartbeat-interval, which is also the minimum.
#election-timeout: 750ms

# Interval between scheduled backups to the data directory, e.g. 30m, 24h or 7d. 0 disables
# scheduled backups.
#backup-interval: 24h

# Number of backups to retain (1 to 1000).
#backup-keep: 7

# Off-site backups, which the leader uploads using the AWS_* environment variables:
#   off-site-location   s3://BUCKET/PREFIX, identical on every node
#   off-site-interval   how often to check for changes (2m by default)
#   off-site-keep-days  how long to keep daily backups (30 by default), or `off` to never delete one
#off-site-location: null
#off-site-interval: null
#off-site-keep-days: null

# Finalize an upgrade when every member has run the new release for this long, or `off`.
#auto-finalize-after: 72h

# Reject writes with STORAGE_FULL when the log, state and snapshots exceed this total size (at least
# 64MiB). 0 disables the quota. See docs/operations/storage.md.
#storage-quota: 8GiB

# Treat the disk as full when its free space drops below this size.
#disk-reserve: 256MiB

# File containing the initial admin token. Must be identical on every initial member. If unset, the
# first leader generates a token and writes it to `bootstrap-token` in its data directory. Use
# cluster/make-secrets.sh to generate this file and the master key file.
#bootstrap-token-file: null

# File containing the base64-encoded 32-byte master key for encrypting secrets. Must be identical on
# every node. During rotation, list previous keys on the following lines until `llm-config keys
# rotate master` completes. If unset, this node cannot write or reveal secrets.
#master-key-file: null

# OpenID Connect token validation:
#   jwt-keys         path or URL of the key set (discovered from the issuer by default)
#   jwt-issuer       required value of the `iss` claim
#   jwt-audience     required value of the `aud` claim
#   jwt-roles-claim  claim that contains the user's groups, e.g. realm_access.roles
#   jwt-role-groups  only accepts `off`; grant roles with `llm-config binding create --group`
#   jwt-name-claim   claim that identifies the user, e.g. email
#   jwt-ca           CA bundle for verifying the issuer's certificate
#jwt-keys: null
#jwt-issuer: null
#jwt-audience: null
#jwt-roles-claim: null
#jwt-role-groups: null
#jwt-name-claim: null
#jwt-ca: null

# Single sign-on for the console: the OpenID Connect client ID, a file containing the client secret,
# and the console's external URL, e.g. https://config.example. See docs/operations/sign-in.md.
#sign-in-client: null
#sign-in-secret-file: null
#console-url: null

# Additional issuers to accept tokens from, by name. For example:
#   {github: {issuer: https://token.actions.githubusercontent.com, audience: https://config.example}}
#extra-issuers: null

# Notifications: files containing the webhook URL, the signing secret, and the CA bundle
# for verifying the receiver.
#webhook-url-file: null
#webhook-secret-file: null
#webhook-ca: null

# The events to send, separated by commas: proposals (the default), bypasses, policies, secrets,
# rollouts, production, protected.
#webhook-events: null

# Maximum requests per second for each principal and each client address, with bursts of up to twice
# the rate. 0 disables the limit.
#rate-limit: 20000
#rate-limit-address: 20000

# Ban an address after this many unknown or forged tokens in one minute (0 disables bans). The ban
# duration doubles with each repeat ban, up to 24h.
#ban-failures: 10
#ban-duration: 1m

# Networks that are exempt from rate limits and bans, e.g. 10.1.0.0/16,192.0.2.7.
#limit-exempt: null

# Proxies trusted to set X-Forwarded-For. Clients behind any other proxy share the proxy's address,
# so a ban affects all of them.
#trusted-proxies: null

# Origins allowed to make cross-origin requests to the HTTP API, e.g. https://console.example.
#cors-origins: null

# Serve the web console at /console/ on the HTTP address.
#console: on

# Server certificate chain and private key (PEM) for client connections. Reloaded when the files
# change.
#tls-cert: null
#tls-key: null

# CA bundle for verifying client certificates. Lets clients authenticate with a certificate instead
# of a token.
#tls-client-ca: null

# CA bundle for verifying https:// addresses in `join`. Defaults to the system CA certificates.
#tls-ca: null

# Certificate chain, private key and CA bundle for peer traffic. All three must be set together. The
# certificate must be valid for the name peer.llm-config, which all nodes can share, or
# node-ID.llm-config.
#raft-tls-cert: null
#raft-tls-key: null
#raft-tls-ca: null
