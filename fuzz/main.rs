//! A single binary for all fuzz targets. The `FUZZ_TARGET` environment variable selects the target.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

type Body = fn(&[u8]);

const TARGETS: [(&str, Body); 15] = [
    ("backup_file", llm_config_archive::fuzzing::backup_file),
    ("config_file", llm_config_service::fuzzing::config_file),
    ("endpoint", llm_config_client::fuzzing::endpoint),
    ("forwarded_for", llm_config_service::fuzzing::forwarded_for),
    ("grpc_messages", llm_config_api::fuzzing::grpc_messages),
    ("http_body", llm_config_api::fuzzing::http_body),
    ("http_headers", llm_config_api::fuzzing::http_headers),
    ("http_path", llm_config_api::fuzzing::http_path),
    ("http_query", llm_config_api::fuzzing::http_query),
    ("import", llm_config_cli::fuzzing::import),
    ("json_value", llm_config_domain::fuzzing::json_value),
    ("jwt", llm_config_service::fuzzing::jwt),
    ("mcp", llm_config_cli::fuzzing::mcp),
    ("prompt", llm_config_cli::fuzzing::prompt),
    ("schema", llm_config_service::fuzzing::schema),
];

static BODY: LazyLock<Body> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET must be set");
    let target = TARGETS.iter().find(|(known, _)| *known == name);
    target.unwrap_or_else(|| panic!("unknown fuzz target {name}")).1
});

fuzz_target!(|data: &[u8]| BODY(data));
