//! Extracts the identity and groups from a verified token's claims.

use std::collections::BTreeSet;
use std::time::Duration;

use llm_config_settings::JwtSettings;
use serde_json::{Map, Value};

use super::{JwtError, JwtIdentity};

const SUBJECT_BYTES_MAX: usize = 200;

/// The claims of a verified token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims(Map<String, Value>);

/// Who a token was issued to, as far as its claims show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// A user who signed in at the issuer, or who has a verified email address.
    Person,
    /// A service account, an OAuth client or a CI job.
    Service,
    Unknown,
}

impl Claims {
    /// Returns the text of a string, number or boolean claim. `path` is a name or a dotted path.
    pub fn text(&self, path: &str) -> Option<String> {
        match find(&self.0, path)? {
            Value::String(text) => Some(text.clone()),
            value @ (Value::Number(_) | Value::Bool(_)) => Some(value.to_string()),
            _ => None,
        }
    }

    pub fn holder(&self) -> Holder {
        let text = |name| self.0.get(name).and_then(Value::as_str).unwrap_or_default();
        let has = |name| self.0.contains_key(name);
        // A user who signed in might have chosen such a username.
        let is_keycloak_client =
            text("preferred_username").starts_with("service-account-") && !has("nonce");
        // A client that authenticates as itself is its token's subject (RFC 9068).
        let is_service = ["client_id", "cid", "azp"].map(text).contains(&text("sub"))
            || text("gty") == "client-credentials" // Auth0
            || text("sub").ends_with("@clients")
            || text("idtyp") == "app" // Entra ID
            || is_keycloak_client
            || text("email").ends_with(".gserviceaccount.com")
            || text("sub").starts_with("system:serviceaccount:")
            || has("job_workflow_ref"); // GitHub Actions
        if is_service {
            Holder::Service
        } else if has("nonce") || has("auth_time") || is_verified(&self.0) == Some(true) {
            Holder::Person
        } else {
            Holder::Unknown
        }
    }
}

pub(super) fn identity(
    claims: &Map<String, Value>,
    settings: &JwtSettings,
    leeway: Duration,
) -> Result<JwtIdentity, JwtError> {
    // `iss` must be a string. An array is rejected even if it contains the issuer.
    if claims.get("iss").and_then(Value::as_str) != Some(settings.issuer.as_str()) {
        return Err(JwtError::IssuerWrong);
    }
    let mut identity = JwtIdentity {
        issuer: settings.issuer.clone(),
        subject: string_claim(claims.get("sub"))
            .map_err(|reason| JwtError::Claim { claim: "sub", reason })?,
        name: name(claims, &settings.name_claim),
        groups_overage: has_overage(claims, &settings.roles_claim),
        expires_at_ms: expires_at_ms(claims, leeway),
        claims: Claims(claims.clone()),
        ..JwtIdentity::default()
    };
    read_groups(&mut identity, claims, settings);
    Ok(identity)
}

/// The parts of an identity that an ID token omits.
pub(super) struct Missing {
    pub(super) name: bool,
    pub(super) groups: bool,
}

impl Missing {
    pub(super) fn of(
        identity: &JwtIdentity,
        claims: &Map<String, Value>,
        settings: &JwtSettings,
    ) -> Self {
        let is_unverified = settings.name_claim == "email" && is_verified(claims) == Some(false);
        Self {
            name: identity.name.is_none() && !is_unverified,
            groups: omits_groups(claims, settings),
        }
    }

    /// Completes `identity` from a UserInfo response. The two sets of claims are never merged, so
    /// that one set cannot mark the other's email address as verified.
    pub(super) fn fill(
        &mut self,
        identity: &mut JwtIdentity,
        user_info: &Map<String, Value>,
        settings: &JwtSettings,
    ) -> Result<(), JwtError> {
        if user_info.get("sub").is_none_or(|subject| *subject != identity.subject) {
            return Err(JwtError::Claim {
                claim: "sub",
                reason: "does not match the UserInfo response",
            });
        }
        if self.name {
            identity.name = name(user_info, &settings.name_claim);
        }
        if self.groups {
            read_groups(identity, user_info, settings);
            self.groups = omits_groups(user_info, settings);
        }
        Ok(())
    }

