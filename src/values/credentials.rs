//! Finds the plaintext credentials in a value. [`classify`] has the rules for a single string.

mod classify;
mod mask;
mod shapes;

use std::collections::HashMap;
use std::fmt::Write as _;

use self::classify::Name;
pub(crate) use self::classify::is_guessed_credential;
pub use self::classify::{Kind, classify};
pub use self::mask::{mask_credentials, masked_preview};
pub(crate) use self::shapes::is_reference;
use crate::json::{RawValue, Tree};
use crate::rollout::target_key;
use crate::variables::messages;

/// The prefix that LiteLLM uses for environment variable references.
pub const VARIABLE: &str = "os.environ/";

/// The length after which a path omits further names. Every item under a long name has its own path.
const PATH_BYTES_MAX: usize = 1024;
/// The number of paths that are listed for one value.
const PATHS_MAX: usize = 1_000;

/// Returns the paths of the first credentials in an entry's value.
#[must_use]
pub fn credential_paths(key: &str, value: &RawValue) -> Vec<String> {
    let mut paths = Vec::new();
    if let Some(mut tree) = Tree::of(value) {
        visit_credentials(&mut tree, key, &mut |path, _| {
            if paths.len() < PATHS_MAX {
                paths.push(path.to_owned());
            }
        });
    }
    paths
}

/// Returns true if an entry's value is a credential or has one in a field.
#[must_use]
pub fn has_credential(key: &str, json: &str) -> bool {
    RawValue::parse(json).is_ok_and(|value| !credential_paths(key, value).is_empty())
}

/// Returns true if a prompt or other text in an entry's value quotes a key or a URL with a password.
/// That is often an example, so it only deserves a warning.
#[must_use]
pub fn mentions_credential(key: &str, json: &str) -> bool {
    let Some(mut tree) = Tree::parse(json) else { return false };
    // Few values have anything to mask, and this check is faster than classifying every field.
    if !mask::mask_embedded_keys(&mut tree.clone(), &mut HashMap::new()) {
        return false;
    }
    visit_credentials(&mut tree, key, &mut |_, credential| *credential = Tree::Array(Vec::new()));
    mask::mask_embedded_keys(&mut tree, &mut HashMap::new())
}

/// Calls `visit` with the path and value of each credential in the value of the entry `key`. YAML
/// reads a numeric password as a number, so the value isn't always a string.
pub fn visit_credentials(tree: &mut Tree, key: &str, visit: &mut impl FnMut(&str, &mut Tree)) {
    if let Tree::String(text) = tree {
        if classify(key, text) == Kind::Credential {
            visit(key, tree);
        }
        return;
    }
    // A rollout's candidate is a value of the key that it targets.
    if let (Some(target), Tree::Object(fields)) = (target_key(key), &mut *tree) {
        for (field, value) in fields {
            if field == "value" {
                visit_credentials(value, target, visit);
            } else {
                visit_field(field, Name::of(field), value, &mut key.to_owned(), visit);
            }
        }
        return;
    }
    visit_nested(tree, Name::of(key), &mut key.to_owned(), visit);
}

/// `name` is the nearest field's name. `path` is restored before the function returns.
fn visit_nested(
    tree: &mut Tree,
    name: Name,
    path: &mut String,
    visit: &mut impl FnMut(&str, &mut Tree),
) {
    let is_prompt = messages(tree).is_some();
    // Kubernetes lists variables as `{name: DB_PASSWORD, value: …}`.
    let variable = tree.get("name").and_then(Tree::as_str).map(Name::of);
    match tree {
        Tree::Array(items) => {
            let length = path.len();
            for (index, item) in items.iter_mut().enumerate() {
                let _infallible = write!(path, "[{index}]");
                visit_nested(item, name, path, visit);
                path.truncate(length);
            }
        }
        Tree::Object(fields) => {
            for (field, value) in fields {
                let name = match (field.as_str(), variable) {
                    ("messages" | "variables", _) if is_prompt => continue,
                    ("value", Some(variable)) => variable,
                    _ => Name::of(field),
                };
                visit_field(field, name, value, path, visit);
            }
        }
        Tree::Plain(text) | Tree::String(text) => {
            if name.is_credential(text) {
                visit(path, tree);
            }
        }
    }
}

