{{- /* Pod and container fields that the Jobs and the test pod share. */ -}}
{{- define "lcm.jobPod" -}}
restartPolicy: Never
{{ include "lcm.pod" . }}
{{- /* Rules that keep the servers apart could leave no machine for a Job. */}}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end -}}

{{- define "lcm.jobContainer" -}}
image: {{ include "lcm.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  {{- toYaml .Values.backup.resources | nindent 2 }}
securityContext:
  {{- include "lcm.containerSecurity" . | nindent 2 }}
{{- end -}}

{{- /* Jobs and pods are immutable, so their names end with a hash that covers their spec. */ -}}
{{- define "lcm.hash" -}}
{{- toJson . | sha256sum | trunc 6 -}}
{{- end -}}

{{- /* Without RBAC, the Job can't tell a first installation from lost volumes, so it only runs to restore. */ -}}
{{- define "lcm.hasBootstrapJob" -}}
{{- if and (dig "enabled" true (.Values.bootstrap | default dict)) (not .Values.restore.file) (not .Values.maintenance) -}}
{{- if or (include "lcm.hasRbac" .) .Values.restore.from }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "lcm.s3Url" -}}
{{- dig "s3" "url" "" .Values.backup -}}
{{- end -}}

{{- /* `helm upgrade --reuse-values` keeps the defaults of chart 0.4.0 or earlier, which shows in the missing
       frequentSchedule. Their default schedule looks explicit, but must not end the frequent backups. */ -}}
{{- define "lcm.reusesDefaultSchedule" -}}
{{- if and (not .Values.backup.frequentSchedule) (eq .Values.backup.schedule "17 2 * * *") }}true{{ end -}}
{{- end -}}

{{- /* Ends a container's `env` list with the backup location, and adds the S3 credentials. */ -}}
{{- define "lcm.backupEnv" -}}
{{- $s3 := .Values.backup.s3 | default dict -}}
{{ "  " }}- name: BACKUP_LOCATION
    value: {{ $s3.url | default "/backups" | quote }}
  {{- range $name, $value := dict "AWS_ENDPOINT_URL" $s3.endpoint "AWS_REGION" $s3.region }}
  {{- if $value }}
  - name: {{ $name }}
    value: {{ quote $value }}
  {{- end }}
  {{- end }}
{{- with $s3.credentialsSecret }}
envFrom:
  - secretRef:
      name: {{ . }}
{{- end }}
{{- end -}}
