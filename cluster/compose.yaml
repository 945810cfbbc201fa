# Runs a three-node cluster on a single host, with Prometheus, Alertmanager and Grafana. Run from
# the repository root:
#
#   docker compose -f cluster/compose.yaml run --rm secrets
#   docker compose -f cluster/compose.yaml up --detach
#
# The first command generates the initial admin token and the master key in cluster/secrets. Set
# SECRETS_DIR to use a different directory. The CLI inside the containers uses this token:
#
#   docker compose -f cluster/compose.yaml exec llm-config-manager llm-config status
#
# Requires Docker Compose v2, because v1.29 doesn't support `logs --since`. The first command builds
# the image, which takes about 30 minutes (see cluster/Dockerfile). Set LLM_CONFIG_IMAGE to use an
# existing image instead.
#
# The `bootstrap` service creates the cluster on the first start. After that, a node with an empty
# volume joins the existing cluster, or waits if the cluster has no quorum.
#
# By default, alerts only appear in the Alertmanager UI. To send notifications, add channel files to
# ALERT_CHANNELS_DIR (default: cluster/secrets/alertmanager) as described in
# monitoring/alertmanager/configure.sh. The files must be readable by UID 65534.
#
# The following ports are published on loopback, or on PUBLISH_ADDRESS if it is set:
#
#   REST API        8080, 8081, 8082
#   gRPC API        50051, 50052, 50053
#   node 1 metrics  9090
#   Prometheus      9091
#   Alertmanager    9093
#   Grafana         3000
#
# TLS is not enabled, so tokens sent to a non-loopback address travel in plaintext.
#
# This setup does not survive a host failure. In production, run each node on a separate host.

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

x-build: &build
  context: ..
  dockerfile: cluster/Dockerfile

x-node: &node
  <<: *container
  depends_on: [bootstrap]
  # The server must never bootstrap a cluster by itself.
  entrypoint: [env, --unset=LLM_CONFIG_INITIAL_CLUSTER, llm-config-manager]
  command: [serve]
  restart: unless-stopped
  # A node can take up to 25 seconds to drain requests and transfer leadership.
  stop_grace_period: 40s
  # The memory alerts are relative to this limit. Without a limit, the OOM killer picks the largest
  # process on the host.
  mem_limit: 4g
  secrets: [bootstrap-token, master-key]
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
  # Only used by scripts that run `llm-config-manager restore` for each node.
  LLM_CONFIG_INITIAL_CLUSTER: 1=llm-config-manager:50061,2=llm-config-manager-2:50061,3=llm-config-manager-3:50061
  LLM_CONFIG_HTTP_ADDR: 0.0.0.0:8080
  LLM_CONFIG_METRICS_ADDR: 0.0.0.0:9090
  LLM_CONFIG_GRPC_ADDR: 0.0.0.0:50051
  LLM_CONFIG_RAFT_ADDR: 0.0.0.0:50061
  LLM_CONFIG_AUTH: "on"
  LLM_CONFIG_AUTO_FINALIZE_AFTER: ${LLM_CONFIG_AUTO_FINALIZE_AFTER:-72h}
  LLM_CONFIG_BOOTSTRAP_TOKEN_FILE: /run/secrets/bootstrap-token
  LLM_CONFIG_MASTER_KEY_FILE: /run/secrets/master-key
  # Used by `docker compose exec llm-config-manager llm-config …`.
  LLM_CONFIG_TOKEN_FILE: /run/secrets/bootstrap-token
  LLM_CONFIG_ENDPOINTS: &endpoints llm-config-manager:50051,llm-config-manager-2:50051,llm-config-manager-3:50051

