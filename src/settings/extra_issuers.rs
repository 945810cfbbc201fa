//! The `extra-issuers` option, a map from short names to the issuers that are trusted in addition
//! to `--jwt-issuer`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::issuer::{DEFAULT_NAME, JwtSettings, issuer_url, keys, non_empty};
use super::options::reason;
use super::security::file;

const ISSUERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 32;

#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct ExtraIssuers(BTreeMap<String, Fields>);

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Fields {
    issuer: Option<String>,
    audience: Option<String>,
    keys: Option<String>,
    ca: Option<String>,
    token_file: Option<String>,
    name_claim: Option<String>,
    groups_claim: Option<String>,
}

/// Converts the map in a configuration file to the equivalent flag value.
impl From<ExtraIssuers> for String {
    fn from(issuers: ExtraIssuers) -> Self {
        json!(issuers).to_string()
    }
}

/// Parses a JSON or YAML map of issuers.
pub(super) fn parse(text: &str) -> Result<Vec<JwtSettings>, String> {
    let options = llm_config_yaml::check(text, None).map_err(|error| error.to_string())?;
    let parsed =
        serde_json::from_str(text).or_else(|_| serde_saphyr::from_str_with_options(text, options));
    let ExtraIssuers(issuers) = parsed.map_err(|error| {
        format!(
            "{}; specify a map such as {{NAME: {{issuer: URL, audience: TEXT}}}}",
            reason(&error)
        )
    })?;
    if issuers.len() > ISSUERS_MAX {
        return Err(format!(
            "too many issuers: found {}, expected at most {ISSUERS_MAX}",
            issuers.len()
        ));
    }
    let parse_one = |(name, fields): (&String, _)| {
        settings(name, fields).map_err(|reason| format!("issuer {name:?}: {reason}"))
    };
    issuers.iter().map(parse_one).collect()
}

fn settings(name: &str, fields: &Fields) -> Result<JwtSettings, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(format!(
            "the name must be 1 to {NAME_BYTES_MAX} lowercase letters, digits or hyphens"
        ));
    }
    if name == DEFAULT_NAME {
        return Err("the name is reserved for --jwt-issuer".to_owned());
    }
    if fields.audience.is_none() {
        return Err(
            "`audience` is required, so that tokens issued for other applications are rejected"
                .to_owned(),
        );
    }
    if fields.issuer.is_none() && (fields.token_file.is_none() || fields.keys.is_none()) {
        return Err("`issuer` is required, unless `token-file` and `keys` are set".to_owned());
    }
    let issuer = field("issuer", &fields.issuer, |text| issuer_url(text, fields.keys.is_none()))?;
    let defaults = JwtSettings::of_issuer(issuer.unwrap_or_default());
    Ok(JwtSettings {
        name: name.to_owned(),
        audience: field("audience", &fields.audience, non_empty)?,
        keys: field("keys", &fields.keys, keys)?,
        ca: field("ca", &fields.ca, file)?,
        token_file: field("token-file", &fields.token_file, file)?,
        name_claim: field("name-claim", &fields.name_claim, non_empty)?
            .unwrap_or(defaults.name_claim),
        roles_claim: field("groups-claim", &fields.groups_claim, non_empty)?
            .unwrap_or_else(|| "groups".to_owned()),
        ..defaults
    })
}

fn field<T>(
    name: &str,
    text: &Option<String>,
    parse_value: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let value = text.as_deref().map(str::trim).map(parse_value).transpose();
    value.map_err(|reason| format!("{name}: {reason}"))
}

/// Returns the issuers as a configuration file field.
pub(super) fn to_value(issuers: &[JwtSettings]) -> Value {
    let entry = |settings: &JwtSettings| {
        let fields = json!({
            "issuer": Some(&settings.issuer).filter(|issuer| !issuer.is_empty()),
            "audience": settings.audience,
            "keys": settings.keys,
            "ca": settings.ca,
            "token-file": settings.token_file,
            "name-claim": settings.name_claim,
            "groups-claim": settings.roles_claim,
        });
        (settings.name.clone(), fields)
    };
    if issuers.is_empty() { Value::Null } else { issuers.iter().map(entry).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_yaml_and_json() {
        let issuers = parse(
            "{ci: {issuer: https://ci.example, audience: 1234, groups-claim: repository}, \
             pods: {audience: a, keys: https://api.example/keys, token-file: /token, ca: /ca}}",
        )
        .unwrap();
        assert_eq!(issuers[0].audience.as_deref(), Some("1234"));
        assert_eq!(issuers[0].roles_claim, "repository");
        assert_eq!(issuers[1].option("ca"), "extra-issuers.pods.ca");
        assert_eq!(parse(&to_value(&issuers).to_string()).unwrap(), issuers);
    }

    #[test]
    fn rejects_invalid_issuers() {
        for (text, expected) in [
            ("https://ci.example", "specify a map"),
            ("{ci: {issuer: https://ci.example}}", "`audience` is required"),
            ("{ci: {audience: a}}", "`issuer` is required"),
            ("{ci: {audience: a, issuer: http://ci.example}}", "invalid issuer URL"),
            ("{ci: {audience: a, issuer: ci, keys: http://ci.example}}", "keys: invalid URL"),
            ("{ci: {url: a}}", "unknown field"),
            ("{ci: {}, ci: {}}", "set twice"),
            ("{sso: {}}", "reserved"),
            ("{'a:b': {}}", "lowercase letters"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
