{{- /* Pod and container fields that the Jobs and the test pod share. */ -}}
{{- define "lcm.jobPod" -}}
restartPolicy: Never
serviceAccountName: {{ include "lcm.fullname" . }}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- include "lcm.podSecurity" . | nindent 2 }}
{{- end -}}

{{- define "lcm.jobContainer" -}}
image: {{ include "lcm.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  {{- toYaml .Values.backup.resources | nindent 2 }}
securityContext:
  {{- include "lcm.containerSecurity" . | nindent 2 }}
{{- end -}}

{{- /* Jobs are immutable, so their names change whenever their spec might. */ -}}
{{- define "lcm.jobSuffix" -}}
{{- list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 6 -}}
{{- end -}}

{{- /* Returns a non-empty string at installation, and in an upgrade that fixes a failed installation: the bootstrap Job
       still exists and hasn't succeeded, no pod is ready, and the release hasn't been rolled back. */ -}}
{{- define "lcm.needsBootstrap" -}}
{{- if and (dig "enabled" true (.Values.bootstrap | default dict)) (not .Values.restore.file) (not .Values.maintenance) -}}
  {{- $name := include "lcm.fullname" . -}}
  {{- if .Release.IsInstall -}}
    true
  {{- else if and
        (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-bootstrap" $name) | dig "data" "allowed" "" | eq "true")
        (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 | not) -}}
    {{- range (lookup "batch/v1" "Job" .Release.Namespace "").items -}}
      {{- if and (hasPrefix (printf "%s-bootstrap-" $name) .metadata.name) (not (dig "status" "succeeded" 0 .)) -}}
        true
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "lcm.s3Url" -}}
{{- dig "s3" "url" "" .Values.backup -}}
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
