//! Tests backups over HTTP: consistency, aborted downloads, limits and on-node backup files.

use llm_config_archive::{ArchiveError, Reader, Summary};

use crate::support::*;

const BACKUP: &str = "/api/v1/admin/backup";
const BACKUPS: &str = "/api/v1/admin/backups";
/// Enough values to fill every buffer between storage and a stalled client.
const LARGE_VALUES: usize = 24;
const VALUE_BYTES: usize = 256 << 10;

fn check(bytes: &[u8]) -> Result<Summary, ArchiveError> {
    let (_, mut reader) = Reader::open(bytes)?;
    while reader.next_pair()?.is_some() {}
    reader.into_summary()
}

async fn fill(node: &Api) {
    for n in 0..LARGE_VALUES {
        // Use incompressible data so that the backup is roughly as large as the values.
        let mut state = n as u64 + 1;
        let text: String = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'a' + (state >> 59) as u8 % 26)
        })
        .take(VALUE_BYTES)
        .collect();
        node.create(&format!("large/k{n}"), "base", json!(text)).await;
    }
}

/// Downloads a backup, retrying until a download slot is free.
async fn download(node: &Api) -> Vec<u8> {
    let attempt = async || Some(node.post(BACKUP, "").await).filter(|reply| reply.status == 200);
    wait_for("a download", attempt).await.body
}

