//! Tests how policy updates reach requests and open watches.

mod former;

use futures::FutureExt as _;
use llm_config_domain::{
    BootstrapCluster, Command, Credential, MemoryStore, Operation, Overlay, Role, Scope, Token,
    apply,
};
use llm_config_replica::Op;

use super::*;

struct Node {
    store: MemoryStore,
    access: Access,
    /// The time of the last command.
    time_ms: u64,
}

impl Node {
    fn new() -> Self {
        let access = Access::new(true, None, Arc::default());
        let mut node = Self { store: MemoryStore::default(), access, time_ms: 0 };
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 3 };
        node.commit(Operation::Upgrade(llm_config_domain::BASE_FORMAT));
        node.commit(Operation::BootstrapCluster(cluster));
        node
    }

    /// Applies an operation without updating the policy.
    fn commit(&mut self, operation: Operation) -> Vec<Op> {
        self.time_ms += 1;
        let mut overlay = Overlay::new(&self.store);
        apply(&mut overlay, self.time_ms, &Command::new("root", operation))
            .unwrap()
            .0
            .result
            .unwrap();
        let writes = overlay.into_writes();
        self.store.apply_writes(writes.clone());
        let ops = writes.into_iter().map(|(key, value)| match value {
            Some(value) => Op::Put(key.into(), value),
            None => Op::Delete(key.into()),
        });
        ops.collect()
    }

    fn apply(&mut self, operation: Operation) {
        let ops = self.commit(operation);
        self.access.update(&self.store, Some(&ops));
    }

    fn caller(&self, token: &str) -> Option<Caller> {
        self.access.policy().by_bearer_token(token, 1)?.caller.clone().ok()
    }

    fn watch(&self, token: &str) -> WatchScope {
        let mut scope =
            WatchScope::new(self.access.clone(), self.caller(token).unwrap(), None, None);
        scope.check(1).unwrap();
        scope
    }
}

fn create_token(name: &str, role: &str) -> Operation {
    Operation::CreateToken(token_with_role(name, role))
}

fn token_with_role(name: &str, role: &str) -> Token {
    Token {
        id: name.into(),
        name: name.into(),
        prefix: String::new(),
        credential: Credential::Hash(fingerprint(name)),
        roles: vec![role.into()],
        scope: Scope::default(),
        created_at_ms: 0,
        created_by: String::new(),
        expires_at_ms: 0,
        owner: identity::Owner::Unowned,
        inherits: false,
    }
}

fn put_reader_role(name: &str) -> Operation {
    Operation::PutRole(Role { name: name.into(), ..Role::built_in()[2].clone() })
}

fn is_woken(watch: &mut WatchScope) -> bool {
    watch.changed().now_or_never().is_some()
}

#[tokio::test]
async fn missing_token_error_explains_how_to_authenticate() {
    let access = Access::new(true, None, Arc::default());
    let failure = access.identify(&Credentials::default(), 0).await.unwrap_err();
    let message = failure.error.to_string();
    assert!(message.starts_with("authentication required: "), "{message}");
    assert!(message.contains("`Authorization: Bearer TOKEN`"), "{message}");
    assert!(!failure.is_guess);
}

#[test]
fn policy_change_wakes_only_affected_watches() {
    let mut node = Node::new();
    let mut watches = ["a", "b", "c"].map(|name| {
        node.apply(put_reader_role(name));
        node.apply(create_token(name, name));
        node.watch(name)
    });
    node.apply(create_token("d", "a"));
    node.apply(put_reader_role("d"));
    node.apply(Operation::RevokeToken("d".into()));
    assert_eq!(watches.each_mut().map(is_woken), [false; 3]);

    node.apply(Operation::RevokeToken("a".into()));
    node.apply(Operation::DeleteRole("b".into()));
    assert_eq!(watches.each_mut().map(is_woken), [true, true, false]);
    assert_eq!(watches.map(|mut watch| watch.check(1).is_ok()), [false, false, true]);
}

#[test]
fn watch_detects_revocation_before_it_subscribed() {
    let mut node = Node::new();
    node.apply(create_token("a", "viewer"));
    let caller = node.caller("a").unwrap();
    node.apply(Operation::RevokeToken("a".into()));
    assert!(WatchScope::new(node.access, caller, None, None).check(1).is_err());
}

#[test]
fn snapshot_closes_watches_of_revoked_tokens() {
    let mut node = Node::new();
    node.apply(create_token("a", "viewer"));
    let mut watch = node.watch("a");
    node.commit(Operation::RevokeToken("a".into()));
    node.access.reload(&node.store);
    assert!(is_woken(&mut watch) && watch.check(1).is_err());
    assert!(node.access.policy().was_revoked("a"));
}

#[test]
fn startup_load_does_not_undo_replayed_batch() {
    let mut node = Node::new();
    node.commit(create_token("a", "viewer"));
    node.commit(create_token("b", "viewer"));
    let older_view = node.store.clone();
    node.apply(Operation::RevokeToken("a".into()));
    node.access.reload(&older_view);
    assert!(node.caller("a").is_none() && node.caller("b").is_some());
}

#[test]
fn operator_token_is_not_generated_whatever_its_form() {
    let mut node = Node::new();
    let generated = new_token().unwrap();
    let chosen = new_token().unwrap();
    for (id, hash) in [(generated.id.as_str(), generated.hash), ("bootstrap", chosen.hash)] {
        let credential = Credential::Hash(hash);
        let token = Token { credential, expires_at_ms: 50, ..token_with_role(id, "admin") };
        node.apply(Operation::CreateToken(token));
    }
    assert!(node.caller(&chosen.text).is_some());
    let forged = format!("{}_forged", generated.prefix);
    let texts = [&generated.text, &chosen.text, &forged];
    let passes = |node: &Node, now_ms: u64| {
        texts.map(|text| node.access.generated_token_caller(text, now_ms).is_some())
    };
    assert_eq!(passes(&node, 49), [true, false, false]);
    assert_eq!(passes(&node, 50), [false; 3]);

    node.apply(Operation::RevokeToken(generated.id.clone()));
    node.apply(Operation::RevokeToken("bootstrap".into()));
    assert_eq!(passes(&node, 49), [false; 3]);
    let recognized = texts.map(|text| node.access.policy().is_generated_token(text, 49));
    assert_eq!(recognized, [true, false, false]);
}
