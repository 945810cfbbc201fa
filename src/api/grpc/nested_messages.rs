//! Checks a request and the messages inside it, before it is decoded.
//!
//! - The number of messages is limited. An empty message takes two bytes on the wire and up to a few
//!   hundred in memory, so decoding one request could otherwise allocate hundreds of megabytes.
//! - A write must not have unknown fields. The decoder skips them, so the node would otherwise apply
//!   the write without an option that a newer client has set.

use std::collections::HashMap;
use std::sync::LazyLock;

use llm_config_domain::limits;
use llm_config_proto::FILE_DESCRIPTOR_SET;
use llm_config_service::error::{Result, ServiceError};
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};

use super::paths::PathKind;

/// Twice as many as in the largest transaction, where each operation consists of two messages.
const MESSAGES_MAX: usize = 2 * (limits::TXN_COMPARES_MAX + 4 * limits::TXN_OPS_MAX);

/// The prefixes of the methods that ignore unknown fields: reads and client reports. Every other method
/// counts as a write, so a new method rejects unknown fields by default.
const TOLERANT_PREFIXES: [&str; 14] = [
    "Diff",
    "Export",
    "Get",
    "History",
    "Leave",
    "List",
    "Preview",
    "Report",
    "Resolve",
    "Search",
    "Status",
    "VerifyAudit",
    "Watch",
    "WhoAmI",
];
/// A read, despite its name.
const CREATE_BACKUP: &str = "/llmconfig.v1.BackupService/Create";

static TYPES: LazyLock<Types> = LazyLock::new(Types::read);

#[derive(Default)]
struct Types {
    /// The request type of each path.
    requests: HashMap<String, String>,
    /// The fields of each message type, by number. A field that is a message has the message's type.
    fields: HashMap<String, HashMap<u32, Option<String>>>,
}

enum Field<'t, 'b> {
    Message { message_type: &'t str, bytes: &'b [u8] },
    Scalar,
    Unknown { number: u32 },
}

/// Fails if the request for the call at `path` contains too many messages. A write, and any request to
/// a strict path, also fails if it has an unknown field at any depth.
pub(super) fn check(path: &str, path_kind: PathKind, request: &[u8]) -> Result<()> {
    let rejects_unknown_fields = path_kind == PathKind::Strict || is_write(path);
    if !rejects_unknown_fields && request.len() <= 2 * MESSAGES_MAX {
        return Ok(());
    }
    let Some(request_type) = TYPES.requests.get(path) else { return Ok(()) };
    let mut pending = vec![(request_type.as_str(), request)];
    let mut count = 0;
    while let Some((outer_type, mut rest)) = pending.pop() {
        while let Some(field) = TYPES.next_field(outer_type, &mut rest) {
            match field {
                Field::Message { message_type, bytes } => {
                    count += 1;
                    if count > MESSAGES_MAX {
                        let what = "number of messages in the request".to_owned();
                        return Err(ServiceError::LimitReached {
                            what,
                            limit: MESSAGES_MAX as u64,
                        });
                    }
                    pending.push((message_type, bytes));
                }
                Field::Unknown { number } if rejects_unknown_fields => {
                    return Err(unknown_field(outer_type, number));
                }
                Field::Unknown { .. } | Field::Scalar => {}
            }
        }
    }
    Ok(())
}

fn is_write(path: &str) -> bool {
    let method = path.rsplit('/').next().unwrap_or(path);
    path != CREATE_BACKUP && !TOLERANT_PREFIXES.iter().any(|prefix| method.starts_with(prefix))
}

fn unknown_field(message_type: &str, number: u32) -> ServiceError {
    let name = message_type.trim_start_matches('.');
    let reason = format!("unknown field {number} in {name}; upgrade the nodes, or omit the field");
    ServiceError::invalid("request", reason)
}

impl Types {
    fn read() -> Self {
        let mut types = Self::default();
        for file in FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap_or_default().file {
            types.add_messages(&format!(".{}", file.package()), &file.message_type);
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    types.requests.insert(path, method.input_type().to_owned());
                }
            }
        }
        types
    }

    fn add_messages(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add_messages(&name, &message.nested_type);
            let fields = message.field.iter().map(|field| {
                let is_message = field.r#type() == Type::Message;
                (field.number() as u32, is_message.then(|| field.type_name().to_owned()))
            });
            self.fields.insert(name, fields.collect());
        }
    }

    /// Consumes the next field of a message. Returns `None` at the end, and at malformed bytes, where
    /// decoding stops too.
    fn next_field<'b>(&self, outer_type: &str, rest: &mut &'b [u8]) -> Option<Field<'_, 'b>> {
        if rest.is_empty() {
            return None;
        }
        let (number, wire_type) = decode_key(rest).ok()?;
        let definition = self.fields.get(outer_type)?.get(&number);
        if let Some(Some(message_type)) = definition
            && wire_type == WireType::LengthDelimited
        {
            let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
            return Some(Field::Message { message_type, bytes: rest.split_off(..length)? });
        }
        skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
        Some(if definition.is_some() { Field::Scalar } else { Field::Unknown { number } })
    }
}

