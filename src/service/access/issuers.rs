//! The rules that keep access changes in effect when an issuer's URL changes. They depend on this
//! node's options, so the state machine can't apply them.

use llm_config_domain::identity::{Profile, UserId};
use llm_config_oidc::JwtVerifier;

use super::policy::Policy;

#[derive(Default)]
pub(super) struct Issuers {
    configured: Vec<String>,
}

impl Issuers {
    pub(super) fn new(jwt: Option<&JwtVerifier>) -> Self {
        let urls = jwt.into_iter().flat_map(JwtVerifier::issuers).map(|(_, url)| url.to_owned());
        Self { configured: urls.collect() }
    }

    pub(super) fn has(&self, url: &str) -> bool {
        self.configured.iter().any(|configured| configured == url)
    }
}

impl Policy {
    /// Returns another identity of this user that is blocked. An email address is the same person at
    /// every issuer. Other names and subjects only carry over from an issuer that was replaced.
    pub(super) fn blocked_identity(&self, profile: &Profile) -> Option<UserId> {
        self.index.blocked_namesakes(profile).find_map(|(name, id)| {
            let is_same_user = name.contains('@') || !self.issuers.has(&id.issuer);
            (is_same_user && id != profile.id).then_some(id)
        })
    }
}
