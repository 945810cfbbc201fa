//! The `backup` command.

mod create;
mod listing;
mod transfer;

use std::io;
use std::path::Path;

use anyhow::Context as _;
use futures::future::join_all;
use llm_config_api_types::BackupView;
use llm_config_archive::Summary;
use llm_config_backups::transfer::archive_error;
use llm_config_backups::{Location, catalog};
use llm_config_client::v1;
use serde::Serialize;

use self::transfer::{PIPE, describe};
use crate::args::names::quoted;
use crate::args::{Backup, DownloadBackup, RestoreBackup};
use crate::error::Usage;
use crate::output::{self, Output, cell, or_dash, table};
use crate::session::{Session, credentials, endpoints};

pub(crate) async fn run(session: &Session, command: Backup) -> anyhow::Result<()> {
    match command {
        Backup::Create(args) => create::run(session, &args).await,
        Backup::List { from: None } => list(session).await,
        Backup::List { from: Some(location) } => {
            let backups = open_location(&location)?.list().await?;
            session.output.print(&backups, |backups| listing::to_table(backups))
        }
        Backup::Download(args) => download(&args).await,
        Backup::Upload { allow_other_clusters } => upload(session, allow_other_clusters).await,
        Backup::Keep => keep(session).await,
        Backup::Verify { file } => {
            let result = if file == Path::new(PIPE) {
                llm_config_archive::check_restorable(io::stdin().lock())
            } else {
                llm_config_archive::verify_restorable(&file)
            };
            show(&result.map_err(|e| archive_error(&file, e))?, session.output)
        }
        Backup::Restore(args) => restore(&args),
    }
}

fn open_location(text: &str) -> anyhow::Result<Location> {
    Ok(Location::open(text, |problem| say!("warning: {problem}"))?)
}

async fn download(args: &DownloadBackup) -> anyhow::Result<()> {
    if args.name.is_empty() || args.name.contains('/') {
        let reason = "invalid backup name; expected `latest` or a name from `backup list --from`";
        return Err(Usage(reason.to_owned()).into());
    }
    let location = open_location(&args.from)?;
    let name = match args.name.as_str() {
        "latest" => {
            let backups = location.list().await?;
            let mut newest = Vec::new();
            for backup in catalog::first_of_each_cluster(&backups) {
                newest.push(location.latest(&backups, backup).await?);
            }
            let latest = listing::of_single_cluster(newest)?;
            if *latest != backups[0] {
                let skipped = crate::output::sanitize(&backups[0].name);
                say!("note: skipping {skipped}, which has a later date but no newer data");
            }
            latest.name.clone()
        }
        name => name.to_owned(),
    };
    let result = transfer::into_file(location.read(&name).await?, &args.file).await;
    let summary = result.with_context(|| format!("cannot download {name}"))?;
    say!("downloaded {name}: {}", describe(&summary));
    Ok(())
}

#[derive(Debug, Serialize)]
struct NodeBackupView {
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint: Option<String>,
    node_id: u64,
    #[serde(flatten)]
    backup: BackupView,
}

/// Lists the backups on every endpoint, since backups are local to each node.
async fn list(session: &Session) -> anyhow::Result<()> {
    let clients = endpoints::each(&session.global, &session.options)?;
    let requests = clients
        .iter()
        .map(|(endpoint, client)| async move { (*endpoint, client.list_backups().await) });
    let mut backups = Vec::new();
    let mut all_failed = true;
    for (endpoint, mut result) in join_all(requests).await {
        credentials::add_token_hint(result.as_mut().err(), &session.global);
        match result {
            Ok(response) => {
                all_failed = false;
                backups.extend(response.items.into_iter().map(|backup| NodeBackupView {
                    endpoint: Some(endpoint.clone()),
                    node_id: response.node_id,
                    backup: backup.into(),
                }));
            }
            Err(error) => say!("{endpoint}: {error}"),
        }
    }
    backups.sort_by(|a, b| (&a.backup.name, a.node_id).cmp(&(&b.backup.name, b.node_id)));
    session.output.print(&backups, |backups| backups_table(backups))?;
    anyhow::ensure!(!all_failed, "no endpoint responded");
    Ok(())
}

async fn keep(session: &Session) -> anyhow::Result<()> {
    let response = session.client.keep_backup().await?;
    let Some(backup) = response.backup else {
        say!("node {} is still writing the backup; check `backup list` later", response.node_id);
        return Ok(());
    };
    let backups =
        [NodeBackupView { endpoint: None, node_id: response.node_id, backup: backup.into() }];
    session.output.print(&backups, |backups| backups_table(backups))
}

