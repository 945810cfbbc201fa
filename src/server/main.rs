//! The `llm-config-manager` binary, which runs a single node or a local cluster.
//!
//! The exit code is 0 after a clean shutdown, 1 after a runtime error, 2 for invalid usage or
//! configuration, and 3 if the data directory is unusable.

use std::future::Future;
use std::io::{self, Write};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use llm_config_replica::{Disk, StartError};
use llm_config_server::bootstrap::{Bootstrap, bootstrap};
use llm_config_server::dev::{self, Cluster, Ports};
use llm_config_server::kubernetes::JobStep;
use llm_config_server::logging::{self, Format};
use llm_config_server::node::{LoadSettings, Node, NodeError, Parts, Sockets};
use llm_config_server::offline;
use llm_config_server::prepare::Prepare;
use llm_config_service::settings::{self, Flags, Settings, SettingsError};
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::level_filters::LevelFilter;

/// The global allocator, also used by RocksDB. Writes make many small allocations that are freed on
/// other threads, which is slow with the system allocator.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FAULT: u8 = 1;
const USAGE: u8 = 2;
/// How long threads blocked on disk I/O can delay process exit. The Raft log is durable even if
/// they never finish.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Replicated configuration store for LLM applications
#[derive(Debug, Parser)]
#[command(
    name = "llm-config-manager",
    version,
    max_term_width = 120,
    arg_required_else_help = true
)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster node
    ///
    /// Each option can be set with a flag, an environment variable or the configuration file, in
    /// that order of precedence.
    Serve(Box<Serve>),
    /// Run a local development cluster in a single process
    ///
    /// The nodes listen on 127.0.0.1 and have authentication disabled. Data is preserved between
    /// runs.
    Dev(Dev),
    /// Generate the options, certificates and secrets for a secure cluster, offline
    #[command(subcommand)]
    Prepare(Prepare),
    /// Create a cluster from nodes that are waiting to join one
    ///
    /// The nodes must run with --join and --join-token-file. The first node creates the cluster,
    /// and the others join it. If any node already belongs to a cluster, nothing is changed.
    Bootstrap(Bootstrap),
    /// Inspect backup files
    #[command(subcommand)]
    Backup(offline::Backup),
    /// Restore a node from a backup; run this once for each initial member of the new cluster
    Restore(offline::Restore),
    /// Recover data from a stopped node after its cluster has permanently lost quorum
    ///
    /// Without --yes, this is a dry run that reports what would be recovered and what may be lost.
    Recover(offline::Recover),
    /// Run a step of the Helm chart's bootstrap Job
    #[command(hide = true)]
    Kubernetes(JobStep),
}

#[derive(Debug, clap::Args)]
struct Serve {
    #[command(flatten)]
    flags: Flags,
    /// Path to a YAML configuration file. Keys are the flag names without the leading dashes
    #[arg(
        long, env = "LLM_CONFIG_CONFIG", value_name = "FILE", hide_env_values = true,
        value_parser = OsStringValueParser::new().map(PathBuf::from), help_heading = "Configuration file",
    )]
    config: Option<PathBuf>,
    /// Print the effective configuration as YAML and exit
    #[arg(long, help_heading = "Configuration file")]
    print_config: bool,
}

#[derive(Debug, clap::Args)]
struct Dev {
    /// Load sample prompts, models, a secret, a proposal and a rollout into `shop/assistant`.
    /// Existing data is never changed
    #[arg(long)]
    demo: bool,
    /// Use different ports: HTTP starts at PORT, metrics at PORT+10, gRPC at PORT+20 and Raft at
    /// PORT+30, with one port per node. You can change it for an existing data directory [default:
    /// HTTP 8080, metrics 9090, gRPC 50051, Raft 50061]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(dev::BASE_PORTS))]
    base_port: Option<u16>,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=i64::from(dev::NODES_MAX)))]
    nodes: u16,
    /// Directory to store node data in
    #[arg(long, value_name = "DIR", default_value = dev::DATA_DIR_DEFAULT)]
    data_dir: PathBuf,
    /// Log level: error, warn, info or debug
    #[arg(long, value_name = "LEVEL", default_value = "error", value_parser = settings::log_level)]
    log_level: LevelFilter,
}

/// An error that causes a non-zero exit code.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("{0}")]
    Fault(String),
}

