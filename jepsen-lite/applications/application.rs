//! The Rust application. See the parent module for its arguments and output.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use llm_config_client::{Client, Environment, Options};

use crate::lab::ADMINISTRATOR;

#[tokio::main(flavor = "current_thread")]
pub async fn run(endpoints: &str, namespace: &str) -> anyhow::Result<u8> {
    let client =
        Client::with_options(endpoints.split(','), Options::default().token(ADMINISTRATOR))?;
    let app = client.namespace(namespace).environment(Environment::Production);
    let live = app.live::<BTreeMap<String, u64>>().await?;
    let started_at = Instant::now();
    let mut number = 0_u64;
    loop {
        if live.get().contains_key("stop") {
            eprintln!("sees {}", live.get().len());
        } else {
            let key = format!("rust-{number}");
            app.set(&key, &number).await?;
            eprintln!("wrote {key} {}", started_at.elapsed().as_millis());
            number += 1;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
