//! Runs the steps of one case.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Buf as _;
use llm_config_client::{Error, LivePrompt, v1};
use prost::Message as _;
use serde_json::{Map, Value, json};
use tempfile::{NamedTempFile, TempDir};
use tokio::task::{JoinHandle, spawn_blocking, yield_now};
use tokio::time::{sleep, timeout};

use super::client::Session;
use super::cluster::{Cluster, Scope};
use super::expected::Captures;
use super::live::{self, Callbacks, Live, Origin};
use super::real_node::RealNode;
use super::replay::Replay;
use super::responses::{exception, resolved};
use super::schedule::Simulation;
use super::skips;
use super::syntax::{Arguments, Step};

/// Shorter than the report interval, so that a periodic report cannot satisfy a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Runner {
    cluster: Cluster,
    real_node: Option<RealNode>,
    replay: Option<Replay>,
    schedule: Simulation,
    session: Session,
    /// Commands apply to the last live config, but the earlier ones keep running.
    followed: Vec<Followed>,
    callbacks: Arc<Mutex<Callbacks>>,
    /// Observing a config reads it, which some cases must avoid.
    needs_callbacks: bool,
    prompt: Option<Arc<LivePrompt>>,
    /// Callers share a typed prompt, so a fallback doesn't replace it.
    typed_prompt: Option<Arc<LivePrompt>>,
    captures: Captures,
    directory: TempDir,
    log: NamedTempFile,
}

struct Followed {
    live: Box<dyn Live>,
    observer: Option<JoinHandle<()>>,
    scope: Scope,
}

impl Runner {
    pub(super) fn new(
        steps: &[String],
        log: NamedTempFile,
        real_cluster: Option<Arc<RealNode>>,
    ) -> Self {
        let mut commands = steps.iter().map(|line| Step::parse(line).command);
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(directory.path().to_owned());
        let session = match &real_cluster {
            Some(real) => real.connect(&cluster.state().endpoint(1)),
            None => Session::connect(&cluster, &mut Arguments::parse("")),
        };
        Self {
            replay: real_cluster.map(|_| Replay::new(session.client.clone())),
            session,
            cluster,
            real_node: None,
            schedule: Simulation::new(),
            followed: Vec::new(),
            callbacks: Arc::default(),
            needs_callbacks: commands.any(|command| matches!(command, "changes" | "errors")),
            prompt: None,
            typed_prompt: None,
            captures: Captures::new(),
            directory,
            log,
        }
    }

