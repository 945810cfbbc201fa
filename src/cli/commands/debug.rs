//! The `debug` and `cluster debug-logs` commands. Both call each node directly, so they work without
//! a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::join_all;
use llm_config_api_types::ClientList;
use llm_config_client::{Client, Error, v1};
use tempfile::NamedTempFile;

use super::status::{self, HEALTH_BYTES_MAX, StatusView};
use crate::args::{Consistency, DebugArchive};
use crate::error::Usage;
use crate::output::{self, Paint, count, sanitize, span};
use crate::session::http::Http;
use crate::session::{Session, endpoints};

/// An address to call. Several addresses can lead to one node.
struct Target {
    url: String,
    /// The member that advertises this address.
    member_id: Option<u64>,
    client: Client,
}

impl Target {
    fn name(&self) -> String {
        self.member_id.map_or_else(|| self.url.clone(), |id| format!("node {id} ({})", self.url))
    }
}

/// Returns the endpoints and the members' addresses. Behind a load balancer or a port forward, either
/// kind can be the only one that works.
fn targets(session: &Session, status: &StatusView) -> Result<Vec<Target>, Error> {
    let scheme = endpoints::scheme(&session.global, &session.options);
    let listed = session.global.endpoints.iter().map(|endpoint| endpoints::address(endpoint));
    let listed: BTreeSet<&str> = listed.collect();
    let unlisted = status.nodes.iter().filter(|node| {
        !node.grpc.is_empty() && !listed.iter().any(|address| node.has_address(address))
    });
    let target = |address: &str| {
        let url = format!("{scheme}://{address}");
        let member = status.nodes.iter().find(|node| node.has_address(address));
        let client = endpoints::single(&url, &session.options)?;
        Ok(Target { url, member_id: member.map(|node| node.id), client })
    };
    listed.iter().copied().chain(unlisted.map(|node| node.grpc.as_str())).map(target).collect()
}

pub(super) async fn set_logging(session: &Session, duration: Duration) -> anyhow::Result<()> {
    let status = status::collect_status(&session.global, &session.options).await?;
    let targets = targets(session, &status)?;
    let request = v1::SetDebugLoggingRequest { seconds: duration.as_secs() };
    let results = join_all(targets.iter().map(|node| node.client.set_debug_logging(request))).await;
    let changed: BTreeSet<u64> = results.iter().flatten().map(|reply| reply.node_id).collect();
    for id in &changed {
        match request.seconds {
            0 => say!("node {id}: restored the configured log level"),
            seconds => say!("node {id}: debug logging is on for {}", span(seconds)),
        }
    }
    for (target, result) in targets.iter().zip(&results) {
        if let Err(error) = result
            && !target.member_id.is_some_and(|id| changed.contains(&id))
        {
            say!("{}: {error}", target.name());
        }
    }
    let is_complete = status.nodes.iter().all(|node| changed.contains(&node.id));
    ensure!(!changed.is_empty(), "failed to change the log level");
    ensure!(!status.nodes.is_empty(), "no endpoint reported the cluster's members");
    ensure!(is_complete, "failed to change the log level on some nodes");
    Ok(())
}

#[derive(Default)]
struct Archive {
    files: BTreeMap<String, Vec<u8>>,
    errors: Vec<String>,
}

impl Archive {
    fn add(&mut self, path: String, contents: impl Into<Vec<u8>>) {
        self.files.entry(path).or_insert_with(|| contents.into());
    }

    fn add_json(&mut self, path: &str, value: &impl serde::Serialize) -> anyhow::Result<()> {
        self.add(path.to_owned(), serde_json::to_vec_pretty(value)?);
        Ok(())
    }

    /// Returns a gzipped tar archive that has the files below the directory `root`.
    fn encode(&self, root: &str, time_s: u64) -> io::Result<Vec<u8>> {
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (path, contents) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(contents.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(time_s);
            tar.append_data(&mut header, format!("{root}/{path}"), contents.as_slice())?;
        }
        tar.into_inner()?.finish()
    }
}