async fn upload(session: &Session, allow_other_clusters: bool) -> anyhow::Result<()> {
    let mut request = v1::UploadBackupRequest { allow_other_clusters, ..Default::default() };
    // Each request waits for the same upload, until the request's deadline.
    loop {
        let response = session.client.upload_backup(request).await?;
        if let Some(backup) = response.backup {
            say!("uploaded and verified a backup in {}", output::one_line(&response.location));
            let row =
                NodeBackupView { endpoint: None, node_id: response.node_id, backup: backup.into() };
            return session
                .output
                .print_text(&row, |row| format!("{}\n", output::one_line(&row.backup.name)));
        }
        if request.upload_id.is_none() {
            say!("waiting for node {} to finish the upload", response.node_id);
        }
        request.upload_id = Some(response.upload_id);
    }
}

fn backups_table(backups: &[NodeBackupView]) -> comfy_table::Table {
    table(["NODE", "NAME", "BYTES", "REVISION", "CREATED"], backups, |row| {
        [
            row.node_id.to_string(),
            cell(&row.backup.name),
            row.backup.bytes.to_string(),
            row.backup.revision.to_string(),
            cell(&row.backup.created_at),
        ]
    })
}

fn show((summary, record_format): &(Summary, u8), output: Output) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct View {
        cluster_id: String,
        node_id: u64,
        voters: std::collections::BTreeMap<u64, String>,
        revision: u64,
        created_at_ms: u64,
        history_limit: u64,
        /// The master keys required to decrypt the backup's secrets.
        master_keys: Vec<String>,
        version: String,
        format: u32,
        record_format: u8,
        records: u64,
        bytes: u64,
        sha256: String,
    }
    let manifest = summary.manifest.clone();
    let view = View {
        cluster_id: manifest.cluster_id,
        node_id: manifest.node_id,
        voters: manifest.voters,
        revision: manifest.revision,
        created_at_ms: manifest.created_at_ms,
        history_limit: manifest.history_limit,
        master_keys: manifest.master_keys,
        version: manifest.product_version,
        format: summary.format,
        record_format: *record_format,
        records: summary.pairs,
        bytes: summary.file_bytes,
        sha256: summary.digest_hex(),
    };
    output.print(&view, |view| {
        let row = [
            cell(&view.cluster_id),
            view.node_id.to_string(),
            view.revision.to_string(),
            view.records.to_string(),
            view.bytes.to_string(),
            or_dash(&view.master_keys.join(",")),
            view.sha256.clone(),
            view.record_format.to_string(),
        ];
        let header = [
            "CLUSTER",
            "NODE",
            "REVISION",
            "RECORDS",
            "BYTES",
            "MASTER KEYS",
            "SHA256",
            "RECORD FORMAT",
        ];
        table(header, [row], |row| row)
    })
}

fn restore(args: &RestoreBackup) -> anyhow::Result<()> {
    let (summary, _) = llm_config_archive::verify_restorable(&args.file)
        .map_err(|e| archive_error(&args.file, e))?;
    let ids = initial_member_ids(&args.initial_cluster)?;
    say!(
        "backup verified (revision {} of cluster {}), but nothing was restored. Copy it to each new node and run:",
        summary.manifest.revision,
        cell(&summary.manifest.cluster_id),
    );
    for id in ids {
        let mut command = format!(
            "llm-config-manager restore {} --data-dir {} --node-id {id} --initial-cluster {}",
            quoted(&args.file.to_string_lossy()),
            quoted(&args.data_dir.to_string_lossy()),
            quoted(&args.initial_cluster),
        );
        if !args.cluster_token.is_empty() {
            command.push_str(&format!(" --cluster-token {}", quoted(&args.cluster_token)));
        }
        output::line(&command)?;
    }
    Ok(())
}

/// Parses the node IDs in `--initial-cluster`. The server's `restore` command validates the
/// addresses.
fn initial_member_ids(list: &str) -> anyhow::Result<Vec<u64>> {
    let id = |part: &str| part.split_once('=').and_then(|(id, _)| id.trim().parse().ok());
    let ids: Option<Vec<u64>> = list.split(',').map(id).collect();
    ids.filter(|ids| !ids.contains(&0)).ok_or_else(|| {
        Usage(format!("invalid --initial-cluster {list:?}: expected ID=HOST:RAFTPORT,…")).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_initial_member_ids() {
        assert_eq!(initial_member_ids("1=a:1, 3=b:1").unwrap(), [1, 3]);
        for bad in ["", "a:1", "1=a:1,", "0=a:1", "x=a:1"] {
            assert!(initial_member_ids(bad).unwrap_err().is::<Usage>(), "{bad}");
        }
    }
}
