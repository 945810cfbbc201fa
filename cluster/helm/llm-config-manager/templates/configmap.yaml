{{- include "lcm.check" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "lcm.fullname" . }}-node
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
data:
  # Configuration shared by all nodes. start.sh adds the node-specific options.
  llm-config.yaml: |
    {{- include "lcm.configFile" . | nindent 4 }}
  start.sh: |
    {{- .Files.Get "files/start.sh" | trim | nindent 4 }}
  # The remaining keys are not part of the pods' checksum, so changing them restarts no pod.
  # Every pod must be running and empty before the cluster is bootstrapped.
  bootstrap-urls: {{ include "lcm.podUrls" (dict "root" . "count" .Values.replicas) }}
  # Lets an upgrade distinguish a new restore from a leftover value.
  restore-from: {{ .Values.restore.from | default "" | quote }}
  # The Raft addresses that have no pod. Only for servers that don't use the Kubernetes API.
  retired-members: |
    {{- range $ordinal := untilStep (int .Values.replicas) 9 1 }}
    {{ include "lcm.host" (dict "root" $ "ordinal" $ordinal) }}:50061
    {{- end }}
