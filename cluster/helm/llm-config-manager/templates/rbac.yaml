{{- if include "lcm.hasRbac" . }}
{{- $name := include "lcm.fullname" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
rules:
  # Membership follows the number of replicas.
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}]
    verbs: [get]
  # This ConfigMap records that the cluster was created. It is not in the manifests, so no sync can reset it.
  # No pod deletes it, but OpenShift requires that permission to set the owners of an existing object.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-cluster]
    verbs: [get, create, patch, delete]
  # The headless Service and this Role own the ConfigMap, so that uninstalling deletes it.
  - apiGroups: [""]
    resources: [services]
    resourceNames: [{{ include "lcm.headless" . }}]
    verbs: [get]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles]
    resourceNames: [{{ $name }}]
    verbs: [get]
  {{- if not .Values.auth.joinTokenSecret }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "lcm.joinTokenSecret" . }}]
    verbs: [get, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
