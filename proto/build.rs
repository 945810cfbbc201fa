//! Compiles the `.proto` files with protox, a pure-Rust compiler, so `protoc` is not required.

use std::path::PathBuf;

const FILES: [&str; 20] = [
    "llmconfig/v1/config.proto",
    "llmconfig/v1/change.proto",
    "llmconfig/v1/client.proto",
    "llmconfig/v1/cluster.proto",
    "llmconfig/v1/backup.proto",
    "llmconfig/v1/debug.proto",
    "llmconfig/v1/environment.proto",
    "llmconfig/v1/erasure.proto",
    "llmconfig/v1/membership.proto",
    "llmconfig/v1/plan.proto",
    "llmconfig/v1/policy.proto",
    "llmconfig/v1/report.proto",
    "llmconfig/v1/rollout.proto",
    "llmconfig/v1/security.proto",
    "llmconfig/v1/identity.proto",
    "llmconfig/v1/schema.proto",
    "llmconfig/v1/search.proto",
    "llmconfig/v1/tenant.proto",
    "llmconfig/v1/upgrade.proto",
    "llmconfig/internal/v1/raft.proto",
];

const PUBLIC_PACKAGE: &str = "llmconfig.v1";

/// Generates default methods for public services, so that a new RPC doesn't break a user's test
/// server. Streaming services are excluded, because default methods would remove their stream types.
struct Services;

impl prost_build::ServiceGenerator for Services {
    fn generate(&mut self, service: prost_build::Service, output: &mut String) {
        let has_defaults = service.methods.iter().all(|method| !method.server_streaming)
            && service.package == PUBLIC_PACKAGE;
        let builder = tonic_prost_build::configure().generate_default_stubs(has_defaults);
        builder.service_generator().generate(service, output);
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;
    prost_build::Config::new()
        .service_generator(Box::new(Services))
        .bytes(["."])
        // This message contains a bearer token, which must never be logged.
        .skip_debug([".llmconfig.v1.CreateTokenResponse"])
        .compile_fds(descriptors)?;
    Ok(())
}
