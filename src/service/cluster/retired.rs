//! Reads `--retired-members-file`.

use std::path::Path;

use crate::settings::address::advertised;

const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) async fn read_addresses(file: &Path) -> Result<Vec<String>, String> {
    let file = file.to_owned();
    let read = tokio::task::spawn_blocking(|| llm_config_text::read_file(file, FILE_BYTES_MAX));
    match read.await.map_err(|error| error.to_string())? {
        Ok(text) => parse(&text),
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

fn parse(text: &str) -> Result<Vec<String>, String> {
    let lines = text.lines().map(str::trim).zip(1..);
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        // Don't quote the line, in case the option points to a file that contains a secret.
        .map(|(line, number)| {
            advertised(line).map_err(|_| format!("line {number}: expected HOST:RAFTPORT"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses() {
        assert_eq!(parse("a:1\r\n\r\n# old\r\n b:2 ").unwrap(), ["a:1", "b:2"]);
        assert_eq!(parse("a:1\nsecret").unwrap_err(), "line 2: expected HOST:RAFTPORT");
    }
}
