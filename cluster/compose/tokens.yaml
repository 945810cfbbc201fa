# An override for cluster/compose.yaml that stops using the bootstrap token for API calls, so that it
# can be revoked. See "Use other tokens" in docs/operations/compose.md.

x-node: &node
  environment:
    LLM_CONFIG_TOKEN_FILE: /run/secrets/token
  secrets: [token]

services:
  llm-config-manager: *node
  llm-config-manager-2: *node
  llm-config-manager-3: *node
  backup:
    environment:
      LLM_CONFIG_TOKEN_FILE: /run/secrets/backup-token
    secrets: [backup-token]

secrets:
  token: {file: "${SECRETS_DIR:-./secrets}/token"}
  backup-token: {file: "${SECRETS_DIR:-./secrets}/backup-token"}
