//! Handles the rollouts in an imported file, so that an import never serves a candidate to more users.

use anyhow::ensure;
use llm_config_domain::rollouts::is_same;
use llm_config_values::json::to_raw_value;
use llm_config_values::rollout::{Rollout, percent};

use crate::document::Entries;
use crate::warnings::list_keys;

/// What an import does with the rollouts in a file.
#[derive(Debug, Default)]
pub struct Lowered {
    /// The rollouts to write, with their lower percentages.
    pub entries: Entries,
    /// A description of each of the `entries`.
    pub notes: Vec<String>,
    /// Lists the other rollouts, which are skipped because writing them would start them.
    pub warning: Option<String>,
}

/// Finds the running rollouts that have a lower percentage in the file, and fails if one has a higher
/// percentage. `running` returns the rollout that is stored under a key, unless the import deletes it.
pub fn lower_percentages<'a>(
    rollouts: &Entries,
    running: impl Fn(&str) -> Option<Rollout<'a>>,
) -> anyhow::Result<Lowered> {
    let mut lowered = Lowered::default();
    let mut skipped = Vec::new();
    for (key, value) in rollouts {
        match running(key).zip(Rollout::read(value.get().as_bytes())) {
            Some((running, file))
                if is_same(&running, &file) && percent(&running.share) != percent(&file.share) =>
            {
                let (old, new) = (&running.share, file.share);
                ensure!(
                    percent(&new) < percent(old),
                    "the file raises {key:?} from {old}% to {new}% of users; use `rollout advance` or --include-rollouts, or remove the rollout from the file"
                );
                lowered.notes.push(format!(
                    "the file lowers {key:?} from {old}% to {new}% of users; the schedule is unchanged"
                ));
                let value = to_raw_value(&Rollout { share: new, ..running })?;
                lowered.entries.push((key.clone(), value));
            }
            _ => skipped.push(key.as_str()),
        }
    }
    if !skipped.is_empty() {
        let count = skipped.len();
        let noun = if count == 1 { "rollout" } else { "rollouts" };
        let keys = list_keys(skipped.into_iter());
        lowered.warning = Some(format!(
            "skipped {count} {noun}: {keys}; use --include-rollouts to import rollouts"
        ));
    }
    Ok(lowered)
}