    /// Completes `identity` from the claims of its access token, which is the only place where
    /// Keycloak puts realm and client roles by default.
    pub(super) fn fill_keycloak_roles(
        &mut self,
        identity: &mut JwtIdentity,
        access_claims: &Map<String, Value>,
        settings: &JwtSettings,
    ) {
        // Other issuers' access tokens can describe the user's roles in a different API.
        let is_keycloak_claim = settings.roles_claim == "realm_access.roles"
            || settings.roles_claim.starts_with("resource_access.");
        let has = |name, value: &str| access_claims.get(name).is_some_and(|claim| claim == value);
        let is_same_user = has("iss", &identity.issuer) && has("sub", &identity.subject);
        if !(self.groups && is_keycloak_claim && is_same_user) {
            return;
        }
        read_groups(identity, access_claims, settings);
        self.groups = omits_groups(access_claims, settings);
    }
}

fn omits_groups(claims: &Map<String, Value>, settings: &JwtSettings) -> bool {
    find(claims, &settings.roles_claim).is_none_or(Value::is_null)
}

fn string_claim(claim: Option<&Value>) -> Result<String, &'static str> {
    match claim.and_then(Value::as_str) {
        None => Err("is missing or malformed"),
        Some("") => Err("is empty"),
        Some(text) if text.len() > SUBJECT_BYTES_MAX => Err("is longer than 200 bytes"),
        Some(text) if text.chars().any(char::is_control) => Err("contains a control character"),
        Some(text) => Ok(text.to_owned()),
    }
}

/// Returns the user's name. An email address is only used if it is verified, since many issuers let
/// users enter any address.
fn name(claims: &Map<String, Value>, claim: &str) -> Option<String> {
    let is_trusted = claim != "email" || is_verified(claims) == Some(true);
    string_claim(find(claims, claim)).ok().filter(|_| is_trusted)
}

/// Returns whether the email address is verified, or `None` if the claims don't say. Cognito sends
/// the string `"true"`, and Entra ID sends `xms_edov`, sometimes as `"1"`.
fn is_verified(claims: &Map<String, Value>) -> Option<bool> {
    let present = |name| claims.get(name).filter(|value| !value.is_null());
    let flag = present("email_verified").or_else(|| present("xms_edov"))?;
    Some(flag == true || flag == "true" || flag == "1" || flag == 1)
}

/// Returns the expiration time including leeway. Some issuers send fractional seconds.
fn expires_at_ms(claims: &Map<String, Value>, leeway: Duration) -> u64 {
    let expiry = claims.get("exp");
    let whole = expiry.and_then(Value::as_u64);
    // The conversion saturates.
    let seconds = whole.or_else(|| expiry.and_then(Value::as_f64).map(|seconds| seconds as u64));
    seconds.unwrap_or(0).saturating_add(leeway.as_secs()).saturating_mul(1_000)
}

/// Reads the roles or groups claim. Values of other types are ignored, because the user may not
/// need any group. The count is not limited, because issuers can include hundreds of groups.
fn read_groups(identity: &mut JwtIdentity, claims: &Map<String, Value>, settings: &JwtSettings) {
    let is_scope = matches!(settings.roles_claim.as_str(), "scope" | "scp");
    let Some(claim) = find(claims, &settings.roles_claim) else { return };
    identity.groups = match claim {
        Value::String(text) if is_scope => distinct(text.split_whitespace()),
        Value::String(text) => distinct([text.as_str()]),
        Value::Array(items) => distinct(items.iter().filter_map(Value::as_str)),
        // ZITADEL maps each role to an object.
        Value::Object(fields) => {
            let granted = fields.iter().filter(|(_, value)| value.is_object() || **value == true);
            distinct(granted.map(|(name, _)| name.as_str()))
        }
        _ => Vec::new(),
    };
}

