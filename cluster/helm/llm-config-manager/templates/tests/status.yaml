{{- define "lcm.testSpec" -}}
spec:
  {{- $pod := include "lcm.jobPod" . | fromYaml }}
  {{- /* Kubernetes would add these tolerations, and a second `kubectl apply` would then fail to remove them. */}}
  {{- range $taint := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
  {{- $toleration := dict "key" $taint "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 300 }}
  {{- $_ := append ($pod.tolerations | default list) $toleration | set $pod "tolerations" }}
  {{- end }}
  {{- toYaml $pod | nindent 2 }}
  automountServiceAccountToken: false
  containers:
    - name: status
      {{- include "lcm.jobContainer" . | nindent 6 }}
      command:
        - /bin/sh
        - -c
        - |
          {{- .Files.Get "files/test.sh" | trim | nindent 10 }}
      env:
        - name: REPLICAS
          value: "{{ int .Values.replicas }}"
        # Shorter than Helm's default timeout of 5 minutes, so that the pod can log the reason.
        - name: WAIT_SECONDS
          value: "240"
        - name: LLM_CONFIG_ENDPOINTS
          value: {{ include "lcm.serviceUrl" . }}:50051
        {{- with include "lcm.jobEnv" . }}
        {{- . | trim | nindent 8 }}
        {{- end }}
      {{- with include "lcm.jobMounts" . }}
      volumeMounts:
        {{- . | trim | nindent 8 }}
      {{- end }}
  {{- with include "lcm.jobVolumes" (dict "root" . "tokenSecret" .Values.auth.jobTokenSecret) }}
  volumes:
    {{- . | trim | nindent 4 }}
  {{- end }}
{{- end -}}

{{- $spec := include "lcm.testSpec" . }}
# Run by `helm test`. Waits until the cluster has a leader and the voters match the pods.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "lcm.fullname" . }}-test-{{ include "lcm.hash" $spec }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.jobLabels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    {{- with (.Values.jobs).podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{ $spec }}
