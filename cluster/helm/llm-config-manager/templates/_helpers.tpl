{{- define "lcm.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "lcm.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else if contains (include "lcm.name" .) .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "lcm.name" .) | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "lcm.headless" -}}
{{ include "lcm.fullname" . }}-headless
{{- end -}}

{{- /* Selector labels for the server pods. Selectors are immutable, so they must not include the version. */ -}}
{{- define "lcm.selector" -}}
app.kubernetes.io/name: {{ include "lcm.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "lcm.labels" -}}
app.kubernetes.io/name: {{ include "lcm.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "lcm.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{- /* Returns the DNS name of a pod. Usage: include "lcm.host" (dict "root" $ "ordinal" N) */ -}}
{{- define "lcm.host" -}}
{{ include "lcm.fullname" .root }}-{{ .ordinal }}.{{ include "lcm.headless" .root }}.{{ .root.Release.Namespace }}.svc.{{ .root.Values.clusterDomain }}
{{- end -}}

{{- /* Returns the HTTP URLs of the first N pods. Usage: include "lcm.podUrls" (dict "root" $ "count" N) */ -}}
{{- define "lcm.podUrls" -}}
{{- range $ordinal := until (int .count) -}}
{{ if $ordinal }},{{ end }}{{ include "lcm.scheme" $.root }}://{{ include "lcm.host" (dict "root" $.root "ordinal" $ordinal) }}:8080
{{- end -}}
{{- end -}}

{{- define "lcm.serviceUrl" -}}
{{ include "lcm.scheme" . }}://{{ include "lcm.fullname" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "lcm.joinTokenSecret" -}}
{{ .Values.auth.joinTokenSecret | default (printf "%s-join-token" (include "lcm.fullname" .)) }}
{{- end -}}

{{- define "lcm.initialCluster" -}}
{{- $members := list -}}
{{- range $ordinal := until (int .Values.founders) -}}
{{- $members = append $members (printf "%d=%s:50061" (add1 $ordinal) (include "lcm.host" (dict "root" $ "ordinal" $ordinal))) -}}
{{- end -}}
{{- join "," $members -}}
{{- end -}}

{{- /* Time needed to stop: the preStop delay, 10s to drain requests (DRAIN_TIMEOUT), 15s to transfer leadership
       and stop (REPLICA_STOP_TIMEOUT), and a 10s margin. cluster/test/kubernetes.sh checks these against the source. */ -}}
{{- define "lcm.gracePeriod" -}}
{{- add (int .Values.shutdown.delaySeconds) 10 15 10 -}}
{{- end -}}

{{- /* Returns a security context without its null keys. `helm upgrade --reuse-values` from chart 0.2.0 doesn't load
       values.yaml, which shows in the missing `enabled` key, so the defaults are repeated here. */ -}}
{{- define "lcm.securityContext" -}}
{{- $context := deepCopy (get .root.Values .key | default dict) -}}
{{- if not (hasKey .root.Values "enabled") -}}
{{- $context = mergeOverwrite .defaults $context -}}
{{- end -}}
{{- range $key, $value := $context -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $context $key }}{{ end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "lcm.podSecurity" -}}
{{- $defaults := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001
      "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- include "lcm.securityContext" (dict "root" . "key" "podSecurityContext" "defaults" $defaults) -}}
{{- end -}}

{{- define "lcm.containerSecurity" -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true
      "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "lcm.securityContext" (dict "root" . "key" "containerSecurityContext" "defaults" $defaults) -}}
{{- end -}}

{{- /* Validates constraints between values, which the schema doesn't cover. */ -}}
{{- define "lcm.check" -}}
{{- if and .Values.auth.enabled (not .Values.auth.bootstrapTokenSecret) -}}
{{- fail "auth.bootstrapTokenSecret is required: set it to a Secret that contains the initial admin token under the key `token` (generate a token with cluster/make-secrets.sh)" -}}
{{- end -}}
{{- if and .Values.tls.clientCertificates (not .Values.tls.secret) -}}
{{- fail "tls.clientCertificates requires tls.secret: client certificates can only be used with TLS" -}}
{{- end -}}
{{- if and .Values.restore.file (not .Values.restore.token) -}}
{{- fail "restore.token is required: use a value that is unique to this restore, such as the current date" -}}
{{- end -}}
{{- if and .Values.restore.file (lt (int .Values.replicas) (int .Values.founders)) -}}
{{- fail "restore.file requires a pod for each initial member: raise replicas or lower founders" -}}
{{- end -}}
{{- if and .Release.IsInstall .Values.restore.from (not (include "lcm.needsBootstrap" .)) -}}
{{- fail "restore.from requires the bootstrap Job: set bootstrap.enabled=true, maintenance=false and clear restore.file" -}}
{{- end -}}
{{- $s3 := .Values.backup.s3 | default dict -}}
{{- if and (not $s3.url) (or $s3.endpoint $s3.region $s3.credentialsSecret) -}}
{{- fail "backup.s3.url is required when other backup.s3 values are set, for example s3://my-bucket/llm-config" -}}
{{- end -}}
{{- include "lcm.checkScaling" . -}}
{{- end -}}

{{- /* Rejects scaling that the running pods can't complete. */ -}}
{{- define "lcm.checkScaling" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "lcm.fullname" .) -}}
{{- $replicas := int .Values.replicas -}}
{{- $liveReplicas := int (dig "spec" "replicas" 0 $live) -}}
{{- if and $liveReplicas (ne $replicas $liveReplicas) -}}
{{- $pod := toJson $live.spec.template -}}
{{- if not (contains "LLM_CONFIG_JOIN_TOKEN_FILE" $pod) -}}
{{- fail (printf "the running pods don't support automatic membership: upgrade with replicas=%d, then scale" $liveReplicas) -}}
{{- end -}}
{{- $restarts := not (and (contains (include "lcm.image" . | quote) $pod) (contains (include "lcm.configChecksum" .) $pod)) -}}
{{- $isReady := eq (int (dig "status" "readyReplicas" 0 $live)) $liveReplicas -}}
{{- if and (le (mul $replicas 2) $liveReplicas) (or $restarts (not $isReady)) -}}
{{- fail "removing half of the pods or more could lose the quorum: wait until every pod is ready, then change only replicas" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Returns the running StatefulSet's placement, or `spread` for a new installation. A pod with a local volume
       can't move to another machine, so a stricter placement could leave it Pending. */ -}}
{{- define "lcm.defaultAntiAffinity" -}}
{{- $name := include "lcm.fullname" . -}}
{{- $pod := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "template" "spec" dict -}}
{{- if and (not $pod) .Release.IsUpgrade -}}
{{- /* To grow the volumes, an operator deletes the StatefulSet and keeps its pods. */ -}}
{{- $pod = lookup "v1" "Pod" .Release.Namespace (printf "%s-0" $name) | dig "spec" dict -}}
{{- end -}}
{{- $rules := dig "affinity" "podAntiAffinity" dict $pod -}}
{{- if $rules.requiredDuringSchedulingIgnoredDuringExecution -}}
required
{{- else if $rules.preferredDuringSchedulingIgnoredDuringExecution -}}
preferred
{{- else if or (not $pod) (toJson $pod.topologySpreadConstraints | contains "kubernetes.io/hostname") -}}
spread
{{- else -}}
none
{{- end -}}
{{- end -}}

{{- define "lcm.configChecksum" -}}
{{- printf "%s%s" (include "lcm.configFile" .) (.Files.Get "files/start.sh") | sha256sum -}}
{{- end -}}

{{- define "lcm.configFile" -}}
http-addr: "{{ .Values.listenAddress }}:8080"
metrics-addr: "{{ .Values.listenAddress }}:9090"
grpc-addr: "{{ .Values.listenAddress }}:50051"
raft-addr: "{{ .Values.listenAddress }}:50061"
{{- if .Values.auth.enabled }}
auth: "on"
bootstrap-token-file: /var/run/secrets/llm-config-auth/token
{{- else }}
# Access is restricted only by the NetworkPolicy.
auth: "off"
insecure: true
{{- end }}
{{- if .Values.secrets.masterKeySecret }}
master-key-file: /var/run/secrets/llm-config-keys/master-key
{{- end }}
{{- if .Values.tls.secret }}
tls-cert: /var/run/secrets/llm-config-tls/tls.crt
tls-key: /var/run/secrets/llm-config-tls/tls.key
tls-ca: /var/run/secrets/llm-config-tls/ca.crt
{{- if .Values.tls.clientCertificates }}
tls-client-ca: /var/run/secrets/llm-config-tls/ca.crt
{{- end }}
{{- end }}
{{- if or .Values.auth.serviceAccounts .Values.auth.extraIssuers }}
extra-issuers: {{ include "lcm.extraIssuers" . }}
{{- end }}
{{- if .Values.webhookSecret }}
webhook-url-file: /var/run/secrets/llm-config-webhook/url
webhook-secret-file: /var/run/secrets/llm-config-webhook/secret
{{- end }}
{{- range $option, $value := .Values.config }}
{{ $option }}: {{ $value | toString | quote }}
{{- end }}
{{- end -}}

{{- /* The Kubernetes issuer URL differs between clusters, so the server reads it from its own token. */ -}}
{{- define "lcm.extraIssuers" -}}
{{- $issuers := deepCopy (.Values.auth.extraIssuers | default dict) -}}
{{- if .Values.auth.serviceAccounts -}}
{{- $issuers = merge $issuers (dict "kubernetes" (dict "audience" "llm-config" "groups-claim" "kubernetes.io.namespace"
      "keys" "https://kubernetes.default.svc/openid/v1/jwks" "ca" "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
      "token-file" "/var/run/secrets/kubernetes.io/serviceaccount/token")) -}}
{{- end -}}
{{- range $name, $fields := $issuers -}}
{{- if not (and $fields.audience (or $fields.issuer (get $fields "token-file"))) -}}
{{- fail (printf "auth.extraIssuers.%s requires issuer and audience" $name) -}}
{{- end -}}
{{- end -}}
{{- toJson $issuers -}}
{{- end -}}

{{- define "lcm.scheme" -}}
{{- if .Values.tls.secret }}https{{ else }}http{{ end -}}
{{- end -}}

{{- /* Environment variables, mounts and volumes that provide the CLI with its token and CA certificate. Jobs can use
       a separate token, and only mount ca.crt from the TLS Secret. */ -}}
{{- define "lcm.clientEnv" -}}
{{- if .Values.auth.enabled }}
- name: LLM_CONFIG_TOKEN_FILE
  value: /var/run/secrets/llm-config-auth/token
{{- end }}
{{- if .Values.tls.secret }}
- name: LLM_CONFIG_TLS_CA
  value: /var/run/secrets/llm-config-tls/ca.crt
{{- end }}
{{- end -}}

{{- define "lcm.clientMounts" -}}
{{- if .Values.auth.enabled }}
- name: auth
  mountPath: /var/run/secrets/llm-config-auth
  readOnly: true
{{- end }}
{{- if .Values.tls.secret }}
- name: tls
  mountPath: /var/run/secrets/llm-config-tls
  readOnly: true
{{- end }}
{{- end -}}

{{- /* Usage: include "lcm.clientVolumes" (dict "root" $ "tokenSecret" NAME). An empty NAME selects the bootstrap token. */ -}}
{{- define "lcm.clientVolumes" -}}
{{- if .root.Values.auth.enabled }}
- name: auth
  secret:
    secretName: {{ .tokenSecret | default .root.Values.auth.bootstrapTokenSecret }}
    defaultMode: 0440
    items: [{key: token, path: token}]
{{- end }}
{{- if .root.Values.tls.secret }}
- name: tls
  secret:
    secretName: {{ .root.Values.tls.secret }}
    defaultMode: 0440
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}
{{- end -}}

{{- /* Environment variables for `llm-config-manager bootstrap`. */ -}}
{{- define "lcm.bootstrapEnv" -}}
- name: LLM_CONFIG_JOIN
  valueFrom:
    configMapKeyRef: {name: {{ include "lcm.fullname" . }}-node, key: bootstrap-urls}
{{- if .Values.auth.enabled }}
- name: LLM_CONFIG_BOOTSTRAP_TOKEN_FILE
  value: /var/run/secrets/llm-config-auth/token
{{- end }}
{{- end -}}
