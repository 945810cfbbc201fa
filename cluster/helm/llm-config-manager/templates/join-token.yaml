{{- if not .Values.auth.joinTokenSecret }}
{{- $name := include "lcm.joinTokenSecret" . }}
# Allows a pod with an empty volume to join the cluster. The first pod to start generates the token.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
{{- /* Chart 0.3.0 rendered the token, and Helm deletes a field that leaves the manifest. This lookup only carries
       such a token over. It has no effect on an installation that started with a later chart. */}}
{{- $live := lookup "v1" "Secret" .Release.Namespace $name }}
{{- if and $live.data (not (dig "metadata" "annotations" "llm-config/generated" "" $live)) }}
data:
  token: {{ quote $live.data.token }}
{{- end }}
{{- end }}
