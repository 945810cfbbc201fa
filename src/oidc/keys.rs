//! Parses the issuer's key set (JWKS) and selects the verification key for a token.
//!
//! Issuers also publish keys that we can't use, so unsupported, undersized and non-signing keys are
//! skipped rather than rejected.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use llm_config_values::json::Any;
use serde::Deserialize;

use super::JwtError;

/// The maximum number of keys in a set. Issuers typically have one or two, plus a few more during
/// rotation.
const KEYS_MAX: usize = 64;
const RSA_BITS_MIN: usize = 2_048;

const RSA: &[Algorithm] = &[
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// Parses a supported algorithm name. HMAC algorithms and `none` are never accepted.
pub(super) fn parse_algorithm(name: &str) -> Option<Algorithm> {
    Some(match name {
        "RS256" => Algorithm::RS256,
        "RS384" => Algorithm::RS384,
        "RS512" => Algorithm::RS512,
        "PS256" => Algorithm::PS256,
        "PS384" => Algorithm::PS384,
        "PS512" => Algorithm::PS512,
        "ES256" => Algorithm::ES256,
        "ES384" => Algorithm::ES384,
        "EdDSA" => Algorithm::EdDSA,
        _ => return None,
    })
}

#[derive(Default)]
pub(super) struct KeySet {
    keys: Vec<Key>,
}

struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

/// The raw JWKS. Keys are parsed individually so that one unsupported key does not invalidate the
/// set.
#[derive(Deserialize)]
struct Document {
    keys: Vec<Any>,
}

impl KeySet {
    pub(super) fn parse(text: &[u8]) -> Result<Self, String> {
        let document: Document = serde_json::from_slice(text).map_err(|_| {
            "invalid key set (JWKS): expected a JSON object with a `keys` array".to_owned()
        })?;
        if document.keys.len() > KEYS_MAX {
            return Err(format!(
                "too many keys: found {}, expected at most {KEYS_MAX}",
                document.keys.len()
            ));
        }
        let keys: Vec<Key> = document.keys.into_iter().filter_map(usable).collect();
        if keys.is_empty() {
            return Err(format!(
                "no usable keys: expected an RSA ({RSA_BITS_MIN} bits or more), P-256, P-384 or Ed25519 signing key"
            ));
        }
        Ok(Self { keys })
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns the key with the given ID, provided that it supports `algorithm`.
    pub(super) fn find(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<&DecodingKey, JwtError> {
        let candidates: Vec<&Key> = match (id, self.keys.as_slice()) {
            (_, []) => return Err(JwtError::NoKeys),
            (None, [only]) => vec![only],
            (None, _) => return Err(JwtError::KeyNotNamed),
            // If the only key has no ID, use it for every token.
            (Some(_), [only]) if only.id.is_none() => vec![only],
            (Some(id), keys) => keys.iter().filter(|key| key.id.as_deref() == Some(id)).collect(),
        };
        if candidates.is_empty() {
            return Err(JwtError::KeyUnknown);
        }
        let matching = candidates.into_iter().find(|key| key.algorithms.contains(&algorithm));
        matching.map(|key| &key.key).ok_or(JwtError::KeyUnfit)
    }
}

fn usable(Any(value): Any) -> Option<Key> {
    let jwk: Jwk = serde_json::from_value(value).ok()?;
    let common = &jwk.common;
    let verifies = |operations: &Vec<_>| operations.contains(&KeyOperations::Verify);
    let for_signatures =
        common.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature)
            && common.key_operations.as_ref().is_none_or(verifies);
    let mut algorithms = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => RSA.to_vec(),
        AlgorithmParameters::EllipticCurve(key) => match key.curve {
            EllipticCurve::P256 => vec![Algorithm::ES256],
            EllipticCurve::P384 => vec![Algorithm::ES384],
            _ => return None,
        },
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
            vec![Algorithm::EdDSA]
        }
        _ => return None,
    };
    if let Some(only) = common.key_algorithm {
        let only = Algorithm::try_from(only).ok()?;
        algorithms.retain(|algorithm| *algorithm == only);
    }
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    let is_usable = for_signatures && !algorithms.is_empty() && has_valid_size(&key, &algorithms);
    is_usable.then(|| Key { id: jwk.common.key_id, algorithms, key })
}

/// Validates the key size up front, since a bad size would otherwise surface as a confusing
/// signature error.
fn has_valid_size(key: &DecodingKey, algorithms: &[Algorithm]) -> bool {
    match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, .. } => {
            let leading_zeros = n.iter().take_while(|byte| **byte == 0).count();
            (n.len() - leading_zeros) * 8 >= RSA_BITS_MIN
        }
        DecodingKeyKind::SecretOrDer(bytes) => {
            let expected = match algorithms {
                [Algorithm::ES256] => 1 + 2 * 32,
                [Algorithm::ES384] => 1 + 2 * 48,
                _ => 32,
            };
            bytes.len() == expected
        }
    }
}
