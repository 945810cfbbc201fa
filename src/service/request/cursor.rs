//! Opaque pagination cursors.
//!
//! A cursor contains a format version and a hash of the listing's filters, so a corrupt cursor or a
//! cursor from another listing produces an error instead of the wrong page. Cursors are not secret
//! and grant no access.

use llm_config_domain::Page;
use llm_config_domain::limits::{KEY_BYTES_MAX, NAMESPACE_BYTES_MAX};
use sha2::{Digest, Sha256};

use super::Listed;
use crate::error::{Result, ServiceError};

const FORMAT: u8 = 1;
const CHECK_BYTES: usize = 8;
/// Maximum length of a hex-encoded cursor: the format byte, the checksum and the longest position
/// (a cluster ID, a revision and an address).
const TEXT_BYTES_MAX: usize = 2 * (1 + CHECK_BYTES + 104 + NAMESPACE_BYTES_MAX + KEY_BYTES_MAX);

/// Identifies the listing that a cursor belongs to by its kind and filters.
pub(crate) struct Listing(Sha256);

impl Listing {
    pub(crate) fn of<S: AsRef<str>>(parts: &[S]) -> Self {
        let mut hash = Sha256::new();
        for part in parts.iter().map(AsRef::as_ref) {
            // Lengths distinguish ("ab", "c") from ("a", "bc").
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part.as_bytes());
        }
        Listing(hash)
    }

    /// Returns the cursor for the page that starts after `position`.
    pub(crate) fn cursor(&self, position: &impl ToString) -> String {
        let position = position.to_string();
        let mut bytes = vec![FORMAT];
        bytes.extend(self.check(position.as_bytes()));
        bytes.extend(position.as_bytes());
        hex::encode(&bytes)
    }

    /// Decodes a cursor into the position after which the page starts. An empty cursor selects the
    /// first page.
    pub(crate) fn position<P>(
        &self,
        cursor: Option<&str>,
        parse: impl FnOnce(&str) -> Option<P>,
    ) -> Result<Option<P>> {
        let Some(cursor) = cursor.filter(|cursor| !cursor.is_empty()) else { return Ok(None) };
        let text = self.text(cursor);
        let position = text.and_then(|text| parse(&text)).ok_or_else(|| {
            let reason =
                "is invalid or belongs to a different listing; start again without a cursor";
            ServiceError::invalid("cursor", reason)
        })?;
        Ok(Some(position))
    }

    fn text(&self, cursor: &str) -> Option<String> {
        if cursor.len() > TEXT_BYTES_MAX {
            return None;
        }
        let bytes = hex::decode(cursor).ok()?;
        let (format, rest) = bytes.split_first()?;
        let (check, position) = rest.split_at_checked(CHECK_BYTES)?;
        let intact = *format == FORMAT && check == self.check(position);
        String::from_utf8(position.to_vec()).ok().filter(|_| intact)
    }

    /// Combines a page's items with the cursor for the next page.
    pub(crate) fn listed<T, P: ToString>(
        &self,
        page: Page<T>,
        revision: u64,
        position_of: impl Fn(&T) -> P,
    ) -> Listed<T> {
        let last = page.items.last().filter(|_| page.more);
        let next_cursor = last.map(|last| self.cursor(&position_of(last)));
        Listed { items: page.items, next_cursor, revision }
    }

    fn check(&self, position: &[u8]) -> [u8; CHECK_BYTES] {
        let mut check = [0; CHECK_BYTES];
        let hash = self.0.clone().chain_update(position).finalize();
        check.copy_from_slice(&hash[..CHECK_BYTES]);
        check
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: [&str; 4] = ["list", "app", "base", ""];

    #[test]
    fn cursor_round_trip() {
        for position in ["", "key", "bedrock/us.anthropic.claude-3:0", &"ü".repeat(256)] {
            let cursor = Listing::of(&LISTING).cursor(&position);
            let back = Listing::of(&LISTING).position(Some(&cursor), |text| Some(text.to_owned()));
            assert_eq!(back.unwrap().unwrap(), position);
        }
        assert_eq!(Listing::of(&LISTING).position(Some(""), |_| Some(1)), Ok(None));
    }

    #[test]
    fn rejects_corrupt_and_foreign_cursors() {
        let cursor = Listing::of(&LISTING).cursor(&"key");
        let foreign = Listing::of(&["list", "app", "production", ""]).cursor(&"key");
        let lookalike = Listing::of(&["list", "appb", "ase", ""]).cursor(&"key");
        let typo = format!("{}0", &cursor[..cursor.len() - 1]);
        let newer = format!("02{}", &cursor[2..]);
        let long = "ab".repeat(TEXT_BYTES_MAX);
        for bad in [
            "x",
            "zz",
            "ü",
            "01",
            &cursor[1..],
            &cursor[2..],
            &foreign,
            &lookalike,
            &typo,
            &newer,
            &long,
        ] {
            let error = Listing::of(&LISTING).position(Some(bad), |_| Some(())).unwrap_err();
            assert_eq!(
                (error.code(), error.to_string().starts_with("cursor: ")),
                ("INVALID_ARGUMENT", true),
                "{bad}"
            );
        }
    }
}
