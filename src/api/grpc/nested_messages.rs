//! Limits the number of messages inside a request, before it is decoded.
//!
//! An empty message takes two bytes on the wire and up to a few hundred in memory. Without this limit,
//! decoding one request could allocate hundreds of megabytes before any other limit is checked.

use std::collections::HashMap;
use std::sync::LazyLock;

use llm_config_domain::limits;
use llm_config_proto::FILE_DESCRIPTOR_SET;
use llm_config_service::error::{Result, ServiceError};
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// Twice as many as in the largest transaction, where each operation consists of two messages.
const MESSAGES_MAX: usize = 2 * (limits::TXN_COMPARES_MAX + 4 * limits::TXN_OPS_MAX);

static TYPES: LazyLock<Types> = LazyLock::new(Types::read);

#[derive(Default)]
struct Types {
    /// The request type of each path.
    requests: HashMap<String, String>,
    /// For each message type, the types of its fields that are messages, by field number.
    fields: HashMap<String, HashMap<u32, String>>,
}

/// Fails if the request for the call at `path` contains too many messages.
pub(super) fn check(path: &str, request: &[u8]) -> Result<()> {
    if request.len() <= 2 * MESSAGES_MAX {
        return Ok(());
    }
    let Some(request_type) = TYPES.requests.get(path) else { return Ok(()) };
    let mut pending = vec![(request_type.as_str(), request)];
    let mut count = 0;
    while let Some((message_type, mut rest)) = pending.pop() {
        while let Some(nested) = TYPES.next_message(message_type, &mut rest) {
            count += 1;
            if count > MESSAGES_MAX {
                let what = "number of messages in the request".to_owned();
                return Err(ServiceError::LimitReached { what, limit: MESSAGES_MAX as u64 });
            }
            pending.push(nested);
        }
    }
    Ok(())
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
            let fields = message.field.iter().filter(|field| field.r#type() == Type::Message);
            let fields = fields.map(|field| (field.number() as u32, field.type_name().to_owned()));
            self.fields.insert(name, fields.collect());
        }
    }

    /// Consumes the fields of a message up to the next one that is a message, and returns its type and
    /// bytes. Returns `None` at the end, and at malformed bytes, where decoding stops too.
    fn next_message<'b>(
        &self,
        message_type: &str,
        rest: &mut &'b [u8],
    ) -> Option<(&str, &'b [u8])> {
        let fields = self.fields.get(message_type)?;
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(rest).ok()?;
            if let Some(field_type) = fields.get(&number)
                && wire_type == WireType::LengthDelimited
            {
                let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
                return Some((field_type, rest.split_off(..length)?));
            }
            skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use llm_config_proto::v1::{Compare, TxnOp, TxnRequest, txn_op};

    use super::*;

    const TXN: &str = "/llmconfig.v1.ConfigService/Txn";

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
        assert!(check(TXN, &txn(limits::TXN_COMPARES_MAX, limits::TXN_OPS_MAX)).is_ok());
    }

    #[test]
    fn counts_messages_at_every_depth() {
        for request in [txn(MESSAGES_MAX + 1, 0), txn(1, MESSAGES_MAX / 4)] {
            let error = check(TXN, &request).unwrap_err().to_string();
            assert!(error.starts_with("number of messages in the request"), "{error}");
        }
    }
}
