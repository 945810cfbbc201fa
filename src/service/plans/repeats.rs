//! Decides which write a rollback undoes if the latest versions of an entry have the same value.
//!
//! A retried job repeats a write that must be undone. A later deploy also repeats the values that
//! it doesn't change, and undoing the write that introduced them would bring back an older deploy.

use llm_config_domain::Entry;
use llm_config_domain::effects::recent_versions;
use llm_config_domain::rollouts::rollout;
use llm_config_replica::View;

use super::draft::{is_same, plaintext};
use super::notices::{Notice, NoticeKind, Topic};
use crate::error::Result;

/// The number of versions that are searched for a different value, unless the history limit is lower.
pub(super) const LOOKBACK_VERSIONS: usize = 1_000;
/// The time after a write within which its author's repeats count as retries.
const RETRY_WINDOW_MS: u64 = 10 * 60 * 1_000;

/// The consecutive versions that have an entry's latest value.
pub(super) struct Repeats {
    latest: Entry,
    /// The version that introduced the value, or the oldest version searched.
    first: Entry,
    /// Whether all of the versions have the same author.
    has_one_author: bool,
    /// The version before `first`, if it is retained.
    different: Option<Entry>,
}

impl Repeats {
    pub(super) fn find(view: &View, latest: &Entry) -> Result<Self> {
        let mut repeats = Self {
            latest: latest.clone(),
            first: latest.clone(),
            has_one_author: true,
            different: None,
        };
        for earlier in recent_versions(view, latest)?.take(LOOKBACK_VERSIONS) {
            let earlier = earlier?;
            // Only the last version of each revision was ever served.
            if earlier.revision == repeats.first.revision {
                continue;
            }
            if !is_repeat(&earlier, &repeats.first) {
                repeats.different = Some(earlier);
                break;
            }
            repeats.has_one_author &= earlier.author() == latest.author();
            repeats.first = earlier;
        }
        Ok(repeats)
    }

    /// Returns whether every later version is a retry of the first one.
    pub(super) fn are_retries(&self) -> bool {
        let elapsed_ms = self.latest.updated_at_ms.saturating_sub(self.first.updated_at_ms);
        self.has_one_author && elapsed_ms <= RETRY_WINDOW_MS
    }

    /// Returns the version that a rollback undoes.
    pub(super) fn undone(&self) -> &Entry {
        if self.are_retries() { &self.first } else { &self.latest }
    }

    /// Says which versions a rollback skips, or that it changes nothing. `command` returns the
    /// command that restores a version.
    pub(super) fn notice(&self, command: impl Fn(u64) -> String) -> Option<Notice> {
        let first = self.first.version;
        let latest = self.latest.version;
        if first == latest {
            return None;
        }
        let message = if self.are_retries() {
            format!(
                "is rolled back to before version {first}; the versions after it, up to {latest}, are skipped as retries by {}; to keep the value instead, run `{}`",
                self.latest.author(),
                command(latest)
            )
        } else {
            let resolution = match &self.different {
                None => "no retained version differs".to_owned(),
                Some(old) if old.deleted() => {
                    format!("the last version that differs is {}, a deletion", old.version)
                }
                Some(Entry { version, .. }) => format!(
                    "the last version that differs is {version}; to restore it, run `{}`",
                    command(*version)
                ),
            };
            format!("keeps its value, because version {latest} didn't change it; {resolution}")
        };
        Some(NoticeKind::Warning.at(&self.latest.address, message).about(Topic::Repeat))
    }
}

/// Returns whether `later` only wrote `earlier` again.
pub(super) fn is_repeat(earlier: &Entry, later: &Entry) -> bool {
    // Comparing secrets requires `reveal`, and a rollout has state outside its value.
    let is_comparable = plaintext(later).is_some() && rollout(later).is_none();
    is_comparable && is_same(Some(earlier), Some(later))
}
