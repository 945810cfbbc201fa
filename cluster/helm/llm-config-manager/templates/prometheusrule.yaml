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
    {{- $notificationsFailing := .Values.monitoring.prometheusRule.notificationsFailing }}
    {{- range $path, $file := .Files.Glob "files/rules/*.yml" }}
    {{- range (fromYaml (toString $file)).groups }}
    {{- $rules := list }}
    {{- range .rules }}
    {{- if .alert }}{{ include "lcm.adaptAlert" (list $ .) }}{{ end }}
    {{- if or $notificationsFailing (ne (get . "alert") "NotificationsFailing") }}{{ $rules = append $rules . }}{{ end }}
    {{- end }}
    - {{ toRawJson (set . "rules" $rules) }}
    {{- end }}
    {{- end }}
{{- end }}
