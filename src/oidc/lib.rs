//! Verifies JWTs from OpenID Connect issuers, and signs users in.
//!
//! A token's `iss` claim selects one of the configured issuers. The token is trusted only if it is
//! signed by one of that issuer's keys. The allowed algorithms are determined by the key, never by
//! the token. Issuers share no state, so an outage of one doesn't affect the others.
//!
//! This crate only establishes who the caller is. The service maps identities to permissions.

mod claims;
mod discovery;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod issuer;
mod key_cache;
mod keys;
mod remote;
mod scopes;
mod sign_in;
mod source;
#[cfg(test)]
mod tests;
mod unverified;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use llm_config_settings::{JwtSettings, SecuritySettings, SettingsError};
use tokio_util::sync::CancellationToken;

use issuer::Issuer;
use key_cache::{INTERVALS, Intervals};
use unverified::Unverified;

pub use claims::{Claims, Holder};
pub use error::JwtError;
pub use key_cache::RefreshObserver;
pub use scopes::{ProfileGroups, Scopes};
pub use sign_in::{Attempt, BACK, SignIn, SignInError, SignedIn, error_code};

/// The maximum size of a bearer token. A token that lists a few hundred groups is about 10 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The explanation for a user who has no role and [`JwtIdentity::groups_overage`].
pub const GROUPS_OVERAGE_HINT: &str = "the identity provider omitted the user's groups because there are too many (groups overage); configure it to send app roles, or only the groups assigned to this application";
/// The allowed clock skew between the issuer and the cluster.
const LEEWAY: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JwtIdentity {
    /// The `iss` claim. A subject is only unique within its issuer.
    pub issuer: String,
    /// The `sub` claim: 1 to 200 bytes with no control characters.
    pub subject: String,
    /// The claim selected by `--jwt-name-claim`, if it meets the same constraints as `subject` and,
    /// for an email address, is verified.
    pub name: Option<String>,
    /// The exact values of the roles or groups claim, deduplicated. A string is one value unless it
    /// lists scopes, and an object contributes its field names.
    pub groups: Vec<String>,
    /// Whether the issuer omitted the groups because there are too many.
    pub groups_overage: bool,
    /// The time at which the token stops being accepted (`exp` plus leeway), in milliseconds since
    /// the Unix epoch.
    pub expires_at_ms: u64,
    /// All of the token's claims.
    pub claims: Claims,
}

/// Verifies tokens from all configured issuers.
pub struct JwtVerifier {
    issuers: Vec<Issuer>,
    clock: OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
}

impl std::fmt::Debug for JwtVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.issuers()).finish()
    }
}

impl JwtVerifier {
    /// Creates a verifier for one issuer. A key set file is loaded immediately, while a URL is
    /// fetched by [`Self::run`] or on first use.
    pub fn new(
        settings: &JwtSettings,
        observer: Arc<impl RefreshObserver>,
    ) -> Result<Self, SettingsError> {
        Self::with([settings], observer, INTERVALS)
    }

    /// Creates a verifier for all of a node's issuers, or returns `None` if there are none.
    pub fn from_settings(
        settings: &SecuritySettings,
        observer: Arc<impl RefreshObserver>,
    ) -> Result<Option<Self>, SettingsError> {
        let verifier =
            Self::with(settings.jwt.iter().chain(&settings.extra_issuers), observer, INTERVALS)?;
        Ok((!verifier.issuers.is_empty()).then_some(verifier))
    }

