//! The part of a plan that a proposal stores, because its operations don't show it.
//!
//! The author's notices can describe environments that a reviewer isn't allowed to read, so they are
//! filtered for each reader. Anyone who can read the proposal can also read its entry's value. The
//! notices are therefore kept in the entry's attachment. A proposal from before format 9 has them in
//! its value.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::{Result, ServiceError};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AuthorPlan {
    /// The source environment, if the plan is a promotion.
    pub(crate) promoted_from: Option<String>,
    /// The notices that the author saw, most important first.
    pub(crate) notices: Vec<StoredNotice>,
    /// The number of notices that didn't fit into the proposal.
    pub(crate) omitted_notices: usize,
}

/// The kind and topic are strings, so that a later release can add some.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredNotice {
    pub(crate) kind: String,
    pub(crate) key: Option<String>,
    pub(crate) message: String,
    pub(crate) topic: Option<String>,
    /// The environments that a reader must be able to read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) environments: Vec<String>,
}

impl AuthorPlan {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Keeps the notices that fit into `bytes_max`, so that they never make a proposal too large.
    pub(crate) fn within(mut self, bytes_max: usize) -> Self {
        let count = self.notices.len();
        let mut bytes = 0;
        self.notices.retain(|notice| {
            bytes += serde_json::to_vec(notice).map_or(0, |json| json.len() + 1);
            bytes <= bytes_max
        });
        self.omitted_notices = count - self.notices.len();
        self
    }

    /// Returns the part for the proposal's value, and the attachment with the notices.
    pub(crate) fn split(mut self) -> Result<(Self, Option<Arc<str>>)> {
        let public = Self { promoted_from: self.promoted_from.take(), ..Self::default() };
        if self.is_empty() {
            return Ok((public, None));
        }
        let json = serde_json::to_string(&self)
            .map_err(|error| ServiceError::internal(error.to_string()))?;
        Ok((public, Some(json.into())))
    }

    pub(crate) fn from_attachment(attachment: &str) -> Result<Self> {
        serde_json::from_str(attachment).map_err(|error| ServiceError::internal(error.to_string()))
    }
}
