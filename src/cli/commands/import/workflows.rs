//! Handles the rollouts and proposals in an imported file. Without `--include-rollouts`, an import
//! never serves a candidate to more users.

use std::collections::HashSet;

use anyhow::ensure;
use llm_config_domain::rollouts::is_same;
use llm_config_values::rollout::{Rollout, percent};
use serde_json::value::to_raw_value;

use super::list;
use super::plan::{self, Destination, Plan};
use crate::args::Import;
use crate::commands::export::Snapshot;
use crate::commands::workflow::Workflow;
use crate::formats::document::Entries;
use crate::output;

/// Returns the entries to write, and the rollouts for [`lower_percentages`]. Proposals are skipped,
/// because the server rejects a direct write of a proposal.
pub(super) fn separate(file: Entries, import: &Import) -> (Entries, Entries) {
    let (mut entries, mut rollouts, mut proposals) = (Entries::new(), Entries::new(), Vec::new());
    for (key, value) in file {
        match Workflow::of(&import.namespace(), &key, value.get().as_bytes()) {
            Some(Workflow::Rollout) if !import.include_rollouts => rollouts.push((key, value)),
            Some(Workflow::Proposal) => proposals.push(key),
            Some(Workflow::Rollout) => {
                let percent =
                    Rollout::read(value.get().as_bytes()).map_or(0.into(), |plan| plan.share);
                say!(
                    "warning: importing {key:?} serves its value to {percent}% of users immediately"
                );
                entries.push((key, value));
            }
            None => entries.push((key, value)),
        }
    }
    warn_skipped(&proposals, "proposal", "proposals cannot be imported");
    (entries, rollouts)
}

/// Adds a step for each running rollout that has a lower percentage in the file, and fails if one has
/// a higher percentage. Other rollouts are skipped, because writing them would start them.
pub(super) fn lower_percentages(
    plan: &mut Plan,
    rollouts: &Entries,
    stored: &Snapshot,
    destination: Destination<'_>,
) -> anyhow::Result<()> {
    let (mut lowered, mut skipped) = (Entries::new(), Vec::new());
    let deleted: HashSet<&str> = plan.deletes().collect();
    for (key, value) in rollouts {
        let current = stored.entries.get(key).filter(|_| !deleted.contains(key.as_str()));
        let running = current.and_then(|current| Rollout::read(&current.value));
        match running.zip(Rollout::read(value.get().as_bytes())) {
            Some((running, file))
                if is_same(&running, &file) && percent(&running.share) != percent(&file.share) =>
            {
                let (old, new) = (&running.share, file.share);
                ensure!(
                    percent(&new) < percent(old),
                    "the file raises {key:?} from {old}% to {new}% of users; use `rollout advance` or --include-rollouts, or remove the rollout from the file"
                );
                say!(
                    "the file lowers {key:?} from {old}% to {new}% of users; the schedule is unchanged"
                );
                lowered.push((key.clone(), to_raw_value(&Rollout { share: new, ..running })?));
            }
            _ => skipped.push(key.clone()),
        }
    }
    warn_skipped(&skipped, "rollout", "use --include-rollouts to import rollouts");
    let plaintext = Destination { secret: false, ..destination };
    let extra = plan::plan(&lowered, stored, plaintext, None, &HashSet::new());
    plan.steps.splice(..0, extra.steps);
    plan.preview.changes.extend(extra.preview.changes);
    Ok(())
}

fn warn_skipped(keys: &[String], noun: &str, hint: &str) {
    if !keys.is_empty() {
        let skipped = output::count(keys.len(), noun);
        say!("warning: skipped {skipped}: {}; {hint}", list(keys.iter().map(String::as_str)));
    }
}
