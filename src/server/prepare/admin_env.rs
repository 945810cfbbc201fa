//! Generates `admin/env`, the shell script that connects both binaries to the cluster.

use std::path::Path;

use super::host::{Host, urls};
use super::node_options::{GRPC_PORT, HTTP_PORT};
use super::text::quote;

/// Returns the script. `directory` is the absolute path that will contain it.
pub(super) fn render(directory: &Path, nodes: &[Host]) -> String {
    let directory = quote(&directory.to_string_lossy());
    let endpoints = quote(&urls(nodes, GRPC_PORT));
    let join = quote(&urls(nodes, HTTP_PORT));
    format!(
        r#"# Load this file with `. PATH/env` to administer the cluster.
llm_config_admin={directory}
# Only bash and zsh can find this file after it has moved.
if [ -n "${{BASH_SOURCE:-}}${{ZSH_VERSION:-}}" ]; then
    llm_config_admin=$(CDPATH='' cd -- "$(dirname -- "${{BASH_SOURCE:-$0}}")" >/dev/null && pwd)
fi
if [ ! -f "$llm_config_admin/ca.pem" ]; then
    echo "error: $llm_config_admin/ca.pem is missing; if the directory has moved, use bash or zsh" >&2
    return 1
fi

export LLM_CONFIG_ENDPOINTS={endpoints}
export LLM_CONFIG_TLS_CA="$llm_config_admin/ca.pem"
export LLM_CONFIG_TOKEN_FILE="$llm_config_admin/token"
# Don't send another cluster's token to this one.
unset LLM_CONFIG_TOKEN

# For `llm-config-manager bootstrap`.
export LLM_CONFIG_JOIN={join}
export LLM_CONFIG_BOOTSTRAP_TOKEN_FILE="$llm_config_admin/bootstrap-token"
unset llm_config_admin
"#
    )
}
