//! The `backup create` command: stores a backup, confirms it to the cluster, and applies retention.

use anyhow::Context as _;
use llm_config_archive::{Manifest, Summary};
use llm_config_client::{Client, v1};

use super::catalog::{self, Stored};
use super::location::Location;
use super::{retention, transfer};
use crate::args::CreateBackup;
use crate::error::{Usage, is_unimplemented};
use crate::output;
use crate::session::Session;

/// An idle cluster is still backed up this often, so that a bucket's lifecycle rule can't delete the
/// last copy, and a lost write permission is noticed.
const REFRESH_SECONDS: u64 = 12 * 3_600;

pub(super) async fn run(session: &Session, args: &CreateBackup) -> anyhow::Result<()> {
    let (client, consistency) = (&session.client, args.consistency.into());
    let source = transfer::from_cluster(client, consistency);
    if let Some(file) = &args.file {
        if file.starts_with("s3:") {
            return Err(Usage("to upload to S3, use `--to s3://BUCKET/PREFIX`".to_owned()).into());
        }
        output::say_if_terminal(&transfer::describe(&transfer::into_file(source, file).await?));
        confirm(client, v1::ConfirmBackupRequest::default()).await;
        return Ok(());
    }
    let location = Location::open(args.to.as_deref().unwrap_or_default())?;
    let is_off_site = args.off_site || matches!(location, Location::S3(_));
    // Contact the cluster first, so that it can alert on a job that never reaches its bucket.
    let state = match consistency {
        v1::Consistency::Cached => None,
        _ => read_state(client, is_off_site && args.if_changed).await?,
    };
    // Listing now reports a misconfigured location before the cluster does any work. It also
    // prevents concurrent runs from deleting each other's new backups.
    let earlier = location.list().await?;
    if args.if_changed
        && let Some(backup) =
            state.as_ref().and_then(|state| current_copy(state, &earlier, is_off_site))
    {
        say!("nothing has changed since the last backup");
        return session.output.print(backup, |backup| catalog::to_table([backup]));
    }
    let is_frequent = args.keep_days.is_some();
    let name = |manifest: &Manifest| Stored::new(manifest, 0, &earlier, is_frequent).name;
    let Summary { manifest, file_bytes, .. } = location.write(source, &name).await?;
    let backup = Stored::new(&manifest, file_bytes, &earlier, is_frequent);
    let state = state.filter(|state| state.cluster_id == manifest.cluster_id);
    let copy = copy_id(&backup, is_off_site);
    confirm(client, v1::ConfirmBackupRequest { state, copy, is_off_site }).await;
    // Only a cached read can be outdated. Such a backup must not replace the ones with newer data.
    if consistency == v1::Consistency::Cached {
        let backups = Vec::from_iter([&backup].into_iter().chain(&earlier).cloned());
        let latest = location.latest(&backups, &backup).await?;
        if *latest != backup {
            let name = output::sanitize(&latest.name);
            say!(
                "warning: this node is outdated, and {name} has newer data; no backups were deleted"
            );
            return session.output.print(&backup, |backup| catalog::to_table([backup]));
        }
    }
    for name in retention::expired(&earlier, &manifest, args).into_iter().flat_map(Stored::names) {
        let result = location.delete(name).await;
        result.with_context(|| format!("created {}, but cannot delete {name}", backup.name))?;
        say!("deleted {name}");
    }
    let regular_count = retention::count_regular(&earlier, &manifest);
    if is_frequent && regular_count > 0 {
        say!(
            "note: --keep-days only deletes *.frequent.backup files; other backups kept: \
             {regular_count}. If no other job expires them, delete them when you no longer need them"
        );
    }
    session.output.print(&backup, |backup| catalog::to_table([backup]))
}

/// Returns `None` if the node's release doesn't track backups.
async fn read_state(client: &Client, is_frequent: bool) -> anyhow::Result<Option<v1::BackupState>> {
    let result = client.get_backup_state(v1::GetBackupStateRequest { is_frequent }).await;
    match result.map_err(transfer::suggest_cached) {
        Err(error) if is_unimplemented(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Finds a recent backup that was verified and includes every change.
fn current_copy<'a>(
    state: &v1::BackupState,
    backups: &'a [Stored],
    is_off_site: bool,
) -> Option<&'a Stored> {
    let now_s = state.read_at_ms / 1_000;
    catalog::managed(backups, &state.cluster_id, now_s)
        .take_while(|backup| backup.created_at_s + REFRESH_SECONDS > now_s)
        .find(|backup| state.copies.contains(&copy_id(backup, is_off_site)))
}

fn copy_id(backup: &Stored, is_off_site: bool) -> String {
    format!("{} bytes={} off_site={is_off_site}", backup.name, backup.bytes)
}

async fn confirm(client: &Client, request: v1::ConfirmBackupRequest) {
    if let Err(error) = client.confirm_backup(request).await.map_err(anyhow::Error::from)
        && !is_unimplemented(&error)
    {
        say!("warning: the backup is complete, but the cluster did not record it: {error}");
    }
}
