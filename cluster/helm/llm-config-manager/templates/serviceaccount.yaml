apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
# Only auth.serviceAccounts needs the Kubernetes API, and the StatefulSet then overrides this.
automountServiceAccountToken: false
