//! Increments a counter from eight concurrent writers without losing updates, then updates two
//! entries in a transaction.

mod common;

use std::error::Error;

use llm_config_client::Namespace;

const WRITERS: u32 = 8;
const INCREMENTS: u32 = 5;
const RETRIES: u32 = 5;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = common::client()?;
    let app = client.namespace(common::namespace("examples/compare-and-set"));
    app.set("counter", &0).await?;

    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..WRITERS {
        let app = app.clone();
        writers.spawn(async move {
            for _ in 0..INCREMENTS {
                increment(&app).await?;
            }
            Ok::<_, llm_config_client::Error>(())
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer??;
    }
    let counter = app.get::<u32>("counter").linearizable().await?.ok_or("counter not found")?;
    assert_eq!(counter.value, WRITERS * INCREMENTS, "an update was lost or repeated");

    let step = |version| {
        let transaction = client.transaction().when(app.key("counter").version_is(version));
        let transaction = transaction.then(app.key("counter").set(&0));
        transaction
            .then(app.key("last_count").set(&counter.value))
            .otherwise(app.key("counter").get())
    };
    assert!(step(counter.version).await?.succeeded);
    let stale = step(counter.version).await?;
    let current = stale.value::<u32>(0)?.ok_or("counter not found")?;
    assert!(!stale.succeeded && current.value == 0 && current.version == counter.version + 1);
    println!("counted to {} and reset once: ok", counter.value);
    Ok(())
}

/// Increments the counter with compare-and-set, retrying on conflict.
async fn increment(app: &Namespace) -> Result<(), llm_config_client::Error> {
    loop {
        let current = app.get::<u32>("counter").linearizable().await?;
        let (value, version) = current.map_or((0, 0), |current| (current.value, current.version));
        match compare_and_set(app, version, value + 1).await {
            Err(error) if error.is_version_conflict() => {}
            result => return result,
        }
    }
}

/// Sets the counter if it is still at `version`.
async fn compare_and_set(
    app: &Namespace,
    version: u64,
    value: u32,
) -> Result<(), llm_config_client::Error> {
    let write = || app.set("counter", &value).expected_version(version);
    let mut result = write().await;
    for _ in 0..RETRIES {
        // The write may have been applied, so starting over could count twice. With the same
        // idempotency key, a write that was applied succeeds without being applied again.
        let Err(llm_config_client::Error::OutcomeUnknown { idempotency_key, .. }) = &result else {
            break;
        };
        result = write().idempotency_key(idempotency_key.clone()).await;
    }
    result.map(|_| ())
}
