//! Generates the systemd unit's `EnvironmentFile`. The operator's variables are rewritten instead of
//! copied, because systemd skips lines that start with `export` or a byte order mark.

use std::path::Path;

use llm_config_replica::StartError;
use llm_config_values::dotenv::{self, Variable};

use super::node_options::NodeOptions;
use super::text::{quote, read_text};

const HEADER: &str = "\
# Environment of llm-config-manager.service. Restart the node after changing it.
LLM_CONFIG_JOIN_TOKEN_FILE=/run/credentials/llm-config-manager.service/join-token
";

/// Returns the file's contents. Errors report a line number, because any text could be a secret.
pub(super) fn render(source: Option<&Path>, options: &NodeOptions) -> Result<String, StartError> {
    let mut contents = HEADER.to_owned();
    let Some(path) = source else { return Ok(contents) };
    let invalid =
        |reason: String| StartError::Usage(format!("--env-file {}: {reason}", path.display()));
    let text = read_text(path).map_err(invalid)?;
    let variables = dotenv::parse(&text).map_err(invalid)?;
    for variable in variables {
        check(&variable, options)
            .map_err(|reason| invalid(format!("line {}: {reason}", variable.line)))?;
        contents += &format!("{}={}\n", variable.name, quote(&variable.value));
    }
    Ok(contents)
}

fn check(variable: &Variable, options: &NodeOptions) -> Result<(), &'static str> {
    let name = &variable.name;
    if name.contains(['.', '-']) || name.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(
            "invalid variable name; use letters, digits and underscores, starting with a letter",
        );
    }
    if name.starts_with("aws_") {
        return Err("AWS variable names must be uppercase");
    }
    if options.is_overridden_by(name) {
        return Err(
            "this variable would override a generated option; remove it, and edit node.yaml instead",
        );
    }
    if let Some(ambiguity) = variable.ambiguity {
        return Err(ambiguity.message());
    }
    if variable.value.contains(char::is_control) {
        return Err("the value contains a line break or another control character");
    }
    Ok(())
}