pub(crate) async fn run(session: &Session, args: DebugArchive) -> anyhow::Result<()> {
    let now = jiff::Timestamp::now();
    let root = format!("llm-config-debug-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = args.file.unwrap_or_else(|| PathBuf::from(format!("{root}.tar.gz")));
    let file =
        open(&path).map_err(|reason| Usage(format!("--file {}: {reason}", path.display())))?;
    let mut archive = collect(session, args.interval).await?;
    for error in &archive.errors {
        say!("warning: {error}");
    }
    let errors: String = archive.errors.iter().map(|error| sanitize(error) + "\n").collect();
    archive.add("errors.txt".to_owned(), errors);
    let nodes = archive.files.keys().filter(|path| path.ends_with("/log.txt")).count();
    say!("collected the metrics and logs of {}", count(nodes, "node"));
    let bytes = archive.encode(&root, now.as_second().unsigned_abs())?;
    match file {
        None => {
            let mut stdout = io::stdout();
            stdout.write_all(&bytes).and_then(|()| stdout.flush())?;
        }
        Some(mut file) => {
            let written = file.write_all(&bytes).and_then(|()| Ok(file.persist_noclobber(&path)?));
            written.with_context(|| format!("failed to write {}", path.display()))?;
            output::line(&path.display().to_string())?;
        }
    }
    ensure!(nodes > 0, "the archive has health checks, but no metrics or logs");
    Ok(())
}

/// Creates the temporary file that becomes `path`. Returns `None` for stdout.
fn open(path: &Path) -> Result<Option<NamedTempFile>, String> {
    if path == Path::new("-") {
        let is_terminal = io::stdout().is_terminal();
        return if is_terminal { Err("redirect stdout to a file".to_owned()) } else { Ok(None) };
    }
    if path.exists() {
        return Err("already exists".to_owned());
    }
    let directory = path.parent().filter(|directory| *directory != Path::new(""));
    let file = NamedTempFile::new_in(directory.unwrap_or(Path::new(".")));
    file.map(Some).map_err(|error| format!("cannot create the file: {}", error.kind()))
}

async fn collect(session: &Session, interval: Duration) -> anyhow::Result<Archive> {
    let mut archive = Archive::default();
    let status = status::collect_status(&session.global, &session.options).await?;
    archive.add("status.txt".to_owned(), status::text(&status, Paint(false)));
    archive.add_json("status.json", &status)?;

    let targets = targets(session, &status)?;
    let is_encrypted = endpoints::scheme(&session.global, &session.options) == "https";
    let http = &Http::new(session.options.tls.as_ref(), is_encrypted, session.options.timeout)?;
    say!("taking two samples {} apart", span(interval.as_secs()));
    let samples = join_all(targets.iter().map(|Target { url, client, .. }| async move {
        let health = async {
            let (_, body) = http.get(&format!("{url}/health"), HEALTH_BYTES_MAX).await.ok()?;
            serde_json::from_slice::<serde_json::Value>(&body).ok().filter(|json| json.is_object())
        };
        let sample = || client.get_diagnostics(v1::GetDiagnosticsRequest {});
        let (health, first) = tokio::join!(health, sample());
        if first.as_ref().is_err_and(|error| !error.is_outage() || health.is_none()) {
            return (health, [first.clone(), first]);
        }
        tokio::time::sleep(interval).await;
        (health, [first, sample().await])
    }));
    let read = Some(Consistency::Cached.options());
    let request = v1::ListClientsRequest { read, ..Default::default() };
    // Any node collects the reports of the others, but the first endpoint may be cut off from them.
    let leader_id = status.cluster.as_ref().and_then(|cluster| cluster.leader_id);
    let leader = targets.iter().find(|target| leader_id.is_some() && target.member_id == leader_id);
    let clients = async {
        if let Some(leader) = leader
            && let Ok(clients) = leader.client.list_clients(request.clone()).await
        {
            return Ok(clients);
        }
        session.client.list_clients(request).await
    };
    let (samples, clients) = tokio::join!(samples, clients);

    let results = || samples.iter().flat_map(|(_, samples)| samples);
    let reached: BTreeSet<u64> = results().flatten().map(|sample| sample.node_id).collect();
    if reached.is_empty() {
        let mut errors = results().filter_map(|result| result.as_ref().err());
        let has_health = samples.iter().any(|(health, _)| health.is_some());
        if let Some(error) = errors.find(|error| error.rejection().is_some() || !has_health) {
            bail!(error.clone());
        }
    }
    for (target, (health, samples)) in targets.iter().zip(samples) {
        let is_duplicate = target.member_id.is_some_and(|id| reached.contains(&id));
        if is_duplicate && samples.iter().all(Result::is_err) {
            continue;
        }
        if let Some(health) = health {
            // Behind a load balancer, each request can reach a different node.
            let directory = match health["node_id"].as_u64().or(target.member_id) {
                Some(id) => format!("node-{id}"),
                None => {
                    endpoints::address(&target.url).replace(|c: char| !c.is_alphanumeric(), "-")
                }
            };
            archive.add_json(&format!("{directory}/health.json"), &health)?;
        }
        // The later sample has the longer log.
        for (index, sample) in samples.into_iter().enumerate().rev() {
            match sample {
                Ok(v1::Diagnostics { node_id, options, metrics, log, .. }) => {
                    archive.add(format!("node-{node_id}/metrics-{}.txt", index + 1), metrics);
                    archive.add(format!("node-{node_id}/options.yaml"), options);
                    archive.add(format!("node-{node_id}/log.txt"), log);
                }
                Err(error) => archive.errors.push(format!("{}: {error}", target.name())),
            }
        }
    }
    archive.errors.dedup();
    match clients.map(ClientList::from) {
        Ok(mut clients) => {
            clients.items.retain(|client| {
                client.state != "current"
                    || !client.render_failures.is_empty()
                    || !client.withheld_secrets.is_empty()
                    || client.sync_error.is_some()
            });
            for gap in &clients.unanswered {
                archive
                    .errors
                    .push(format!("clients of node {} may be missing: {}", gap.node, gap.reason));
            }
            archive.add_json("clients.json", &clients)?;
        }
        Err(error) => archive.errors.push(format!("failed to list clients: {error}")),
    }
    Ok(archive)
}
