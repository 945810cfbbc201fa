//! Tests which prompt a user gets after a failure, what is reported, and what an update costs.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::{Config, in_memory};
use crate::report::Report;

fn prompt(content: &str) -> Value {
    json!({"messages": [{"role": "user", "content": content}]})
}

fn canary(candidate: &str, share: f64) -> Value {
    let rollout = json!({"value": prompt(candidate), "from": 1, "share": share});
    json!({"p": prompt("{{old}}"), "rollout/p": rollout})
}

/// Returns the source of the prompt that the user gets, and of the prompt that renders.
fn render(config: &Config<IgnoredAny>, variable: &str) -> String {
    let first = config.prompt("p", Some("ada")).unwrap();
    let used = first.render([(variable, json!("private"))]).ok().map(|(_, used)| used);
    let variants = [Some(&*first), used].map(|prompt| prompt?.variant.as_ref()?.split('@').next());
    variants.map(|source| source.unwrap_or("error")).join(" ")
}

fn report(config: &Config<IgnoredAny>) -> Report {
    let rollouts = Arc::clone(&config.state().rollouts);
    rollouts.context.failures.prune(|_| Some(Arc::clone(&rollouts)));
    rollouts.context.failures.report(rollouts.rejected(None).iter())
}

#[test]
fn rejection_lasts_until_the_candidate_changes() {
    let config = Config::of(&canary("{{new}}", 99.99)).unwrap();
    assert_eq!(render(&config, "neither"), "rollout error");
    assert!(config.status().problem.is_none());
    let kept = config.prompt("p", Some("ada")).unwrap();

    config.replace_values(&canary("{{new}}", 99.99)).unwrap();
    assert_eq!(render(&config, "old"), "rollout base");
    config.replace_values(&canary("{{new}}", 100.0)).unwrap();
    assert_eq!([render(&config, "old"), render(&config, "new")], ["base base", "base rollout"]);
    assert!(config.status().problem.is_some() && report(&config).render_failures.is_empty());

    config.replace_values(&canary("Hi {{old}}", 100.0)).unwrap();
    kept.request([("old", json!(1))]).unwrap();
    assert_eq!(render(&config, "old"), "rollout rollout");
    assert!(config.status().problem.is_none());
}

#[test]
fn report_omits_the_template() {
    let config = Config::of(&canary("{{#if private}}", 100.0)).unwrap();
    render(&config, "old");
    let expected = "rollout/p: /messages/0: line 1: unsupported tag";
    assert_eq!(report(&config).rejected_rollouts[0].problem, expected);
}

#[tokio::test(start_paused = true)]
async fn render_failure_expires_five_minutes_after_the_last_failure() {
    let config = Config::of(&json!({"p": prompt("{{old}}")})).unwrap();
    for _ in 0..2 {
        render(&config, "new");
        tokio::time::advance(Duration::from_secs(299)).await;
        assert_eq!(report(&config).render_failures.len(), 1);
    }
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(report(&config).render_failures, []);
}

#[test]
fn update_deserializes_candidates_on_first_use() {
    thread_local!(static PARSES: Cell<usize> = const { Cell::new(0) });
    struct Counted;
    impl<'de> Deserialize<'de> for Counted {
        fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
            PARSES.set(PARSES.get() + 1);
            Ok(Self)
        }
    }
    let mut values = json!({});
    for (key, share) in [("a", 100), ("b", 0), ("c", 0)] {
        values[key] = json!(1);
        values[format!("rollout/{key}")] = json!({"value": 2, "from": 1, "share": share});
    }
    let config = Config::<Counted>::of(&values).unwrap();
    PARSES.take();
    let update = Arc::new(in_memory::resolution(&values, 2).unwrap());
    let rollouts = config.state().rollouts.with_values(&update);
    assert_eq!((rollouts.stable().is_ok(), PARSES.take()), (true, 1));
    assert_eq!((rollouts.choose("ada").is_some(), PARSES.take()), (true, 1));
    assert_eq!((rollouts.invalid(None).len(), PARSES.take()), (0, 2));
}
