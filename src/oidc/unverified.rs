//! Reads a token before its signature is verified. For a caller's token, the result is only used to
//! select a key or to reject the token without contacting an issuer.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use llm_config_values::json::{Any, Object};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use super::{JwtError, LEEWAY, keys};

pub(super) struct Unverified<'t> {
    pub(super) text: &'t str,
    pub(super) algorithm: Algorithm,
    header: Header,
    payload: Payload,
}

/// The JWT header. Deserialization rejects duplicate fields.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    /// Critical extensions. None are supported.
    crit: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Payload {
    iss: Any,
    exp: Any,
    aud: Option<IgnoredAny>,
    events: Any,
    token_use: Any,
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, JwtError> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| JwtError::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| JwtError::Malformed)
}

/// Returns the claims of a token that this node fetched from the issuer, or `None` if it is opaque.
pub(super) fn payload(token: &str) -> Option<Map<String, Value>> {
    decode(token.split('.').nth(1)?).ok().map(|Object(claims)| claims)
}

impl<'t> Unverified<'t> {
    pub(super) fn read(text: &'t str) -> Result<Self, JwtError> {
        let mut parts = text.split('.');
        let (Some(header), Some(payload), Some(_), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(JwtError::Malformed);
        };
        let header: Header = decode(header)?;
        if header.crit.is_some() {
            return Err(JwtError::Malformed);
        }
        let algorithm = keys::parse_algorithm(&header.alg).ok_or(JwtError::AlgorithmRefused)?;
        Ok(Self { text, algorithm, header, payload: decode(payload)? })
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.header.kid.as_deref()
    }

    pub(super) fn issuer(&self) -> Option<&str> {
        self.payload.iss.0.as_str()
    }

    pub(super) fn has_expired(&self, now_s: u64) -> bool {
        let earliest = now_s.saturating_sub(LEEWAY.as_secs());
        self.payload.exp.0.as_f64().is_some_and(|expiry| expiry <= earliest as f64)
    }

    /// Returns the error for a token whose issuer isn't trusted.
    pub(super) fn wrong_issuer(&self) -> JwtError {
        let reason = match &self.payload.iss.0 {
            Value::Null => "is missing or malformed",
            Value::String(url) if url.starts_with("https://sts.windows.net/") => {
                "is an Entra ID v1.0 issuer that is not configured; set \
                 `requestedAccessTokenVersion` to 2 in the application's manifest"
            }
            _ => return JwtError::IssuerWrong,
        };
        JwtError::Claim { claim: "iss", reason }
    }

    /// Rejects a token that is unacceptable no matter which key signed it.
    pub(super) fn check(&self, issuer: &str, now_s: u64) -> Result<(), JwtError> {
        if self.issuer() != Some(issuer) {
            return Err(self.wrong_issuer());
        }
        if self.has_expired(now_s) {
            return Err(JwtError::Expired);
        }
        self.check_kind()
    }

    /// Rejects a token that was issued for another purpose.
    pub(super) fn check_kind(&self) -> Result<(), JwtError> {
        // Logout tokens have the same issuer, audience and keys as ID tokens.
        let kind = self.header.typ.as_deref().unwrap_or_default().to_ascii_lowercase();
        let is_event =
            matches!(kind.trim_start_matches("application/"), "logout+jwt" | "secevent+jwt");
        if is_event || self.payload.events.0.is_object() {
            let claim = if is_event { "typ" } else { "events" };
            let reason = "marks it as a logout or event token; send an ID token or an access token";
            return Err(JwtError::Claim { claim, reason });
        }
        if self.payload.aud.is_none() && self.payload.token_use.0 == "access" {
            let reason =
                "is missing, as in Amazon Cognito access tokens; send the ID token instead";
            return Err(JwtError::Claim { claim: "aud", reason });
        }
        Ok(())
    }
}
