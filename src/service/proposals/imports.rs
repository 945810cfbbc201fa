//! The keys that a proposed import covers, which decide the earlier imports that it supersedes.

use llm_config_domain::{Txn, limits};

use super::ProposalScope;
use crate::approvals::stored::Purpose;
use crate::error::{Result, ServiceError};
use crate::request::paging::check_prefix;

/// The maximum number of a file's keys that its proposal stores, and of replaced prefixes.
const IMPORT_NAMES_MAX: usize = 100;

/// The fields are documented in `plan.proto`.
#[derive(Debug, Clone, Default)]
pub struct ImportScope {
    pub namespace: String,
    pub environment: String,
    pub keys: Vec<String>,
    pub replaced_prefixes: Vec<String>,
}

impl ImportScope {
    pub(crate) fn check(&self, txn: &Txn) -> Result<()> {
        let scope = ProposalScope::parse(&self.namespace, &self.environment)?;
        if self.replaced_prefixes.len() > IMPORT_NAMES_MAX {
            let reason = format!("must have at most {IMPORT_NAMES_MAX} items");
            return Err(ServiceError::invalid("replaced_prefixes", reason));
        }
        if txn.success.iter().any(|op| ProposalScope::of(op.address()) != scope) {
            let reason = "must have the same namespace and environment as the operations";
            return Err(ServiceError::invalid("import_scope", reason));
        }
        let mut names = self.keys.iter().chain(&self.replaced_prefixes);
        names.try_for_each(|name| check_prefix("import_scope", name, limits::KEY_BYTES_MAX))
    }

    pub(crate) fn purpose(&self) -> Purpose {
        Purpose::Import(self.keys.iter().take(IMPORT_NAMES_MAX).cloned().collect())
    }
}
