{{- if .Values.monitoring.prometheusRule.enabled }}
# Generated from monitoring/prometheus/rules, with one rule group per line.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labelsWith" (list . .Values.monitoring.labels) | nindent 4 }}
spec:
  groups:
    {{- range $path, $file := .Files.Glob "files/rules/*.yml" }}
    {{- range (fromYaml (toString $file)).groups }}
    {{- range .rules }}
    {{- if .alert }}{{ include "lcm.adaptAlert" (list $ .) }}{{ end }}
    {{- end }}
    - {{ toRawJson . }}
    {{- end }}
    {{- end }}
{{- end }}
