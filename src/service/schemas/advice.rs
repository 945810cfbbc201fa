//! Checks prompts and models that have no schema against the built-in ones. The result is only a
//! warning.

use std::sync::LazyLock;

use llm_config_domain::Address;
use llm_config_values::json;
use llm_config_values::schemas::{MODEL, any_prompt};

use super::Contract;
use crate::Service;
use crate::error::Violation;

const ADVISED_BYTES_MAX: usize = 256 << 10;

static CONTRACTS: LazyLock<[Option<Contract>; 2]> =
    LazyLock::new(|| [&any_prompt(), MODEL].map(|schema| Contract::read(schema.as_bytes()).ok()));

#[derive(Clone, Copy)]
pub enum BuiltInSchema {
    Prompt,
    Model,
}

impl Service {
    /// Returns `None` if the key has a schema, which can be more permissive, or if the value is too
    /// large to check. Blocks the thread.
    pub fn advice(
        &self,
        address: &Address,
        kind: BuiltInSchema,
        json: &str,
    ) -> Option<Vec<Violation>> {
        if json.len() > ADVISED_BYTES_MAX || !matches!(self.schema_of(address), Ok(None)) {
            return None;
        }
        let contract = CONTRACTS[kind as usize].as_ref()?;
        let value = json::parse(json.as_bytes()).ok()?;
        contract.is_quick(&value).map(|_| contract.violations(&value))
    }
}
