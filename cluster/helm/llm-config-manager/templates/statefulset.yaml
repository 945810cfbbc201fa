{{- $quorumWait := int .Values.shutdown.quorumWaitSeconds -}}
{{- $offSite := .Values.backup.offSite | default dict -}}
{{- $hasZone := (.Values.config).zone -}}
{{- range .Values.extraEnv -}}
{{- $hasZone = or $hasZone (eq .name "LLM_CONFIG_ZONE") -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  serviceName: {{ include "lcm.headless" . }}
  replicas: {{ int .Values.replicas }}
  # Start the pods in parallel. Readiness requires a quorum, so OrderedReady would deadlock.
  podManagementPolicy: Parallel
  # Updates still roll out one pod at a time, in reverse ordinal order.
  updateStrategy:
    type: RollingUpdate
    # Without an explicit partition, a pod that is deleted during a rollout gets the old template.
    rollingUpdate:
      partition: 0
  minReadySeconds: 5
  revisionHistoryLimit: 10
  # Never delete volumes automatically.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "lcm.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "lcm.labelsWith" (list . .Values.podLabels) | nindent 8 }}
        app.kubernetes.io/component: node
      annotations:
        checksum/config: {{ include "lcm.configChecksum" . }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "lcm.pod" . | nindent 6 }}
      automountServiceAccountToken: {{ or .Values.auth.serviceAccounts (include "lcm.serversUseApi" .) false }}
      # Rollouts ignore the PodDisruptionBudget, so the server itself delays its shutdown while the
      # quorum depends on it.
      terminationGracePeriodSeconds: {{ add (include "lcm.gracePeriod" .) $quorumWait }}
      {{- with include "lcm.serverAffinity" . }}
      affinity:
        {{- . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- if eq (.Values.placement.antiAffinity | default "spread") "spread" }}
        # Cordoned machines still count, so a drained pod waits instead of joining another voter.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "lcm.selector" . | nindent 14 }}
        {{- end }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ .Values.placement.zoneSpread }}
          labelSelector:
            matchLabels:
              {{- include "lcm.selector" . | nindent 14 }}
      containers:
        - name: llm-config-manager
          image: {{ include "lcm.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.maintenance }}
          command: [/bin/sh, -c, "trap 'exit 0' TERM; echo 'maintenance mode: server not started'; sleep infinity & wait"]
          {{- else }}
          command: [/bin/sh, /etc/llm-config/start.sh]
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_DOMAIN
              value: {{ include "lcm.headless" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
            # This list doesn't depend on the number of replicas, so that scaling restarts no pod.
            - name: JOIN_URLS
              value: {{ include "lcm.podUrls" (dict "root" . "count" 3) }},{{ include "lcm.serviceUrl" . }}:8080
            - name: LLM_CONFIG_JOIN_TOKEN_FILE
              value: /var/run/secrets/llm-config-join/token
            {{- if include "lcm.serversUseApi" . }}
            - name: LLM_CONFIG_KUBERNETES_STATEFULSET
              value: {{ include "lcm.fullname" . }}
            {{- end }}
            {{- if not $hasZone }}
            # Kubernetes 1.35 and later copy this label from the machine. Without it, the server has no zone.
            - name: LLM_CONFIG_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- end }}
            - name: LLM_CONFIG_RETIRED_MEMBERS_FILE
              value: /etc/llm-config/retired-members
            - name: LLM_CONFIG_SHUTDOWN_QUORUM_WAIT
              value: {{ $quorumWait }}s
            {{- if .Values.raftTls.secret }}
            - name: RAFT_TLS_DIR
              value: /var/run/secrets/llm-config-raft-tls
            {{- if eq .Values.raftTls.secret .Values.tls.secret }}
            # This Secret's tls.crt is for client connections, and might not be valid for peers.
            - name: PREFER_NODE_CERT
              value: "true"
            {{- end }}
            {{- end }}
            # Used by `kubectl exec POD -- llm-config-manager bootstrap`.
            {{- include "lcm.bootstrapEnv" . | nindent 12 }}
            # Used by `kubectl exec POD -- llm-config …`.
            - name: LLM_CONFIG_ENDPOINTS
              value: {{ include "lcm.scheme" . }}://localhost:50051
            {{- with include "lcm.clientEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with include "lcm.s3Env" $offSite }}
          {{- trimPrefix "\n" . | nindent 10 }}
          {{- end }}
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
            - name: grpc
              containerPort: 50051
              protocol: TCP
            - name: raft
              containerPort: 50061
              protocol: TCP
            - name: metrics
              containerPort: 9090
              protocol: TCP
          {{- if not .Values.maintenance }}
          # Opening a large data directory can take several minutes.
          startupProbe:
            httpGet:
              path: /health/live
              port: http
              scheme: {{ include "lcm.scheme" . | upper }}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div (add (int .Values.startup.deadlineSeconds) 4) 5 }}
            terminationGracePeriodSeconds: {{ include "lcm.gracePeriod" . }}
          # Only check that the process responds. Restarting a node doesn't help if quorum is lost.
          livenessProbe:
            httpGet:
              path: /health/live
              port: http
              scheme: {{ include "lcm.scheme" . | upper }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ include "lcm.gracePeriod" . }}
          readinessProbe:
            httpGet:
              path: /health/ready
              port: http
              scheme: {{ include "lcm.scheme" . | upper }}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            # Keep serving until the pod is removed from the Service endpoints.
            preStop:
              exec:
                command: [/bin/sleep, "{{ int .Values.shutdown.delaySeconds }}"]
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "lcm.securityContext" .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/llm-config
              readOnly: true
            # Mount a subdirectory so that a new data directory is empty and doesn't contain lost+found.
            - name: data
              mountPath: /var/lib/llm-config
              subPath: data
            - name: tmp
              mountPath: /tmp
            {{- with include "lcm.clientMounts" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            - name: join
              mountPath: /var/run/secrets/llm-config-join
              readOnly: true
            {{- if .Values.secrets.masterKeySecret }}
            - name: keys
              mountPath: /var/run/secrets/llm-config-keys
              readOnly: true
            {{- end }}
            {{- if .Values.raftTls.secret }}
            - name: raft-tls
              mountPath: /var/run/secrets/llm-config-raft-tls
              readOnly: true
            {{- end }}
            {{- if .Values.webhookSecret }}
            - name: webhook
              mountPath: /var/run/secrets/llm-config-webhook
              readOnly: true
            {{- end }}
            {{- if .Values.secretName }}
            - name: secret
              mountPath: /var/run/secrets/llm-config
              readOnly: true
            {{- end }}
            {{- if $offSite.caSecret }}
            {{- include "lcm.s3CaMount" $offSite | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "lcm.fullname" . }}-node
            defaultMode: 0444
        # Optional, because members only need the token to admit new nodes.
        - name: join
          secret:
            secretName: {{ include "lcm.joinTokenSecret" . }}
            optional: true
            defaultMode: 0440
            items: [{key: token, path: token}]
        - name: tmp
          emptyDir:
            sizeLimit: 256Mi
        {{- if .Values.auth.enabled }}
        - name: auth
          secret:
            secretName: {{ .Values.auth.bootstrapTokenSecret }}
            defaultMode: 0440
            items: [{key: token, path: token}]
        {{- end }}
        {{- if .Values.secrets.masterKeySecret }}
        - name: keys
          secret:
            secretName: {{ .Values.secrets.masterKeySecret }}
            defaultMode: 0440
            items: [{key: master-key, path: master-key}]
        {{- end }}
        {{- range $name, $secret := dict "tls" .Values.tls.secret "raft-tls" .Values.raftTls.secret "webhook" .Values.webhookSecret }}
        {{- if $secret }}
        - name: {{ $name }}
          secret:
            secretName: {{ $secret }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
        {{- if .Values.secretName }}
        - name: secret
          secret:
            secretName: {{ .Values.secretName }}
            defaultMode: 0440
        {{- end }}
        {{- if $offSite.caSecret }}
        {{- include "lcm.s3CaVolume" $offSite | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .Values.storage.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
