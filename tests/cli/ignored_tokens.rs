//! Tests that `--ignore-token` doesn't excuse a running client from applying a write. A revoked
//! token's replacement often has the same name.

use llm_config_tests::{Process, wait_until};

use super::harness::Cli;

/// Starts a file sync that reports as `web`, and waits until the node lists it.
fn start_client(cli: &Cli, options: &str) -> Process {
    let line = format!("export n --resolve --follow web.json --name web {options}");
    let process = cli.spawn(&mut cli.command(&line));
    wait_until("the client is listed", || {
        cli.json("clients")["items"][0]["principal"] == "anonymous"
    });
    process
}

#[test]
fn ignored_client_that_is_behind_fails_the_wait() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    let client = start_client(&cli, "");
    client.pause();
    cli.fails("set n k 2 --wait=1s --ignore-token anonymous", 3, "not applied within 1s by web");
}

#[test]
fn ignored_client_that_rejects_the_write_fails_the_wait() {
    let cli = Cli::start();
    cli.ok("set n k 1");
    // The failing command makes this client reject every revision.
    let _client = start_client(&cli, "--run false");
    cli.fails("set n k 2 --wait --ignore-token anonymous", 3, "rejected by web");
}
