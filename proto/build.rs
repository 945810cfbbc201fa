//! Compiles the `.proto` files with protox, a pure-Rust compiler, so `protoc` is not required.

use std::path::PathBuf;

const FILES: [&str; 13] = [
    "llmconfig/v1/config.proto",
    "llmconfig/v1/change.proto",
    "llmconfig/v1/client.proto",
    "llmconfig/v1/cluster.proto",
    "llmconfig/v1/backup.proto",
    "llmconfig/v1/policy.proto",
    "llmconfig/v1/rollout.proto",
    "llmconfig/v1/security.proto",
    "llmconfig/v1/identity.proto",
    "llmconfig/v1/schema.proto",
    "llmconfig/v1/tenant.proto",
    "llmconfig/v1/upgrade.proto",
    "llmconfig/internal/v1/raft.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;
    tonic_prost_build::configure()
        .bytes(".")
        // This message contains a bearer token, which must never be logged.
        .skip_debug([".llmconfig.v1.CreateTokenResponse"])
        .compile_fds(descriptors)?;
    Ok(())
}
