{{- /* Validates constraints between values, which the schema doesn't cover. The lookups in this file only reject
       unsafe changes, and never affect the manifests. */ -}}
{{- define "lcm.check" -}}
{{- include "lcm.checkRemovedValues" . -}}
{{- if and .Values.auth.enabled (not .Values.auth.bootstrapTokenSecret) -}}
{{- fail "auth.bootstrapTokenSecret is required: set it to a Secret that contains the initial admin token under the key `token` (generate a token with cluster/make-secrets.sh)" -}}
{{- end -}}
{{- if and .Values.tls.clientCertificates (not .Values.tls.secret) -}}
{{- fail "tls.clientCertificates requires tls.secret: client certificates can only be used with TLS" -}}
{{- end -}}
{{- range $key := list "s3" "offSite" -}}
{{- $s3 := get $.Values.backup $key | default dict -}}
{{- if and (not $s3.url) (or $s3.endpoint $s3.region $s3.credentialsSecret $s3.caSecret) -}}
{{- fail (printf "backup.%s.url is required when other backup.%s values are set, for example s3://my-bucket/llm-config" $key $key) -}}
{{- end -}}
{{- end -}}
{{- if and (.Values.ingress).enabled (not .Values.ingress.hosts) -}}
{{- fail "ingress.hosts is required, for example {config.example}" -}}
{{- end -}}
{{- if and (.Values.monitoring.alertmanagerConfig).enabled (not .Values.monitoring.prometheusRule.enabled) -}}
{{- fail "monitoring.alertmanagerConfig requires monitoring.prometheusRule.enabled, which adds the `namespace` label that it matches" -}}
{{- end -}}
{{- include "lcm.checkScaling" . -}}
{{- include "lcm.checkRestore" . -}}
{{- include "lcm.checkPlacement" . -}}
{{- end -}}

{{- /* The schema allows these keys, because its own error couldn't name the upgrade step. */ -}}
{{- define "lcm.checkRemovedValues" -}}
{{- $found := keys (pick .Values "disks" "founders") -}}
{{- range keys (pick .Values.restore "file" "token") -}}
{{- $found = append $found (print "restore." .) -}}
{{- end -}}
{{- if $found -}}
{{- fail (printf "these values were removed: %s. Save your values with `helm get values -o yaml`, delete these keys, and pass the file with -f instead of reusing values. Existing nodes keep their IDs. To restore a backup, set restore.from" (sortAlpha $found | join ", ")) -}}
{{- end -}}
{{- end -}}

{{- /* Rejects scaling that the running pods can't complete. */ -}}
{{- define "lcm.checkScaling" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "lcm.fullname" .) -}}
{{- $replicas := int .Values.replicas -}}
{{- $liveReplicas := int (dig "spec" "replicas" 0 $live) -}}
{{- if and $liveReplicas (ne $replicas $liveReplicas) -}}
{{- $pod := toJson $live.spec.template -}}
{{- $restarts := not (and (contains (include "lcm.image" . | quote) $pod) (contains (include "lcm.configChecksum" .) $pod)) -}}
{{- $isReady := eq (int (dig "status" "readyReplicas" 0 $live)) $liveReplicas -}}
{{- if and (le (mul $replicas 2) $liveReplicas) (or $restarts (not $isReady)) -}}
{{- fail "removing half of the pods or more could lose the quorum: wait until every pod is ready, then change only replicas" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Rejects a restore that would restore nothing. The Job fails too, but `helm --wait` doesn't wait for Jobs. */ -}}
{{- define "lcm.checkRestore" -}}
{{- if .Values.restore.from -}}
{{- $name := include "lcm.fullname" . -}}
{{- $previous := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-node" $name) | dig "data" "restore-from" .Values.restore.from -}}
{{- $isRequested := or .Release.IsInstall (ne $previous .Values.restore.from) -}}
{{- if and $isRequested (not .Values.maintenance) (not (include "lcm.hasBootstrapJob" .)) -}}
{{- fail "restore.from requires the bootstrap Job: set bootstrap.enabled=true" -}}
{{- end -}}
{{- $hasData := false -}}
{{- if .Release.IsInstall -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) -}}
{{- $hasData = dig "metadata" "labels" "app.kubernetes.io/component" "" $claim | eq "node" -}}
{{- else if lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 -}}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-cluster" $name) -}}
{{- $hasData = dig "data" "restored-from" $previous $record | ne .Values.restore.from -}}
{{- end -}}
{{- if $hasData -}}
{{- fail "restore.from would restore nothing, because the data volumes already exist: delete them, or clear restore.from to keep their data" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Other placements let pods share a machine. A pod with a local volume can't move to satisfy `spread`. */ -}}
{{- define "lcm.checkPlacement" -}}
{{- if and .Release.IsUpgrade (not .Values.placement.antiAffinity) -}}
{{- $machines := list -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "lcm.fullname" $) $ordinal) | dig "spec" dict -}}
{{- if and $pod.nodeName (not (toJson $pod.topologySpreadConstraints | contains "kubernetes.io/hostname")) -}}
{{- $machines = append $machines $pod.nodeName -}}
{{- end -}}
{{- end -}}
{{- if lt (len (uniq $machines)) (len $machines) -}}
{{- fail "pods share a machine, so the default placement could leave one Pending: set placement.antiAffinity to preferred, or to spread if their volumes can move" -}}
{{- end -}}
{{- end -}}
{{- end -}}