fn files(node: &SingleNode) -> Vec<String> {
    let dir = node.dir.path().join("node-1/backups");
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Starts a node that only creates the backups that the test requests.
async fn unscheduled_node(configure: impl FnOnce(&mut Options)) -> SingleNode {
    let configure = |options: &mut Options| {
        options.schedules_backups = false;
        configure(options);
    };
    single_node_with(configure).await
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_includes_acknowledged_writes() {
    let node = unscheduled_node(|_| ()).await;
    let entry = node.put("/api/v1/configs/app/k", r#"{"value": "v"}"#).await.expect(201);
    for path in [BACKUP.to_owned(), format!("{BACKUP}?consistency=cached")] {
        let response = node.post(&path, "").await;
        assert_eq!(response.status, 200, "{}", response.text());
        assert_eq!(response.header("content-type"), "application/octet-stream");
        assert_eq!(response.header("cache-control"), "no-store");
        let summary = check(&response.body).unwrap();
        assert_eq!(summary.manifest.revision, entry["revision"].as_u64().unwrap());
        assert_eq!(response.header("x-config-revision"), summary.manifest.revision.to_string());
        let name = response.header("content-disposition");
        let suffix = format!("-r{}.backup\"", summary.manifest.revision);
        assert!(name.starts_with("attachment; filename=\"") && name.ends_with(&suffix), "{name}");
        let status = node.service.replica().status();
        assert_eq!(Some(summary.manifest.cluster_id), status.cluster_id);
        assert!(check(&response.body[..response.body.len() - 1]).is_err());
        let seconds = summary.manifest.created_at_ms / 1000;
        let metric_line = format!("backup_last_taken_timestamp_seconds {seconds}\n");
        wait_until("the backup timestamp metric", async || node.metrics().contains(&metric_line))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_requests() {
    let node = unscheduled_node(|_| ()).await;
    let check = |problem, field| assert!(detail(&problem).starts_with(field), "{problem}");
    let response = node.post(&format!("{BACKUP}?consistency=strong"), "").await;
    check(response.problem(400, "INVALID_ARGUMENT"), "consistency: ");
    for path in [BACKUP, BACKUPS] {
        let response = node.post(path, r#"{"nonsense": 1}"#).await;
        check(response.problem(400, "INVALID_ARGUMENT"), "nonsense: ");
    }
    node.get(BACKUP).await.problem(405, "INVALID_ARGUMENT");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_isolated_from_concurrent_writes() {
    let node = unscheduled_node(|_| ()).await;
    fill(&node).await;
    let response = node.send(request(Method::POST, BACKUP, &[], "")).await;
    let revision: u64 = response.headers()["x-config-revision"].to_str().unwrap().parse().unwrap();
    // Overwrite every entry while the backup is still streaming.
    for n in 0..LARGE_VALUES {
        node.put(&format!("/api/v1/configs/large/k{n}"), r#"{"value": 0}"#).await.expect(200);
    }
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let summary = check(&body).unwrap();
    assert_eq!(summary.manifest.revision, revision);
    assert!(summary.file_bytes > (LARGE_VALUES * VALUE_BYTES) as u64, "{summary:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_concurrent_downloads() {
    let node = unscheduled_node(|options| options.service.backups.streams = 1).await;
    fill(&node).await;
    let first = node.send(request(Method::POST, BACKUP, &[], "")).await;
    assert_eq!(first.status(), 200);
    let reply = node.post(BACKUP, "").await;
    assert_eq!(reply.problem(503, "OVERLOADED")["retryable"], true);
    // Dropping the response frees the download slot.
    drop(first);
    check(&download(&node).await).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn aborts_stalled_download() {
    let node = unscheduled_node(|options| {
        options.service.backups.streams = 1;
        options.service.backups.stall_timeout = Duration::from_millis(100);
    });
    let node = node.await;
    fill(&node).await;
    let response = node.send(request(Method::POST, BACKUP, &[], "")).await;
    assert_eq!(response.status(), 200);
    // The stall timeout frees the slot even though the first response is still open.
    check(&download(&node).await).unwrap();
    assert!(response.into_body().collect().await.is_err(), "truncated response should fail");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_newest_first_and_prunes_oldest() {
    let node = unscheduled_node(|options| options.service.backups.keep = 2).await;
    assert_eq!(node.get(BACKUPS).await.expect(200)["items"], json!([]));
    let mut backups = Vec::new();
    for n in 0..3 {
        node.put("/api/v1/configs/app/k", &format!("{{\"value\": {n}}}")).await;
        let response = node.post(BACKUPS, "").await.expect(201);
        assert_eq!(response["node_id"], 1);
        backups.push(response["backup"].clone());
    }
    let list = node.get(BACKUPS).await.expect(200);
    backups.reverse();
    assert_eq!(list["items"], json!(backups[..2]));
    let names: Vec<_> = backups[..2].iter().map(|item| item["name"].as_str().unwrap()).collect();
    assert_eq!(files(&node), names, "unexpected files in backup directory");
    for item in &backups[..2] {
        let name = item["name"].as_str().unwrap();
        let path = node.dir.path().join("node-1/backups").join(name);
        let summary = llm_config_archive::verify(&path).unwrap();
        assert_eq!(Some(summary.manifest.revision), item["revision"].as_u64());
        assert_eq!(Some(summary.file_bytes), item["bytes"].as_u64());
    }
    let bytes = format!("backup_size_bytes {}\n", backups[0]["bytes"]);
    contains_all(&node.metrics(), &[&bytes, "backup_failures_total 0\n"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_leaves_no_partial_file() {
    let node =
        unscheduled_node(|options| options.service.backups.disk_reserve_bytes = u64::MAX).await;
    node.post(BACKUPS, "").await.problem(507, "STORAGE_FULL");
    assert_eq!(files(&node), [""; 0]);
    assert_contains(&node.metrics(), "backup_failures_total 1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_aborts_backup() {
    let node = unscheduled_node(|_| ()).await;
    fill(&node).await;
    node.service.backups().stop();
    node.post(BACKUPS, "").await.problem(500, "INTERNAL");
    assert_eq!(files(&node), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_backups_run_and_delete_incomplete_files() {
    let node = unscheduled_node(|_| ()).await;
    let dir = node.dir.path().join("node-1/backups");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join(".tmp-6000e21501e042f5ba986a36bfb39daf"), "half").unwrap();
    let closing = tokio_util::sync::CancellationToken::new();
    let backups = node.service.backups().clone();
    let running = tokio::spawn(backups.run(Some(Duration::from_secs(1)), closing.clone()));
    wait_until("two scheduled backups", async || files(&node).len() >= 2).await;
    closing.cancel();
    running.await.unwrap();
    assert!(files(&node).iter().all(|name| name.ends_with(".backup")), "{:?}", files(&node));
}
