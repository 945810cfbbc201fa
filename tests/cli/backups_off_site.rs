//! Tests when a backup is skipped, and when it counts as an off-site copy.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use llm_config_tests::{http, wait_until};

use super::harness::{Cli, Run, run};

const LAG: &str = "backup_off_site_lag_seconds";
const TAKEN: &str = "backup_last_taken_timestamp_seconds";

fn metric(cli: &Cli, name: &str) -> f64 {
    let reply = http(cli.cluster.nodes[0].ports.metrics, "GET", "/metrics", None).unwrap();
    reply.body.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

#[test]
fn skips_backup_only_if_destination_has_current_state() {
    let mut cli = Cli::secured();
    let create = |cli: &Cli, to: &str| {
        fs::create_dir_all(cli.dir().join(to)).unwrap();
        let backup =
            cli.json(&format!("backup create --to {to} --if-changed --off-site --keep-days 1"));
        format!("{to}/{}", backup["name"].as_str().unwrap())
    };

    let mut latest = create(&cli, "a");
    for change in [
        "set app key 1",
        "role put backup --grant backup",
        "token create job --role backup",
        "schema put app key -",
    ] {
        cli.pipe(change, "{}").ok();
        let previous = std::mem::replace(&mut latest, create(&cli, "a"));
        assert_ne!(previous, latest, "{change}");
    }
    assert_eq!(cli.json(&format!("backup verify {latest}"))["format"], 2);
    let other = create(&cli, "b");
    cli.cluster.nodes[0].stop();
    cli.cluster.serve();
    assert_eq!([&create(&cli, "a"), &create(&cli, "b")], [&latest, &other]);
    wait_until("every change is off-site", || metric(&cli, LAG) == 0.0);

    cli.write(&latest, "truncated");
    fs::remove_file(cli.dir().join(other)).unwrap();
    for to in ["a", "b"] {
        cli.ok(&format!("backup verify {}", create(&cli, to)));
    }

    // After a switch to `--keep`, the history stays until regular backups have replaced it.
    let count = || fs::read_dir(cli.dir().join("a")).unwrap().count();
    for expected in [count() + 1, 2] {
        cli.ok("backup create --to a --keep 2");
        assert_eq!(count(), expected);
    }
}

/// Backs up to an empty bucket that responds to uploads with `statuses`. Also returns whether each
/// upload had a checksum.
fn upload(cli: &Cli, statuses: &'static [u16]) -> (Run, Vec<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let (sender, checksums) = mpsc::sync_channel(statuses.len());
    std::thread::spawn(move || {
        let (mut statuses, mut object) = (statuses.iter(), Vec::new());
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = (&mut stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
            let (status, body): (u16, &[u8]) = if head[0].starts_with("PUT") {
                object.resize(header("content-length: ").unwrap().parse().unwrap(), 0);
                stream.read_exact(&mut object).unwrap();
                sender.send(header("x-amz-checksum-sha256").is_some()).unwrap();
                (*statuses.next().unwrap(), b"")
            } else if head[0].contains("list-type") {
                (200, b"<ListBucketResult/>")
            } else {
                (200, &object)
            };
            let headers = format!("connection: close\r\netag: 1\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "HTTP/1.1 {status} -\r\n{headers}\r\n\r\n").unwrap();
            stream.get_mut().write_all(body).unwrap();
        }
    });
    let mut command = cli.command("backup create --to s3://bucket --if-changed");
    command
        .env_clear()
        .env("LLM_CONFIG_ENDPOINTS", &cli.endpoints)
        .env("AWS_ENDPOINT_URL", endpoint);
    command.env("AWS_ACCESS_KEY_ID", "key").env("AWS_SECRET_ACCESS_KEY", "secret");
    (run(&mut command, ""), checksums.try_iter().collect())
}

#[test]
fn upload_counts_only_after_it_is_verified() {
    let cli = Cli::start();
    upload(&cli, &[403, 403]).0.exits(1, "403");
    assert!(metric(&cli, TAKEN) == 0.0);
    assert!(metric(&cli, "backup_off_site_attempt_timestamp_seconds") > 0.0);
    wait_until("a change is not off-site", || metric(&cli, LAG) > 0.0);

    // The store is overloaded, and then rejects the checksum.
    let (result, checksums) = upload(&cli, &[503, 400, 200]);
    result.ok();
    assert_eq!(checksums, [true, true, false]);
    assert!(metric(&cli, TAKEN) > 0.0);
    wait_until("every change is off-site", || metric(&cli, LAG) == 0.0);
}
