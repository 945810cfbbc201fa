//! Reads input files specified on the command line. The path `-` means stdin.

use std::io;
use std::path::Path;

use llm_config_text::Error;

use crate::error::Usage;

/// Reads a text file of at most `limit` bytes.
pub(crate) fn text(file: &Path, limit: u64) -> anyhow::Result<String> {
    let result = if file == Path::new("-") {
        llm_config_text::read(io::stdin().lock(), limit)
    } else {
        llm_config_text::read_file(file, limit)
    };
    let path = file.display();
    result.map_err(|error| match error {
        Error::Io(error) => Usage(format!("failed to read {path}: {error}")).into(),
        other => Usage(format!("{path}: {other}")).into(),
    })
}