impl Failure {
    fn exit_code(&self) -> u8 {
        match self {
            Self::Settings(_) => USAGE,
            Self::Node(error) => error.exit_code(),
            Self::Fault(_) => FAULT,
        }
    }
}

fn main() -> ExitCode {
    // RocksDB creates its files with the default mode, and the data directory can be a volume that
    // other users are allowed to enter.
    umask(Mode::RWXG | Mode::RWXO);
    let matches = CommandLine::command().get_matches();
    let outcome = CommandLine::from_arg_matches(&matches)
        .map_err(|error| Failure::Settings(SettingsError::new(error.to_string())))
        .and_then(|line| match (line.command, matches.subcommand_matches("serve")) {
            (Command::Serve(serve), Some(matches)) => run_serve(*serve, matches),
            (Command::Serve(_), None) => {
                unreachable!("`serve` was parsed, so its matches exist")
            }
            (Command::Dev(dev), _) => run_dev(&dev),
            (Command::Prepare(command), _) => print(command.run()),
            (Command::Bootstrap(command), _) => {
                on_runtime(async { print(bootstrap(&command).await) })
            }
            (Command::Kubernetes(step), _) => on_runtime(async { print(step.run().await) }),
            (Command::Backup(command), _) => print(offline::backup(&command)),
            (Command::Restore(command), _) => print(offline::restore(&command)),
            (Command::Recover(command), _) => print(offline::recover(&command)),
        });
    let code = match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if logging::runs() {
                tracing::error!("{failure}");
            } else {
                logging::say(&format!("error: {failure}"));
            }
            ExitCode::from(failure.exit_code())
        }
    };
    logging::flush();
    code
}

fn run_serve(serve: Serve, matches: &clap::ArgMatches) -> Result<(), Failure> {
    // Treat an empty environment variable as unset, like the other options do.
    let config = serve.config.filter(|path| !path.as_os_str().is_empty());
    // A pipe can only be read once.
    let can_reload = config.as_deref().is_some_and(Path::is_file);
    let matches = matches.clone();
    let load_settings: LoadSettings = Box::new(move || {
        let stored_id = |dir: &Path| Disk::node_id(dir).map_err(|error| error.to_string());
        Settings::load(serve.flags.clone(), &matches, config.as_deref(), stored_id)
    });
    let settings = load_settings()?;
    if serve.print_config {
        let yaml = settings.to_yaml()?;
        return write_out(&yaml);
    }
    start_logging(settings.log_format, settings.log_level)?;
    on_runtime(async {
        let mut signals = Signals::catch()?;
        ignore_reload_signals()?;
        let adjust = |parts: &mut Parts| parts.next_settings = can_reload.then_some(load_settings);
        let start = async {
            Node::start_with(&settings, Sockets::bind(&settings).await?, Box::new(adjust)).await
        };
        let node = tokio::select! {
            node = start => node?,
            name = signals.next() => {
                tracing::info!("received {name} during startup; shutting down");
                return Ok(());
            }
        };
        let result = signals.or_failure(node.failure()).await;
        tokio::select! {
            () = node.wait_until_dispensable(settings.membership.shutdown_quorum_wait) => {}
            name = signals.next() => tracing::warn!("received {name}; no longer delaying shutdown"),
        }
        let should_rejoin = match &result {
            Err(Failure::Node(NodeError::Replica(StartError::DataDir(_)))) => tokio::select! {
                should_rejoin = node.should_rejoin(&settings) => should_rejoin,
                _ = signals.next() => false,
            },
            _ => false,
        };
        exit_at_deadline(
            node.stop_timeout(),
            result.as_ref().map_or_else(Failure::exit_code, |()| FAULT),
        );
        signals.stop_unless_interrupted(node.stop()).await?;
        if should_rejoin {
            tracing::warn!("this node was replaced; restarting to rejoin the cluster");
            logging::flush();
            let restart = |binary| {
                std::process::Command::new(binary).args(std::env::args_os().skip(1)).exec()
            };
            let error = std::env::current_exe().map_or_else(|error| error, restart);
            return Err(Failure::Fault(format!("failed to restart: {error}")));
        }
        result
    })
}

/// Exits even if the shutdown blocks on a hung disk. Acknowledged writes are already durable.
fn exit_at_deadline(timeout: Duration, code: u8) {
    let thread = std::thread::Builder::new().name("exit-deadline".into()).spawn(move || {
        std::thread::sleep(timeout);
        tracing::error!("shutdown timed out after {timeout:?}; check the disk");
        exit_immediately(code)
    });
    if let Err(error) = thread {
        tracing::warn!(%error, "failed to start shutdown timer");
    }
}

