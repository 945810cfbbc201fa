{{- if .Values.monitoring.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labelsWith" (list . .Values.monitoring.labels) | nindent 4 }}
spec:
  # Select the headless Service so that unready pods are scraped too.
  selector:
    matchLabels:
      {{- include "lcm.selector" . | nindent 6 }}
  namespaceSelector:
    matchNames: [{{ .Release.Namespace }}]
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.monitoring.serviceMonitor.interval }}
      scrapeTimeout: {{ .Values.monitoring.serviceMonitor.scrapeTimeout }}
      relabelings:
        # The rules and dashboards expect a fixed job name, a `cluster` label, and the pod name as
        # `instance`.
        - targetLabel: job
          replacement: llm-config-manager
        - targetLabel: cluster
          replacement: {{ .Release.Namespace }}/{{ include "lcm.fullname" . }}
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
