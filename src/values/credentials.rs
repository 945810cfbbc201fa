//! Detects plaintext credentials by their names and formats, and masks them.

use std::collections::HashMap;

use crate::json::{MASK, RawValue, Tree};
use crate::rollout::target_key;

/// Field name suffixes that indicate a credential, in lowercase and without separators.
const CREDENTIAL_NAMES: &str = "apikey apikeys secret secretkey accesskey masterkey privatekey \
    saltkey encryptionkey signingkey subscriptionkey password passwd accesstoken apitoken authtoken \
    authvalue authorization";
/// Providers whose `…_KEY` or `…_TOKEN` is a credential.
const PROVIDERS: &str = "anthropic aws azure bedrock claude cohere deepseek discord fireworks \
    gemini github google groq hf_ huggingface mistral openai openrouter perplexity pinecone \
    replicate slack telegram together xai";
/// The prefixes of well-known providers' keys, and of this product's tokens.
const KEY_PREFIXES: &str = "sk- sk_live_ sk_test_ AIza AKIA ghp_ github_pat_ gsk_ hf_ lcm_ lsv2_ \
    nvapi- pcsk_ pplx- r8_ tvly- xai- xoxb- https://hooks.slack.com/";
const KEY_LENGTH_MIN: usize = 20;
/// A shorter salt is more likely a setting, such as `none` or `v2`.
const SALT_LENGTH_MIN: usize = 6;
/// The prefix that LiteLLM uses for environment variable references.
pub const VARIABLE: &str = "os.environ/";

/// Returns true if a string looks like an API key or password, based on its path or contents.
fn is_credential(path: &str, text: &str) -> bool {
    if matches!(text, "" | "null" | "true" | "false") || text.contains(VARIABLE) {
        return false;
    }
    let path = path.trim_end_matches(|char: char| char.is_ascii_digit() || "[]_".contains(char));
    let name = path.rsplit('.').next().unwrap_or(path).to_ascii_lowercase();
    let joined = name.replace(['-', '_'], "");
    // These suffixes also end names such as `SORT_KEY` and `EOS_TOKEN`.
    let is_key = ["key", "token", "_pass", "_pwd"].iter().any(|end| name.ends_with(end))
        && !name.contains("publi")
        && text.parse::<f64>().is_err()
        && (is_opaque(text)
            || !(name.ends_with("key") || name.ends_with("token"))
            || PROVIDERS.split(' ').any(|provider| name.contains(provider)));
    let is_header = |field: &str| text.to_ascii_lowercase().contains(field);
    is_key
        || (name.ends_with("headers")
            && ["authorization=", "key=", "token="].into_iter().any(is_header))
        || (name.ends_with("dsn") && text.contains('@'))
        || CREDENTIAL_NAMES.split(' ').any(|end| joined.ends_with(end))
        || is_provider_key(text)
        || ["PRIVATE KEY-----", ";AccountKey=", ";Password="].iter().any(|part| text.contains(part))
        || has_password(text)
}

fn is_opaque(text: &str) -> bool {
    text.len() >= KEY_LENGTH_MIN
        && text.contains(|char: char| char.is_ascii_digit())
        && text.chars().all(|char| char.is_ascii_alphanumeric() || "+-./:=_".contains(char))
}

fn is_provider_key(text: &str) -> bool {
    is_opaque(text) && KEY_PREFIXES.split(' ').any(|prefix| text.starts_with(prefix))
}

/// Returns true for a credential whose name could also belong to a setting, such as `NEO4J_AUTH`.
fn is_ambiguously_named_credential(key: &str, text: &str) -> bool {
    let is_setting = ["enabled", "disabled", "default", "random", "required", "optional"]
        .iter()
        .any(|word| text.eq_ignore_ascii_case(word));
    if is_setting || text.contains(VARIABLE) {
        return false;
    }
    let key = key.to_ascii_lowercase();
    let words: Vec<&str> = key.split(['_', '-', '.', '/']).collect();
    match words.as_slice() {
        [.., "secret", "key", "base"] => !text.is_empty(),
        [.., "salt"] => text.len() >= SALT_LENGTH_MIN && !text.contains(' '),
        // Neo4j expects `user/password`, which is a path under any other name.
        [.., "neo4j", "auth"] => text.contains('/'),
        [.., "auth"] => is_login(text),
        _ => false,
    }
}

/// Returns true if a string counts as a credential only because of an ambiguous name.
pub(crate) fn is_guessed_credential(key: &str, text: &str) -> bool {
    is_ambiguously_named_credential(key, text) && !is_credential(key, text)
}

