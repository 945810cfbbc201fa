//! Describes the status of a proposal.

use llm_config_api_types::Change;

use crate::output::{self, Output, cell, one_line};

/// Table output is just the ID, so that scripts can capture it.
pub(crate) fn print_pending(output: Output, change: &Change, is_new: bool) -> anyhow::Result<()> {
    output.print_text(change, |change| format!("{}\n", cell(&change.id)))?;
    let Change { namespace, environment, id, .. } = change;
    if is_new {
        say!("proposed a change to {namespace} in {environment}");
    } else {
        say!("an identical proposal for {namespace} in {environment} already exists");
    }
    say!("{}; see `llm-config change show {id}`", state(change));
    Ok(())
}

/// Returns a one-line summary of a proposal's status.
pub(crate) fn state(change: &Change) -> String {
    let id = &change.id;
    one_line(&match (&change.decision, change.outdated.is_empty()) {
        (Some(decision), _) if change.state == "done" => {
            format!("{id} was applied at revision {}: {decision}", change.revision)
        }
        (Some(decision), _) => format!("{id} was {decision}"),
        (None, true) => format!("{id} is waiting for {}", missing_approvals(change)),
        (None, false) => {
            let keys = output::list(change.outdated.iter().cloned());
            let has_secret = change.operations.iter().any(|edit| edit.secret == Some(true));
            let causes = if has_secret { " or a secret's schema or data key" } else { "" };
            format!(
                "{id} is outdated because {keys}{causes} changed; decline it and create a new proposal"
            )
        }
    })
}

pub(crate) fn missing_approvals(change: &Change) -> String {
    // This happens if the approval policy was relaxed after the last approval.
    if change.waits_for.is_empty() {
        return "an approver to apply it".to_owned();
    }
    change.waits_for.join(", ")
}
