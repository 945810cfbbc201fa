# Evict at most one pod at a time, and none while another pod is unavailable.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
  annotations:
    # The bootstrap Job recognizes a first installation by this annotation and a generation of 1.
    llm-config/keeps-record: "true"
{{- /* No value may change this spec, or correcting a failed installation would look like an upgrade. */}}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "lcm.selector" . | nindent 6 }}
    # Matches every server pod. Older charts don't have this, so upgrading them increments the generation.
    matchExpressions:
      - {key: statefulset.kubernetes.io/pod-name, operator: Exists}
