//! Reads the documents that are specified on the command line.

use std::borrow::Cow;
use std::path::Path;

use llm_config_formats::document::convert;
pub(crate) use llm_config_formats::document::{Entries, Format, FormatOptions, entries, typed};

use crate::args::FileFormat;
use crate::error::Usage;
use crate::formats::input;
use crate::formats::size::{Layout, TooLarge};
use crate::formats::warnings::Warnings;

impl From<FileFormat> for Format {
    fn from(format: FileFormat) -> Self {
        match format {
            FileFormat::Json => Self::Json,
            FileFormat::Yaml => Self::Yaml,
            FileFormat::Toml => Self::Toml,
            FileFormat::Dotenv => Self::Dotenv,
            FileFormat::Litellm => Self::Litellm,
            FileFormat::Langfuse => Self::Langfuse,
            FileFormat::Text => Self::Text,
        }
    }
}

/// Reads a document from a file, or from stdin if the path is `-`. Warnings about ambiguous values
/// are printed to stderr.
pub(crate) fn read<T>(
    file: &Path,
    format: Option<Format>,
    layout: Layout,
    limit: u64,
    parse: impl FnOnce(&str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (value, warnings) =
        read_with_warnings(file, format, FormatOptions::default(), layout, limit, parse)?;
    print_warnings(&warnings, file);
    Ok(value)
}

/// Like [`read`], but leaves the warnings to the caller.
pub(crate) fn read_with_warnings<T>(
    file: &Path,
    format: Option<Format>,
    options: FormatOptions<'_>,
    layout: Layout,
    limit: u64,
    parse: impl FnOnce(&str) -> anyhow::Result<T>,
) -> anyhow::Result<(T, Warnings)> {
    let text = input::text(file, limit)?;
    let path = file.display();
    let mut warnings = Warnings::default();
    let result =
        convert(&text, format, options, layout, file, &mut warnings).and_then(|json| parse(&json));
    let value = result.map_err(|error| match error.downcast_ref() {
        // Use the same exit code as when the server rejects the value.
        Some(TooLarge::Value(_)) => error.context(path.to_string()),
        _ => Usage(format!("{path}: {error:#}")).into(),
    })?;
    Ok((value, warnings))
}

pub(crate) fn print_warnings(warnings: &Warnings, file: &Path) {
    warnings.messages().for_each(|warning| say!("{}: {warning}", file.display()));
}

/// Converts a document to JSON text, detecting the format if `format` is `None`.
pub(crate) fn json<'a>(
    text: &'a str,
    format: Option<Format>,
    layout: Layout,
    file: &Path,
    warnings: &mut Warnings,
) -> anyhow::Result<Cow<'a, str>> {
    convert(text, format, FormatOptions::default(), layout, file, warnings)
}
