{{- if not .Values.auth.joinTokenSecret }}
{{- $name := include "lcm.joinTokenSecret" . }}
{{- $podGenerates := or (include "lcm.serversUseApi" .) (and (include "lcm.hasRbac" .) (include "lcm.hasBootstrapJob" .)) }}
# Allows a pod with an empty volume to join the cluster.{{ if $podGenerates }} The first pod to start generates the token.{{ end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
{{- /* Helm deletes a field that leaves the manifest, so this lookup carries over a token that the chart rendered. */}}
{{- $live := lookup "v1" "Secret" .Release.Namespace $name }}
{{- if and $live.data (not (dig "metadata" "annotations" "llm-config/generated" "" $live)) }}
data:
  token: {{ quote $live.data.token }}
{{- else if not (or $live.data $podGenerates .Values.maintenance) }}
{{- /* `helm template` renders a new token each time. Nodes reread the token on every use. */}}
data:
  token: {{ randAlphaNum 48 | b64enc | quote }}
{{- end }}
{{- end }}
