# `docker compose up` starts a three-node cluster on this machine. It needs Docker Compose 2.27 or
# later. See docs/operations/compose.md.
#
# The following ports are published on loopback, or on PUBLISH_ADDRESS if it is set. TLS is not
# enabled, so tokens sent to a non-loopback address travel in plaintext.
#
#   REST API        8080, 8081, 8082
#   gRPC API        50051, 50052, 50053
#   node 1 metrics  9090
#
# COMPOSE_PROFILES=monitoring adds these services. They don't require a login, so they are always
# published on loopback:
#
#   Prometheus      9091
#   Alertmanager    9093
#   Grafana         3000

# The default is the directory's name, so a renamed clone would start with no data.
name: llm-config-compose

x-container: &container
  image: ${LLM_CONFIG_IMAGE:-llm-config-manager:0.6.0}
  networks: [cluster]
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging: &logging
    driver: json-file
    options: {max-size: 10m, max-file: "5"}

x-node: &node
  <<: *container
  depends_on:
    secrets: {condition: service_completed_successfully}
    bootstrap: {condition: service_started}
  command: [serve]
  # Unlike `environment`, this never passes the shell's own AWS credentials to a container.
  env_file: [{path: .env, required: false}]
  restart: unless-stopped
  # A node can take up to 25 seconds to drain requests and transfer leadership.
  stop_grace_period: 40s
  # The memory alerts are relative to this limit. Without a limit, the OOM killer picks the largest
  # process on the host.
  mem_limit: 4g
  healthcheck:
    # A node is ready when it has a leader and has caught up. The result appears in `docker compose
    # ps` and doesn't trigger restarts.
    test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/8080 && printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&3 && read -r line <&3 && [[ $$line == *' 200 '* ]]"]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 30s

x-environment: &environment
  LLM_CONFIG_DATA_DIR: /var/lib/llm-config
  LLM_CONFIG_JOIN: &node-urls http://llm-config-manager:8080,http://llm-config-manager-2:8080,http://llm-config-manager-3:8080
  LLM_CONFIG_JOIN_TOKEN_FILE: /run/bootstrap/join-token
  LLM_CONFIG_HTTP_ADDR: 0.0.0.0:8080
  LLM_CONFIG_METRICS_ADDR: 0.0.0.0:9090
  LLM_CONFIG_GRPC_ADDR: 0.0.0.0:50051
  LLM_CONFIG_RAFT_ADDR: 0.0.0.0:50061
  LLM_CONFIG_AUTH: "on"
  LLM_CONFIG_BOOTSTRAP_TOKEN_FILE: /run/secrets/bootstrap-token
  LLM_CONFIG_MASTER_KEY_FILE: /run/secrets/master-key
  # Used by `docker compose exec llm-config-manager llm-config …`. The CLI has its own token file, so
  # that the bootstrap token can be revoked.
  LLM_CONFIG_TOKEN_FILE: /run/secrets/token
  # The CLI would reject an application's token from .env as a conflict.
  LLM_CONFIG_TOKEN: ""
  LLM_CONFIG_ENDPOINTS: llm-config-manager:50051,llm-config-manager-2:50051,llm-config-manager-3:50051