    fn with<'s>(
        issuers: impl IntoIterator<Item = &'s JwtSettings>,
        observer: Arc<dyn RefreshObserver>,
        intervals: Intervals,
    ) -> Result<Self, SettingsError> {
        let mut verifier = Self { issuers: Vec::new(), clock: OnceLock::new() };
        for settings in issuers {
            let issuer = Issuer::new(settings.clone(), Arc::clone(&observer), intervals)
                .map_err(SettingsError::new)?;
            if let Some(other) = verifier.find(&issuer.settings.issuer) {
                return Err(SettingsError::new(format!(
                    "{} and {} are both {:?}; configure each issuer once",
                    other.settings.option("issuer"),
                    settings.option("issuer"),
                    other.settings.issuer
                )));
            }
            verifier.issuers.push(issuer);
        }
        Ok(verifier)
    }

    /// Checks `exp` and `nbf` against `now_ms`, which returns milliseconds since the Unix epoch,
    /// instead of against the local clock. Only the first call has an effect.
    pub fn set_clock(&self, now_ms: impl Fn() -> u64 + Send + Sync + 'static) {
        self.clock.get_or_init(|| Box::new(now_ms));
    }

    fn now_s(&self) -> u64 {
        self.clock.get().map_or_else(local_time_s, |now_ms| now_ms() / 1_000)
    }

    /// Returns whether the token's `exp` claim is in the past, without verifying the token.
    pub fn has_expired(&self, token: &str) -> bool {
        Unverified::read(token).is_ok_and(|token| token.has_expired(self.now_s()))
    }

    fn find(&self, url: &str) -> Option<&Issuer> {
        self.issuers.iter().find(|issuer| issuer.settings.issuer == url)
    }

    fn find_default(&self) -> Option<&Issuer> {
        self.issuers.iter().find(|issuer| issuer.settings.is_default())
    }

    /// Returns the `--jwt-issuer`, which is the issuer that users sign in with.
    pub fn default_issuer(&self) -> Option<&str> {
        Some(&self.find_default()?.settings.issuer)
    }

    /// Returns the short name and the URL of each issuer.
    pub fn issuers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.issuers.iter().map(|issuer| (&*issuer.settings.name, &*issuer.settings.issuer))
    }

    /// Returns the URL of a configured issuer.
    pub fn issuer_url(&self, name_or_url: &str) -> Option<&str> {
        let by_name = || self.issuers.iter().find(|issuer| issuer.settings.name == name_or_url);
        Some(&self.find(name_or_url).or_else(by_name)?.settings.issuer)
    }

    pub fn sign_in(&self) -> Option<&SignIn> {
        self.find_default()?.sign_in.as_ref()
    }

    /// Returns the `--jwt-name-claim`.
    pub fn name_claim(&self) -> &str {
        self.find_default().map_or("sub", |issuer| &issuer.settings.name_claim)
    }

    /// Returns the `--jwt-roles-claim`.
    pub fn roles_claim(&self) -> &str {
        self.find_default().map_or("roles", |issuer| &issuer.settings.roles_claim)
    }

    /// Verifies a bearer token. An unknown key ID triggers a rate-limited refresh of the key set.
    pub async fn verify(&self, token: &str) -> Result<JwtIdentity, JwtError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(JwtError::TooLong);
        }
        let token = Unverified::read(token)?;
        let issuer = token.issuer().and_then(|url| self.find(url));
        let issuer = issuer.ok_or_else(|| token.wrong_issuer())?;
        claims::identity(&issuer.verify(&token, self.now_s()).await?, &issuer.settings, LEEWAY)
    }

    /// Identifies the holder of a token that has expired but is otherwise valid, without contacting the
    /// issuer. The result must never authorize a request.
    pub fn expired_identity(&self, token: &str) -> Option<JwtIdentity> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let now_s = self.now_s();
        let token = Unverified::read(token).ok().filter(|token| token.has_expired(now_s))?;
        let issuer = self.find(token.issuer()?)?;
        let verified = issuer.verify_ignoring_expiry(&token, now_s).ok()?;
        claims::identity(&verified, &issuer.settings, LEEWAY).ok()
    }

    /// Keeps the key sets up to date until `closing` is canceled.
    pub async fn run(self: Arc<Self>, closing: CancellationToken) {
        // The restart check creates a verifier every few seconds, but never runs it.
        for issuer in &self.issuers {
            issuer.warn_about_editable_name();
        }
        let refreshes = self.issuers.iter().map(|issuer| issuer.keys.run());
        closing.run_until_cancelled(futures::future::join_all(refreshes)).await;
    }
}

#[expect(clippy::disallowed_methods, reason = "library users have no cluster time")]
fn local_time_s() -> u64 {
    jsonwebtoken::get_current_timestamp()
}