fn distinct<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let names = names.into_iter().filter(|name| !name.is_empty() && seen.insert(*name));
    names.map(str::to_owned).collect()
}

/// Returns whether the claim was replaced with a reference, as Entra ID does above 200 groups.
fn has_overage(claims: &Map<String, Value>, claim: &str) -> bool {
    claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some())
        || claim == "groups"
            && claims.get("hasgroups").is_some_and(|flag| flag == true || flag == "true")
}

/// Looks up a claim by name or dotted path. Claim names can themselves contain dots (e.g.
/// `kubernetes.io`), so the longest name is tried first at each level.
fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        path.rmatch_indices('.').find_map(|(dot, _)| {
            let fields = claims.get(&path[..dot])?.as_object()?;
            find(fields, &path[dot + 1..])
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(mut claims: Value, roles_claim: &str) -> Result<JwtIdentity, JwtError> {
        let settings = JwtSettings {
            roles_claim: roles_claim.to_owned(),
            ..JwtSettings::of_issuer("https://id.example".to_owned())
        };
        for (name, value) in
            [("iss", json!("https://id.example")), ("sub", json!("ann")), ("exp", json!(100))]
        {
            claims.as_object_mut().unwrap().entry(name).or_insert(value);
        }
        identity(claims.as_object().unwrap(), &settings, Duration::from_secs(60))
    }

    fn groups_of(claims: Value, name: &str) -> Vec<String> {
        read(claims, name).unwrap().groups
    }

    #[test]
    fn distinguishes_service_accounts_from_people() {
        let google = json!({"email": "ci@shop.iam.gserviceaccount.com", "email_verified": true});
        for (claims, expected) in [
            (json!({"preferred_username": "service-account-ci"}), Holder::Service),
            (json!({"preferred_username": "service-account-ci", "nonce": "n"}), Holder::Person),
            (json!({"cid": "ann"}), Holder::Service),
            (json!({"idtyp": "app"}), Holder::Service),
            (google, Holder::Service),
            (json!({"azp": "console", "auth_time": 1}), Holder::Person),
            (json!({"email": "ann@example.com", "email_verified": true}), Holder::Person),
            (json!({"preferred_username": "ann"}), Holder::Unknown),
        ] {
            assert_eq!(
                read(claims.clone(), "roles").unwrap().claims.holder(),
                expected,
                "{claims}"
            );
        }
    }

    #[test]
    fn reads_groups_from_configured_claim() {
        assert_eq!(groups_of(json!({"roles": ["a", "b"]}), "roles"), ["a", "b"]);
        assert_eq!(groups_of(json!({"scope": "a  b a"}), "scope"), ["a", "b"]);
        assert_eq!(groups_of(json!({"realm": {"x": {"roles": ["a"]}}}), "realm.x.roles"), ["a"]);
        assert_eq!(
            groups_of(json!({"https://a.example/roles": ["a"]}), "https://a.example/roles"),
            ["a"]
        );
        for none in [
            json!({}),
            json!({"realm": 1}),
            json!({"realm": {"roles": null}}),
            json!({"roles": "x"}),
        ] {
            assert!(groups_of(none.clone(), "realm.roles").is_empty(), "{none}");
        }
        assert!(groups_of(json!({"roles": ["", ""]}), "roles").is_empty());
        let groups: Vec<String> = (0..200).map(|group| format!("group-{group}")).collect();
        assert_eq!(groups_of(json!({"groups": groups}), "groups"), groups);
        // Kubernetes and Keycloak use dotted names at any nesting level.
        let claims = json!({
            "kubernetes.io": {"serviceaccount": {"name": "app"}},
            "resource_access": {"app.example.com": {"roles": ["editor"]}},
        });
        assert_eq!(groups_of(claims.clone(), "kubernetes.io.serviceaccount.name"), ["app"]);
        assert_eq!(groups_of(claims, "resource_access.app.example.com.roles"), ["editor"]);
    }

    #[test]
    fn ignores_unverified_email() {
        let name_in = |claims: Value, claim| name(claims.as_object().unwrap(), claim);
        for (mut claims, is_verified) in [
            (json!({"email_verified": true}), true),
            (json!({"email_verified": "true"}), true),
            (json!({"xms_edov": true}), true),
            (json!({"xms_edov": "1"}), true),
            (json!({"xms_edov": "0"}), false),
            (json!({"email_verified": false, "xms_edov": true}), false),
            (json!({"email_verified": "false"}), false),
            (json!({}), false),
        ] {
            claims["email"] = json!("ada@example.com");
            assert_eq!(name_in(claims.clone(), "email").is_some(), is_verified, "{claims}");
        }
        assert_eq!(name_in(json!({"user": {"login": "ada"}}), "user.login").unwrap(), "ada");
        for upn in [json!(""), json!("a\nb"), json!(7), json!("x".repeat(201))] {
            assert_eq!(name_in(json!({"upn": upn}), "upn"), None);
        }
    }

    #[test]
    fn reads_exact_group_names_from_any_claim_type() {
        for (claim, groups) in [
            (json!("Helpdesk admin"), vec!["Helpdesk admin"]),
            (json!(["/platform", 7, ["a"], "a b", "a b"]), vec!["/platform", "a b"]),
            (json!({"admin": false, "editor": {"1": "acme.example"}}), vec!["editor"]),
            (json!(7), vec![]),
        ] {
            assert_eq!(read(json!({"roles": claim}), "roles").unwrap().groups, groups);
        }
    }

    #[test]
    fn reads_only_keycloak_roles_of_the_same_user_from_access_token() {
        let roles = json!({"roles": ["a"]});
        for (claim, issuer, subject, is_read) in [
            ("realm_access.roles", "https://id.example", "ann", true),
            ("realm_access.roles", "https://id.example", "bob", false),
            ("realm_access.roles", "https://other.example", "ann", false),
            ("roles", "https://id.example", "ann", false),
        ] {
            let settings =
                JwtSettings { roles_claim: claim.into(), ..JwtSettings::of_issuer(String::new()) };
            let mut identity = read(json!({}), claim).unwrap();
            let token =
                json!({"iss": issuer, "sub": subject, "roles": ["a"], "realm_access": roles});
            let mut missing = Missing { name: false, groups: true };
            missing.fill_keycloak_roles(&mut identity, token.as_object().unwrap(), &settings);
            assert_eq!(identity.groups == ["a"], is_read, "{claim} in {token}");
        }
    }

    #[test]
    fn detects_groups_overage() {
        for claims in [json!({"_claim_names": {"groups": "src1"}}), json!({"hasgroups": true})] {
            assert!(read(claims.clone(), "groups").unwrap().groups_overage);
            assert!(!read(claims, "roles").unwrap().groups_overage);
        }
    }

    #[test]
    fn rejects_invalid_subjects() {
        assert_eq!(read(json!({"sub": "x".repeat(200)}), "roles").unwrap().subject.len(), 200);
        for subject in [
            json!(""),
            json!("x".repeat(201)),
            json!("a\nb"),
            json!("a\u{7f}"),
            json!(7),
            json!(null),
        ] {
            let error = read(json!({"sub": subject}), "roles").unwrap_err();
            assert!(matches!(error, JwtError::Claim { claim: "sub", .. }), "{subject}: {error}");
        }
    }

    #[test]
    fn requires_exact_issuer_string() {
        for issuer in [json!("https://id.example/"), json!(["https://id.example"]), json!(7)] {
            assert_eq!(read(json!({"iss": issuer}), "roles"), Err(JwtError::IssuerWrong));
        }
    }

    #[test]
    fn expiry_includes_leeway() {
        let end = |exp: Value| read(json!({"exp": exp}), "roles").unwrap().expires_at_ms;
        assert_eq!(end(json!(100)), 160_000);
        assert_eq!(end(json!(100.5)), 160_000);
        assert_eq!(end(json!(u64::MAX)), u64::MAX);
        assert_eq!(end(json!(1e300)), u64::MAX);
    }
}
