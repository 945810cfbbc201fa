//! Shows the backups in a directory or S3.

use llm_config_backups::catalog::{Stored, timestamp};

use crate::output::{display_or_dash, sanitize, table};

/// Returns the only item in `newest`, which has one backup per cluster. A backup doesn't record whether
/// its cluster replaced the earlier one on purpose, so only the operator can choose between clusters.
pub(super) fn of_single_cluster(newest: Vec<&Stored>) -> anyhow::Result<&Stored> {
    match newest[..] {
        [] => anyhow::bail!("no backups found; check the location"),
        [latest] => Ok(latest),
        _ => anyhow::bail!(
            "`latest` is ambiguous because the backups are from more than one cluster; specify one of these names instead. \
             They are the newest backup of each cluster:\n{}\n\
             A restored cluster has a new ID and at least its backup's revision. \
             If the newest cluster has a much lower revision, it probably started empty.",
            to_table(newest).trim_fmt(),
        ),
    }
}

pub(super) fn to_table<'a>(backups: impl IntoIterator<Item = &'a Stored>) -> comfy_table::Table {
    let mut table = table(["NAME", "CLUSTER", "REVISION", "BYTES", "CREATED"], backups, |backup| {
        [
            sanitize(&backup.name),
            display_or_dash(backup.cluster_id.as_deref().map(sanitize)),
            display_or_dash(backup.revision),
            backup.bytes.to_string(),
            timestamp(backup.created_at_s).to_string(),
        ]
    });
    // Users copy the names, so don't wrap them.
    table.set_content_arrangement(comfy_table::ContentArrangement::Disabled);
    table
}