/// Returns true for `user:password` or a token, as opposed to a method's name or an address.
fn is_login(text: &str) -> bool {
    if let Some((user, password)) = text.split_once(':') {
        let is_user = user.chars().all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
        let is_address = password.contains('/') || password.parse::<u16>().is_ok();
        return is_user && !is_address && !password.is_empty() && !password.contains(' ');
    }
    let token = text.trim_start_matches("Basic ").trim_start_matches("Bearer ");
    token.len() >= KEY_LENGTH_MIN
        && token.contains(|char: char| char.is_ascii_digit())
        && token.chars().all(|char| char.is_ascii_alphanumeric() || "+=".contains(char))
}

/// Returns true for a URL with a password, such as `postgresql://user:password@host/database`.
fn has_password(text: &str) -> bool {
    let host = text.split_once("://").and_then(|(_, rest)| rest.split(['/', ' ']).next());
    let user = host.and_then(|host| host.rsplit_once('@'));
    user.is_some_and(|(user, _)| user.contains(':'))
}

/// Returns the paths of the credentials in an entry's value.
#[must_use]
pub fn credential_paths(key: &str, value: &RawValue) -> Vec<String> {
    let mut paths = Vec::new();
    if let Some(mut tree) = Tree::of(value) {
        visit_credentials(&mut tree, key, &mut |path, _| paths.push(path.to_owned()));
    }
    paths
}

/// Returns true if an entry's value is a credential or contains one.
#[must_use]
pub fn has_credential(key: &str, json: &str) -> bool {
    let value = serde_json::from_str::<&RawValue>(json);
    value.is_ok_and(|value| !credential_paths(key, value).is_empty())
}

/// Returns an entry's JSON with its credentials masked, or `None` if there is nothing to mask.
#[must_use]
pub fn masked(key: &str, json: &str) -> Option<String> {
    let value = serde_json::from_str::<&RawValue>(json).ok()?;
    let [_, shown] = mask_credentials(key, [None, Some(value)]);
    let shown = shown?;
    (shown.get() != value.get()).then(|| shown.get().to_owned())
}

/// Like [`masked`], but also masks the keys within longer text, such as a prompt.
#[must_use]
pub fn masked_preview(key: &str, json: &str) -> Option<String> {
    let original = Tree::parse(json)?;
    let mut shown = original.clone();
    visit_credentials(&mut shown, key, &mut |_, credential| {
        *credential = Tree::String(MASK.trim_matches('"').to_owned());
    });
    mask_embedded_keys(&mut shown, &mut HashMap::new());
    (shown != original).then(|| shown.compact())
}

/// Masks the credentials in an entry's old and new value. A credential that differs between the two
/// is marked, so that the diff still shows the change.
#[must_use]
pub fn mask_credentials(key: &str, values: [Option<&RawValue>; 2]) -> [Option<Box<RawValue>>; 2] {
    let mut seen = HashMap::new();
    values.map(|value| {
        let value = value?;
        let Some(mut tree) = Tree::of(value) else { return Some(value.to_owned()) };
        let mut is_masked = false;
        visit_credentials(&mut tree, key, &mut |path, credential| {
            let text = credential.compact();
            let is_changed =
                seen.insert(path.to_owned(), text.clone()).is_some_and(|old| old != text);
            let suffix = if is_changed { " (changed)" } else { "" };
            *credential = Tree::String(MASK.trim_matches('"').to_owned() + suffix);
            is_masked = true;
        });
        if is_masked { RawValue::from_string(tree.compact()).ok() } else { Some(value.to_owned()) }
    })
}

/// Masks the API keys within longer text, such as a prompt. `seen` numbers the distinct keys, so that
/// two values still differ where a key was replaced.
pub(crate) fn mask_embedded_keys(tree: &mut Tree, seen: &mut HashMap<String, usize>) {
    match tree {
        Tree::Plain(_) => {}
        Tree::String(text) => *text = without_keys(text, seen),
        Tree::Array(items) => items.iter_mut().for_each(|item| mask_embedded_keys(item, seen)),
        Tree::Object(fields) => {
            for (_, value) in fields {
                mask_embedded_keys(value, seen);
            }
        }
    }
}

fn without_keys(text: &str, seen: &mut HashMap<String, usize>) -> String {
    // URLs come first, because they contain the punctuation that ends a key.
    let text = mask_words(text, char::is_whitespace, has_secret_url, seen);
    let ends_key = |char: char| !char.is_ascii_alphanumeric() && !"-_".contains(char);
    mask_words(&text, ends_key, is_provider_key, seen)
}

/// Returns true if a word contains a webhook URL or a URL with a password, even within punctuation.
fn has_secret_url(word: &str) -> bool {
    let ends_url = |char: char| !char.is_ascii_alphanumeric() && !"-./:_".contains(char);
    has_password(word)
        || word
            .split(ends_url)
            .any(|part| part.find("https://").is_some_and(|start| is_provider_key(&part[start..])))
}

