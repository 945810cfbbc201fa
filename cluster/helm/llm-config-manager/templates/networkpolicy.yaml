{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "lcm.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lcm.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "lcm.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Allow client traffic. Peers without a namespaceSelector match the release namespace.
    - from:
        {{- toYaml .Values.networkPolicy.clients | nindent 8 }}
      ports:
        - port: http
          protocol: TCP
        - port: grpc
          protocol: TCP
    # Allow the Jobs and `helm test`.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ .Release.Name }}
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [backup, bootstrap, test]
      ports:
        - port: http
          protocol: TCP
        - port: grpc
          protocol: TCP
    # Allow traffic between nodes, and restrict the Raft port to them. Joining nodes discover the
    # cluster over HTTP, and the CLI inside a pod connects to the leader over gRPC.
    - from:
        - podSelector:
            matchLabels:
              {{- include "lcm.selector" . | nindent 14 }}
      ports:
        - port: raft
          protocol: TCP
        - port: grpc
          protocol: TCP
        - port: http
          protocol: TCP
    - from:
        {{- toYaml .Values.networkPolicy.scrapers | nindent 8 }}
      ports:
        - port: metrics
          protocol: TCP
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "lcm.selector" . | nindent 14 }}
      ports:
        - port: 50061
          protocol: TCP
        - port: 50051
          protocol: TCP
        - port: 8080
          protocol: TCP
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # Policies apply to the DNS pods' own port, which is 5353 on OpenShift.
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: openshift-dns
      ports:
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
    {{- if .Values.networkPolicy.automaticEgress }}
    {{- if and (or .Values.auth.serviceAccounts (include "lcm.hasRbac" .)) (not .Values.networkPolicy.apiServer) }}
    # Policies apply to the API server's own port, not to the port of its Service.
    - ports: [{port: 443}, {port: 6443}, {port: 8443}]
    {{- else if or .Values.auth.extraIssuers .Values.webhookSecret }}
    - ports: [{port: 443}]
    {{- end }}
    {{- if (.Values.backup.offSite).url }}
    {{- if not .Values.backup.offSite.credentialsSecret }}
    # Allow the EKS Pod Identity agent.
    - to:
        - ipBlock: {cidr: 169.254.170.23/32}
        - ipBlock: {cidr: "fd00:ec2::23/128"}
      ports: [{port: 80}]
    {{- end }}
    # Allow off-site backups.
    - ports: {{ include "lcm.s3Ports" .Values.backup.offSite }}
    {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.apiServer }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- with .Values.networkPolicy.egress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
