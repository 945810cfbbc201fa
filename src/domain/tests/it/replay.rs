//! Pins the old rules of `apply` that no other test reaches. Each test runs the same commands in the
//! last format without a rule, and in the first format with it.

use llm_config_domain::identity::suspension::{SUSPEND_AFTER_MS_DEFAULT, Suspension};
use llm_config_domain::{
    Address, Approvals, AuditKind, AuditQuery, Authorization, Command, Compact, DataKey, Delete,
    Environment, MemoryStore, Operation, Origin, PolicyScope, Rejection, Sealed, Set, SetPolicy,
    Token, Value, audit, limits, policy, query,
};

use crate::identity::{scope, submit, token};
use crate::restore::restored;
use crate::security::{bootstrapped_store, run, set};

const NOW_MS: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

fn store(format: u8) -> MemoryStore {
    let mut store = bootstrapped_store();
    // Format 2 was never activated.
    if format > 2 {
        submit(&mut store, Operation::Upgrade(format));
    }
    store
}

fn address() -> Address {
    Address::parse("team/app", "k", "production").unwrap()
}

fn authorized(operation: Operation, authority: Authorization) -> Command {
    Command::new("ada", operation)
        .from_origin(Origin { authority: Some(authority), ..Origin::default() })
}

fn data_key(owner: &str, version: u32) -> Operation {
    Operation::AddDataKey(DataKey {
        owner: owner.into(),
        version,
        master_id: "master".into(),
        wrapped: "wrapped".into(),
        ..DataKey::default()
    })
}

#[test]
fn log_time_recovers_from_a_clock_jump_from_format_3() {
    for (format, expected_ms) in [(2, NOW_MS + YEAR_MS), (3, NOW_MS)] {
        let mut store = store(format);
        for time_ms in [NOW_MS + YEAR_MS, NOW_MS] {
            run(&mut store, time_ms, &Command::new("ada", set("k", "1"))).unwrap();
        }
        assert_eq!(query::meta(&store).unwrap().last_time_ms, expected_ms, "format {format}");
    }
}

#[test]
fn credentials_expire_by_the_time_of_the_command_from_format_3() {
    for (format, is_accepted) in [(2, false), (3, true)] {
        let mut store = store(format);
        run(&mut store, NOW_MS + 2, &Command::new("ada", set("k", "1"))).unwrap();
        let authority = Authorization {
            roles: vec!["admin".into()],
            expires_at_ms: NOW_MS + 1,
            ..Authorization::default()
        };
        let result = run(&mut store, NOW_MS, &authorized(set("k", "2"), authority));
        assert_eq!(result.is_ok(), is_accepted, "format {format}: {result:?}");
    }
}

#[test]
fn retried_delete_rebuilds_its_tombstone_from_format_3() {
    for (format, is_replayed) in [(2, false), (3, true)] {
        let mut store = store(format);
        submit(&mut store, set("k", "1"));
        let delete = Delete { address: address(), expected_version: None, comment: String::new() };
        let delete = Command::new("ada", Operation::Delete(delete)).with_request_id("once");
        run(&mut store, 1, &delete).unwrap();
        // Push the tombstone out of both the history and the change log.
        for value in ["2", "3", "4", "5"] {
            submit(&mut store, set("k", value));
        }
        submit(&mut store, Operation::Compact(Compact { revision: 6 }));
        let result = run(&mut store, 1, &delete);
        assert_eq!(result.is_ok(), is_replayed, "format {format}: {result:?}");
    }
}

#[test]
fn full_token_table_evicts_expired_tokens_before_format_6() {
    let mut store = store(5);
    submit(&mut store, Operation::CreateToken(Token { expires_at_ms: 5, ..token("expired") }));
    for id in 1..10_000 {
        submit(&mut store, Operation::CreateToken(token(&id.to_string())));
    }
    run(&mut store, 9, &Command::new("root", Operation::CreateToken(token("new")))).unwrap();
    assert_eq!(policy::token(&store, "expired").unwrap(), None);
}

#[test]
fn full_key_ring_can_be_rotated_from_format_6() {
    let mut store = store(5);
    for number in 0..limits::DATA_KEYS_MAX {
        submit(&mut store, data_key(&format!("n{number}"), 1));
    }
    let rotation = Command::new("root", data_key("n0", 2));
    assert!(matches!(run(&mut store, 1, &rotation), Err(Rejection::TooLarge { .. })));
    submit(&mut store, Operation::Upgrade(6));
    run(&mut store, 1, &rotation).unwrap();
}

#[test]
fn rotating_an_inherited_secret_needs_the_protected_environment_from_format_7() {
    let secret = |version| {
        let sealed = Sealed { key_version: 1, version, bytes: vec![0; 64].into() };
        let address = address().in_environment(Environment::Base);
        Operation::Set(Set::new(address, Value::Sealed(sealed)))
    };
    for (format, is_accepted) in [(6, true), (7, false)] {
        let mut store = store(format);
        submit(&mut store, data_key("team/app", 1));
        submit(&mut store, secret(1));
        let only_base = Token { scope: scope("team", Environment::Base), ..token("base") };
        submit(&mut store, Operation::CreateToken(only_base));
        let protection = SetPolicy {
            scope: PolicyScope::parse("team", Environment::Production).unwrap(),
            required: Some(Approvals { people: 1, checks: Vec::new() }),
            comment: String::new(),
        };
        submit(&mut store, Operation::SetPolicy(protection));

        let authority = Authorization { token_id: Some("base".into()), ..Authorization::default() };
        let result = run(&mut store, 1, &authorized(secret(2), authority));
        assert_eq!(result.is_ok(), is_accepted, "format {format}: {result:?}");
    }
}

#[test]
fn upgrade_needs_a_permission_and_is_audited_from_format_7() {
    for (format, is_finalization) in [(6, false), (7, true)] {
        assert_eq!(Operation::Upgrade(format).needs().len(), usize::from(is_finalization));
        let mut store = store(5);
        let upgrade =
            Command::new("ada", Operation::Upgrade(format)).from_origin(Origin::default());
        run(&mut store, 1, &upgrade).unwrap();
        let query = AuditQuery {
            kind: Some(AuditKind::ClusterFinalize),
            limit: 10,
            ..AuditQuery::default()
        };
        let records = audit::records(&store, &query).unwrap().page.items;
        assert_eq!(records.len(), usize::from(is_finalization), "format {format}");
    }
}

#[test]
fn only_a_store_without_a_format_gets_token_suspension() {
    for (format, after_ms) in [(2, SUSPEND_AFTER_MS_DEFAULT), (6, 0)] {
        let mut store = store(format);
        submit(&mut store, Operation::Upgrade(9));
        assert_eq!(Suspension::read(&store).unwrap().after_ms, after_ms, "format {format}");
    }
}

#[test]
fn restore_raises_versions_from_format_7_and_remembers_its_gap_from_format_9() {
    for (format, raises_versions, has_gap) in
        [(6, false, false), (7, true, false), (8, true, false), (9, true, true)]
    {
        let mut store = restored(&store(format));
        run(&mut store, NOW_MS, &Command::new("ada", set("k", "1"))).unwrap();
        let version = query::get(&store, &address()).unwrap().unwrap().version;
        assert_eq!(version > 1, raises_versions, "format {format}");
        assert_eq!(query::meta(&store).unwrap().has_jumped_over(1), has_gap, "format {format}");
    }
}
