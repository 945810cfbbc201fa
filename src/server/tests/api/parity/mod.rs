//! Checks that HTTP and gRPC offer the same operations with the same request fields, apart from the
//! exceptions in `pairs.txt`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use serde_json::Value;

use crate::http_openapi::{document, operations};

type Fields = BTreeSet<String>;

/// Returns the request fields of each public RPC.
fn rpcs() -> BTreeMap<String, Fields> {
    let mut files = FileDescriptorSet::decode(llm_config_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    files.retain(|file| file.package() == "llmconfig.v1");
    let messages: Vec<_> = files.iter().flat_map(|file| &file.message_type).collect();
    let mut rpcs = BTreeMap::new();
    for service in files.iter().flat_map(|file| &file.service) {
        for method in &service.method {
            let name = format!("{}/{}", service.name().trim_end_matches("Service"), method.name());
            rpcs.insert(name, message_fields(&messages, method.input_type()).unwrap());
        }
    }
    rpcs
}

/// Flattens nested messages such as `ReadOptions`, as the HTTP API does. Alternatives keep their
/// names, and so does a message that has them.
fn message_fields(messages: &[&DescriptorProto], name: &str) -> Option<Fields> {
    let fields_of = |name: &str| {
        let name = name.strip_prefix(".llmconfig.v1.")?;
        Some(messages.iter().find(|message| message.name() == name)?.field.iter())
    };
    let is_alternative =
        |field: &FieldDescriptorProto| field.oneof_index.is_some() && !field.proto3_optional();
    let names = fields_of(name)?.flat_map(|field| {
        let is_list = field.label() == prost_types::field_descriptor_proto::Label::Repeated;
        let is_named = is_list
            || is_alternative(field)
            || fields_of(field.type_name()).is_some_and(|mut inner| inner.any(is_alternative));
        let nested = message_fields(messages, field.type_name()).filter(|_| !is_named);
        nested.unwrap_or_else(|| [field.name().to_owned()].into())
    });
    Some(names.collect())
}

/// Returns the parameters and body fields of each route, with the names that gRPC uses.
fn routes() -> BTreeMap<String, Fields> {
    let document = document();
    let route = |(method, path, operation): (String, String, Value)| {
        let body = &operation["requestBody"]["content"]["application/json"]["schema"];
        let mut names = body_fields(&document, body);
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            // The other headers are gRPC metadata, or duplicate a field.
            if parameter["in"] != "header" || parameter["name"] == "Idempotency-Key" {
                names.push(parameter["name"].as_str().unwrap().to_owned());
            }
        }
        let fields = names.iter().map(|name| match name.as_str() {
            "ns" | "pattern" => "namespace",
            "env" => "environment",
            "Idempotency-Key" => "idempotency_key",
            name => name,
        });
        let route = format!("{} {}", method.to_uppercase(), path.trim_start_matches("/api/v1"));
        (route, fields.map(str::to_owned).collect())
    };
    operations(&document).into_iter().map(route).collect()
}

fn body_fields(document: &Value, schema: &Value) -> Vec<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return body_fields(document, document.pointer(&reference[1..]).unwrap());
    }
    let parts = ["oneOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
    let own = schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
    own.cloned().chain(parts.flat_map(|part| body_fields(document, part))).collect()
}

/// Removes the comma-separated operations, and returns their combined fields.
fn take(operations: &mut BTreeMap<String, Fields>, names: &str) -> Option<Fields> {
    let fields = |name| operations.remove(name).unwrap_or_else(|| panic!("unknown: {name}"));
    (names != "none").then(|| names.split(", ").flat_map(fields).collect())
}

#[test]
fn every_rpc_matches_a_route() {
    let (mut rpcs, mut routes, mut errors) = (rpcs(), routes(), Vec::new());
    let lines = include_str!("pairs.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut columns = line.split('|').map(str::trim);
        let [rpc, route, listed, reason] = [(); 4].map(|()| columns.next().unwrap_or_default());
        let pair = take(&mut rpcs, rpc).zip(take(&mut routes, route));
        let is_exception = pair.is_none() || !listed.is_empty();
        assert_eq!(is_exception, !reason.is_empty(), "only exceptions have a reason: {line}");
        let (grpc, http) = pair.unwrap_or_default();
        let only_grpc = grpc.difference(&http).map(|field| format!("grpc:{field}"));
        let only_http = http.difference(&grpc).map(|field| format!("http:{field}"));
        let actual = only_grpc.chain(only_http).collect::<Vec<_>>().join(" ");
        if actual != listed {
            errors.push(format!("{rpc}: the unmatched fields are `{actual}`"));
        }
    }
    errors.extend(rpcs.keys().chain(routes.keys()).map(|name| format!("{name} is not listed")));
    assert!(errors.is_empty(), "change the other API, or pairs.txt:\n{}", errors.join("\n"));
}
