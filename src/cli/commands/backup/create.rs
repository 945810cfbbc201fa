//! The `backup create` command: stores a backup, confirms it to the cluster, and applies retention.

use anyhow::anyhow;
use llm_config_backups::catalog::Stored;
use llm_config_backups::{Input, Kind, Retention, Run, Unverified};
use llm_config_client::{Client, v1};

use super::listing::to_table;
use super::{open_location, transfer};
use crate::args::CreateBackup;
use crate::error::Usage;
use crate::output;
use crate::session::Session;
use crate::session::signals::Signals;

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
    let location = open_location(args.to.as_deref().unwrap_or_default())?;
    let is_off_site = args.off_site || location.is_s3();
    // Contact the cluster first, so that it can alert on a job that never reaches its bucket.
    let state = match consistency {
        v1::Consistency::Cached => None,
        _ => Some(read_state(client, is_off_site && args.if_changed).await?),
    };
    let kind = if args.keep_days.is_some() { Kind::Frequent } else { Kind::Regular };
    let run = Run::start(location, kind).await?;
    if args.if_changed
        && let Some(state) = &state
        && let Some(backup) = verified_copy(client, &run, state, is_off_site).await?
    {
        say!("nothing has changed since the last backup");
        return session.output.print(backup, |backup| to_table([backup]));
    }
    let mut signals = Signals::new()?;
    let stored = run.store(Input::Stream(source), signals.any()).await;
    if let Some(Unverified(backup)) = stored.as_ref().err().and_then(|error| error.downcast_ref())
        && let Some(state) = &state
    {
        let state = Some(state.clone());
        let request =
            v1::ConfirmBackupRequest { state, copy: backup.unverified_id(), is_off_site: false };
        // Without the record, the next run only stores one more copy.
        client.confirm_backup(request).await.ok();
    }
    let (backup, manifest) = stored?;
    let state = state.filter(|state| state.cluster_id == manifest.cluster_id);
    let copy = backup.copy_id(is_off_site);
    confirm(client, v1::ConfirmBackupRequest { state, copy, is_off_site }).await;
    // Only a cached read can be outdated. Such a backup must not replace the ones with newer data.
    if consistency == v1::Consistency::Cached
        && let Some(newer) = run.newer_than(&backup).await?
    {
        let name = output::sanitize(&newer.name);
        say!("warning: this node is outdated, and {name} has newer data; no backups were deleted");
        return session.output.print(&backup, |backup| to_table([backup]));
    }
    if let Some(retention) = retention(args) {
        let result = run.delete_expired(&manifest, retention, |name| say!("deleted {name}")).await;
        result.map_err(|error| anyhow!("created {}, but {error:#}", backup.name))?;
    }
    let regular_count = run.count_regular(&manifest);
    if kind == Kind::Frequent && regular_count > 0 {
        say!(
            "note: --keep-days only deletes *.frequent.backup files; other backups kept: \
             {regular_count}. If no other job expires them, delete them when you no longer need them"
        );
    }
    session.output.print(&backup, |backup| to_table([backup]))
}

/// Finds a backup that has every change. If an earlier run couldn't read its backup, retries that read.
async fn verified_copy<'r>(
    client: &Client,
    run: &'r Run,
    state: &v1::BackupState,
    is_off_site: bool,
) -> anyhow::Result<Option<&'r Stored>> {
    let v1::BackupState { cluster_id, copies, .. } = state;
    let now_s = state.read_at_ms / 1_000;
    let Some(backup) = run.unverified_copy(cluster_id, copies, now_s, is_off_site) else {
        return Ok(run.current_copy(cluster_id, copies, now_s, is_off_site));
    };
    match run.verify(backup).await {
        Ok(()) => {
            let state = Some(state.clone());
            let copy = backup.copy_id(is_off_site);
            confirm(client, v1::ConfirmBackupRequest { state, copy, is_off_site }).await;
            Ok(Some(backup))
        }
        Err(error) if error.is::<Unverified>() => Err(error),
        Err(error) => {
            say!("warning: {error:#}");
            Ok(None)
        }
    }
}

async fn read_state(client: &Client, is_frequent: bool) -> anyhow::Result<v1::BackupState> {
    let result = client.get_backup_state(v1::GetBackupStateRequest { is_frequent }).await;
    result.map_err(transfer::suggest_cached)
}

fn retention(args: &CreateBackup) -> Option<Retention> {
    let days = args.keep_days.map(Retention::Days);
    days.or(args.max_age.map(Retention::Age)).or(args.keep.map(Retention::Count))
}

async fn confirm(client: &Client, request: v1::ConfirmBackupRequest) {
    if let Err(error) = client.confirm_backup(request).await {
        say!("warning: the backup is complete, but the cluster did not record it: {error}");
    }
}
