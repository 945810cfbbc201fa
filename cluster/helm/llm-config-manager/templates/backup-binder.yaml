{{- define "lcm.binderSpec" -}}
spec:
  template:
    metadata:
      {{- with (.Values.jobs).podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      labels:
        {{- include "lcm.jobLabels" . | nindent 8 }}
        app.kubernetes.io/component: backup-binder
    spec:
      {{- include "lcm.jobPod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: bind
          {{- include "lcm.jobContainer" . | nindent 10 }}
          command: [/bin/sh, -c, test -w /backups]
          volumeMounts:
            - name: backups
              mountPath: /backups
      volumes:
        - name: backups
          persistentVolumeClaim:
            claimName: {{ include "lcm.fullname" . }}-backups
{{- end -}}

{{- if and .Values.backup.enabled (not (include "lcm.s3Url" .)) }}
{{- $spec := include "lcm.binderSpec" . }}
# Most storage classes bind a claim only when a pod uses it. Without this Job, `helm --wait` would
# wait for the first scheduled backup.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "lcm.fullname" . }}-bind-{{ include "lcm.hash" $spec }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
    app.kubernetes.io/component: backup-binder
{{ $spec }}
{{- end }}
