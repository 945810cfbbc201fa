//! The reasons for rejecting a JWT.

use jsonwebtoken::errors::ErrorKind;

use super::TOKEN_BYTES_MAX;

/// An error verifying a JWT. Messages never include any part of the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the token is not a valid JWT")]
    Malformed,
    #[error(
        "unsupported token signing algorithm; expected one of: RS256, RS384, RS512, PS256, PS384, \
         PS512, ES256, ES384, EdDSA"
    )]
    AlgorithmRefused,
    #[error(
        "the token is missing a key ID (kid), which is required when the issuer has multiple keys"
    )]
    KeyNotNamed,
    #[error("the token's key ID (kid) was not found in the issuer's key set")]
    KeyUnknown,
    #[error("the token's signing algorithm does not match its key (kid)")]
    KeyUnfit,
    #[error("invalid token signature")]
    SignatureWrong,
    #[error("invalid token issuer (iss claim); see --jwt-issuer and --extra-issuers")]
    IssuerWrong,
    #[error("invalid token audience (aud claim)")]
    AudienceWrong,
    #[error("the token has expired (exp claim)")]
    Expired,
    #[error("the token is not valid yet (nbf claim)")]
    NotYetValid,
    #[error("the token's {claim} claim {reason}")]
    Claim { claim: &'static str, reason: &'static str },
    #[error("the issuer's signing keys have not been loaded yet")]
    NoKeys,
    #[error(
        "the token's key ID (kid) is unknown and the issuer's keys cannot be refreshed right now"
    )]
    KeyPending,
}

impl JwtError {
    /// Returns whether the node is temporarily unable to verify the token, as opposed to the token
    /// being invalid.
    pub fn is_of_node(self) -> bool {
        matches!(self, Self::NoKeys | Self::KeyPending)
    }

    /// Returns whether the token must be forged, meaning that no issuer could have produced it.
    pub fn is_guess(self) -> bool {
        matches!(self, Self::Malformed | Self::SignatureWrong)
    }
}

pub(super) fn to_jwt_error(kind: &ErrorKind) -> JwtError {
    let claim = |name: &str, reason| JwtError::Claim {
        claim: match name {
            "exp" => "exp",
            "nbf" => "nbf",
            "iss" => "iss",
            "aud" => "aud",
            _ => "sub",
        },
        reason,
    };
    match kind {
        ErrorKind::InvalidSignature => JwtError::SignatureWrong,
        ErrorKind::InvalidIssuer => JwtError::IssuerWrong,
        ErrorKind::InvalidAudience => JwtError::AudienceWrong,
        ErrorKind::MissingRequiredClaim(name) => claim(name, "is missing or malformed"),
        ErrorKind::InvalidClaimFormat(name) => claim(name, "is malformed"),
        _ => JwtError::Malformed,
    }
}
