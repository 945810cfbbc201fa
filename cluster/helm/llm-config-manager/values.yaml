## Default values for llm-config-manager, validated against values.schema.json.
## See docs/operations/kubernetes.md for installation and operating procedures.

## @section Common parameters

## @param enabled For use as the `condition` of this dependency in a parent chart
##
enabled: true
## @param nameOverride String to override the chart name in resource names
##
nameOverride: ""
## @param fullnameOverride String to fully override the generated resource name
##
fullnameOverride: ""
## @param commonLabels Additional labels for all resources and pods, except the data volumes
##
commonLabels: {}

image:
  ## @param image.repository Image repository. Build the image from cluster/Dockerfile and push it to your registry
  ##
  repository: llm-config-manager
  ## @param image.tag Image tag. Defaults to the chart's appVersion
  ##
  tag: ""
  ## @param image.digest Image digest in the form `sha256:...`. Overrides the tag if set
  ##
  digest: ""
  ## @param image.pullPolicy Image pull policy
  ##
  pullPolicy: IfNotPresent
## @param imagePullSecrets Secrets for pulling the image from a private registry
##
imagePullSecrets: []

## @param clusterDomain Kubernetes cluster domain
## Nodes address each other as POD.HEADLESS-SERVICE.NAMESPACE.svc.DOMAIN.
##
clusterDomain: cluster.local

## @section Cluster parameters

## @param replicas Number of pods, from 1 to 9. Nodes join and leave the cluster automatically when this value changes
##
replicas: 3

bootstrap:
  ## @param bootstrap.enabled Run a Job that creates the cluster, unless this installation has created one before
  ## If disabled, create the cluster with `kubectl exec POD -- llm-config-manager bootstrap`.
  ##
  enabled: true

## @param config Additional options for `llm-config-manager serve`
## See cluster/llm-config.example.yaml for the available keys. Options managed by the chart cannot be overridden, and
## numbers must be quoted. For example:
## config: {cache-bytes: "256MiB", request-timeout: "10s"}
##
config:
  log-format: json

## @section Security parameters
## All Secrets in this section must exist before the pods start. Use cluster/make-secrets.sh to generate the token and
## the master key, and see docs/operations/kubernetes.md for how to create the Secrets.

auth:
  ## @param auth.enabled Enable authentication. If disabled, anyone with network access has full permissions
  ##
  enabled: true
  ## @param auth.bootstrapTokenSecret Name of an existing Secret with the initial admin token (key: `token`)
  ## The token is registered at cluster bootstrap. The CLI inside the pods also uses it by default.
  ## Keep the Secret after you revoke the token, because the pods mount it and a restore needs it.
  ##
  bootstrapTokenSecret: llm-config-bootstrap-token
  ## @param auth.jobTokenSecret Name of an existing Secret with the token for the backup job and `helm test` (key: `token`)
  ## `helm test` accepts any token, and the CronJob needs the `backup` permission. Defaults to the bootstrap token.
  ##
  jobTokenSecret: ""
  ## @param auth.joinTokenSecret Name of an existing Secret with the token that lets pods join the cluster (key: `token`)
  ## The token must have at least 32 characters. If empty, the first pod to start generates one.
  ## If no pod can use the Kubernetes API, the chart generates the token, and each `helm template` renders a new one.
  ##
  joinTokenSecret: ""
  ## @param auth.serviceAccounts Accept this Kubernetes cluster's service account tokens for the audience `llm-config`
  ## This adds an issuer named `kubernetes`. A pod has no access until you bind its service account to a role.
  ##
  serviceAccounts: false
  ## @param auth.extraIssuers Additional token issuers, by name. See docs/operations/sign-in.md for the fields
  ## Fields under `kubernetes` override the defaults of auth.serviceAccounts. For example:
  ## extraIssuers: {github: {issuer: "https://token.actions.githubusercontent.com", audience: "https://config.example"}}
  ##
  extraIssuers: {}

secrets:
  ## @param secrets.masterKeySecret Name of an existing Secret with the master encryption key (key: `master-key`)
  ## If empty, secret values cannot be read or written.
  ##
  masterKeySecret: llm-config-master-key

## TLS for client connections. Certificates are reloaded when the Secret changes, without restarting the pods.
##
tls:
  ## @param tls.secret Name of an existing Secret with `tls.crt`, `tls.key` and `ca.crt`. If empty, TLS is disabled
  ## The format is compatible with cert-manager. The certificate must be valid for the Service
  ## (NAME.NAMESPACE.svc.DOMAIN), the pods (*.NAME-headless.NAMESPACE.svc.DOMAIN) and localhost.
  ##
  secret: ""
  ## @param tls.clientCertificates Allow clients to authenticate with a certificate signed by `ca.crt` instead of a token
  ##
  clientCertificates: false

