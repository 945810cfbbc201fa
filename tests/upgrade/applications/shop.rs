//! The Rust version of the application that `released.Application` describes.

use std::error::Error;
use std::time::Duration;

use llm_config_client::{ClientBuilder, Config, Environment, Namespace};
use serde_json::Value;

async fn write(
    shop: &Namespace,
    key: &str,
    value: u64,
    version: u64,
) -> Result<u64, Box<dyn Error>> {
    let written = shop.set(key, &value).expected_version(version).await?;
    assert_eq!(shop.get::<u64>(key).await?.map(|entry| entry.value), Some(value));
    Ok(written.version)
}

fn serve(config: &Config<Value>, key: &str, user: &str) -> Value {
    let outcome = config.track(&[key], Some(user), |snapshot| {
        let values = Value::clone(&snapshot.value);
        if values[key] == values["retired"] { Err(values) } else { Ok(values) }
    });
    outcome.unwrap_or_else(|values| values)
}

fn main() -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Runtime::new()?;
    let client = ClientBuilder::from_env()?.timeout(Duration::from_secs(60)).build()?;
    let shop = client.namespace("shop").environment(Environment::Production);
    let config = runtime.block_on(shop.live::<Value>().into_future())?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let result: Value = match line.split(' ').collect::<Vec<_>>()[..] {
            ["write", key, value, version] => {
                runtime.block_on(write(&shop, key, value.parse()?, version.parse()?))?.into()
            }
            ["serve", key, ref users @ ..] => {
                users.iter().map(|user| serve(&config, key, user)).collect()
            }
            _ => return Err(format!("unknown command: {line}").into()),
        };
        println!("{result}");
    }
    Ok(())
}
