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
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- /* Usage: include "lcm.labelsWith" (list $ LABELS). LABELS override commonLabels. */ -}}
{{- define "lcm.labelsWith" -}}
{{- merge dict (last . | default dict) (include "lcm.labels" (first .) | fromYaml) | toYaml -}}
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

{{- /* Time needed to stop: the preStop delay, 10s to drain requests (DRAIN_TIMEOUT), 15s to transfer leadership
       and stop (REPLICA_STOP_TIMEOUT), and a 10s margin. cluster/test/kubernetes.sh checks these against the source. */ -}}
{{- define "lcm.gracePeriod" -}}
{{- add (int .Values.shutdown.delaySeconds) 10 15 10 -}}
{{- end -}}

{{- /* Returns a security context without its null keys. */ -}}
{{- define "lcm.securityContext" -}}
{{- $context := deepCopy (. | default dict) -}}
{{- range $key, $value := $context -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $context $key }}{{ end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- /* The fields that all pods share. */ -}}
{{- define "lcm.pod" -}}
serviceAccountName: {{ include "lcm.fullname" . }}
# Service link variables could collide with the LLM_CONFIG_* options.
enableServiceLinks: false
securityContext:
  {{- include "lcm.securityContext" .Values.podSecurityContext | nindent 2 }}
{{- $placement := pick .Values.placement "nodeSelector" "tolerations" "priorityClassName" }}
{{- range $field, $value := set $placement "imagePullSecrets" .Values.imagePullSecrets }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* Returns `affinity`, plus the rule for placement.antiAffinity. */ -}}
{{- define "lcm.serverAffinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- $mode := .Values.placement.antiAffinity | default "spread" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "lcm.selector" . | fromYaml)) -}}
{{- with get (dict "required" $term "preferred" (dict "weight" 100 "podAffinityTerm" $term)) $mode -}}
{{- $rules := $affinity.podAntiAffinity | default dict -}}
{{- $field := printf "%sDuringSchedulingIgnoredDuringExecution" $mode -}}
{{- $_ := append (get $rules $field | default list) . | set $rules $field | set $affinity "podAntiAffinity" -}}
{{- end -}}
{{- with $affinity }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "lcm.hasRbac" -}}
{{- if .Values.rbac.create }}true{{ end -}}
{{- end -}}

{{- /* Returns a non-empty string if the servers are allowed to use the Kubernetes API, and can reach it. */ -}}
{{- define "lcm.serversUseApi" -}}
{{- $policy := .Values.networkPolicy -}}
{{- if or (not $policy.enabled) $policy.automaticEgress $policy.apiServer }}{{ include "lcm.hasRbac" . }}{{ end -}}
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
{{- if (.Values.backup.offSite).url }}
off-site-location: {{ quote .Values.backup.offSite.url }}
{{- with .Values.backup.offSite.interval }}
off-site-interval: {{ quote . }}
{{- end }}
{{- with .Values.backup.offSite.keepDays }}
off-site-keep-days: {{ quote . }}
{{- end }}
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