## Mutual TLS for peer connections.
##
raftTls:
  ## @param raftTls.secret Name of an existing Secret with the peer certificates. If empty, peer TLS is disabled
  ## The Secret must contain `ca.crt`, plus `tls.crt` and `tls.key` for the DNS name peer.llm-config, valid for both
  ## server and client authentication. Without `tls.crt`, each node uses `node-ID.crt` and `node-ID.key`, which you
  ## must add for every new node ID. If this is the same Secret as tls.secret, `node-ID.crt` takes precedence.
  ##
  secret: ""

## @param webhookSecret Name of an existing Secret that enables proposal notifications (keys: `url` and `secret`)
## Set config.console-url to include links. See docs/guides/notifications.md.
##
webhookSecret: ""

## @param secretName Name of an existing Secret to mount at /var/run/secrets/llm-config
## Use this for `config` options that take a file path.
##
secretName: ""

## @param podSecurityContext Security context for all pods
## On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
##
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
## @param containerSecurityContext Security context for all containers
##
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

## @section Traffic exposure parameters

## @param listenAddress Address to listen on. Use "[::]" if the pods have IPv6 addresses
##
listenAddress: 0.0.0.0

## Client Service. Every ready pod accepts both reads and writes. To allow external access through a LoadBalancer,
## NodePort or ingress controller, also add the traffic source to networkPolicy.clients.
##
service:
  ## @param service.type Kubernetes Service type
  ##
  type: ClusterIP
  ## @param service.annotations Additional annotations for the Service
  ##
  annotations: {}

## Ingress for the console and the HTTP API. With tls.secret, use your controller's annotation for HTTPS backends.
## No proxy is trusted by default. Set config.trusted-proxies to the controller's addresses, or all users share one address.
##
ingress:
  ## @param ingress.enabled Create an Ingress
  ##
  enabled: false
  ## @param ingress.className Ingress class. If empty, the default class is used
  ##
  className: ""
  ## @param ingress.annotations Additional annotations for the Ingress
  ##
  annotations: {}
  ## @param ingress.hosts Host names, e.g. [config.example]
  ##
  hosts: []
  ## @param ingress.tls TLS configuration, e.g. [{hosts: [config.example], secretName: config-example-tls}]
  ##
  tls: []

## @section Persistence parameters

storage:
  ## @param storage.size Size of each pod's data volume
  ## The volume must fit the data (see --storage-quota), snapshots and scheduled backups. Use SSDs that honor fsync.
  ##
  size: 100Gi
  ## @param storage.className Storage class for the data volumes. If empty, the default storage class is used
  ##
  className: ""
  ## @param storage.annotations Additional annotations for the PVCs
  ##
  annotations: {}

## @section Pod parameters

## @param resources Resource requests and limits for the server container
## Memory usage is bounded by the server's internal limits. Avoid setting a CPU limit, because throttling can cause
## the leader to miss heartbeats.
##
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 4Gi

shutdown:
  ## @param shutdown.delaySeconds How long a terminating pod keeps serving while it is removed from Service endpoints
  ##
  delaySeconds: 5
  ## @param shutdown.quorumWaitSeconds How long a terminating pod keeps running while the quorum depends on it
  ## This makes restarts and upgrades safe while another pod is down. It is added to the termination grace period.
  ##
  quorumWaitSeconds: 86400

startup:
  ## @param startup.deadlineSeconds Maximum time for a node to open its data directory before it is restarted
  ##
  deadlineSeconds: 600

placement:
  ## @param placement.antiAffinity How pods are placed on machines: `spread`, `required`, `preferred` or `none`
  ## With `spread`, pods share a machine only if every machine already has one. Cordoned and tainted machines count too,
  ## unless placement.nodeSelector excludes them. With `required`, pods never share a machine.
  ## If empty, `spread` is used, and `helm upgrade` fails if switching to it could leave a pod Pending.
  ##
  antiAffinity: ""
  ## @param placement.zoneSpread Policy when pods cannot be spread evenly across zones: `DoNotSchedule` or `ScheduleAnyway`
  ##
  zoneSpread: ScheduleAnyway
  ## @param placement.nodeSelector Node labels for all pods
  ##
  nodeSelector: {}
  ## @param placement.tolerations Tolerations for all pods
  ##
  tolerations: []
  ## @param placement.priorityClassName Priority class name for all pods
  ##
  priorityClassName: ""

