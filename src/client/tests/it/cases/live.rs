//! The commands that start and read a live config, whether plain or multi-tenant.

use std::any::Any;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use llm_config_client::{
    Config, Error, LivePrompt, LiveStatus, Namespace, Problem, Snapshot, Source, Tenants, Tracked,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::task::JoinHandle;

use super::responses::exception;
use super::syntax::Arguments;

/// The type that a `parse` option stands for. It serializes to the values that it was parsed from.
trait Parsed: DeserializeOwned + Serialize + Send + Sync + 'static {}
impl<T: DeserializeOwned + Serialize + Send + Sync + 'static> Parsed for T {}

#[derive(Serialize, Deserialize)]
struct Settings {
    model: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    temperature: Option<f64>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(try_from = "Value")]
struct Exclusive(Value);

impl TryFrom<Value> for Exclusive {
    type Error = &'static str;

    fn try_from(values: Value) -> Result<Self, Self::Error> {
        if values["a"] == 2 && values["b"] == 2 {
            Err("a and b conflict")
        } else {
            Ok(Self(values))
        }
    }
}

/// The type for the `prompt_field` option, with the keys that cases use.
#[derive(Serialize, Deserialize)]
struct Typed {
    #[serde(alias = "prompt/p", skip_serializing)]
    p: LivePrompt,
}

fn prompt_field(value: &dyn Any) -> Arc<LivePrompt> {
    Arc::new(value.downcast_ref::<Typed>().expect("`prompt_field` should be set").p.clone())
}

/// The arguments of `track`, after the tenant.
struct Work {
    keys: Vec<String>,
    user: Option<String>,
    fails: bool,
    reads: bool,
}

impl Work {
    fn new(args: &mut Arguments) -> Self {
        let keys = match args.take() {
            Value::String(key) => vec![key],
            list => serde_json::from_value(list).unwrap(),
        };
        let reads = args.option("reads").unwrap_or(true);
        Self { keys, user: args.take(), fails: args.flag("fails"), reads }
    }

    fn keys(&self) -> Vec<&str> {
        self.keys.iter().map(String::as_str).collect()
    }

    fn run<T>(&self, snapshot: &Tracked<T>) -> Result<Value, Value> {
        if self.reads {
            black_box(&snapshot.value);
        }
        let fields = json!({"variant": snapshot.variant(&self.keys[0])});
        if self.fails { Err(fields) } else { Ok(fields) }
    }

    fn check(&self, result: Result<Value, Value>) -> Value {
        assert_eq!(result.is_err(), self.fails);
        result.unwrap_or_else(|fields| fields)
    }
}

/// A value that never deserializes.
#[derive(Serialize, Deserialize)]
enum Never {}

pub(super) enum Origin {
    Values(Value),
    TenantValues(Value),
    Plain(Namespace),
    Tenants(Namespace),
}

/// The arguments that the other SDKs pass to `on_change` and `on_error`.
#[derive(Default)]
pub(super) struct Callbacks {
    pub changes: Vec<Value>,
    pub errors: Vec<Value>,
}

/// A live config whose type is erased.
#[tonic::async_trait]
pub(super) trait Live: Send + Sync {
    fn status(&self) -> LiveStatus;
    /// Returns the result of the `live` command.
    fn view(&self) -> Value;
    fn prompt(&self, args: &mut Arguments) -> Result<Arc<LivePrompt>, Error>;
    fn typed_prompt(&self, args: &mut Arguments) -> Result<Arc<LivePrompt>, Error>;
    async fn call(&self, method: &str, args: &mut Arguments) -> Result<Value, Error>;
    /// Spawns a task that translates each notification of `changed` into callbacks.
    fn observe(&self, callbacks: Arc<Mutex<Callbacks>>) -> JoinHandle<()>;
}

pub(super) async fn start(origin: Origin, args: &mut Arguments) -> Result<Box<dyn Live>, Error> {
    if args.option::<String>("prompt_field").is_some() {
        return start_as::<Typed>(origin, args).await;
    }
    match args.option::<String>("parse").as_deref() {
        None => start_as::<Value>(origin, args).await,
        Some("settings" | "tuned") => start_as::<Settings>(origin, args).await,
        Some("exclusive") => start_as::<Exclusive>(origin, args).await,
        Some("empty") => start_as::<BTreeMap<String, Never>>(origin, args).await,
        Some(other) => panic!("unknown parser: {other}"),
    }
}

async fn start_as<T: Parsed>(origin: Origin, args: &mut Arguments) -> Result<Box<dyn Live>, Error> {
    let mut live = match &origin {
        Origin::Values(values) => return Ok(Box::new(Config::<T>::of(values)?)),
        Origin::TenantValues(values) => return Ok(Box::new(Tenants::<T>::of("t/*,n", values)?)),
        Origin::Plain(namespace) | Origin::Tenants(namespace) => namespace.live::<T>(),
    };
    if args.flag("reveal") {
        live = live.reveal();
    }
    if let Some(keys) = args.option::<Vec<String>>("secrets") {
        live = live.secrets(keys);
    }
    if let Some(report) = args.option("report") {
        live = live.report(report);
    }
    if let Some(name) = args.option::<String>("name") {
        live = live.name(name);
    }
    if let Some(timeout) = args.seconds("start_timeout") {
        live = live.start_timeout(timeout);
    }
    if let Some(path) = args.option::<PathBuf>("cache_file") {
        live = live.cache_file(path);
    }
    if let Some(key) = args.option::<String>("cache_key") {
        live = live.cache_key(key.as_bytes().try_into().unwrap());
    }
    if let Some(values) = args.option::<Value>("fallback") {
        live = match origin {
            Origin::Tenants(_) => live.tenant_fallback(&values),
            _ => live.fallback(&values),
        };
    }
    if let Some(values) = args.option::<Value>("shared_fallback") {
        live = live.fallback(&values);
    }
    Ok(match origin {
        Origin::Tenants(_) => Box::new(live.tenants().await?),
        _ => Box::new(live.await?),
    })
}

#[tonic::async_trait]
impl<T: Parsed> Live for Config<T> {
    fn status(&self) -> LiveStatus {
        self.status()
    }

    fn view(&self) -> Value {
        let mut view = status(&self.status());
        view["value"] = json!(*self.get());
        view["values"] = json!(*self.get());
        view["snapshot"] = snapshot(&self.snapshot());
        view
    }

    fn prompt(&self, args: &mut Arguments) -> Result<Arc<LivePrompt>, Error> {
        self.prompt(&args.text(), args.take::<Option<String>>().as_deref())
    }

    fn typed_prompt(&self, args: &mut Arguments) -> Result<Arc<LivePrompt>, Error> {
        let _key = args.text();
        Ok(prompt_field(&*user(args).map_or(self.get(), |user| self.get_for(&user))))
    }

    async fn call(&self, method: &str, args: &mut Arguments) -> Result<Value, Error> {
        let snapshot_for =
            |user: Option<String>| user.map_or(self.snapshot(), |user| self.snapshot_for(&user));
        Ok(match method {
            "values" | "value_for" | "values_for" => {
                json!(*user(args).map_or(self.get(), |user| self.get_for(&user)))
            }
            "snapshot_for" => snapshot(&snapshot_for(args.take())),
            "snapshot.variant" => json!(self.snapshot().variant(&args.text())),
            "variant" => json!(snapshot_for(args.take()).variant(&args.text())),
            "replace_values" => json!(self.replace_values(&args.take::<Value>())?),
            "refresh" => self.refresh(args.seconds("max_age").unwrap(), timeout(args)).await.into(),
            "track" => {
                let work = Work::new(args);
                let run = |snapshot| work.run(&snapshot);
                work.check(self.track(&work.keys(), work.user.as_deref(), run))
            }
            _ => panic!("unknown command: live.{method}"),
        })
    }

    fn observe(&self, callbacks: Arc<Mutex<Callbacks>>) -> JoinHandle<()> {
        let (mut config, mut before) = (self.clone(), Value::Null);
        let mut record = move |config: &Self| {
            let mut now = config.view();
            now["user_values"] = json!(*config.get_for("u"));
            let mut callbacks = callbacks.lock().unwrap();
            let has_changed = |field: &str| now[field] != before[field];
            if has_changed("last_error") && !now["last_error"].is_null() {
                callbacks.errors.push(now["last_error"].clone());
            }
            // A notification that no error explains counts as a change, even if it is spurious.
            if ["values", "user_values", "source"].into_iter().any(has_changed)
                || !has_changed("last_error")
            {
                callbacks.changes.push(now.clone());
            }
            before = now;
        };
        record(&config);
        tokio::spawn(async move {
            while config.changed().await.is_ok() {
                record(&config);
            }
        })
    }
}

#[tonic::async_trait]
impl<T: Parsed> Live for Tenants<T> {
    fn status(&self) -> LiveStatus {
        self.status()
    }

    fn view(&self) -> Value {
        status(&self.status())
    }

    fn prompt(&self, args: &mut Arguments) -> Result<Arc<LivePrompt>, Error> {
        self.prompt(&args.text(), &args.text(), args.take::<Option<String>>().as_deref())
    }

    fn typed_prompt(&self, args: &mut Arguments) -> Result<Arc<LivePrompt>, Error> {
        let (tenant, _key) = (args.text(), args.text());
        let value = user(args).map_or(self.get(&tenant), |user| self.get_for(&tenant, &user))?;
        Ok(prompt_field(&*value))
    }

    async fn call(&self, method: &str, args: &mut Arguments) -> Result<Value, Error> {
        Ok(match method {
            "names" => self.names().into(),
            "value" | "value_for" | "values_for" => match (args.text(), user(args)) {
                (tenant, Some(user)) => json!(*self.get_for(&tenant, &user)?),
                (tenant, None) => json!(*self.get(&tenant)?),
            },
            "snapshot" => snapshot(&self.snapshot(&args.text())?),
            "replace_values" => json!(self.replace_values(&args.take::<Value>())?),
            "refresh" => self.refresh(args.seconds("max_age").unwrap(), timeout(args)).await.into(),
            "track" => {
                let (tenant, work) = (args.text(), Work::new(args));
                let run = async |snapshot| work.run(&snapshot);
                work.check(
                    self.track_async(&tenant, &work.keys(), work.user.as_deref(), run).await?,
                )
            }
            "last_error" => self.view()[method].take(),
            "rejected_tenants" => self.problems().into_keys().collect(),
            _ => panic!("unknown command: live.{method}"),
        })
    }

    fn observe(&self, callbacks: Arc<Mutex<Callbacks>>) -> JoinHandle<()> {
        let mut tenants = self.clone();
        tokio::spawn(async move {
            let mut before = Vec::new();
            loop {
                let problems = tenants.problems().into_values().chain(tenants.status().problem);
                let now: Vec<_> = problems.map(|item| problem(&item)).collect();
                let new = now.iter().filter(|error| !before.contains(*error));
                callbacks.lock().unwrap().errors.extend(new.cloned());
                before = now;
                tenants.changed().await.unwrap();
            }
        })
    }
}

fn timeout(args: &mut Arguments) -> Duration {
    args.seconds("timeout").unwrap_or(Duration::from_secs(2))
}

/// Takes an optional user ID. The other SDKs also accept a number.
fn user(args: &mut Arguments) -> Option<String> {
    let user = args.take::<Option<Value>>()?;
    Some(user.as_str().map_or(user.to_string(), str::to_owned))
}

pub(super) fn render(
    command: &str,
    prompt: &mut Arc<LivePrompt>,
    variables: Map<String, Value>,
) -> Result<Value, Value> {
    let result = match command {
        "render_text" => prompt.text(variables).map(|(text, used)| (json!({"text": text}), used)),
        "render_parts" => prompt.parts(variables).map(|(parts, used)| {
            let (system, messages, params) = (parts.system, parts.messages, parts.params);
            (json!({"system": system, "messages": messages, "params": params}), used)
        }),
        _ => prompt.render(variables).map(|(request, used)| {
            (json!({"text": request["messages"][0]["content"], "model": used.model}), used)
        }),
    };
    let (mut fields, used) =
        result.map_err(|error| json!({"class": "ParseError", "message": error.to_string()}))?;
    for name in ["feature_flag.result.variant", "gen_ai.prompt.version"] {
        assert!(used.attributes.contains(&(name, used.variant.clone().unwrap())), "{name}");
    }
    fields["variant"] = json!(used.variant);
    // In the other SDKs, a prompt that falls back becomes the prompt that was rendered.
    *prompt = Arc::new(used.clone());
    Ok(fields)
}

fn status(status: &LiveStatus) -> Value {
    let source = match status.source {
        Source::Node => "cluster",
        Source::File => "cache",
        _ => "fallback",
    };
    let cache_error = status.cache_problem.as_ref().map(exception);
    json!({
        "source": source,
        "revision": status.revision,
        "age": status.age.as_secs_f64(),
        "last_error": status.problem.as_ref().map(problem).or(cache_error),
    })
}

fn problem(problem: &Problem) -> Value {
    let mut error = exception(&problem.error);
    error["revision"] = problem.revision.into();
    error
}

fn snapshot<T: Serialize>(snapshot: &Snapshot<T>) -> Value {
    json!({"values": *snapshot.value, "sources": *snapshot.sources, "namespaces": *snapshot.namespaces})
}
