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
# Pods that use the Kubernetes API override this.
automountServiceAccountToken: false
