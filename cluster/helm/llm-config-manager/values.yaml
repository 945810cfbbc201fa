# Values of the chart; values.schema.json checks them. docs/operations/kubernetes.md has the procedures.

nameOverride: ""
fullnameOverride: ""

image:
  # Build it with cluster/Dockerfile and push it where your nodes can pull it from.
  repository: llm-config-manager
  # Empty: the chart's appVersion.
  tag: ""
  # `sha256:…` pins the image to its bytes and wins over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The cluster's DNS suffix: the nodes find each other as POD.HEADLESS-SERVICE.NAMESPACE.svc.DOMAIN.
clusterDomain: cluster.local

# Pods 0 to founders-1 found the cluster together. Chosen at the installation and never changed: 1, 3 or 5.
founders: 3
# Pods in all. Pods beyond the founders wait until `llm-config cluster add` and `promote` make them members; remove a
# member with `llm-config cluster remove` before its pod goes away.
replicas: 3

# Which disk a pod is on, by its ordinal, when it is not the first one: {"1": 1} says that pod 1 lost its disk once.
# The node id is ordinal + 1 + 100 × this number, because an id is never used again by another disk.
disks: {}

# Options of `llm-config-manager serve` beyond those that the chart sets itself, in the words of the configuration
# file (cluster/llm-config.example.yaml), values quoted: {cache-bytes: "256MiB", request-timeout: "10s"}.
config:
  log-format: json

# Who may use the store. The Secrets that are named here and below must exist before the pods start;
# cluster/make-secrets.sh makes what goes into them, and docs/operations/kubernetes.md has the commands.
auth:
  # false: whoever reaches the ports can change everything.
  enabled: true
  # The first admin token, in the key `token`: taken when the cluster is founded. `llm-config` in the pods uses it.
  bootstrapTokenSecret: llm-config-bootstrap-token
  # What the backup job and `helm test` use, in the key `token`; the rights to take backups and to see the cluster are
  # enough. Empty: the token above.
  jobTokenSecret: ""

secrets:
  # The key that wraps the keys of secrets, in the key `master-key`. Empty: secrets can be neither written nor read.
  masterKeySecret: llm-config-master-key

# TLS for clients. Certificates are read again when their Secret changes; no pod restarts for it.
tls:
  # `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes them. The certificate must name the service
  # (NAME.NAMESPACE.svc.DOMAIN), the pods (*.NAME-headless.NAMESPACE.svc.DOMAIN) and localhost. Empty: no TLS.
  secret: ""
  # Whether a certificate by `ca.crt` may take the place of a token.
  clientCertificates: false

# TLS between nodes, in both directions.
raftTls:
  # `ca.crt`, and for each node `node-ID.crt` and `node-ID.key`, made out to node-ID.llm-config. Empty: no TLS.
  secret: ""

# An existing Secret whose keys become files in /var/run/secrets/llm-config, for options that name files. Empty: none.
secretName: ""

# The addresses that the nodes listen on: "0.0.0.0", or "[::]" where pods have IPv6 addresses.
listenAddress: 0.0.0.0

# Where clients connect to; every pod that is ready takes reads and writes. To be reached from outside, by a LoadBalancer, a
# NodePort or an ingress controller, also name the source in networkPolicy.clients.
service:
  type: ClusterIP
  annotations: {}

storage:
  # For each pod: the store (--storage-quota), its snapshots, and the scheduled backups. An SSD with honest fsync.
  size: 100Gi
  # Empty: the default class of the cluster.
  className: ""
  annotations: {}

# Memory is bounded by the limits of the program. No CPU limit: a throttled leader misses heartbeats.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 4Gi

# How long a pod still serves after it was asked to stop, until the services have forgotten it. The grace period is this
# and what the program may take to drain, to hand over leadership and to close.
shutdown:
  delaySeconds: 5

startup:
  # Longest time that a node may take to open its disk before it is started again.
  deadlineSeconds: 600

placement:
  # Whether two pods may share a machine: `required` never, `preferred` only when there is no other, `none`.
  antiAffinity: preferred
  # How even the pods are spread over zones: DoNotSchedule or ScheduleAnyway.
  zoneSpread: ScheduleAnyway
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

podAnnotations: {}
podLabels: {}

serviceAccount:
  annotations: {}

# Who reaches the ports at all. What speaks on port 50061 takes part in the cluster: without raftTls these rules are its
# only guard.
networkPolicy:
  enabled: true
  # Who may use the store, as NetworkPolicy peers. Pods of the same namespace, and of namespaces with this label. Addresses
  # outside of the Kubernetes cluster are an ipBlock: {ipBlock: {cidr: 10.0.0.0/8}}.
  clients:
    - podSelector: {}
    - namespaceSelector:
        matchLabels:
          llm-config-client: "true"
  # Who may scrape port 9090.
  scrapers:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  # Further egress rules of the nodes, as for an OpenID Connect issuer: [{ports: [{port: 443}]}].
  egress: []

# Backups on a volume of their own. Each node also keeps its own scheduled backups in /var/lib/llm-config/backups.
backup:
  enabled: true
  # Cron, in UTC.
  schedule: "17 2 * * *"
  # Complete backups that are kept.
  keep: 14
  size: 100Gi
  className: ""
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 256Mi

# Founding a new cluster from a backup: pods with an empty disk wait for this file before they start. See the
# procedure in docs/operations/kubernetes.md.
restore:
  # Name of the backup file, without a folder. Empty: no restore.
  file: ""
  # The same for all pods of one restore, another one for the next: two restores of one file are two clusters.
  token: ""

# Pods that run without the server, to look at a disk or to `recover` from a lost majority.
maintenance: false

# Needs the custom resources of the Prometheus operator.
monitoring:
  # Labels that your Prometheus selects its monitors and rules by, such as {release: prometheus}.
  labels: {}
  serviceMonitor:
    enabled: false
    interval: 15s
    scrapeTimeout: 10s
  prometheusRule:
    enabled: false
  # A ConfigMap with the label `grafana_dashboard`, which Grafana's sidecar loads.
  dashboards:
    enabled: false
