//! A fake cluster of gRPC nodes, and the commands that change and inspect it. Unlike the scripted
//! [`Fake`](crate::fake::Fake), its nodes serve a common store.

mod faults;
mod listener;
mod node;
mod secrets;
mod store;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use llm_config_client::v1::{self, Entry, ListResponse};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use self::faults::Fault;
use self::listener::Listener;
pub(super) use self::listener::any_port;
use self::node::Node;
use self::store::Store;
pub(super) use self::store::{Scope, address};
use super::expected::unquoted;
use super::responses::counts;
use super::syntax::Arguments;

#[derive(Clone)]
pub(super) struct Cluster(Arc<Mutex<State>>);

#[derive(Default)]
pub(super) struct State {
    pub store: Store,
    /// The temporary directory of the case.
    directory: PathBuf,
    settings: Settings,
    listeners: Vec<Listener>,
    members: Vec<usize>,
    faults: Vec<Fault>,
    requests: Vec<Value>,
    /// The result of each write, by idempotency key.
    results: HashMap<String, Vec<Entry>>,
    /// The `outcomes` items of the reports that were accepted.
    outcomes: Vec<v1::RolloutOutcomes>,
    changed: watch::Sender<()>,
}

/// The options of the `nodes` command.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    id: String,
    leader: Option<usize>,
    oldest_revision: u64,
    bookmark_seconds: f64,
    report_seconds: u64,
    /// The scopes, as `NAMESPACE[:ENV]`, in which clients are not allowed to reveal secrets.
    unrevealable: Vec<String>,
    // Turn these off to serve rollouts without an ID, or responses without overridden entries.
    has_rollout_ids: bool,
    lists_overridden: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            id: "cluster-1".to_owned(),
            leader: Some(1),
            oldest_revision: 0,
            bookmark_seconds: 0.1,
            report_seconds: 30,
            unrevealable: Vec::new(),
            has_rollout_ids: true,
            lists_overridden: true,
        }
    }
}

impl Cluster {
    pub(super) fn start(directory: PathBuf) -> Self {
        let cluster = Self(Arc::new(Mutex::new(State { directory, ..State::default() })));
        cluster.set_members(&mut cluster.state(), vec![1, 2, 3]);
        cluster
    }

    /// Returns a cluster that only stores writes, and needs no runtime.
    pub(super) fn without_nodes() -> Self {
        Self(Arc::default())
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn set_members(&self, state: &mut State, members: Vec<usize>) {
        for id in state.listeners.len() + 1..=*members.iter().max().unwrap() {
            state.listeners.push(Listener::new(Node { id, cluster: self.clone() }.router()));
        }
        state.members = members;
    }

    /// Runs a command that doesn't use the SDK. A fault can run these commands too.
    pub(super) fn execute(&self, command: &str, args: &mut Arguments) -> Value {
        let state = &mut *self.state();
        match command {
            "put" => {
                let scope = args.text();
                args.rest().iter().for_each(|values| state.put(&scope, values));
            }
            "undo" => {
                let entries = entries(&args.text(), &args.take()).into_iter();
                state.commit(
                    entries.map(|entry| Entry { allows_fallback: false, ..entry }).collect(),
                );
            }
            "erase" => {
                let scope = args.text();
                let (namespace, env) = split_scope(&scope);
                state.store.erase([namespace, env, &args.text()]);
                state.changed.send_replace(());
            }
            "outcomes" => {
                let key: Option<String> = args.take();
                let is_selected =
                    |item: &&v1::RolloutOutcomes| key.as_ref().is_none_or(|key| item.key == *key);
                return counts(&Vec::from_iter(state.outcomes.iter().filter(is_selected)));
            }
            "put_secrets" => {
                let scope = args.text();
                for values in args.rest() {
                    let entries = entries(&scope, &values).into_iter();
                    state.commit(entries.map(|entry| Entry { secret: true, ..entry }).collect());
                }
            }
            "change" => drop(state.commit(args.rest().iter().map(operation).collect())),
            "burst" => {
                for value in args.take::<u64>()..=args.take() {
                    state.put("n", &json!({"k": value}));
                    state.put("n:staging", &json!({"k": value}));
                }
            }
            "compact" => state.settings.oldest_revision = state.store.revision + 1,
            "restore" => state.restore(args.take(), args.take::<Option<_>>().unwrap_or(0)),
            "nodes" => return state.configure(&mut args.named),
            // The SDK's report delays are private, but a node can shorten the interval.
            "report_quickly" => state.settings.report_seconds = 1,
            "members" => self.set_members(state, args.rest()),
            "stop" if args.is_empty() => state.listeners.iter_mut().for_each(Listener::stop),
            "stop" => args.rest::<usize>().iter().for_each(|id| state.listeners[id - 1].stop()),
            "start" => state.listeners.iter_mut().for_each(Listener::start),
            "disconnect" => state.listeners.iter().for_each(Listener::disconnect),
            "requests" | "reads" | "writes" | "reports" => {
                let path = args.take::<Option<String>>().unwrap_or_default();
                return json!(state.received(command, &path));
            }
            "report" => {
                let mut reports = state.received("reports", "").into_iter().rev();
                return json!(reports.find_map(|report| report.get("json")));
            }
            "is_discovered" => {
                let id: usize = args.take();
                return state.requests.iter().any(|request| request["node"] == id).into();
            }
            "forget_requests" => state.requests.retain(is_report),
            "write_file" => std::fs::write(state.directory.join(args.text()), args.text()).unwrap(),
            "heal" => state.faults.clear(),
            _ => match Fault::parse(command, args) {
                Some(fault) => state.faults.push(fault),
                None => panic!("unknown command: {command}"),
            },
        }
        Value::Null
    }
}

impl State {
    pub(super) fn endpoint(&self, id: usize) -> String {
        self.listeners[id - 1].address.to_string()
    }

