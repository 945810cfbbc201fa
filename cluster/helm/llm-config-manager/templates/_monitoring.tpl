{{- /* Converts the files in monitoring/ for the Prometheus Operator. */ -}}

{{- /* Modifies an alerting rule in place. Takes the root context and the rule. */ -}}
{{- define "lcm.adaptAlert" -}}
{{- $root := first . -}}
{{- $rule := last . -}}
{{- with $root.Values.monitoring.runbookBaseUrl -}}
{{- $_ := set $rule.annotations "runbook_url" (printf "%s/%s" (trimSuffix "/" .) $rule.annotations.runbook_url) -}}
{{- end -}}
{{- /* An AlertmanagerConfig only applies to alerts with its `namespace` label, which aggregation drops. The rules
       cover every installation, so the label comes from the ServiceMonitor's `cluster` label if possible. */ -}}
{{- if ($root.Values.monitoring.alertmanagerConfig).enabled -}}
{{- $_ := set $rule.labels "namespace" (printf `{{ or (reReplaceAll "/.*|^[^/]*$" "" $labels.cluster) %q }}` $root.Release.Namespace) -}}
{{- end -}}
{{- end -}}

{{- /* Converts a route or an inhibition rule, and prints it as JSON. */ -}}
{{- define "lcm.operatorFields" -}}
{{- $fields := dict -}}
{{- range $name, $value := . -}}
{{- $converted := list -}}
{{- if hasSuffix "matchers" $name -}}
{{- range $value -}}
{{- $parts := splitn " " 3 . -}}
{{- $converted = append $converted (dict "name" $parts._0 "matchType" $parts._1 "value" (trimAll `"` $parts._2)) -}}
{{- end -}}
{{- else if eq $name "routes" -}}
{{- range $value -}}
{{- $converted = append $converted (include "lcm.operatorFields" . | fromJson) -}}
{{- end -}}
{{- end -}}
{{- $_ := set $fields ($name | replace "_matchers" "_match" | camelcase | untitle) ($converted | default $value) -}}
{{- end -}}
{{- toRawJson $fields -}}
{{- end -}}