services:
  # Generates the admin token and the master key for a new cluster, and exits. Existing files are
  # never modified. This can't be part of `up`, which needs the files before it starts any container.
  secrets:
    <<: *container
    profiles: [setup]
    build: *build
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    working_dir: /secrets
    entrypoint: [env]
    command:
      - sh
      - -euc
      - |
        missing=
        for file in bootstrap-token master-key; do
          # A symlink's target is only visible on the host.
          if [ -L $$file ]; then continue; fi
          # `docker run --volume` leaves a directory in place of a missing file.
          if [ -d $$file ]; then rmdir $$file; fi
          if [ ! -s $$file ]; then missing=$$file; fi
        done
        if [ -z "$$missing" ]; then exit 0; fi
        # The admin token also indicates an existing cluster, whose `bootstrap` volume may be lost.
        if [ -e /var/lib/llm-config/join-token ] || [ -s bootstrap-token ] || [ -L bootstrap-token ]; then
          echo "error: $$SECRETS_DIR/$$missing is missing or empty, but this is not a new cluster;" \
            "restore the file or a symlink to it, or set SECRETS_DIR to its directory." \
            "To delete all data instead, run 'docker compose down --volumes' and delete the secret files" >&2
          exit 1
        fi
        # Docker creates missing directories as root. Transfer them to the owner of the checkout.
        for dir in /secrets /channels; do
          if [ "$$(stat -c %u:%a $$dir)" = 0:755 ] && [ -z "$$(ls -A -I alertmanager $$dir)" ]; then
            chown --reference=/make-secrets.sh $$dir
          fi
        done
        exec bash /make-secrets.sh .
    environment:
      SECRETS_DIR: ${SECRETS_DIR:-cluster/secrets}
    volumes:
      # The short syntax would mistake a SECRETS_DIR such as `keys` for a volume name.
      - type: bind
        source: ${SECRETS_DIR:-./secrets}
        target: /secrets
        <<: {bind: {create_host_path: true}}
        # Compose v1 rejects that option, so this second merge key removes it. Later versions either
        # ignore the key or enable the option by default.
        !!merge x-compose-v1: {bind: {}}
      - ${ALERT_CHANNELS_DIR:-./secrets/alertmanager}:/channels
      - ./make-secrets.sh:/make-secrets.sh:ro
      - bootstrap:/var/lib/llm-config:ro
    healthcheck: {disable: true}

  # Generates the join token, creates the cluster and exits. The `bootstrapped` file keeps later
  # runs from replacing lost volumes with an empty cluster. Arguments, such as `--from` for a
  # restore, are passed to `llm-config-manager bootstrap`.
  bootstrap:
    <<: *container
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
    secrets: [bootstrap-token]
    volumes: ["bootstrap:/var/lib/llm-config"]
    healthcheck: {disable: true}

  # The first node uses the service name from the operations guide. `restart llm-config-manager`
  # restarts only this node.
  llm-config-manager:
    <<: *node
    # Only one node builds the image, because concurrent builds of the same tag can fail.
    build: *build
    environment:
      <<: *environment
      # The preferred ID. After a lost volume, the cluster assigns an unused one.
      LLM_CONFIG_NODE_ID: "1"
      LLM_CONFIG_ADVERTISE_HTTP: llm-config-manager:8080
      LLM_CONFIG_ADVERTISE_GRPC: llm-config-manager:50051
      LLM_CONFIG_ADVERTISE_RAFT: llm-config-manager:50061
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8080:8080", "${PUBLISH_ADDRESS:-127.0.0.1}:9090:9090", "${PUBLISH_ADDRESS:-127.0.0.1}:50051:50051"]
    volumes: ["node-1:/var/lib/llm-config", "bootstrap:/run/bootstrap:ro"]

  llm-config-manager-2:
    <<: *node
    environment:
      <<: *environment
      LLM_CONFIG_NODE_ID: "2"
      LLM_CONFIG_ADVERTISE_HTTP: llm-config-manager-2:8080
      LLM_CONFIG_ADVERTISE_GRPC: llm-config-manager-2:50051
      LLM_CONFIG_ADVERTISE_RAFT: llm-config-manager-2:50061
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8081:8080", "${PUBLISH_ADDRESS:-127.0.0.1}:50052:50051"]
    volumes: ["node-2:/var/lib/llm-config", "bootstrap:/run/bootstrap:ro"]

  llm-config-manager-3:
    <<: *node
    environment:
      <<: *environment
      LLM_CONFIG_NODE_ID: "3"
      LLM_CONFIG_ADVERTISE_HTTP: llm-config-manager-3:8080
      LLM_CONFIG_ADVERTISE_GRPC: llm-config-manager-3:50051
      LLM_CONFIG_ADVERTISE_RAFT: llm-config-manager-3:50061
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8082:8080", "${PUBLISH_ADDRESS:-127.0.0.1}:50053:50051"]
    volumes: ["node-3:/var/lib/llm-config", "bootstrap:/run/bootstrap:ro"]

  # Uploads new changes to S3 every two minutes. To enable it, set COMPOSE_PROFILES=backup,
  # BACKUP_LOCATION and the AWS_* variables in cluster/.env.
  backup:
    <<: *container
    profiles: [backup]
    entrypoint:
      - sh
      - -c
      - while :; do sleep 120 & llm-config backup create "$$@"; wait; done
      - backup
    command: ["--to=${BACKUP_LOCATION:-}", --if-changed, "--keep-days=${BACKUP_KEEP_DAYS:-30}"]
    init: true
    restart: unless-stopped
    environment:
      LLM_CONFIG_ENDPOINTS: *endpoints
      LLM_CONFIG_TOKEN_FILE: /run/secrets/bootstrap-token
      AWS_ACCESS_KEY_ID:
      AWS_SECRET_ACCESS_KEY:
      AWS_REGION:
      AWS_ENDPOINT_URL:
    depends_on:
      bootstrap: {condition: service_completed_successfully}
    secrets: [bootstrap-token]
    healthcheck: {disable: true}

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.13.7}
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=30d
    restart: unless-stopped
    networks: [cluster]
    # Host port 9090 is used by the first node.
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:9091:9090"]
    volumes:
      - ../monitoring/prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
    # `up --wait` treats the exit of `bootstrap` as a failure unless a service waits for it.
    depends_on:
      bootstrap: {condition: service_completed_successfully}
    logging: *logging
    healthcheck:
      test: ["CMD", "promtool", "query", "instant", "http://127.0.0.1:9090", "vector(1)"]
      interval: 10s
      timeout: 5s
      retries: 3
      start_period: 20s

  alertmanager:
    image: ${ALERTMANAGER_IMAGE:-prom/alertmanager:v0.35.1}
    # The configuration is generated from the channel files (see
    # monitoring/alertmanager/configure.sh). Restart the service after changing them.
    entrypoint: ["/bin/sh", "-c"]
    command:
      - |
        set -e
        sh /etc/alertmanager/configure.sh /etc/alertmanager-channels >/alertmanager/alertmanager.yml
        # Disable clustering, since there is only one instance.
        exec /bin/alertmanager --config.file=/alertmanager/alertmanager.yml --storage.path=/alertmanager --cluster.listen-address=
    restart: unless-stopped
    networks: [cluster]
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:9093:9093"]
    volumes:
      - ../monitoring/alertmanager:/etc/alertmanager:ro
      - ${ALERT_CHANNELS_DIR:-./secrets/alertmanager}:/etc/alertmanager-channels:ro
      - alertmanager:/alertmanager
    logging: *logging
    healthcheck:
      test: ["CMD", "amtool", "--alertmanager.url=http://127.0.0.1:9093", "config", "show"]
      interval: 10s
      timeout: 5s
      retries: 3
      start_period: 20s

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.4.18}
    restart: unless-stopped
    networks: [cluster]
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:3000:3000"]
    environment:
      # Allow anonymous read-only access. Editing requires the admin password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:-admin}
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana-dashboards/main-operations.json
    volumes:
      - ../monitoring/grafana/provisioning:/etc/grafana/provisioning:ro
      - ../monitoring/grafana/dashboards:/var/lib/grafana-dashboards:ro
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

secrets:
  bootstrap-token: {file: "${SECRETS_DIR:-./secrets}/bootstrap-token"}
  master-key: {file: "${SECRETS_DIR:-./secrets}/master-key"}

volumes:
  bootstrap: {}
  node-1: {}
  node-2: {}
  node-3: {}
  prometheus: {}
  alertmanager: {}
  grafana: {}
