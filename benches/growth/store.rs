//! Fills a single node with the data of a typical installation, or a multiple of it.

use std::cell::Cell;
use std::path::PathBuf;

use anyhow::Context as _;
use llm_config_client::{Config, v1};
use serde::de::IgnoredAny;
use tokio::task::JoinSet;

use super::Options;
use super::rows::{CREATE_TOKEN, PUT_ROLE, PUT_SCHEMA};
use crate::api::Api;
use crate::deployment::{Deployment, SET_SECRET, poll};

// These counts describe the usual size.
const NAMESPACES: usize = 50;
const TOKENS: usize = 200;
const APPLICATIONS: usize = 100;
const SCHEMAS: usize = 20;
const ROLES: usize = 20;
const ROLLOUTS: usize = 10;
const CLOSED_PROPOSALS: usize = 100;
const AUDIT_RECORDS: usize = 100_000;

pub const KEYS_PER_NAMESPACE: usize = 100;
pub const VALUE_BYTES: usize = 400;
const WRITERS: usize = 500;
/// Exceeds the number in any name that the store is filled with.
const FIRST_UNUSED_NUMBER: usize = 1_000_000;
const START_ROLLOUT: &str = r#"POST /api/v1/rollouts/app-$N/key-1/start {"value":"candidate"}"#;
/// Gives `plan-promote` a difference to find.
const SET_STAGING: &str = r#"PUT /api/v1/configs/app-0/key-3 {"env":"staging","value":"next"}"#;

pub struct Store {
    pub deployment: Deployment,
    pub cli: PathBuf,
    pub reviewer: Api,
    /// The token and namespace of each application.
    accounts: Vec<(String, String)>,
    applications: Vec<Config<IgnoredAny>>,
    next_number: Cell<usize>,
}

impl Store {
    pub async fn create(options: &Options, factor: usize) -> anyhow::Result<Self> {
        let scaled = |count: usize| count.div_ceil(options.shrink) * factor;
        let namespace = |n| format!("app-{}", n % scaled(NAMESPACES));
        let deployment = Deployment::start(1, &options.cluster_args).await?;
        for n in 0..scaled(NAMESPACES) {
            deployment.fill(&namespace(n), KEYS_PER_NAMESPACE, VALUE_BYTES).await?;
        }
        for (count, request) in [
            (NAMESPACES, SET_SECRET),
            (SCHEMAS, PUT_SCHEMA),
            (ROLES, PUT_ROLE),
            (ROLLOUTS, START_ROLLOUT),
        ] {
            deployment.repeat(scaled(count), request).await?;
        }
        deployment.api.send(SET_STAGING).await?;
        let tokens = deployment.repeat(scaled(TOKENS), CREATE_TOKEN).await?;
        let account = |n: usize| Some((tokens[n]["token"].as_str()?.to_owned(), namespace(n)));
        let accounts: Option<Vec<_>> = (0..scaled(APPLICATIONS)).map(account).collect();
        let accounts = accounts.context("response is missing the token")?;
        let store = Self {
            reviewer: Api::new(&deployment.api.ports, &accounts[0].0),
            deployment,
            cli: options.cli.clone(),
            accounts,
            applications: Vec::new(),
            next_number: Cell::new(FIRST_UNUSED_NUMBER),
        };
        write_audit_records(&store.deployment.api, scaled(AUDIT_RECORDS)).await?;
        for n in 0..scaled(CLOSED_PROPOSALS) {
            store.reviewer.send(&store.propose(&namespace(n)).await?).await?;
        }
        store.propose("pending").await?;
        Ok(store)
    }

    pub fn next_number(&self) -> usize {
        self.next_number.replace(self.next_number.get() + 1)
    }

    pub fn numbered(&self, request: &str) -> String {
        request.replace("$N", &self.next_number().to_string())
    }

    /// Creates a proposal and returns the request that approves it.
    pub async fn propose(&self, namespace: &str) -> anyhow::Result<String> {
        let body = r#"{"comment":"update","operations":[{"op":"set","key":"key-2","value":$N}]}"#;
        let request = self.numbered(&format!("POST /api/v1/changes/{namespace} {body}"));
        let id = self.deployment.api.field(&request, "/id").await?;
        Ok(format!(r#"POST /api/v1/changes/{namespace}/{id} {{"decision":"approve"}}"#))
    }

    /// Starts or stops the applications. Each has a token, a connection and a live config.
    pub async fn run_applications(&mut self, running: bool) -> anyhow::Result<()> {
        let count = if running { self.accounts.len() } else { 0 };
        self.applications.truncate(count);
        for (token, namespace) in &self.accounts[self.applications.len()..count] {
            let client = self.deployment.client(token)?;
            self.applications.push(client.namespace(namespace).live().await?);
        }
        poll("the node has one watch per application", async || {
            Ok(self.deployment.metric("llm_config_watchers")? == count as f64)
        })
        .await
    }
}

/// Overwrites one key repeatedly, because a transaction adds only one audit record.
async fn write_audit_records(api: &Api, count: usize) -> anyhow::Result<()> {
    let (client, mut writers) = (api.grpc().await?, JoinSet::new());
    for writer in 0..WRITERS {
        let (api, mut client) = (api.clone(), client.clone());
        writers.spawn(async move {
            for n in (writer..count).step_by(WRITERS) {
                let (namespace, key, value) = ("bot".into(), "count".into(), n.to_string().into());
                let request = v1::SetRequest { namespace, key, value, ..Default::default() };
                client.set(api.grpc_request(request)?).await?;
            }
            Ok(())
        });
    }
    writers.join_all().await.into_iter().collect()
}
