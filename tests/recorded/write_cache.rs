//! Writes one cache file with the Rust SDK, and prints the values that the SDK served as JSON.
//!
//! `record_caches.py` builds this program in the source tree of a release, and passes the options
//! as a JSON argument. It first removes the marked blocks that are newer than the release.

use std::collections::BTreeMap;
use std::error::Error;

use llm_config_client::{Client, Environment};
use serde::Deserialize;
use serde_json::{Value, json};

type Values = BTreeMap<String, Value>;

#[derive(Deserialize)]
struct Options {
    endpoint: String,
    token: String,
    file: String,
    namespace: String,
    cache_key: Option<String>,
    reveal: bool,
    // since format 3
    users: Vec<String>,
    // end since
    // since format 6
    tenants: Vec<String>,
    // end since
    // since format 8
    secrets: Option<Vec<String>>,
    // end since
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = std::env::args().nth(1).ok_or("usage: write_cache OPTIONS")?;
    let options: Options = serde_json::from_str(&argument)?;
    let client = Client::builder().endpoints([options.endpoint]).token(options.token).build()?;
    let namespace = client.namespace(options.namespace).environment(Environment::Production);
    let mut live = namespace.live::<Values>().cache_file(options.file);
    if let Some(key) = options.cache_key {
        live = live.cache_key(key.as_bytes().try_into()?);
    }
    if options.reveal {
        live = live.reveal();
    }
    // since format 8
    if let Some(keys) = options.secrets {
        live = live.secrets(keys);
    }
    // end since

    // since format 6
    if !options.tenants.is_empty() {
        let tenants = live.tenants().await?;
        let mut served = json!({});
        for tenant in &options.tenants {
            served[tenant]["values"] = json!(*tenants.get(tenant)?);
            for user in &options.users {
                let snapshot = tenants.snapshot_for(tenant, user)?;
                served[tenant]["models"][user] = snapshot.value["model"].clone();
                served[tenant]["variants"][user] = json!(snapshot.variant("model"));
            }
        }
        println!("{served}");
        return Ok(());
    }
    // end since

    let config = live.await?;
    let mut served = json!({});
    served["values"] = json!(*config.get());
    // since format 3
    for user in &options.users {
        served["models"][user] = config.get_for(user)["model"].clone();
    }
    // end since
    // since format 4
    for user in &options.users {
        served["variants"][user] = json!(config.snapshot_for(user).variant("model"));
    }
    // end since
    println!("{served}");
    Ok(())
}