/// Exits without closing storage. The next startup replays the Raft log, which contains every
/// acknowledged write.
fn exit_immediately(code: u8) -> ! {
    logging::flush();
    // Skip exit handlers: RocksDB's handler joins its background threads, which may be blocked on
    // the disk.
    #[allow(unsafe_code, reason = "`_exit` has no preconditions")]
    unsafe {
        libc::_exit(code.into())
    }
}

/// Prints the output of an offline command.
fn print(outcome: Result<String, StartError>) -> Result<(), Failure> {
    write_out(&outcome.map_err(NodeError::from)?)
}

fn write_out(text: &str) -> Result<(), Failure> {
    io::stdout()
        .write_all(text.as_bytes())
        .map_err(|error| Failure::Fault(format!("failed to write to stdout: {error}")))
}

fn run_dev(dev: &Dev) -> Result<(), Failure> {
    start_logging(Format::Text, dev.log_level)?;
    on_runtime(async {
        let mut signals = Signals::catch()?;
        let ports = dev.base_port.map_or(Ports::DEFAULT, Ports::from_base);
        let cluster = tokio::select! {
            cluster = Cluster::start_with(dev.nodes, &dev.data_dir, ports, dev.demo) => cluster?,
            _ = signals.next() => exit_immediately(0),
        };
        dev::greet(&cluster, display_path(&dev.data_dir).as_path());
        let result = signals.or_failure(cluster.failure()).await;
        if result.is_ok() {
            // A graceful stop takes seconds, because the leader looks for a successor among nodes
            // that are also stopping.
            cluster.drain().await;
            exit_immediately(0);
        }
        signals.stop_unless_interrupted(cluster.stop()).await?;
        result
    })
}

/// Makes the path absolute so that it is still valid when pasted into another terminal.
fn display_path(data_dir: &Path) -> PathBuf {
    std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned())
}

fn start_logging(format: Format, level: LevelFilter) -> Result<(), Failure> {
    logging::init(format, level)
        .map_err(|error| Failure::Fault(format!("failed to initialize logging: {error}")))?;
    logging::log_panics();
    Ok(())
}

fn on_runtime(run: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("node")
        .build()
        .map_err(|error| Failure::Fault(format!("failed to start async runtime: {error}")))?;
    let outcome = runtime.block_on(run);
    // Cancel all tasks and join the threads so that the storage engine is idle when the process
    // exits.
    runtime.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
    outcome
}

fn signal_stream(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind)
        .map_err(|error| Failure::Fault(format!("failed to install signal handler: {error}")))
}

/// Ignores the conventional reload signals. Certificate renewal and log rotation hooks often send
/// them, and the default action would terminate the process.
fn ignore_reload_signals() -> Result<(), Failure> {
    let signals = [
        ("SIGHUP", SignalKind::hangup()),
        ("SIGUSR1", SignalKind::user_defined1()),
        ("SIGUSR2", SignalKind::user_defined2()),
    ];
    for (name, kind) in signals {
        let mut signal = signal_stream(kind)?;
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                tracing::info!(
                    "ignoring {name}; certificates and keys are reloaded automatically when their files change"
                );
            }
        });
    }
    Ok(())
}

/// Handles SIGTERM and SIGINT until dropped.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn catch() -> Result<Self, Failure> {
        Ok(Self {
            terminate: signal_stream(SignalKind::terminate())?,
            interrupt: signal_stream(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Waits for a shutdown signal or a fatal node error.
    async fn or_failure(
        &mut self,
        failure: impl Future<Output = NodeError>,
    ) -> Result<(), Failure> {
        tokio::select! {
            name = self.next() => {
                tracing::info!("received {name}; shutting down gracefully");
                Ok(())
            }
            error = failure => Err(error.into()),
        }
    }

    /// Waits for `stop` to complete. A second signal forces an immediate exit, which is safe
    /// because the Raft log is already on disk.
    async fn stop_unless_interrupted(
        &mut self,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Failure> {
        tokio::select! {
            () = stop => Ok(()),
            name = self.next() => Err(Failure::Fault(format!("received {name} during shutdown; exiting immediately"))),
        }
    }
}
