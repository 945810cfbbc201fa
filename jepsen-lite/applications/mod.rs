//! Runs one application per SDK, with default options. Unlike the workloads, these applications are
//! never told about new nodes.
//!
//! An application takes a list of endpoints and a namespace. It writes a new key every 100 ms, logs
//! `wrote KEY MILLISECONDS`, and exits if a write fails. Once its live config has the key `stop`, it
//! only logs `sees COUNT`, with the number of keys in that config.

pub mod application;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use crate::lab::process::Server;
use crate::lab::{ADMINISTRATOR, Lab};

#[derive(Debug)]
pub struct Application {
    pub name: &'static str,
    pub log: PathBuf,
    /// Kills the application when dropped.
    _process: Server,
}

/// What an application has logged so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub written: BTreeSet<String>,
    pub longest_gap: Duration,
    /// The number of keys in the live config, once the application has stopped writing.
    pub seen: Option<usize>,
}

impl Application {
    /// Starts the applications with the addresses of the current members.
    pub fn start_all(lab: &mut Lab, namespace: &str) -> anyhow::Result<Vec<Self>> {
        let targets = lab.targets.now();
        let http = Vec::from_iter(targets.iter().map(|target| target.http().to_string())).join(",");
        let grpc = Vec::from_iter(targets.iter().map(|target| target.grpc.to_string())).join(",");
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let interpreter = std::env::var_os("LLM_CONFIG_PYTHON")
            .context("LLM_CONFIG_PYTHON is not set; use `make jepsen-replace`")?;
        let mut python = Command::new(interpreter);
        python.arg("-B").arg(root.join("applications/application.py")).arg(&http);
        python.env("PYTHONPATH", root.join("../src/client-python"));
        let mut node = Command::new("node");
        node.arg(root.join("applications/application.mjs")).arg(&http);
        let mut rust = Command::new(std::env::current_exe()?);
        rust.arg("application").arg(&grpc);

        let mut applications = Vec::new();
        for (name, mut command) in [("python", python), ("node", node), ("rust", rust)] {
            command.arg(namespace).env("LLM_CONFIG_TOKEN", ADMINISTRATOR);
            let log =
                lab.settings().out.join(format!("{name}-{}.log", namespace.replace('/', "-")));
            applications.push(Self { name, _process: lab.start_client(command, &log)?, log });
        }
        Ok(applications)
    }

    pub fn progress(&self) -> Progress {
        // An unreadable log shows no progress, which fails the run.
        parse(&fs::read_to_string(&self.log).unwrap_or_default())
    }
}

fn parse(log: &str) -> Progress {
    let mut progress = Progress::default();
    let mut previous = None;
    // The last line may be incomplete.
    for line in log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        match Vec::from_iter(line.split(' '))[..] {
            ["wrote", key, time] if let Ok(time) = time.parse().map(Duration::from_millis) => {
                progress.written.insert(key.to_owned());
                let gap = time.saturating_sub(previous.replace(time).unwrap_or(time));
                progress.longest_gap = progress.longest_gap.max(gap);
            }
            ["sees", count] => progress.seen = count.parse().ok(),
            // The SDKs log to the same stream.
            _ => {}
        }
    }
    progress
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_longest_gap_and_last_complete_count() {
        let log = "wrote a 5000\nretrying\nwrote b 7100\nwrote c 7200\nsees 12\nsees 1";
        let written = ["a", "b", "c"].map(str::to_owned).into();
        let longest_gap = Duration::from_millis(2_100);
        assert_eq!(parse(log), Progress { written, longest_gap, seen: Some(12) });
    }
}
