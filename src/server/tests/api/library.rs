//! Tests released functions of the server library that the binary doesn't call.

use clap::{Args as _, Command, FromArgMatches as _};
use llm_config_server::health;
use llm_config_server::settings::{Flags, Settings};

use crate::support::single_node;

#[tokio::test(flavor = "multi_thread")]
async fn health_parts_lists_each_component() {
    let node = single_node().await;
    let names = health::parts(&node.service).map(|(name, _)| name);
    assert_eq!(names, ["raft", "storage", "cache", "disk", "secrets"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_load_reads_the_stored_node_id() {
    let node = single_node().await;
    let data_dir = format!("--data-dir={}", node.dir.path().join("node-1").display());
    let arguments = ["serve", &data_dir, "--auth=off", "--insecure"];
    let matches = Flags::augment_args(Command::new("serve")).get_matches_from(arguments);
    let flags = Flags::from_arg_matches(&matches).unwrap();
    assert_eq!(Settings::load(flags, &matches, None).unwrap().node_id, 1);
}