fn visit_field(
    field: &str,
    name: Name,
    value: &mut Tree,
    path: &mut String,
    visit: &mut impl FnMut(&str, &mut Tree),
) {
    let length = path.len();
    if length > 0 {
        path.push('.');
    }
    path.push_str(&field[..field.floor_char_boundary(PATH_BYTES_MAX.saturating_sub(length))]);
    visit_nested(value, name, path, visit);
    path.truncate(length);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(key: &str, json: &str) -> Vec<String> {
        credential_paths(key, RawValue::parse(json).unwrap())
    }

    #[test]
    fn finds_nested_credentials() {
        let json = r#"{
            "api_keys": ["x", "${KEY}"],
            "password": 1234,
            "extra_headers": {"Helicone-Auth": "Bearer sk-helicone-0123456789abcdefgh"},
            "env": [{"name": "DB_PASSWORD", "value": "x"}, {"name": "DB_HOST", "value": "x"}],
            "model_info": {"stop_token": "END"}
        }"#;
        assert_eq!(
            paths("a", json),
            ["a.api_keys[0]", "a.password", "a.extra_headers.Helicone-Auth", "a.env[0].value"]
        );
    }

    #[test]
    fn only_the_parameters_of_a_prompt_can_be_credentials() {
        let json = r#"{
            "messages": [{"role": "user", "content": "postgres://user:password@host/db"}],
            "variables": {"password": "temporary"},
            "params": {"prompt_cache_key": "support-assistant-v2", "api_key": "x"}
        }"#;
        assert_eq!(paths("prompt/a", json), ["prompt/a.params.api_key"]);
        assert!(mentions_credential("prompt/a", json));
        assert!(!mentions_credential("DB", r#""postgres://user:password@host/db""#));
    }

    #[test]
    fn limits_the_size_of_paths() {
        let name = "é".repeat(50_000) + "_password";
        let paths = paths("a", &format!(r#"{{"{name}": [{}]}}"#, [r#""x""#; 5_000].join(",")));
        assert_eq!(paths.len(), PATHS_MAX);
        assert!(paths.iter().all(|path| path.len() < PATH_BYTES_MAX + 10));
    }

    #[test]
    fn recognizes_salts_and_logins() {
        for (key, json) in [
            ("SECRET_KEY_BASE", r#""abc""#),
            ("LANGFUSE_SALT", r#""mysalt""#),
            ("NEO4J_AUTH", r#""neo4j/password""#),
            ("PROXY_BASIC_AUTH", r#""admin:hunter""#),
            ("REDIS_AUTH", r#""0123456789abcdef0123""#),
            ("rollout/SALT", r#"{"value": "mysalt", "from": 1, "share": 10}"#),
        ] {
            assert!(has_credential(key, json), "{key}={json}");
        }
    }

    #[test]
    fn ignores_settings_named_like_salts_and_logins() {
        for (key, json) in [
            ("AUTH", r#""none""#),
            ("NEO4J_AUTH", r#""none""#),
            ("NEO4J_AUTH", r#""os.environ/LOGIN""#),
            ("ENABLE_AUTH", r#""yes""#),
            ("AUTH", r#""oauth2_client_credentials""#),
            ("URL_AUTH", r#""https://example.com/login""#),
            ("HOST_AUTH", r#""localhost:8080""#),
            ("ROUTE_AUTH", r#""api/auth""#),
            ("USE_SALT", r#""disabled""#),
            ("BASALT", r#""volcanic""#),
            ("SECRET_KEY_BASE", r#""""#),
            // An import would reject these, because it couldn't encrypt them.
            ("salt", "12345678"),
            ("experiment", r#"{"salt": "checkout-v2"}"#),
        ] {
            assert!(!has_credential(key, json), "{key}={json}");
        }
    }
}
