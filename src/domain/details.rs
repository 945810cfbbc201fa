//! Descriptive entry metadata, which is preserved when only the value is updated.

use crate::limits;
use crate::names::{InvalidArgument, check_line, check_text};

/// An entry's description and tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// A human-readable description.
    pub description: String,
    /// Free-form labels.
    pub tags: Vec<String>,
}

impl Details {
    /// Iterates over the description and tags.
    pub(crate) fn strings(&self) -> impl Iterator<Item = &str> {
        let Self { description, tags } = self;
        std::iter::once(description).chain(tags).map(String::as_str)
    }

    /// Returns an upper bound on the encoded size.
    pub(crate) fn encoded_size(&self) -> usize {
        self.strings().map(str::len).sum::<usize>() + 8 * self.tags.len()
    }

    /// Checks the limits on the description and tags.
    pub fn validate(&self) -> Result<(), InvalidArgument> {
        let Self { description, tags } = self;
        check_text("description", description, limits::DESCRIPTION_BYTES_MAX)?;
        if tags.len() > limits::TAGS_MAX {
            let reason = format!("too many tags: {} (maximum {})", tags.len(), limits::TAGS_MAX);
            return Err(InvalidArgument::new("tags", reason));
        }
        for (index, tag) in tags.iter().enumerate() {
            check_line("tags", tag, limits::TAG_BYTES_MAX).map_err(|error| {
                InvalidArgument::new("tags", format!("tag {index}: {}", error.reason))
            })?;
        }
        Ok(())
    }
}
