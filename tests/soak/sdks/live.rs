//! For each line of user names on stdin, prints the values that the Rust SDK serves to those users.

use std::error::Error;

use llm_config_client::{Client, Environment};
use serde_json::Value;

fn main() -> Result<(), Box<dyn Error>> {
    let layers = std::env::args().nth(1).ok_or("expected a list of namespaces")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let namespace = Client::from_env()?.namespace(layers).environment(Environment::Production);
    let config = runtime.block_on(namespace.live::<Value>().reveal().into_future())?;
    for line in std::io::stdin().lines() {
        let values = line?.split(' ').map(|user| Value::clone(&config.get_for(user))).collect();
        println!("{}", Value::Array(values));
    }
    Ok(())
}
