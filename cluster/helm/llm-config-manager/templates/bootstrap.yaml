{{- if include "lcm.needsBootstrap" . }}
{{- $name := printf "%s-bootstrap" (include "lcm.fullname" .) }}
{{- $fromVolume := and .Values.restore.from (not (include "lcm.s3Url" .)) }}
{{- range $hook, $allowed := dict "pre-install" "true" "pre-rollback" "false" }}
# A rollback to this revision recreates the Job, so these hooks tell the Job whether to bootstrap.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "lcm.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation
data:
  allowed: {{ quote $allowed }}
---
{{- end }}
# Creates the cluster. This can't be a post-install hook, because Helm runs those after --wait.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ include "lcm.jobSuffix" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
    app.kubernetes.io/component: bootstrap
spec:
  backoffLimit: 6
  template:
    metadata:
      labels:
        {{- include "lcm.labels" . | nindent 8 }}
        app.kubernetes.io/component: bootstrap
    spec:
      {{- include "lcm.jobPod" . | nindent 6 }}
      containers:
        - name: bootstrap
          {{- include "lcm.jobContainer" . | nindent 10 }}
          command:
            - /bin/sh
            - -c
            - |
              {{- .Files.Get "files/bootstrap.sh" | trim | nindent 14 }}
          env:
            - name: BOOTSTRAP_ALLOWED
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: allowed, optional: true}
            {{- include "lcm.bootstrapEnv" . | nindent 12 }}
            {{- with include "lcm.clientEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
          {{- if .Values.restore.from }}
            - name: RESTORE_FROM
              value: {{ .Values.restore.from | quote }}
          {{- include "lcm.backupEnv" . | nindent 10 }}
          {{- end }}
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            {{- with include "lcm.clientMounts" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- if $fromVolume }}
            - name: backups
              mountPath: /backups
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with include "lcm.clientVolumes" (dict "root" . "tokenSecret" "") }}
        {{- . | trim | nindent 8 }}
        {{- end }}
        {{- if $fromVolume }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ include "lcm.fullname" . }}-backups
        {{- end }}
{{- end }}
