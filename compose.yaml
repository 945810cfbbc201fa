# `docker compose up` starts a three-node cluster on this machine. See docs/operations/compose.md.
#
# The services come from cluster/compose.yaml, which reads its secrets from files on the host. Those
# files must exist before `up`, so this file generates the secrets in a volume instead.

# The default is the directory's name. A clone named `cluster` would take over the containers of
# cluster/compose.yaml, and a renamed clone would start with no data.
name: llm-config-compose

# Unlike `environment`, this never passes the shell's own AWS credentials to a container.
x-env-file: &env-file
  - {path: .env, required: false}

x-with-secrets: &with-secrets
  depends_on:
    secrets: {condition: service_completed_successfully}
  volumes: ["secrets:/run/secrets:ro"]

x-node: &node
  <<: *with-secrets
  env_file: *env-file
  environment:
    # The CLI has its own token file, so that the bootstrap token can be revoked.
    LLM_CONFIG_TOKEN_FILE: /run/secrets/token
    # The CLI would reject an application's token from .env as a conflict.
    LLM_CONFIG_TOKEN: ""

services:
  # Generates or checks the secrets before any node starts, and exits. It also builds the image.
  secrets:
    extends: {file: cluster/compose.yaml, service: secrets}
    profiles: !reset []
    entrypoint: [bash, /secrets.sh]
    command: [prepare]
    env_file: *env-file
    environment: !override
      PROJECT: ${COMPOSE_PROJECT_NAME}
    volumes: !override
      - ./cluster/compose/secrets.sh:/secrets.sh:ro
      - ./cluster/make-secrets.sh:/make-secrets.sh:ro
      - secrets:/secrets
      - bootstrap:/var/lib/llm-config
      - node-1:/nodes/1:ro
      - node-2:/nodes/2:ro
      - node-3:/nodes/3:ro

  bootstrap:
    <<: *with-secrets
    extends: {file: cluster/compose.yaml, service: bootstrap}
    secrets: !reset []

  llm-config-manager:
    <<: *node
    extends: {file: cluster/compose.yaml, service: llm-config-manager}
    secrets: !reset []
    # Concurrent builds of the same tag can fail.
    build: !reset null

  llm-config-manager-2:
    <<: *node
    extends: {file: cluster/compose.yaml, service: llm-config-manager-2}
    secrets: !reset []

  llm-config-manager-3:
    <<: *node
    extends: {file: cluster/compose.yaml, service: llm-config-manager-3}
    secrets: !reset []

  # Prints the next steps after the nodes' startup logs. It keeps running, because `up --wait` fails
  # if a service exits and no other service depends on it.
  welcome:
    # Reuse the image and the container's restrictions.
    extends: {file: cluster/compose.yaml, service: bootstrap}
    secrets: !reset []
    volumes: !override ["bootstrap:/var/lib/llm-config:ro"]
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
    healthcheck: !override {test: [CMD, "true"], interval: 5s}
    depends_on:
      bootstrap: {condition: service_completed_successfully}
      llm-config-manager: {condition: service_healthy}
      llm-config-manager-2: {condition: service_healthy}
      llm-config-manager-3: {condition: service_healthy}

  prometheus:
    extends: {file: cluster/compose.yaml, service: prometheus}
    profiles: [monitoring]

  alertmanager:
    extends: {file: cluster/compose.yaml, service: alertmanager}
    profiles: [monitoring]

  grafana:
    extends: {file: cluster/compose.yaml, service: grafana}
    profiles: [monitoring]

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
