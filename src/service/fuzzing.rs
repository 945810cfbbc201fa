//! Re-exports the fuzz targets, which are defined next to the parsers they test.

#[cfg(feature = "fuzzing")]
pub use crate::auth::jwt::fuzzing::jwt;
pub use crate::auth::limits::fuzzing::forwarded_for;
pub use crate::schemas::fuzzing::schema;
#[cfg(feature = "fuzzing")]
pub use crate::settings::fuzzing::config_file;

#[cfg(test)]
mod tests {
    use llm_config_fuzz_replay::run;

    #[test]
    fn replays_fuzz_corpus() {
        run("forwarded_for", super::forwarded_for);
        run("schema", super::schema);
    }
}