    pub(super) fn put(&mut self, scope: &str, values: &Value) {
        self.commit(entries(scope, values));
    }

    fn commit(&mut self, mut entries: Vec<Entry>) -> Vec<Entry> {
        for entry in &mut entries {
            entry.allows_fallback &= !entry.secret;
        }
        self.changed.send_replace(());
        self.store.commit(entries, self.settings.has_rollout_ids)
    }

    /// Restores a revision with a new cluster ID, and then applies unrelated writes.
    fn restore(&mut self, revision: u64, writes: usize) {
        self.listeners.iter().for_each(Listener::disconnect);
        self.settings.id += "-restored";
        self.store.revision = revision;
        self.store.log.retain(|entry| entry.revision <= revision);
        (0..writes).for_each(|value| self.put("elsewhere", &json!({"k": value})));
    }

    fn configure(&mut self, options: &mut Map<String, Value>) -> Value {
        let mut settings = json!(self.settings);
        settings.as_object_mut().unwrap().append(options);
        self.settings = serde_json::from_value(settings).unwrap();
        let log: Vec<_> = self.store.log.iter().map(address).collect();
        json!({"revision": self.store.revision, "log": log})
    }

    /// Records a request. A departure uses a new connection, so it can overtake a report that has no
    /// number yet. Like a real node, the fake puts that report before the departure.
    fn record(&mut self, request: Value) {
        let is_departure = |other: &Value| {
            let is_numbered = other["sequence"].as_u64() > Some(0);
            other["path"] == request["path"] && (is_numbered || other["method"] == "DELETE")
        };
        let mut position = self.requests.len();
        if request["sequence"] == 0 {
            position = self.requests.iter().position(is_departure).unwrap_or(position);
        }
        self.requests.insert(position, request);
    }

    fn received(&self, kind: &str, path: &str) -> Vec<&Value> {
        let is_selected = |request: &&Value| match kind {
            "reports" => is_report(request),
            "reads" => request["method"] == "GET",
            "writes" => request["method"] != "GET" && !is_report(request),
            _ => !is_report(request),
        };
        // The SDK discovers members in the background, at a time that a case can't predict.
        let requests = self
            .requests
            .iter()
            .filter(|request| request["path"] != "/api/v1/cluster")
            .filter(is_selected);
        requests.filter(|request| unquoted(&request["path"]).contains(path)).collect()
    }
}

fn is_report(request: &Value) -> bool {
    unquoted(&request["path"]).contains("/clients/")
}

/// Splits `NAMESPACE[:ENV]`.
fn split_scope(scope: &str) -> (&str, &str) {
    scope.split_once(':').unwrap_or((scope, "base"))
}

/// Converts the arguments of `put`.
fn entries(scope: &str, values: &Value) -> Vec<Entry> {
    let (namespace, env) = split_scope(scope);
    let entry = |(key, value): (_, &Value)| {
        let mut fields = json!({"namespace": namespace, "env": env, "key": key});
        if !value.is_null() {
            fields["value"] = value.clone();
        }
        operation(&fields)
    };
    values.as_object().unwrap().iter().map(entry).collect()
}

/// Converts an argument of `change`. An operation without a value is a deletion.
fn operation(operation: &Value) -> Entry {
    let deleted = operation.get("value").is_none();
    Entry {
        namespace: unquoted(&operation["namespace"]),
        environment: operation["env"].as_str().unwrap_or("base").to_owned(),
        key: unquoted(&operation["key"]),
        value: if deleted { String::new() } else { operation["value"].to_string() }.into(),
        secret: operation["secret"] == true,
        rollout_users: serde_json::from_value(operation["rollout_users"].clone())
            .unwrap_or_default(),
        rollout_guarded: operation["rollout_guarded"] == true,
        allows_fallback: !deleted,
        deleted,
        ..Default::default()
    }
}

/// Converts an entry in the body of `reply`.
fn scripted_entry(body: &Value) -> Entry {
    Entry {
        version: body["version"].as_u64().unwrap(),
        revision: body["revision"].as_u64().unwrap(),
        deleted: body["deleted"] == true,
        value: body["value"].to_string().into(),
        ..operation(body)
    }
}

fn scripted_page(body: &Value) -> ListResponse {
    ListResponse {
        items: body["items"].as_array().unwrap().iter().map(scripted_entry).collect(),
        next_cursor: body["next_cursor"].as_str().unwrap_or_default().to_owned(),
        revision: body["revision"].as_u64().unwrap_or(0),
    }
}
