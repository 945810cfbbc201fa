//! The commands that use a client directly: calls, transactions and watches.

use std::path::PathBuf;

use llm_config_client::{Client, Error, Operation, Options, Transaction, Watch, v1};
use serde_json::{Map, Value, json};

use super::cluster::Cluster;
use super::syntax::Arguments;

pub(super) struct Session {
    pub client: Client,
    endpoints: Vec<String>,
    options: Options,
    operations: Vec<Operation>,
    watch: Option<Watch>,
    shows_bookmarks: bool,
}

impl Session {
    pub(super) fn connect(cluster: &Cluster, args: &mut Arguments) -> Self {
        let nodes = 1..=args.option("nodes").unwrap_or(3);
        let endpoints: Vec<_> = nodes.map(|id| cluster.state().endpoint(id)).collect();
        let mut options = Options::default();
        for (name, field) in
            [("timeout", &mut options.timeout), ("attempt_timeout", &mut options.attempt_timeout)]
        {
            *field = args.seconds(name).unwrap_or(*field);
        }
        options.session = args.option("session").unwrap_or(options.session);
        options.follow_leader = args.option("follow_leader").unwrap_or(options.follow_leader);
        if let Some(token) = args.option::<String>("token") {
            options = options.token(token);
        }
        if let Some(path) = args.option::<PathBuf>("token_file") {
            options = options.token_file(path);
        }
        let client = Client::with_options(&endpoints, options.clone()).unwrap();
        Self {
            client,
            endpoints,
            options,
            operations: Vec::new(),
            watch: None,
            shows_bookmarks: false,
        }
    }

    pub(super) async fn call(&self, method: &str, args: &mut Arguments) -> Result<Value, Error> {
        // The Rust SDK sets the timeout for a client instead of for a call.
        let client = match args.seconds("timeout") {
            Some(timeout) => {
                Client::with_options(&self.endpoints, self.options.clone().timeout(timeout))?
            }
            None => self.client.clone(),
        };
        let environment = args.option("env").unwrap_or_default();
        Ok(match method {
            "" => json!({"revision": client.revision()}),
            "get" => {
                let (namespace, key, read) = (args.text(), args.text(), read_options(args));
                let request =
                    v1::GetRequest { namespace, key, environment, read, ..Default::default() };
                entry(&client.get(request).await?)
            }
            "set" => {
                let (namespace, key) = (args.text(), args.text());
                let value = args.take::<Value>().to_string().into();
                let request =
                    v1::SetRequest { namespace, key, environment, value, ..Default::default() };
                entry(&client.set(request).await?.entry.unwrap())
            }
            "delete" => {
                let (namespace, key) = (args.text(), args.text());
                let request =
                    v1::DeleteRequest { namespace, key, environment, ..Default::default() };
                json!({"revision": client.delete(request).await?.revision})
            }
            "resolve" => {
                let (namespace, read) = (args.text(), read_options(args));
                let request = v1::ResolveRequest { namespace, environment, read, reveal: false };
                resolved(&client.resolve(request).await?)
            }
            "commit" => {
                let operations = self.operations.iter().cloned();
                let outcome = operations.fold(client.transaction(), Transaction::then).await?;
                json!({"succeeded": outcome.succeeded})
            }
            _ => panic!("unknown command: client.{method}"),
        })
    }

    pub(super) fn add_operation(&mut self, method: &str, args: &mut Arguments) {
        let key = self.client.namespace(args.text()).key(args.text());
        self.operations.push(match method {
            "success.set" => key.set(&args.take::<Value>()),
            "success.delete" => key.delete(),
            _ => panic!("unknown command: txn.{method}"),
        });
    }

    pub(super) fn watch(&mut self, args: &mut Arguments) {
        let watch = self.client.namespace(args.text()).watch().all_environments();
        self.watch = Some(watch.from_revision(args.option("from_revision").unwrap_or(0)).start());
        self.shows_bookmarks = args.flag("bookmarks");
    }

    /// Reads whole revisions until there are `count` events or the watch has ended.
    pub(super) async fn next_events(&mut self, count: usize) -> Result<Value, Error> {
        let mut lines = Vec::new();
        while lines.len() < count
            && let Some(response) = self.watch.as_mut().unwrap().next().await
        {
            let v1::WatchResponse { revision, events, .. } = response?;
            if events.is_empty() && self.shows_bookmarks {
                lines.push(format!("bookmark {revision}"));
            }
            for event in events {
                let kind = format!("{:?}", event.kind()).to_lowercase();
                lines.push(format!("{kind} {revision} {}", event.entry.unwrap().key));
            }
        }
        Ok(lines.into())
    }
}

fn read_options(args: &mut Arguments) -> Option<v1::ReadOptions> {
    let mut options =
        v1::ReadOptions { min_revision: args.option("min_revision"), ..Default::default() };
    if let Some(name) = args.option::<String>("consistency") {
        let name = format!("CONSISTENCY_{}", name.to_uppercase());
        options.set_consistency(v1::Consistency::from_str_name(&name).unwrap());
    }
    (options != v1::ReadOptions::default()).then_some(options)
}

fn entry(entry: &v1::Entry) -> Value {
    json!({
        "env": entry.environment,
        "value": serde_json::from_slice::<Value>(&entry.value).unwrap(),
        "version": entry.version,
        "revision": entry.revision,
        "rollout_id": (entry.rollout_id > 0).then_some(entry.rollout_id),
    })
}

pub(super) fn resolved(response: &v1::ResolveResponse) -> Value {
    let by_key = |field: fn(&v1::ResolvedValue) -> Option<Value>| -> Map<_, _> {
        response.values.iter().filter_map(|item| Some((item.key.clone(), field(item)?))).collect()
    };
    json!({
        "namespace": response.namespace,
        "environment": response.environment,
        "revision": response.revision,
        "values": by_key(|item| Some(serde_json::from_slice(&item.value).unwrap())),
        "versions": by_key(|item| Some(json!(item.version))),
        "sources": by_key(|item| Some(json!(item.source))),
        "namespaces": by_key(|item| (!item.namespace.is_empty()).then(|| json!(item.namespace))),
        "rollout_ids": by_key(|item| (item.rollout_id > 0).then(|| json!(item.rollout_id))),
    })
}

/// Describes an error with the class and the fields that the other SDKs use.
pub(super) fn exception(error: &Error) -> Value {
    let mut fields = match error {
        Error::Rejected(rejection) => {
            let has_class = rejection.code != "UNIMPLEMENTED";
            let words = rejection
                .code
                .split('_')
                .map(|word| word[..1].to_owned() + &word[1..].to_lowercase());
            json!({
                "class": if has_class { words.collect() } else { "Rejected".to_owned() },
                "code": rejection.code,
                "current_version": rejection.current_version(),
                "oldest_revision": rejection.oldest_revision(),
                "action": rejection.details.get("action"),
                "field": rejection.details.get("field"),
            })
        }
        Error::OutcomeUnknown { idempotency_key, .. } => {
            json!({"class": "OutcomeUnknown", "idempotency_key": idempotency_key})
        }
        Error::NotSent { .. } => json!({"class": "NotSent"}),
        Error::Deserialize { .. } => json!({"class": "ParseError"}),
        Error::InvalidArgument { .. } => json!({"class": "InvalidOption"}),
        Error::CacheFile { .. } => json!({"class": "CacheError"}),
        other => panic!("unexpected error: {other}"),
    };
    fields["message"] = error.to_string().into();
    fields
}