## @param affinity Affinity for the server pods, in addition to placement.antiAffinity. `nodeAffinity` applies to all pods
##
affinity: {}

## @param extraVolumes Additional volumes for the server pods
##
extraVolumes: []
## @param extraVolumeMounts Additional volume mounts for the server container
##
extraVolumeMounts: []
## @param extraEnv Additional environment variables for the server, such as HTTPS_PROXY and NO_PROXY
## Allow the proxy's port in networkPolicy.egress.
##
extraEnv: []
## @param podAnnotations Additional annotations for the server pods
##
podAnnotations: {}
## @param podLabels Additional labels for the server pods
##
podLabels: {}

## Settings for the pods that bootstrap, restore, back up and run `helm test`. The Job that binds the backup volume only
## gets the annotations and labels.
##
jobs:
  ## @param jobs.podAnnotations Additional annotations for the pods
  ##
  podAnnotations: {}
  ## @param jobs.podLabels Additional labels for the pods
  ##
  podLabels: {}
  ## @param jobs.extraEnv Additional environment variables, such as HTTPS_PROXY or AWS_CA_BUNDLE
  ##
  extraEnv: []
  ## @param jobs.extraVolumes Additional volumes
  ##
  extraVolumes: []
  ## @param jobs.extraVolumeMounts Additional volume mounts
  ##
  extraVolumeMounts: []

serviceAccount:
  ## @param serviceAccount.annotations Additional annotations for the ServiceAccount
  ##
  annotations: {}

rbac:
  ## @param rbac.create Create a Role that gives the pods access to a few of this release's own resources
  ## If disabled, create the cluster as described for bootstrap.enabled, scale only with
  ## `replicas`, and clear restore.from after a restore.
  ##
  create: true

## @section Network policy parameters

networkPolicy:
  ## @param networkPolicy.enabled Create a NetworkPolicy
  ## Unless raftTls is configured, this policy is the only protection for the Raft port (50061).
  ##
  enabled: true
  ## @param networkPolicy.clients NetworkPolicy peers that are allowed to access the HTTP and gRPC ports
  ## By default, this allows pods in the same namespace and in namespaces labeled `llm-config-client: "true"`.
  ## To allow traffic from outside Kubernetes, add an ipBlock, e.g. {ipBlock: {cidr: 10.0.0.0/8}}.
  ##
  clients:
    - podSelector: {}
    - namespaceSelector:
        matchLabels:
          llm-config-client: "true"
  ## @param networkPolicy.scrapers NetworkPolicy peers that are allowed to scrape metrics on port 9090
  ##
  scrapers:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  ## @param networkPolicy.automaticEgress Allow egress to the ports that other values need
  ## Extra issuers and the webhook need port 443. The Kubernetes API server needs 443, 6443 and 8443.
  ## backup.offSite needs the port of its endpoint. Without credentialsSecret, it also needs 443 and the EKS Pod Identity agent.
  ##
  automaticEgress: true
  ## @param networkPolicy.apiServer Egress rules for the Kubernetes API server, which replace the automatic rule
  ## Without either rule, membership follows `replicas`, but not `kubectl scale`. For example:
  ## apiServer: [{to: [{ipBlock: {cidr: 10.0.0.1/32}}], ports: [{port: 6443}]}]
  ##
  apiServer: []
  ## @param networkPolicy.egress Additional egress rules
  ## For example, to allow access to an OpenID Connect issuer:
  ## egress: [{ports: [{port: 443}]}]
  ##
  egress: []

## @section Backup and restore parameters