fn mask_words(
    text: &str,
    is_separator: fn(char) -> bool,
    is_secret: fn(&str) -> bool,
    seen: &mut HashMap<String, usize>,
) -> String {
    let mut shown = String::with_capacity(text.len());
    for part in text.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        if is_secret(word) {
            let next_number = seen.len() + 1;
            let number = seen.entry(word.to_owned()).or_insert(next_number);
            shown += &part.replace(word, &format!("(masked key {number})"));
        } else {
            shown += part;
        }
    }
    shown
}

/// Calls `visit` with the path and value of each credential. YAML reads a numeric password as a
/// number, so the value isn't always a string.
pub fn visit_credentials(tree: &mut Tree, path: &str, visit: &mut impl FnMut(&str, &mut Tree)) {
    // Ambiguous names count only for a whole string value. An import rejects any other credential,
    // because it can't become a secret, so a wrong guess would fail the import.
    if tree.as_str().is_some_and(|text| is_ambiguously_named_credential(path, text)) {
        visit(path, tree);
    } else {
        visit_nested(tree, path, visit);
    }
}

fn visit_nested(tree: &mut Tree, path: &str, visit: &mut impl FnMut(&str, &mut Tree)) {
    match tree {
        Tree::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                visit_nested(item, &format!("{path}[{index}]"), visit);
            }
        }
        Tree::Object(fields) => {
            for (name, value) in fields {
                match target_key(path) {
                    // A rollout's candidate is a value of the key that it targets.
                    Some(key) if name == "value" => visit_credentials(value, key, visit),
                    _ if path.is_empty() => visit_nested(value, name, visit),
                    _ => visit_nested(value, &format!("{path}.{name}"), visit),
                }
            }
        }
        Tree::Plain(text) | Tree::String(text) => {
            if is_credential(path, text) {
                visit(path, tree);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_credentials_by_name_provider_or_format() {
        for line in [
            "OPENAI_API_KEY=x",
            "OPENAI_API_KEY_2=x",
            "client.apiKey=x",
            "api_keys[1]=x",
            "AZURE_OPENAI_KEY=abc",
            "HF_TOKEN=abc",
            "DB_PASS=hunter",
            "OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer x",
            "SENTRY_DSN=https://abc@sentry.example/1",
            "REDIS_PASSWORD=1234",
            "SERVICE_KEY=0123456789abcdef0123456789abcdef",
            "ROUTER=sk-or-v1-0123456789abcdef",
            "DB=postgres://me:hunter@db/x",
            "VERTEX={\"private_key\": \"-----BEGIN PRIVATE KEY-----\"}",
        ] {
            let (path, text) = line.split_once('=').unwrap();
            assert!(is_credential(path, text), "{line}");
        }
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

    #[test]
    fn previews_mask_keys_and_urls_within_text() {
        for word in [
            "sk-planted-0123456789",
            "(https://hooks.slack.com/services/T0/B0/x),",
            "postgres://me:hunter@db/x",
        ] {
            let json = format!(r#""See https://example.com/ and {word} now""#);
            let expected = r#""See https://example.com/ and (masked key 1) now""#;
            assert_eq!(masked_preview("note", &json).as_deref(), Some(expected));
            assert!(!has_credential("note", &json), "{json}");
        }
        assert_eq!(masked_preview("note", r#""See https://example.com/""#), None);
    }

    #[test]
    fn masks_only_credentials() {
        assert_eq!(masked("DB_PASS", r#""hunter""#).as_deref(), Some(MASK));
        let client = masked("client", r#"{"api_key": "x", "rpm": 1e3}"#);
        assert_eq!(client.as_deref(), Some(r#"{"api_key":"********","rpm":1e3}"#));
        assert_eq!(masked("client", r#"{"rpm": 1e3}"#), None);
    }

    #[test]
    fn ignores_settings_that_resemble_credentials() {
        for line in [
            "OPENAI_API_KEY=",
            "OPENAI_MAX_TOKEN=4096",
            "EOS_TOKEN=<|end_of_text_marker_1|>",
            "SORT_KEY=created_at",
            "LOCALE=sk-SK",
            "USE_SECRET=true",
            "LANGFUSE_PUBLIC_KEY=pk-lf-0123456789abcdef0123",
            "GOOGLE_APPLICATION_CREDENTIALS=/run/secrets/key.json",
            "model/openai[0].model_info.stop_token=END",
            "api_key=os.environ/OPENAI_API_KEY",
        ] {
            let (path, text) = line.split_once('=').unwrap();
            assert!(!is_credential(path, text), "{line}");
        }
    }
}