    pub(super) async fn run(&mut self, line: &str) {
        let step = Step::parse(line);
        assert!(step.command != "skip", "{line}\nis not allowed; {}", skips::RULE);
        let expected = Arguments::parse(step.expected);
        for number in 1..=step.repeat {
            let text = self.captures.substitute(step.arguments).replace("$i", &number.to_string());
            let deadline = Instant::now() + STEP_TIMEOUT;
            loop {
                // Let the tasks that the previous step woke run first.
                yield_now().await;
                let mut args = self.arguments(&text);
                let mut result =
                    match timeout(STEP_TIMEOUT, self.attempt(step.command, &mut args)).await {
                        Ok(Ok(result)) => result,
                        Ok(Err(error)) if expected.named.contains_key("class") => error,
                        Ok(Err(error)) => panic!("{line}\nfailed with {error}"),
                        Err(_) => panic!("{line}\ntimed out"),
                    };
                if let Some(replay) = &mut self.replay {
                    let copied = replay.copy_writes(&self.cluster).await;
                    copied.unwrap_or_else(|error| panic!("{line}\nfailed with {error}"));
                    result = replay.translate(result);
                }
                assert!(args.is_empty(), "{line}\nhas unsupported arguments: {args:?}");
                let Some(actual) = self.captures.mismatch(&expected, result) else { break };
                assert!(step.until && Instant::now() < deadline, "{line}\ngot {actual}");
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn arguments(&self, text: &str) -> Arguments {
        let mut args = Arguments::parse(text);
        for (_, file) in args.named.iter_mut().filter(|(name, _)| name.ends_with("_file")) {
            *file = json!(self.path(file.as_str().unwrap()));
        }
        args
    }

    async fn attempt(&mut self, command: &str, args: &mut Arguments) -> Result<Value, Value> {
        match command {
            "render" | "render_text" | "render_parts" => {
                let mut typed_prompt = self.typed_prompt.clone();
                let prompt = typed_prompt.as_mut().or(self.prompt.as_mut());
                live::render(command, prompt.unwrap(), args.take())
            }
            _ => self.execute(command, args).await.map_err(|error| exception(&error)),
        }
    }

    async fn execute(&mut self, command: &str, args: &mut Arguments) -> Result<Value, Error> {
        match command.split_once('.').unwrap_or((command, "")) {
            ("connect", "") => self.session = Session::connect(&self.cluster, args),
            ("real_node", "") => {
                self.real_node = Some(RealNode::start(args.flag("auth")));
                self.session = self.real_node().connect(&self.recorder());
            }
            ("connect_as", "") => {
                self.session = self.real_node().connect_as(&args.text(), &self.recorder());
            }
            ("clients" | "locked_out", "") => {
                return self.real_node().list(command, args.take()).await;
            }
            ("schedule", method) => self.schedule.call(method, args),
            ("ask_for_revision", "") => self.schedule.request_revision(args.take()),
            ("paginate", "") => self.session.paginate(args),
            ("client", method) => return self.session.call(method, args).await,
            ("txn", method) => self.session.add_operation(method, args),
            ("watch", "") => self.session.watch(args),
            ("live", "") => return Ok(self.live().view()),
            ("live", method) => return self.live().call(method, args).await,
            ("saved", "") => Box::pin(self.prepare_cache_file()).await,
            _ => return self.evaluate(command, args).await,
        }
        Ok(Value::Null)
    }

    async fn evaluate(&mut self, command: &str, args: &mut Arguments) -> Result<Value, Error> {
        Ok(match command {
            "next" => self.session.next_events(args.take()).await?,
            "next_items" => self.session.next_items(args.take()).await?,
            "follow" | "follow_values" | "follow_tenants" | "follow_tenant_values" => {
                self.follow(command, args).await?
            }
            "close" => self.close().await,
            "sync" => self.sync().await.view(),
            "variant" => self.sync().await.call(command, args).await?,
            "rejected_tenants" => self.live().call(command, args).await?,
            "wait_for_revision" => {
                let (revision, seconds) = (args.take(), args.take());
                let reached = poll(|| self.live().status().revision >= revision);
                timeout(Duration::from_secs_f64(seconds), reached).await.is_ok().into()
            }
            "prompt" | "typed_prompt" => {
                let live = self.live();
                let prompt =
                    if command == "prompt" { live.prompt(args) } else { live.typed_prompt(args) }?;
                self.prompt = Some(Arc::clone(&prompt));
                self.typed_prompt = (command == "typed_prompt").then(|| Arc::clone(&prompt));
                json!({"name": prompt.name, "variant": prompt.variant, "model": prompt.model})
            }
            "track" => self.live().call(command, args).await?,
            "cli" => self.real_node().cli(&args.rest::<String>()),
            "due" => self.schedule.due(),
            "changes" => json!(self.callbacks.lock().unwrap().changes),
            "errors" => json!(self.callbacks.lock().unwrap().errors),
            "log" => {
                let log = fs::read_to_string(&self.log).unwrap();
                // Recovery is the only informational message that all SDKs log.
                log.lines()
                    .filter(|line| !line.contains(" INFO ") || line.contains("recovered"))
                    .collect()
            }
            "cached" => fs::read(self.path("cache")).map_or(Value::Null, |file| cached(&file)),
            "read_file" => {
                String::from_utf8_lossy(&fs::read(self.path(&args.text())).unwrap()).into()
            }
            "report" => {
                if let Some(replay) = &self.replay {
                    replay.request_report().await?;
                }
                self.cluster.execute(command, args)
            }
            _ => self.cluster.execute(command, args),
        })
    }

    async fn follow(&mut self, command: &str, args: &mut Arguments) -> Result<Value, Error> {
        let name = match command {
            "follow_values" => "n".to_owned(),
            "follow_tenant_values" => "t/*,n".to_owned(),
            _ => args.text(),
        };
        let environment = args.option::<String>("env").unwrap_or_else(|| "base".to_owned());
        let layers = match &mut self.replay {
            Some(replay) => replay.follow(&name, &environment, args),
            None => name.clone(),
        };
        let namespace = self.session.client.namespace(layers).environment_named(&environment);
        // Only real nodes have custom environments, and only fake nodes need the scope.
        let is_real = self.real_node.is_some();
        let environment = if is_real { "base" } else { &environment }.parse()?;
        let scope = Scope { namespace: name, environment };
        // Fixed values can't have a fallback, so the fake cluster stores them instead.
        let has_fallback = args.named.contains_key("fallback");
        let origin = match command {
            "follow" => Origin::Plain(namespace),
            "follow_tenants" => Origin::Tenants(namespace),
            "follow_values" if has_fallback => {
                self.cluster.state().put("n", &args.take());
                Origin::Plain(namespace)
            }
            "follow_values" => Origin::Values(args.take()),
            _ if has_fallback => {
                for (name, values) in args.take::<Map<_, _>>() {
                    self.cluster.state().put(&name, &values);
                }
                Origin::Tenants(namespace)
            }
            _ => Origin::TenantValues(args.take()),
        };
        let live = live::start(origin, args).await?;
        let observer = self.needs_callbacks.then(|| live.observe(Arc::clone(&self.callbacks)));
        self.followed.push(Followed { live, observer, scope });
        Ok(self.live().view())
    }

    /// Waits until the live config has applied all changes. Its revision only advances with the
    /// changes in its scope, so the client's revision shows that the others have arrived.
    async fn sync(&self) -> &dyn Live {
        poll(|| {
            let store = &self.cluster.state().store;
            let [applied, seen] = [self.live().status().revision, self.session.client.revision()]
                .map(|revision| {
                    self.replay.as_ref().map_or(revision, |replay| replay.fake_revision(revision))
                });
            let mut pending = store.log.iter().filter(|entry| entry.revision > applied);
            pending.all(|entry| self.scope().rank(entry).is_none())
                && applied.max(seen) >= store.revision
        })
        .await;
        self.live()
    }

    /// Drops every handle of the live config, and returns its last state.
    async fn close(&mut self) -> Value {
        let Followed { live, observer, .. } = self.followed.pop().unwrap();
        if let Some(observer) = observer {
            observer.abort();
            assert!(observer.await.unwrap_err().is_cancelled());
        }
        let view = live.view();
        // Dropping can wait for the fake nodes, which run on this thread.
        let log = tracing::dispatcher::get_default(Clone::clone);
        spawn_blocking(move || tracing::dispatcher::with_default(&log, || drop(live)))
            .await
            .unwrap();
        view
    }

    pub(super) async fn close_all(&mut self) {
        while !self.followed.is_empty() {
            self.close().await;
        }
    }

    async fn prepare_cache_file(&mut self) {
        self.run(r#"put "n", {k: 0}, {k: 1}"#).await;
        for step in [r#"follow "n", cache_file: "cache""#, "close", "connect", "forget_requests"] {
            self.run(step).await;
        }
        assert_eq!(fs::metadata(self.path("cache")).unwrap().mode() & 0o777, 0o600);
    }

    fn live(&self) -> &dyn Live {
        &*self.followed.last().unwrap().live
    }

    fn real_node(&self) -> &RealNode {
        self.real_node.as_ref().unwrap()
    }

    fn recorder(&self) -> String {
        self.cluster.state().endpoint(1)
    }

    fn scope(&self) -> &Scope {
        &self.followed.last().unwrap().scope
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

async fn poll(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Decodes an unencrypted cache file. `live/cache_file.rs` describes the format.
fn cached(mut file: &[u8]) -> Value {
    const FIXED_HEADER_BYTES: usize = 29;
    file.advance(FIXED_HEADER_BYTES);
    for _ in ["namespace", "environment"] {
        let length = file.get_u16();
        file.advance(length.into());
    }
    let length = file.get_u64().try_into().unwrap();
    resolved(&v1::ResolveResponse::decode(&file[..length]).unwrap())
}