services:
  # Generates or checks the secrets before any node starts, and exits.
  secrets:
    <<: *container
    # Only this service builds the image, because concurrent builds of the same tag can fail.
    build: {context: ., dockerfile: cluster/Dockerfile}
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    working_dir: /secrets
    entrypoint: [bash, /secrets.sh]
    command: [prepare]
    environment:
      PROJECT: ${COMPOSE_PROJECT_NAME}
    volumes:
      - ./cluster/compose/secrets.sh:/secrets.sh:ro
      - ./cluster/make-secrets.sh:/make-secrets.sh:ro
      - secrets:/secrets
      - bootstrap:/var/lib/llm-config
      - node-1:/nodes/1:ro
      - node-2:/nodes/2:ro
      - node-3:/nodes/3:ro
    healthcheck: {disable: true}

  # Generates the join token, creates the cluster and exits. The `bootstrapped` file keeps later
  # runs from replacing lost volumes with an empty cluster. Arguments, such as `--from` for a
  # restore, are passed to `llm-config-manager bootstrap`.
  bootstrap:
    <<: *container
    depends_on:
      secrets: {condition: service_completed_successfully}
    entrypoint:
      - sh
      - -euc
      - |
        if [ ! -s join-token ]; then
          (umask 077 && head -c 33 /dev/urandom | base64 >join-token.new)
          mv join-token.new join-token
        fi
        if [ -e bootstrapped ] && [ $$# = 0 ]; then
          echo "the cluster was already bootstrapped; nothing to do"
          exit
        fi
        llm-config-manager bootstrap "$$@"
        touch bootstrapped
        sync bootstrapped .
      - bootstrap
    # The shell ignores SIGTERM if it runs as PID 1.
    init: true
    environment:
      LLM_CONFIG_JOIN: *node-urls
      LLM_CONFIG_BOOTSTRAP_TOKEN_FILE: /run/secrets/bootstrap-token
    volumes: ["bootstrap:/var/lib/llm-config", "secrets:/run/secrets:ro"]
    healthcheck: {disable: true}

  # The first node uses the service name from the operations guide. `restart llm-config-manager`
  # restarts only this node.
  llm-config-manager:
    <<: *node
    environment:
      <<: *environment
      # The preferred ID. After a lost volume, the cluster assigns an unused one.
      LLM_CONFIG_NODE_ID: "1"
      LLM_CONFIG_ADVERTISE_HTTP: llm-config-manager:8080
      LLM_CONFIG_ADVERTISE_GRPC: llm-config-manager:50051
      LLM_CONFIG_ADVERTISE_RAFT: llm-config-manager:50061
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8080:8080", "${PUBLISH_ADDRESS:-127.0.0.1}:9090:9090", "${PUBLISH_ADDRESS:-127.0.0.1}:50051:50051"]
    volumes: ["node-1:/var/lib/llm-config", "bootstrap:/run/bootstrap:ro", "secrets:/run/secrets:ro"]

  llm-config-manager-2:
    <<: *node
    environment:
      <<: *environment
      LLM_CONFIG_NODE_ID: "2"
      LLM_CONFIG_ADVERTISE_HTTP: llm-config-manager-2:8080
      LLM_CONFIG_ADVERTISE_GRPC: llm-config-manager-2:50051
      LLM_CONFIG_ADVERTISE_RAFT: llm-config-manager-2:50061
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8081:8080", "${PUBLISH_ADDRESS:-127.0.0.1}:50052:50051"]
    volumes: ["node-2:/var/lib/llm-config", "bootstrap:/run/bootstrap:ro", "secrets:/run/secrets:ro"]

  llm-config-manager-3:
    <<: *node
    environment:
      <<: *environment
      LLM_CONFIG_NODE_ID: "3"
      LLM_CONFIG_ADVERTISE_HTTP: llm-config-manager-3:8080
      LLM_CONFIG_ADVERTISE_GRPC: llm-config-manager-3:50051
      LLM_CONFIG_ADVERTISE_RAFT: llm-config-manager-3:50061
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8082:8080", "${PUBLISH_ADDRESS:-127.0.0.1}:50053:50051"]
    volumes: ["node-3:/var/lib/llm-config", "bootstrap:/run/bootstrap:ro", "secrets:/run/secrets:ro"]

  # Prints the next steps after the nodes' startup logs. It keeps running, because `up --wait` fails
  # if a service exits and no other service depends on it.
  welcome:
    <<: *container
    init: true
    # Otherwise, Docker would create an anonymous volume for the image's data directory.
    volumes: ["bootstrap:/var/lib/llm-config:ro"]
    entrypoint:
      - sh
      - -c
      - |
        echo "The cluster is ready."
        echo "  Console: http://${PUBLISH_ADDRESS:-localhost}:8080/"
        echo "  Token:   docker compose exec llm-config-manager cat /run/secrets/token"
        echo "  CLI:     docker compose exec llm-config-manager llm-config status"
        exec sleep infinity
    # `up --wait` also fails if a running service has its health check disabled.
    healthcheck: {test: [CMD, "true"], interval: 5s}
    depends_on:
      bootstrap: {condition: service_completed_successfully}
      llm-config-manager: {condition: service_healthy}
      llm-config-manager-2: {condition: service_healthy}
      llm-config-manager-3: {condition: service_healthy}

  prometheus:
    profiles: [monitoring]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.13.7}
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=30d
    restart: unless-stopped
    networks: [cluster]
    # Host port 9090 is used by the first node.
    ports: ["127.0.0.1:9091:9090"]
    volumes:
      - ./monitoring/prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    logging: *logging
    healthcheck:
      test: ["CMD", "promtool", "query", "instant", "http://127.0.0.1:9090", "vector(1)"]
      interval: 10s
      timeout: 5s
      retries: 3
      start_period: 20s

  alertmanager:
    profiles: [monitoring]
    image: ${ALERTMANAGER_IMAGE:-prom/alertmanager:v0.35.1}
    # The configuration is generated from the channel files (see monitoring/alertmanager/configure.sh),
    # which must be readable by UID 65534. Restart the service after changing them.
    entrypoint: ["/bin/sh", "-c"]
    command:
      - |
        set -e
        sh /etc/alertmanager/configure.sh /etc/alertmanager-channels >/alertmanager/alertmanager.yml
        # Disable clustering, since there is only one instance.
        exec /bin/alertmanager --config.file=/alertmanager/alertmanager.yml --storage.path=/alertmanager --cluster.listen-address=
    restart: unless-stopped
    networks: [cluster]
    ports: ["127.0.0.1:9093:9093"]
    volumes:
      - ./monitoring/alertmanager:/etc/alertmanager:ro
      # A relative path starts at this file's directory. A new clone doesn't have the default
      # directory, so Docker creates it.
      - type: bind
        source: ${ALERT_CHANNELS_DIR:-./cluster/secrets/alertmanager}
        target: /etc/alertmanager-channels
        read_only: true
        bind: {create_host_path: true}
      # This mount only makes `up` fail if ALERT_CHANNELS_DIR is set and doesn't exist. With an empty
      # directory, Alertmanager would start and send no notifications.
      - type: bind
        source: ${ALERT_CHANNELS_DIR:-./monitoring/alertmanager}
        target: /etc/alertmanager-channels-check
        read_only: true
        bind: {create_host_path: false}
      - alertmanager:/alertmanager
    logging: *logging
    healthcheck:
      test: ["CMD", "amtool", "--alertmanager.url=http://127.0.0.1:9093", "config", "show"]
      interval: 10s
      timeout: 5s
      retries: 3
      start_period: 20s

  grafana:
    profiles: [monitoring]
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.4.18}
    restart: unless-stopped
    networks: [cluster]
    ports: ["127.0.0.1:3000:3000"]
    environment:
      # Allow anonymous read-only access. Editing requires the admin password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:-admin}
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana-dashboards/main-operations.json
    volumes:
      - ./monitoring/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./monitoring/grafana/dashboards:/var/lib/grafana-dashboards:ro
      - grafana:/var/lib/grafana
    depends_on: [prometheus]
    logging: *logging
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:3000/api/health"]
      interval: 10s
      timeout: 5s
      retries: 3
      start_period: 30s

networks:
  cluster: {}

volumes:
  secrets: {}
  bootstrap: {}
  node-1: {}
  node-2: {}
  node-3: {}
  prometheus: {}
  alertmanager: {}
  grafana: {}
