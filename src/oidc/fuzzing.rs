//! Fuzz target for tokens and key sets.

use llm_config_settings::JwtSettings;
use llm_config_values::json::Object;
use serde_json::{Map, Value};

use super::discovery::ProviderMetadata;
use super::keys::KeySet;
use super::{LEEWAY, Unverified, claims};

/// Parses a token header, claims, key set or discovery document, without verifying signatures. The
/// first byte selects the parser.
pub fn jwt(data: &[u8]) {
    let Some((part, data)) = data.split_first() else { return };
    match part {
        0 => head(data),
        1 => {
            let Ok(keys) = KeySet::parse(data) else { return };
            assert!(keys.len() > 0, "parsed an empty key set");
        }
        b'd' => {
            let Ok(issuer) = ProviderMetadata::parse(data, "https://id.example", "") else {
                return;
            };
            assert!(issuer.jwks_uri.starts_with("http"));
        }
        _ => {
            let Ok(Object(claims)) = serde_json::from_slice(data) else { return };
            identity(&claims);
        }
    }
}

fn head(data: &[u8]) {
    let Ok(token) = std::str::from_utf8(data) else { return };
    if Unverified::read(token).is_ok() {
        assert_eq!(token.matches('.').count(), 2);
    }
}

fn identity(claims: &Map<String, Value>) {
    let settings = JwtSettings {
        roles_claim: "realm.roles".to_owned(),
        name_claim: "email".to_owned(),
        ..JwtSettings::of_issuer("https://id.example".to_owned())
    };
    let Ok(identity) = claims::identity(claims, &settings, LEEWAY) else { return };
    assert_eq!(claims.get("iss").and_then(Value::as_str), Some("https://id.example"));
    assert!((1..=200).contains(&identity.subject.len()));
    assert!(identity.name.is_none_or(|name| (1..=200).contains(&name.len())));
    assert!(!identity.subject.contains(char::is_control));
    assert!(!identity.groups.contains(&String::new()));
}

#[cfg(test)]
mod tests {
    #[test]
    fn replays_fuzz_corpus() {
        llm_config_fuzz_replay::run("jwt", super::jwt);
    }
}