backup:
  ## Backups that the leader uploads to S3. They need no token or CronJob, so you can set backup.enabled to false.
  ##
  offSite:
    ## @param backup.offSite.url Backup location in the form s3://BUCKET/PREFIX. If empty, the leader uploads nothing
    ##
    url: ""
    ## @param backup.offSite.endpoint URL of an S3-compatible server. If empty, Amazon S3 is used
    ##
    endpoint: ""
    ## @param backup.offSite.region Region of the bucket
    ##
    region: ""
    ## @param backup.offSite.credentialsSecret Name of an existing Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    ## Restart the pods after you change it. For workload identity, leave this empty and set serviceAccount.annotations.
    ##
    credentialsSecret: ""
    ## @param backup.offSite.caSecret Name of an existing Secret with the CA of a private S3 server (key: `ca.crt`)
    ##
    caSecret: ""
    ## @param backup.offSite.interval How often to upload a backup if anything has changed
    ##
    interval: 2m
    ## @param backup.offSite.keepDays Number of days to retain backups, or "off" (quoted) to never delete any
    ##
    keepDays: 30
  ## @param backup.enabled Create a CronJob that backs up the cluster to S3 or to a dedicated volume
  ## This is in addition to the scheduled backups that each node stores in /var/lib/llm-config/backups.
  ##
  enabled: true
  ## @param backup.schedule Backup schedule in cron format (UTC)
  ## If empty, backups run daily at 02:17, or on backup.frequentSchedule with S3.
  ##
  schedule: ""
  ## @param backup.frequentSchedule When to upload a backup to S3 if anything has changed. Ignored if backup.schedule is set
  ##
  frequentSchedule: "*/2 * * * *"
  ## @param backup.deadlineSeconds Maximum duration of a backup Job, during which no other backup Job starts
  ## With frequent backups, lower it (e.g. to 600), so that a stuck pod doesn't block the schedule for two hours.
  ##
  deadlineSeconds: 7200
  ## @param backup.keep Number of backups to retain, or the number of days with S3 and an empty backup.schedule
  ## Backups of other clusters are never deleted
  ##
  keep: 14
  s3:
    ## @param backup.s3.url The CronJob's location in the form s3://BUCKET/PREFIX. If empty, the backup volume is used
    ##
    url: ""
    ## @param backup.s3.endpoint URL of an S3-compatible server. If empty, Amazon S3 is used
    ##
    endpoint: ""
    ## @param backup.s3.region Region of the bucket
    ##
    region: ""
    ## @param backup.s3.credentialsSecret Name of an existing Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    ## To use web identity instead, leave this empty and set serviceAccount.annotations.
    ##
    credentialsSecret: ""
  ## @param backup.size Size of the backup volume
  ##
  size: 100Gi
  ## @param backup.className Storage class for the backup volume. If empty, the default storage class is used
  ##
  className: ""
  ## @param backup.resources Resource requests and limits for the Jobs and `helm test`
  ##
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 256Mi

restore:
  ## @param restore.from Name of a backup to create the cluster from, or `latest`. Requires empty data volumes
  ## The restore runs once, so you can leave this value set.
  ## The backup is read from backup.offSite.url, backup.s3.url or the backup volume, in that order of preference.
  ##
  from: ""

## @param maintenance Start the pods without the server, e.g. to inspect a volume or run `recover` after quorum loss
##
maintenance: false

## @section Monitoring parameters

monitoring:
  ## @param monitoring.labels Additional labels so that the Prometheus Operator selects the resources below
  ## For example:
  ## labels: {release: prometheus}
  ##
  labels: {}
  ## @param monitoring.runbookBaseUrl URL of your copy of this repository, which makes the alerts' runbook links absolute
  ## For example, https://git.example/llm-config/blob/main
  ##
  runbookBaseUrl: ""
  serviceMonitor:
    ## @param monitoring.serviceMonitor.enabled Create a ServiceMonitor (requires the Prometheus Operator)
    ##
    enabled: false
    ## @param monitoring.serviceMonitor.interval Interval at which metrics are scraped
    ##
    interval: 15s
    ## @param monitoring.serviceMonitor.scrapeTimeout Timeout for each scrape
    ##
    scrapeTimeout: 10s
  prometheusRule:
    ## @param monitoring.prometheusRule.enabled Create a PrometheusRule (requires the Prometheus Operator)
    ##
    enabled: false
    ## @param monitoring.prometheusRule.notificationsFailing Include the NotificationsFailing alert
    ## It covers every receiver, so disable it if other teams share the Alertmanager.
    ##
    notificationsFailing: true
  alertmanagerConfig:
    ## @param monitoring.alertmanagerConfig.enabled Create an AlertmanagerConfig that suppresses redundant alerts
    ##
    enabled: false
    ## @param monitoring.alertmanagerConfig.receivers Notification channels by receiver, in the AlertmanagerConfig format
    ## The receivers are pager, team, mail, log, quiet-hours and watchdog. If this is empty, your existing routes apply.
    ##
    receivers: {}
  dashboards:
    ## @param monitoring.dashboards.enabled Create a ConfigMap labeled `grafana_dashboard` for the Grafana sidecar to load
    ##
    enabled: false
