//! Verifies the tokens of one issuer.

use std::sync::Arc;

use jsonwebtoken::Validation;
use llm_config_settings::JwtSettings;
use llm_config_values::json::Object;
use serde_json::{Map, Value};

use super::error::to_jwt_error;
use super::key_cache::{Intervals, KeyCache, RefreshObserver};
use super::keys::KeySet;
use super::remote::read_credential;
use super::unverified::Unverified;
use super::{JwtError, LEEWAY, SignIn};

/// The standard claims for a user's name. OpenID Connect Core, section 5.7, doesn't make them unique.
const EDITABLE_CLAIMS: [&str; 6] =
    ["name", "given_name", "middle_name", "family_name", "nickname", "preferred_username"];

pub(super) struct Issuer {
    pub(super) settings: JwtSettings,
    pub(super) keys: KeyCache,
    pub(super) sign_in: Option<SignIn>,
}

impl Issuer {
    pub(super) fn new(
        mut settings: JwtSettings,
        observer: Arc<dyn RefreshObserver>,
        intervals: Intervals,
    ) -> Result<Self, String> {
        if let Some(path) = &settings.token_file {
            let option = settings.option("token-file");
            let token = read_credential(path).map_err(|reason| format!("{option} {reason}"))?;
            // Each managed Kubernetes cluster has its own issuer URL, which is also in the node's
            // service account token.
            if settings.issuer.is_empty() {
                let issuer = Unverified::read(&token)
                    .ok()
                    .and_then(|token| token.issuer().map(str::to_owned));
                settings.issuer = issuer.ok_or_else(|| {
                    format!("{option} does not contain a JWT; set {}", settings.option("issuer"))
                })?;
            }
        }
        let keys = KeyCache::new(&settings, observer, intervals)?;
        let sign_in = settings.sign_in.as_ref().map(|client| SignIn::new(client, &settings));
        Ok(Self { keys, sign_in: sign_in.transpose()?, settings })
    }

    /// Only warns, because the issuer's administrator might have locked the claim, and existing grants
    /// depend on it.
    pub(super) fn warn_about_editable_name(&self) {
        let settings = &self.settings;
        if EDITABLE_CLAIMS.contains(&settings.name_claim.as_str()) {
            tracing::warn!(
                "many identity providers let users edit their `{}` claim, and so take another \
                 user's name and pending bindings; unless yours doesn't, set {} to email or sub",
                settings.name_claim,
                settings.option("name-claim")
            );
        }
    }

    /// Verifies the signature and the standard claims, and returns all claims.
    pub(super) async fn verify(
        &self,
        token: &Unverified<'_>,
        now_s: u64,
    ) -> Result<Map<String, Value>, JwtError> {
        token.check(&self.settings.issuer, now_s)?;
        let keys = self.keys.for_token(token).await?;
        self.decode(token, &keys, now_s)
    }

    /// Like [`Self::verify`], but accepts an expired token, and never fetches keys.
    pub(super) fn verify_ignoring_expiry(
        &self,
        token: &Unverified<'_>,
        now_s: u64,
    ) -> Result<Map<String, Value>, JwtError> {
        token.check_kind()?;
        self.decode(token, &self.keys.current(), now_s)
    }

    /// Verifies the signature and the standard claims, except whether the token has expired.
    fn decode(
        &self,
        token: &Unverified<'_>,
        keys: &KeySet,
        now_s: u64,
    ) -> Result<Map<String, Value>, JwtError> {
        let key = keys.find(token.key_id(), token.algorithm)?;
        let mut validation = Validation::new(token.algorithm);
        // The library would compare these claims with the local clock.
        validation.validate_exp = false;
        validation.validate_nbf = false;
        validation.set_issuer(&[&self.settings.issuer]);
        let client = self.settings.sign_in.iter().map(|sign_in| &sign_in.client);
        validation.set_audience(&self.settings.audience.iter().chain(client).collect::<Vec<_>>());
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        let verified = jsonwebtoken::decode(token.text, key, &validation);
        let Object(claims) = verified.map_err(|error| to_jwt_error(error.kind()))?.claims;
        check_not_before(&claims, now_s)?;
        if self.is_id_token_of_other_client(&claims) {
            return Err(JwtError::Claim { claim: "azp", reason: "refers to a different client" });
        }
        Ok(claims)
    }

    /// Returns whether the token signed a user in to another application and merely lists the
    /// console as a further audience. In an access token, `azp` is the caller and can be any client.
    fn is_id_token_of_other_client(&self, claims: &Map<String, Value>) -> bool {
        let (Some(sign_in), Some(Value::Array(audiences)), Some(party)) =
            (&self.settings.sign_in, claims.get("aud"), claims.get("azp"))
        else {
            return false;
        };
        let is_for_api = |api: &String| audiences.iter().any(|audience| audience == api);
        let is_access_token = self.settings.audience.as_ref().is_some_and(is_for_api)
            || claims.contains_key("scope")
            || claims.contains_key("scp");
        audiences.len() > 1 && *party != sign_in.client && !is_access_token
    }
}

/// Rejects a token whose optional `nbf` claim is malformed or in the future.
fn check_not_before(claims: &Map<String, Value>, now_s: u64) -> Result<(), JwtError> {
    let Some(claim) = claims.get("nbf") else { return Ok(()) };
    let Some(not_before_s) = claim.as_f64().filter(|seconds| *seconds >= 0.0) else {
        return Err(JwtError::Claim { claim: "nbf", reason: "is malformed" });
    };
    if not_before_s > now_s.saturating_add(LEEWAY.as_secs()) as f64 {
        return Err(JwtError::NotYetValid);
    }
    Ok(())
}
