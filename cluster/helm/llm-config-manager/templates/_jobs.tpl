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
  {{- include "lcm.securityContext" .Values.containerSecurityContext | nindent 2 }}
{{- end -}}

{{- define "lcm.jobLabels" -}}
{{- with (.Values.jobs).podLabels -}}
{{ include "lcm.labelsWith" (list $ .) }}
{{- else -}}
{{ include "lcm.labels" . }}
{{- end -}}
{{- end -}}

{{- define "lcm.jobEnv" -}}
{{- include "lcm.clientEnv" . }}
{{- with (.Values.jobs).extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "lcm.jobMounts" -}}
{{- include "lcm.clientMounts" . }}
{{- with (.Values.jobs).extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- /* Takes the same argument as lcm.clientVolumes. */ -}}
{{- define "lcm.jobVolumes" -}}
{{- include "lcm.clientVolumes" . }}
{{- with (.root.Values.jobs).extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- /* Jobs and pods are immutable, so their names end with a hash that covers their spec. */ -}}
{{- define "lcm.hash" -}}
{{- toJson . | sha256sum | trunc 6 -}}
{{- end -}}

{{- /* Without RBAC, the Job can't tell a first installation from lost volumes, so it only runs to restore. */ -}}
{{- define "lcm.hasBootstrapJob" -}}
{{- if and .Values.bootstrap.enabled (not .Values.maintenance) -}}
{{- if or (include "lcm.hasRbac" .) .Values.restore.from }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "lcm.s3Url" -}}
{{- dig "s3" "url" "" .Values.backup -}}
{{- end -}}
