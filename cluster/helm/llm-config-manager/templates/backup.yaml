{{- if .Values.backup.enabled }}
{{- $useVolume := not (include "lcm.s3Url" .) }}
{{- $isFrequent := and (not $useVolume) (not .Values.backup.schedule) }}
{{- $schedule := .Values.backup.schedule | default "17 2 * * *" }}
{{- if $isFrequent }}
{{- $schedule = .Values.backup.frequentSchedule }}
{{- end }}
{{- if $useVolume }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "lcm.fullname" . }}-backups
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
  annotations:
    # Keep the backups when the release is uninstalled.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
---
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "lcm.fullname" . }}-backup
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
    app.kubernetes.io/component: backup
spec:
  schedule: {{ quote $schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 3
  jobTemplate:
    metadata:
      labels:
        {{- include "lcm.labels" . | nindent 8 }}
        app.kubernetes.io/component: backup
    spec:
      backoffLimit: 3
      {{- /* No other backup starts until this one ends, even if its pod never starts. */}}
      activeDeadlineSeconds: {{ int .Values.backup.deadlineSeconds }}
      template:
        metadata:
          {{- with (.Values.jobs).podAnnotations }}
          annotations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          labels:
            {{- include "lcm.jobLabels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "lcm.jobPod" . | nindent 10 }}
          automountServiceAccountToken: false
          containers:
            - name: backup
              {{- include "lcm.jobContainer" . | nindent 14 }}
              {{- if $isFrequent }}
              command: [llm-config, --timeout, "60", backup, create, --to, $(BACKUP_LOCATION), --if-changed, --keep-days, "{{ int .Values.backup.keep }}"]
              {{- else }}
              command: [llm-config, --timeout, "3600", backup, create, --to, $(BACKUP_LOCATION), --keep, "{{ int .Values.backup.keep }}"]
              {{- end }}
              env:
                - name: LLM_CONFIG_ENDPOINTS
                  value: {{ include "lcm.serviceUrl" . }}:50051
                {{- with include "lcm.jobEnv" . }}
                {{- . | trim | nindent 16 }}
                {{- end }}
              {{- include "lcm.backupEnv" (.Values.backup.s3 | default dict) | nindent 14 }}
              volumeMounts:
                - name: tmp
                  mountPath: /tmp
                {{- with include "lcm.jobMounts" . }}
                {{- . | trim | nindent 16 }}
                {{- end }}
                {{- if $useVolume }}
                - name: backups
                  mountPath: /backups
                {{- end }}
          volumes:
            # No size limit, because a backup is staged here before it is uploaded.
            - name: tmp
              emptyDir: {}
            {{- with include "lcm.jobVolumes" (dict "root" . "tokenSecret" .Values.auth.jobTokenSecret) }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- if $useVolume }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ include "lcm.fullname" . }}-backups
            {{- end }}
{{- end }}
