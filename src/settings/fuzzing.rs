//! Fuzz target for configuration files.

use std::path::Path;

use clap::ArgMatches;

use super::options::{Flags, RawOptions, decode};
use super::{Settings, SettingsError};

/// Parses a configuration file and checks that valid settings round-trip through `--print-config`.
pub fn config_file(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let Some(settings) = settings(text) else { return };
    assert!(settings.node_id > 0 || settings.automatic_join().is_some());
    let Ok(printed) = settings.to_yaml() else { panic!("failed to serialize settings") };
    let again = self::settings(&printed).and_then(|settings| settings.to_yaml().ok());
    assert_eq!(again.as_ref(), Some(&printed), "--print-config output does not round-trip");
}

fn settings(text: &str) -> Option<Settings> {
    read(text)
        .inspect_err(|error| {
            let error = error.to_string();
            // The error may include one escaped copy of the invalid input.
            assert!(
                error.len() <= 1024 + 8 * text.len(),
                "error is too long: {} bytes",
                error.len()
            );
            assert!(!error.contains('\n'), "error spans multiple lines: {error}");
        })
        .ok()
}

fn read(text: &str) -> Result<Settings, SettingsError> {
    let file = decode(text, Path::new("file"))?;
    let mut raw = RawOptions::of(Flags::default(), &ArgMatches::default(), "file", file);
    // Drop host names, which would trigger DNS lookups.
    for listener in
        [&mut raw.http_addr, &mut raw.metrics_addr, &mut raw.grpc_addr, &mut raw.raft_addr]
    {
        let _name = listener.take_if(|input| input.text.parse::<std::net::SocketAddr>().is_err());
    }
    Settings::of(&raw, |_| Ok(None))
}

#[cfg(test)]
mod tests {
    #[test]
    fn replays_fuzz_corpus() {
        llm_config_fuzz_replay::run("config_file", super::config_file);
    }
}
