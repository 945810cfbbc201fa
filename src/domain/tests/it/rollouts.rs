//! Tests the lifecycle that the state machine maintains for rollouts.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use llm_config_domain::rollouts::{self, Evidence, PauseKind, RolloutDetails};
use llm_config_domain::{
    Action, Address, BootstrapCluster, Command, Compact, Compare, Delete, Entry, JsonValue,
    Lifecycle, MemoryStore, Need, Operation, Order, Reader, Rejection, Rollback, Set, Step,
    Transition, Txn, TxnOp, Writes, limits, query, restore,
};

const STABLE: &str = "model";
const ROLLOUT: &str = "rollout/model";
const CANDIDATE: &str = r#"{"name":"large","temperature":1.0}"#;

fn address(key: &str) -> Address {
    Address::parse("app", key, "production").unwrap()
}

fn set(key: &str, json: &str) -> Set {
    Set::new(address(key), JsonValue::parse(json.as_bytes()).unwrap())
}

fn delete(key: &str) -> Delete {
    Delete { address: address(key), expected_version: None, comment: String::new() }
}

fn rollback(key: &str, version: u64) -> Operation {
    let (address, comment) = (address(key), String::new());
    let expected_version = None;
    Operation::Rollback(Rollback { address, version, expected_version, comment, resealed: None })
}

