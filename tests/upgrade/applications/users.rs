//! For each line of user names on stdin, prints the values that the Rust SDK serves to those users.

use std::error::Error;

use llm_config_client::{Client, Environment, Options};
use serde_json::Value;

fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().nth(1).ok_or("expected a list of endpoints")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let mut options = Options::default();
    if let Ok(token) = std::env::var("TOKEN") {
        options = options.token(token);
    }
    let shop = Client::with_options(endpoints.split(','), options)?.namespace("shop");
    let live = shop.environment(Environment::Production).live::<Value>();
    let config = runtime.block_on(live.into_future())?;
    for line in std::io::stdin().lines() {
        let values = line?.split(' ').map(|user| Value::clone(&config.get_for(user))).collect();
        println!("{}", Value::Array(values));
    }
    Ok(())
}
