{{- if (.Values.monitoring.alertmanagerConfig).enabled }}
{{- $config := .Files.Get "files/alertmanager.yml" | fromYaml }}
{{- $ours := `product = "llm-config-manager"` }}
# Generated from monitoring/alertmanager/alertmanager.yml.
apiVersion: monitoring.coreos.com/v1alpha1
kind: AlertmanagerConfig
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labelsWith" (list . .Values.monitoring.labels) | nindent 4 }}
spec:
  inhibitRules:
    {{- range $config.inhibit_rules }}
    - {{ include "lcm.operatorFields" (set . "target_matchers" (append .target_matchers $ours)) }}
    {{- end }}
  {{- /* A route without channels would keep the alerts from reaching Alertmanager's default receiver. */}}
  {{- with $receivers := .Values.monitoring.alertmanagerConfig.receivers }}
  route: {{ include "lcm.operatorFields" (set $config.route "matchers" (list $ours)) }}
  receivers:
    {{- range $config.receivers }}
    - {{ merge . (get $receivers .name | default dict) | toRawJson }}
    {{- end }}
  muteTimeIntervals:
    {{- range $config.time_intervals }}
    - {{ toRawJson . | replace "time_intervals" "timeIntervals" | replace "_time" "Time" }}
    {{- end }}
  {{- end }}
{{- end }}
