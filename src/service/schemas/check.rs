//! Accumulates the results of validating new values against their schemas.

use std::collections::BTreeMap;

use llm_config_domain::{Address, CheckedSchema, Key, Namespace, Schema};

use crate::error::{Result, ServiceError, Violation};

#[derive(Debug, Default)]
pub(crate) struct SchemaCheck {
    checked: BTreeMap<(Namespace, Key), u64>,
    violations: Vec<Violation>,
    /// The key and namespace of the first violated schema, unless a delete violated it.
    of: Option<String>,
    /// Set for violations that the state machine cannot detect, so the command must be forced to
    /// fail.
    pub(crate) must_fail: bool,
}

impl SchemaCheck {
    /// Fails if there are any violations. If the request may be a retry, returns the error in `Ok`
    /// so that the caller can defer it.
    pub(crate) fn reject_or_defer(&self, may_be_retry: bool) -> Result<Option<ServiceError>> {
        if self.violations.is_empty() {
            return Ok(None);
        }
        let error = ServiceError::SchemaViolation {
            of: self.of.clone(),
            violations: self.violations.clone(),
        };
        if may_be_retry { Ok(Some(error)) } else { Err(error) }
    }

    pub(crate) fn schemas(&self) -> Vec<CheckedSchema> {
        let each = self.checked.iter();
        each.map(|((namespace, key), version)| CheckedSchema {
            namespace: namespace.clone(),
            key: key.clone(),
            version: *version,
        })
        .collect()
    }

    pub(crate) fn add(&mut self, schema: &Schema, path_prefix: &str, violations: Vec<Violation>) {
        let name = (schema.namespace.clone(), schema.key.clone());
        let version = self.checked.entry(name).or_insert(schema.version);
        if violations.is_empty() {
            return;
        }
        *version = CheckedSchema::UNMET;
        self.record(Some((&schema.namespace, &schema.key)), path_prefix, violations);
    }

    /// Adds violations of a built-in check, as opposed to a stored schema.
    pub(crate) fn add_builtin(
        &mut self,
        address: &Address,
        path_prefix: &str,
        violations: Vec<Violation>,
    ) {
        if !violations.is_empty() {
            self.must_fail = true;
            self.record(Some((&address.namespace, &address.key)), path_prefix, violations);
        }
    }

    /// Records violations of the schema identified by `of`, prefixing their paths with
    /// `path_prefix`.
    pub(crate) fn record(
        &mut self,
        of: Option<(&Namespace, &Key)>,
        path_prefix: &str,
        violations: Vec<Violation>,
    ) {
        if self.violations.is_empty() {
            self.of = of.map(|(namespace, key)| format!("{key} in {namespace}"));
        }
        let new_violations = violations.into_iter().map(|violation| Violation {
            path: format!("{path_prefix}{}", violation.path),
            ..violation
        });
        self.violations.extend(new_violations);
        self.violations.truncate(super::VIOLATIONS_MAX);
    }
}
