//! Compiles the `.proto` files with protox, a pure-Rust compiler, so `protoc` is not required.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use prost_types::{DescriptorProto, FileDescriptorSet};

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

const FROZEN: &str = include_str!("frozen.txt");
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

/// Adds messages and their nested messages to `index`, under names such as `.llmconfig.v1.Entry`.
fn index_messages<'d>(
    scope: &str,
    messages: &'d [DescriptorProto],
    index: &mut BTreeMap<String, &'d DescriptorProto>,
) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        index_messages(&name, &message.nested_type, index);
        index.insert(name, message);
    }
}

/// Returns the public messages that can be part of a request, other than the frozen ones.
fn extensible_requests(descriptors: &FileDescriptorSet) -> BTreeSet<String> {
    let scope = format!(".{PUBLIC_PACKAGE}");
    let mut messages = BTreeMap::new();
    let mut pending = Vec::new();
    for file in descriptors.file.iter().filter(|file| file.package() == PUBLIC_PACKAGE) {
        index_messages(&scope, &file.message_type, &mut messages);
        let methods = file.service.iter().flat_map(|service| &service.method);
        pending.extend(methods.map(|method| method.input_type()));
    }
    let mut requests = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if let Some(message) = messages.get(name)
            && requests.insert(name.to_owned())
        {
            pending.extend(message.field.iter().map(|field| field.type_name()));
        }
    }
    for name in FROZEN.lines() {
        requests.remove(&format!("{scope}.{name}"));
    }
    requests
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;
    let mut config = prost_build::Config::new();
    let extensible = extensible_requests(&descriptors);
    for name in &extensible {
        // A message's attributes also apply to its nested messages.
        let is_nested = name.rsplit_once('.').is_some_and(|(outer, _)| extensible.contains(outer));
        if !is_nested {
            config.message_attribute(name, "#[non_exhaustive]");
        }
    }
    config
        .service_generator(Box::new(Services))
        .bytes(["."])
        // This message contains a bearer token, which must never be logged.
        .skip_debug([".llmconfig.v1.CreateTokenResponse"])
        .compile_fds(descriptors)?;
    Ok(())
}