#[cfg(test)]
mod tests {
    use llm_config_proto::v1::{Compare, CreateBindingRequest, TxnOp, TxnRequest, txn_op};

    use super::*;

    const TXN: &str = "/llmconfig.v1.ConfigService/Txn";
    /// Field 99 with the value 1.
    const UNKNOWN: &[u8] = b"\x98\x06\x01";

    fn nested(number: u32, message: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::bytes::encode(number, &message.to_vec(), &mut bytes);
        bytes
    }

    fn txn(compares: usize, operations: usize) -> Vec<u8> {
        let set = txn_op::Set { tags: vec!["a".to_owned(); 8], ..Default::default() };
        let operations = vec![TxnOp { op: Some(txn_op::Op::Set(set)) }; operations];
        let request = TxnRequest {
            compare: vec![Compare::default(); compares],
            success: operations.clone(),
            failure: operations,
            ..Default::default()
        };
        request.encode_to_vec()
    }

    #[test]
    fn accepts_the_largest_transaction() {
        assert!(
            check(TXN, PathKind::Plain, &txn(limits::TXN_COMPARES_MAX, limits::TXN_OPS_MAX))
                .is_ok()
        );
    }

    #[test]
    fn counts_messages_at_every_depth() {
        for request in [txn(MESSAGES_MAX + 1, 0), txn(1, MESSAGES_MAX / 4)] {
            let error = check(TXN, PathKind::Plain, &request).unwrap_err().to_string();
            assert!(error.starts_with("number of messages in the request"), "{error}");
        }
    }

    #[test]
    fn rejects_unknown_field_in_a_write_at_every_depth() {
        for (request, name) in [
            ([&txn(1, 1)[..], UNKNOWN].concat(), "TxnRequest"),
            (nested(2, UNKNOWN), "TxnOp"),
            (nested(2, &nested(1, UNKNOWN)), "TxnOp.Set"),
        ] {
            let error = check(TXN, PathKind::Plain, &request).unwrap_err();
            assert_eq!(error.code(), "INVALID_ARGUMENT");
            let expected = format!("unknown field 99 in llmconfig.v1.{name};");
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }

    #[test]
    fn knows_the_fields_of_maps_and_imported_types() {
        let claims = [("repository".to_owned(), "shop".to_owned())].into();
        let request = CreateBindingRequest { claims, ..Default::default() }.encode_to_vec();
        let path = "/llmconfig.v1.IdentityService/CreateBinding";
        assert!(check(path, PathKind::Plain, &request).is_ok());
        let path = "/llmconfig.v1.IdentityService/PutBinding";
        let time = prost_types::Timestamp { seconds: 1, nanos: 2 }.encode_to_vec();
        assert!(check(path, PathKind::Plain, &nested(10, &time)).is_ok());
        assert!(check(path, PathKind::Plain, &nested(10, UNKNOWN)).is_err());
    }

    #[test]
    fn reads_and_reports_reject_unknown_fields_only_on_the_strict_path() {
        for method in [
            "BackupService/Create",
            "ClientService/Leave",
            "ConfigService/Get",
            "ConfigService/Watch",
            "PlanService/GetPlan",
            "ReportService/ReportStatus",
        ] {
            let path = format!("/llmconfig.v1.{method}");
            assert!(check(&path, PathKind::Plain, UNKNOWN).is_ok(), "{method}");
            assert!(check(&path, PathKind::Strict, UNKNOWN).is_err(), "{method}");
            assert!(check(&path, PathKind::Strict, &[]).is_ok(), "{method}");
        }
    }

    #[test]
    fn methods_with_an_idempotency_key_are_writes() {
        let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file;
        let public_files = files.iter().filter(|file| file.package() == "llmconfig.v1");
        for message in public_files.flat_map(|file| &file.message_type) {
            if message.field.iter().all(|field| field.name() != "idempotency_key") {
                continue;
            }
            let name = format!(".llmconfig.v1.{}", message.name());
            for (path, request_type) in &TYPES.requests {
                assert!(*request_type != name || is_write(path), "{path}");
            }
        }
    }
}
