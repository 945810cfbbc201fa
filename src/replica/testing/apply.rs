//! Tests for the state machine in isolation, covering batch sizes and corrupt data.

use futures::stream;
use llm_config_domain::{
    BootstrapCluster, COMMAND_FORMAT, Command, Operation, Order, Origin, Reader as _, Rollback,
    query,
};
use openraft::entry::RaftEntry as _;
use openraft::storage::RaftStateMachine as _;
use rocksdb::statistics::Ticker;

use super::log::log_id;
use super::open_state;
use super::support::{address, set_text};
use crate::storage::state::StateMachine;
use crate::types::{Entry, EntryPayload, Proposal};

fn bootstrap_command() -> Command {
    Command::new(
        "test",
        Operation::BootstrapCluster(BootstrapCluster {
            cluster_id: "c".into(),
            history_limit: 100,
        }),
    )
}

fn rollback_to_first_version(key: &str) -> Command {
    Command::new(
        "test",
        Operation::Rollback(Rollback {
            address: address(key),
            version: 1,
            expected_version: None,
            comment: String::new(),
            resealed: None,
        }),
    )
}

/// Applies commands as a follower would, with no client waiting for a response.
async fn apply(
    machine: &mut StateMachine,
    first_index: u64,
    commands: Vec<Command>,
) -> std::io::Result<()> {
    let entries = commands.into_iter().zip(first_index..).map(|(command, index)| {
        let proposal = Proposal { time_ms: index, command: command.encode() };
        Ok((Entry::new(log_id(1, index), EntryPayload::Normal(proposal)), None))
    });
    machine.apply(stream::iter(entries)).await
}

#[tokio::test]
async fn limits_batch_by_bytes_written() {
    let root = tempfile::tempdir().unwrap();
    let (_directory, mut machine) = open_state(root.path());
    let large = set_text("k", &format!("\"{}\"", "x".repeat(1_000_000)));
    let mut log = vec![bootstrap_command(), large];
    log.extend((0..40).map(|_| rollback_to_first_version("k")));
    apply(&mut machine, 0, log).await.unwrap();
    let state = machine.shared();
    // This writes 42 MB, although the rollback commands total only 3 kB.
    assert!(state.stats.applies.count() >= 5, "{}", state.stats.applies.count());
    let entry = query::get(state.current().as_ref(), &address("k")).unwrap().unwrap();
    assert_eq!(entry.version, 41);
}

#[tokio::test]
async fn put_reads_only_records_that_it_has_not_seen() {
    let root = tempfile::tempdir().unwrap();
    let (_directory, mut machine) = open_state(root.path());
    let upgrade = Command::new("test", Operation::Upgrade(COMMAND_FORMAT));
    let put = |key, index: u64| {
        set_text(key, "\"text\"").from_origin(Origin::default()).with_request_id(index.to_string())
    };
    apply(&mut machine, 0, vec![bootstrap_command(), upgrade, put("old", 2)]).await.unwrap();
    let state = machine.shared().current();
    let counts = || {
        [Ticker::NumberKeysRead, Ticker::NumberDbSeek, Ticker::NumberKeysWritten]
            .map(|ticker| state.options().get_ticker_count(ticker))
    };
    // Every put looks up its idempotency key. A new entry also has an unknown head, and changes its
    // namespace's count.
    for (index, key, expected) in [(3, "old", [1, 0, 9]), (4, "new", [2, 0, 10])] {
        let before = counts();
        apply(&mut machine, index, vec![put(key, index)]).await.unwrap();
        assert_eq!([0, 1, 2].map(|at| counts()[at] - before[at]), expected, "{key}");
    }
}

#[tokio::test]
async fn reports_corruption_during_apply() {
    let root = tempfile::tempdir().unwrap();
    let (directory, mut machine) = open_state(root.path());
    apply(&mut machine, 0, vec![bootstrap_command(), set_text("k", "\"mark\"")]).await.unwrap();
    let state = machine.shared().current();
    let versions = state.db().iterator(rocksdb::IteratorMode::Start).map(Result::unwrap);
    let marked_keys = versions.filter(|(_, value)| value.windows(4).any(|part| part == b"mark"));
    let marked_keys: Vec<_> = marked_keys.map(|(key, _)| key).collect();
    assert!(!marked_keys.is_empty());
    marked_keys.iter().for_each(|key| state.db().delete(key).unwrap());
    let error = apply(&mut machine, 2, vec![rollback_to_first_version("k")]).await.unwrap_err();
    assert!(error.to_string().contains("missing"), "{error}");
    let report = directory.corruption().unwrap();
    assert!(report.contains("replace the node"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn view_reads_from_cache_and_disk() {
    let root = tempfile::tempdir().unwrap();
    let (_directory, machine) = open_state(root.path());
    let state = machine.shared();
    let keys: Vec<Vec<u8>> = (0..=255).map(|number| vec![9, number]).collect();
    for order in [Order::Ascending, Order::Descending] {
        for key in &keys {
            state.current().db().put(key, [key[1]; 1_000]).unwrap();
        }
        state.current().db().flush().unwrap();
        let view = state.view();
        // Cache both ends of the new table, so that the scan has to fall back to disk in the
        // middle.
        for key in keys[..20].iter().chain(&keys[236..]) {
            assert_eq!(view.get(key).unwrap().unwrap(), vec![key[1]; 1_000]);
        }
        assert_eq!(view.get(&[9, 100, 0]).unwrap(), None);
        let mut visited = Vec::new();
        view.scan(&[9], &[10], order, &mut |key, _| {
            visited.push(key.to_vec());
            Ok(std::ops::ControlFlow::Continue(()))
        })
        .unwrap();
        if order == Order::Descending {
            visited.reverse();
        }
        assert_eq!(visited, keys);
    }
}
