//! The part of a plan that a proposal stores, because its operations don't show it.

use serde::{Deserialize, Serialize};

/// Older nodes ignore this field of a proposal.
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
}
