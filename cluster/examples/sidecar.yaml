# Provides an application with its configuration as a file, /config/app.json. The sidecar keeps the
# file in sync, and leaves it unchanged while the cluster is unreachable. Secrets are not exported.
#
# Requires Kubernetes 1.29 or later. Set both images, then run these commands. In a Kubernetes
# namespace other than llm-config, first add the label llm-config-client=true to the namespace.
#
#   llm-config token create app --role viewer --namespace app >token
#   kubectl create secret generic app-llm-config-token --from-file=token
#   kubectl apply -f cluster/examples/sidecar.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: app
  template:
    metadata:
      labels:
        app.kubernetes.io/name: app
    spec:
      automountServiceAccountToken: false
      # Service link variables could collide with the LLM_CONFIG_* options.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: llm-config
          image: registry.example/llm-config-manager:0.6.0
          # Makes this a sidecar, which keeps running next to the application.
          restartPolicy: Always
          command: [llm-config, export, --namespace, app, --env, production, --resolve, --follow, /config/app.json]
          env:
            # Unlike the Service, the pods keep serving cached reads without a leader.
            - name: LLM_CONFIG_ENDPOINTS
              value: "\
                http://llm-config-manager-0.llm-config-manager-headless.llm-config.svc.cluster.local:8080,\
                http://llm-config-manager-1.llm-config-manager-headless.llm-config.svc.cluster.local:8080,\
                http://llm-config-manager-2.llm-config-manager-headless.llm-config.svc.cluster.local:8080"
            - name: LLM_CONFIG_TOKEN_FILE
              value: /var/run/secrets/llm-config/token
          # The application starts only after the file has been written.
          startupProbe:
            exec:
              command: [/bin/sh, -c, test -s /config/app.json]
            periodSeconds: 1
            failureThreshold: 300
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            runAsUser: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /config
            - name: token
              mountPath: /var/run/secrets/llm-config
              readOnly: true
      containers:
        # Replace this container with your application. It can run as any user.
        - name: app
          image: registry.example/llm-config-manager:0.6.0
          command: [/bin/sh, -c, "trap exit TERM; while cat /config/app.json; do sleep 10 & wait; done"]
          resources:
            limits: {memory: 32Mi}
          securityContext:
            runAsUser: 20000
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /config
              readOnly: true
      volumes:
        - name: config
          emptyDir: {}
        - name: token
          secret:
            secretName: app-llm-config-token
            defaultMode: 0440
