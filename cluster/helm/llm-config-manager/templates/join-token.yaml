{{- if not .Values.auth.joinTokenSecret }}
{{- $name := include "lcm.joinTokenSecret" . }}
# Allows a pod with an empty volume to join the cluster. Nodes reread the token on every use.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
data:
  token: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "token" (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