fn plan(candidate: &str, from: u64, percent: u64) -> Set {
    let json =
        format!(r#"{{"value":{candidate},"from":{from},"share":{percent},"steps":[10,50,100]}}"#);
    set(ROLLOUT, &json)
}

/// Writes the rollout that most tests use.
fn step(percent: u64) -> Set {
    plan(CANDIDATE, 1, percent)
}

fn txn(success: impl Into<Vec<TxnOp>>) -> Txn {
    Txn { success: success.into(), ..Txn::default() }
}

fn transition(transition: Transition, operation: TxnOp) -> Operation {
    Operation::Txn(Txn { transition: Some(transition), ..txn([operation]) })
}

fn pause(reason: &str, set: Set) -> Operation {
    transition(Transition::Pause(reason.into()), TxnOp::Set(set))
}

fn abort(key: &str) -> Operation {
    transition(Transition::Abort, TxnOp::Delete(delete(key)))
}

struct Store(MemoryStore);

impl Store {
    /// Creates a store that has the stable entry at version 1.
    fn new(format: u8) -> Self {
        let mut store = Self::empty(format);
        store.set(set(STABLE, "\"small\""));
        store
    }

    fn empty(format: u8) -> Self {
        let mut store = Self(MemoryStore::default());
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 100 };
        store.run(Operation::BootstrapCluster(cluster));
        store.run(Operation::Upgrade(format));
        store
    }

    fn try_run(&mut self, operation: Operation) -> Result<(), Rejection> {
        // Round-trip the command as the Raft log would.
        let command = Command::decode(Command::new("ada", operation).encode()).unwrap();
        self.0.apply(0, &command).unwrap().0.result.map(drop)
    }

    #[track_caller]
    fn run(&mut self, operation: Operation) {
        self.try_run(operation).unwrap();
    }

    #[track_caller]
    fn set(&mut self, set: Set) {
        self.run(Operation::Set(set));
    }

    /// Purges all deleted entries.
    fn compact(&mut self) {
        let revision = query::meta(&self.0).unwrap().revision + 1;
        self.run(Operation::Compact(Compact { revision }));
    }

    /// Returns an entry's latest version, which may be a tombstone.
    fn latest(&self, key: &str) -> Entry {
        query::history(&self.0, &address(key), None, 1).unwrap().items.remove(0)
    }

    fn lifecycle(&self) -> Lifecycle {
        rollouts::lifecycle(&self.0, &self.latest(ROLLOUT)).unwrap()
    }

    fn pause_reason(&self) -> Option<String> {
        rollouts::pause_reason(&self.0, &self.latest(ROLLOUT), &self.lifecycle()).unwrap()
    }

    fn records(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut records = Vec::new();
        let scan = self.0.scan(&[0x10], &[0xff], Order::Ascending, &mut |key, value| {
            records.push((key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Continue(()))
        });
        scan.unwrap();
        records
    }

    fn restored(&self) -> Self {
        let adopt = |(key, value): (Vec<u8>, Vec<u8>)| {
            let value = restore::adopt(&key, &value, "restored").unwrap();
            (key, value)
        };
        let mut store = MemoryStore::default();
        store.apply_writes(self.records().into_iter().map(adopt).collect::<Writes>());
        Self(store)
    }

    #[track_caller]
    fn assert_has_ended(&mut self, operation: Operation) {
        let before = self.0.clone();
        let error = self.try_run(operation).unwrap_err().to_string();
        assert!(error.contains("has ended and cannot be written back"), "{error}");
        assert_eq!(self.0, before);
    }

    /// Asserts that the rollout from [`step`] can't be written back in any form.
    #[track_caller]
    fn assert_rejects_write_back(&mut self) {
        let reformatted = r#"{"temperature":1,"name":"l\u0061rge"}"#;
        let midway = Set { expected_version: Some(0), ..step(50) };
        for set in [step(10), step(100), plan(reformatted, 1, 10), midway] {
            self.assert_has_ended(Operation::Set(set.clone()));
            self.assert_has_ended(Operation::Txn(txn([TxnOp::Set(set)])));
        }
    }
}

#[test]
fn steps_and_promotion_share_one_id() {
    let mut store = Store::new(5);
    store.set(step(10));
    let started =
        Lifecycle { id: 1, started_revision: 2, resumed_revision: 2, ..Lifecycle::default() };
    assert_eq!(store.lifecycle(), started);
    store.set(step(50));
    store.run(rollback(ROLLOUT, 1));
    assert_eq!((store.latest(ROLLOUT).version, store.lifecycle()), (3, started.clone()));
    assert_eq!(store.latest(STABLE).rollout, None);

    let promotion = [TxnOp::Set(set(STABLE, CANDIDATE)), TxnOp::Delete(delete(ROLLOUT))];
    store.run(Operation::Txn(txn(promotion)));
    let promoted = Some(Box::new(Lifecycle { promoted_version: 2, ..started }));
    assert_eq!(store.latest(STABLE).rollout, promoted);
    assert_eq!(store.latest(ROLLOUT).rollout, promoted);
    store.assert_rejects_write_back();

    store.set(set(STABLE, CANDIDATE));
    assert_eq!(store.latest(STABLE).rollout, None);
}

#[test]
fn writing_another_value_is_not_a_promotion() {
    let mut store = Store::new(5);
    store.set(step(10));
    let operations = [TxnOp::Delete(delete(ROLLOUT)), TxnOp::Set(set(STABLE, "\"medium\""))];
    store.run(Operation::Txn(txn(operations)));
    assert_eq!(store.latest(STABLE).rollout, None);
    assert_eq!((store.lifecycle().id, store.lifecycle().promoted_version), (1, 0));
}

#[test]
fn pause_lasts_until_resume() {
    let mut store = Store::new(5);
    store.set(step(10));
    assert_eq!(store.pause_reason(), None);
    store.run(pause("latency", step(10)));
    store.set(step(50));
    store.run(rollback(ROLLOUT, 1));
    assert_eq!(store.pause_reason().as_deref(), Some("latency"));
    store.run(transition(Transition::Resume, TxnOp::Set(step(10))));
    assert_eq!((store.lifecycle().id, store.pause_reason()), (1, None));
}

fn hold() -> Operation {
    let hold = Transition::Hold { reason: "predicted".into(), client: "c1".into() };
    transition(hold, TxnOp::Set(step(10)))
}

fn release() -> Operation {
    transition(Transition::Release, TxnOp::Set(step(10)))
}

#[test]
fn release_ends_only_a_hold() {
    let mut store = Store::new(9);
    store.set(step(10));
    store.run(hold());
    assert_eq!(store.pause_reason().as_deref(), Some("predicted"));
    store.run(release());
    assert_eq!((store.lifecycle().held_by, store.pause_reason()), (None, None));

    store.run(hold());
    store.run(pause("freeze", step(10)));
    assert_eq!(store.try_run(release()), Err(Rejection::NotFound));
}

#[test]
fn release_does_not_accept_a_new_stable_value() {
    let mut store = Store::new(9);
    store.set(step(10));
    store.run(hold());
    store.set(set(STABLE, "\"hotfix\""));
    store.run(release());
    assert_eq!(store.pause_reason().as_deref(), Some("the entry is at version 2, not 1"));
}

#[test]
fn holds_need_their_format() {
    for operation in [hold(), release()] {
        assert_eq!(Command::new("ada", operation).format(), 9);
    }
}

#[test]
fn resume_keeps_id_on_new_stable_value() {
    let mut store = Store::new(5);
    store.set(step(10));
    store.set(set(STABLE, "\"medium\""));
    assert_eq!(store.pause_reason().as_deref(), Some("the entry is at version 2, not 1"));
    store.run(transition(Transition::Resume, TxnOp::Set(plan(CANDIDATE, 2, 10))));
    assert_eq!((store.lifecycle().id, store.pause_reason()), (1, None));

    store.run(abort(ROLLOUT));
    store.assert_rejects_write_back();
    store.assert_has_ended(Operation::Set(plan(CANDIDATE, 2, 10)));
}

#[test]
fn change_to_inherited_value_pauses() {
    let base = Address::parse("app", STABLE, "base").unwrap();
    let set_base = |json| Set { address: base.clone(), ..set(STABLE, json) };
    let mut store = Store::empty(5);
    store.set(set_base("1"));
    store.set(plan(CANDIDATE, 0, 10));
    assert_eq!(store.pause_reason(), None);
    store.set(set_base("2"));
    assert_eq!(store.pause_reason().as_deref(), Some("the stable value changed in base"));
    store.run(Operation::Delete(Delete { address: base.clone(), ..delete(STABLE) }));
    assert_eq!(store.pause_reason().as_deref(), Some("the entry was deleted"));

    let mut overridden = Store::new(5);
    overridden.set(step(10));
    overridden.set(set_base("2"));
    assert_eq!(overridden.pause_reason(), None);
}

#[test]
fn aborted_rollout_cannot_be_written_back() {
    for end in [abort(ROLLOUT), Operation::Delete(delete(ROLLOUT))] {
        let mut store = Store::new(5);
        store.set(step(10));
        store.run(end);
        store.assert_rejects_write_back();
        store.assert_has_ended(rollback(ROLLOUT, 1));

        store.compact();
        let history = query::history(&store.0, &address(ROLLOUT), None, 1);
        assert_eq!(history, Err(Rejection::NotFound.into()));
        store.assert_rejects_write_back();
        store.restored().assert_rejects_write_back();
    }
}

#[test]
fn overwritten_rollout_has_ended() {
    let mut store = Store::new(5);
    store.set(step(10));
    store.set(plan("\"medium\"", 1, 10));
    assert_eq!(store.lifecycle().id, 2);
    store.assert_has_ended(Operation::Set(step(10)));
    store.assert_has_ended(rollback(ROLLOUT, 1));

    let find = |id| {
        let found = rollouts::find(&store.0, &address(ROLLOUT), id).unwrap()?;
        Some((found.step.version, found.end.map(|end| end.version)))
    };
    assert_eq!(
        [find(None), find(Some(1)), find(Some(3))],
        [Some((2, None)), Some((1, Some(2))), None]
    );
}

#[test]
fn only_explicit_start_repeats_ended_rollout() {
    let create = Set { expected_version: Some(0), ..step(10) };
    let approval = Txn { step: Some(Step::Approve), ..txn([TxnOp::Set(create.clone())]) };
    for (start, pause_reason) in [
        (transition(Transition::Start, TxnOp::Set(create.clone())), None),
        (Operation::Txn(approval), None),
        (Operation::Set(create), Some("it repeats rollout 1, which has ended")),
    ] {
        let mut store = Store::new(5);
        store.set(step(10));
        store.run(abort(ROLLOUT));
        store.run(start);
        assert_eq!((store.lifecycle().id, store.pause_reason().as_deref()), (3, pause_reason));
    }
}

#[test]
fn imported_rollout_that_has_advanced_starts_paused() {
    for (percent, is_paused) in [(10, false), (50, true)] {
        let mut store = Store::new(5);
        store.run(Operation::Txn(txn([TxnOp::Set(step(percent))])));
        assert_eq!(store.pause_reason().is_some(), is_paused, "{percent}");
    }
}

#[test]
fn remembers_limited_number_of_ended_rollouts() {
    let mut store = Store::new(5);
    for candidate in 0..=limits::ENDED_ROLLOUTS_MAX {
        store.set(plan(&candidate.to_string(), 1, 10));
    }
    store.run(abort(ROLLOUT));
    store.assert_has_ended(Operation::Set(plan("1", 1, 10)));
    store.set(plan("0", 1, 10));
}

#[test]
fn rollout_that_ended_before_upgrade_cannot_be_written_back() {
    let mut store = Store::new(4);
    store.set(step(10));
    store.run(Operation::Delete(delete(ROLLOUT)));
    store.run(Operation::Upgrade(5));
    store.assert_rejects_write_back();
    store.assert_has_ended(rollback(ROLLOUT, 1));

    // The next rollout copies the history into the record that survives a purge.
    store.set(plan("\"medium\"", 1, 10));
    store.run(abort(ROLLOUT));
    store.compact();
    store.assert_rejects_write_back();
}

#[test]
fn rollout_that_started_before_upgrade_keeps_its_label() {
    let mut store = Store::new(4);
    store.set(step(10));
    store.set(step(50));
    store.run(Operation::Upgrade(5));
    assert_eq!((store.latest(ROLLOUT).rollout_id(), store.pause_reason()), (None, None));
    store.set(step(100));
    assert_eq!(store.latest(ROLLOUT).rollout_id(), Some(2));
    assert_eq!((store.lifecycle().started_revision, store.pause_reason()), (2, None));
}

/// Nodes on the previous release apply the same log, and treat a rollout like any other entry.
#[test]
fn stores_rollouts_as_ordinary_entries_before_upgrade() {
    const ORDINARY: &str = "regular/model";
    let records = |key: &str| {
        let step = |percent| Set { address: address(key), ..step(percent) };
        let mut store = Store::new(4);
        store.set(step(10));
        store.set(step(50));
        store.run(Operation::Delete(delete(key)));
        store.run(rollback(key, 2));
        let promotion = [TxnOp::Set(set(STABLE, CANDIDATE)), TxnOp::Delete(delete(key))];
        store.run(Operation::Txn(txn(promotion)));
        store.set(step(10));
        // Both keys have the same length, so their records differ only in the key itself.
        let text = |bytes: &[u8]| bytes.escape_ascii().to_string().replace(key, "KEY");
        let records = store.records();
        records.iter().map(|(key, value)| (text(key), text(value))).collect::<BTreeSet<_>>()
    };
    assert_eq!(records(ROLLOUT), records(ORDINARY));
}

#[test]
fn restore_pauses_until_resume() {
    for format in [4, 5] {
        let mut original = Store::new(format);
        original.set(step(10));
        let mut store = original.restored();
        store.run(Operation::Upgrade(5));
        store.set(step(50));
        assert_eq!(store.pause_reason().as_deref(), Some("the cluster was restored from a backup"));
        store.run(transition(Transition::Resume, TxnOp::Set(step(50))));
        assert_eq!(store.pause_reason(), None);
        assert!(store.restored().pause_reason().is_some());
    }
}

#[test]
fn rollout_started_after_restore_runs() {
    let mut store = Store::new(5).restored();
    store.set(step(10));
    assert_eq!(store.pause_reason(), None);
}

#[test]
fn abort_cannot_delete_ordinary_entries() {
    assert_eq!(abort(ROLLOUT).needs(), [Need::at(Action::Abort, &address(ROLLOUT))]);
    assert!(Command::new("ada", abort(STABLE)).validate().is_err());
    let mut store = Store::new(5);
    store.set(set(ROLLOUT, r#"{"owner":"ada"}"#));
    assert_eq!(store.try_run(abort(ROLLOUT)), Err(Rejection::NotFound));
}

#[test]
fn pause_and_resume_require_current_rollout() {
    let mut store = Store::new(5);
    store.set(step(10));
    assert_eq!(store.try_run(pause("latency", step(50))), Err(Rejection::NotFound));
    store.run(abort(ROLLOUT));
    let resume = transition(Transition::Resume, TxnOp::Set(step(10)));
    for operation in [pause("latency", step(10)), resume] {
        assert_eq!(store.try_run(operation), Err(Rejection::NotFound));
    }
}

#[test]
fn transitions_round_trip_in_format_5() {
    for operation in [
        transition(Transition::Start, TxnOp::Set(step(10))),
        pause(&"x".repeat(limits::PAUSE_REASON_BYTES_MAX), step(10)),
        transition(Transition::Resume, TxnOp::Set(step(10))),
        abort(ROLLOUT),
    ] {
        let command = Command::new("ada", operation);
        let bytes = command.encode();
        assert_eq!(bytes[0], 5);
        assert!(bytes.len() <= command.size());
        assert_eq!(Command::decode(bytes), Ok(command));
    }
    assert_eq!(Command::new("ada", Operation::Txn(txn([TxnOp::Set(step(10))]))).encode()[0], 1);
}

#[test]
fn transition_must_be_single_operation_on_rollout() {
    let (write, remove) = (TxnOp::Set(step(10)), TxnOp::Delete(delete(ROLLOUT)));
    let aborting = Txn { transition: Some(Transition::Abort), ..txn([remove.clone()]) };
    let (other, compare) =
        (TxnOp::Delete(delete(STABLE)), Compare { address: address(STABLE), version: 1 });
    let misplaced = Set { address: address(STABLE), ..step(10) };
    for (operation, field) in [
        (transition(Transition::Abort, write), "success"),
        (transition(Transition::Resume, remove.clone()), "success"),
        (transition(Transition::Start, TxnOp::Get(address(ROLLOUT))), "success"),
        (transition(Transition::Start, TxnOp::Set(set(ROLLOUT, "1"))), "success"),
        (transition(Transition::Start, TxnOp::Set(misplaced)), "success"),
        (
            Operation::Txn(Txn { success: vec![remove, other.clone()], ..aborting.clone() }),
            "success",
        ),
        (Operation::Txn(Txn { failure: vec![other], ..aborting.clone() }), "success"),
        (Operation::Txn(Txn { compare: vec![compare], ..aborting.clone() }), "success"),
        (Operation::Txn(Txn { step: Some(Step::Approve), ..aborting }), "success"),
        (pause("", step(10)), "reason"),
        (pause("two\nlines", step(10)), "reason"),
        (pause(&"x".repeat(limits::PAUSE_REASON_BYTES_MAX + 1), step(10)), "reason"),
    ] {
        let command = Command::new("ada", operation);
        assert_eq!(command.validate().unwrap_err().field, field, "{command:?}");
    }
}

#[test]
fn guard_and_details_last_as_long_as_the_rollout() {
    let with_details = |transition, operation, details| {
        let rollout_details = Some(Box::new(details));
        Operation::Txn(Txn { transition: Some(transition), rollout_details, ..txn([operation]) })
    };
    let start = Operation::Set(Set { rollout_guarded: true, ..step(10) });
    let pause_kind = PauseKind::Rejection.into();
    let paused = RolloutDetails { pause_kind, ..RolloutDetails::default() };
    let pause = with_details(Transition::Pause("no".into()), TxnOp::Set(step(10)), paused);
    let format = 9;
    for operation in [&start, &pause] {
        assert_eq!(Command::new("ada", operation.clone()).format(), format);
    }

    let mut store = Store::new(format);
    store.run(start);
    store.run(pause);
    assert_eq!(store.lifecycle().pause_kind(), PauseKind::Rejection);
    let ignoring =
        RolloutDetails { ignored_tokens: vec!["nb".into()], ..RolloutDetails::default() };
    store.run(with_details(Transition::Resume, TxnOp::Set(step(10)), ignoring));
    store.set(step(50));
    let lifecycle = store.lifecycle();
    assert!(store.latest(ROLLOUT).rollout_guarded() && lifecycle.ignores("nb", None));
    assert_eq!(lifecycle.pause_kind(), PauseKind::Unspecified);
    assert!(store.restored().lifecycle().is_guarded);

    let evidence = Some(Evidence { candidate_failures: 12, ..Evidence::default() });
    let failed = RolloutDetails { evidence, ..RolloutDetails::default() };
    store.run(with_details(Transition::Abort, TxnOp::Delete(delete(ROLLOUT)), failed));
    assert_eq!(store.lifecycle().evidence, evidence);

    store.run(transition(Transition::Start, TxnOp::Set(step(10))));
    let next = store.lifecycle();
    assert!(!next.is_guarded && next.ignored_tokens.is_empty() && next.evidence.is_none());
}

#[test]
fn copied_rollout_stores_the_kind_of_its_pause_from_format_9() {
    for (format, kind) in [(8, PauseKind::Unspecified), (9, PauseKind::Copied)] {
        let mut store = Store::new(format);
        store.run(Operation::Txn(txn([TxnOp::Set(step(50))])));
        assert!(store.pause_reason().is_some());
        assert_eq!(store.lifecycle().pause_kind(), kind, "format {format}");
    }
}
