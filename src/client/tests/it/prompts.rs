//! Tests that a live config returns each user's prompt with its name and variant.

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::support::*;

const KEY: &str = "prompt/support";

fn values(candidate: &Value) -> Value {
    json!({
        KEY: {"messages": [], "params": {"z": 1, "a": 2}},
        "rollout/prompt/support": {"value": candidate, "from": 1, "share": 100},
    })
}

#[test]
fn prompt_follows_rollouts_and_updates() {
    let reordered = json!({"messages": [], "params": {"a": 2, "z": 1}});
    let config = Config::<IgnoredAny>::of(&values(&reordered)).unwrap();
    for (user, variant, request) in [
        (None, "base@1", r#"{"z":1,"a":2,"messages":[]}"#),
        (Some("ada"), "rollout@1", r#"{"a":2,"z":1,"messages":[]}"#),
    ] {
        let prompt = config.prompt(KEY, user).unwrap();
        assert_eq!((&*prompt.name, prompt.variant.as_deref()), ("support", Some(variant)));
        assert!(prompt.attributes.contains(&("feature_flag.result.variant", variant.to_owned())));
        assert_eq!(prompt.request::<&str>([]).unwrap().to_string(), request);
    }

    config.replace_values(&values(&json!("not a prompt"))).unwrap();
    assert_eq!(config.prompt(KEY, Some("ada")).unwrap().variant.as_deref(), Some("base@2"));
    assert!(config.prompt("support", None).unwrap_err().is_not_found());
}
