# Evict at most one pod at a time, and none while another pod is unavailable.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "lcm.selector" . | nindent 6 }}
