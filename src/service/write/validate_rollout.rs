//! Validates the value of a rollout entry, whether the rollout API or a direct write produced it.

use std::sync::LazyLock;

use llm_config_domain::rollouts::subject;
use llm_config_domain::{Address, JsonValue, query};
use llm_config_values::json::RawValue;
use llm_config_values::rollout::{Rollout, SCHEMA, key_for, target_key};

use crate::error::{Result, ServiceError, Violation};
use crate::schemas::Contract;
use crate::schemas::references::References;
use crate::{Context, Service};

static CONTRACT: LazyLock<Result<Contract, String>> =
    LazyLock::new(|| Contract::read(SCHEMA.as_bytes()));

impl Service {
    /// Validates a rollout before it is written. Values without both a `value` and a `share` field
    /// are not treated as rollouts.
    pub(super) async fn check_rollout(
        &self,
        context: &Context,
        address: &Address,
        value: &JsonValue,
    ) -> Result<Vec<Violation>> {
        if target_key(address.key.as_str()).is_none() {
            return Ok(Vec::new());
        }
        let document = value.to_json();
        if ["value", "share"].iter().any(|name| document.get(name).is_none()) {
            return Ok(Vec::new());
        }
        let contract =
            CONTRACT.as_ref().map_err(|reason| ServiceError::internal(reason.clone()))?;
        let problems = contract.violations(&document);
        if !problems.is_empty() {
            return Ok(problems);
        }
        let invalid = |path: &str, message: String| Ok(vec![Violation::new(path, message)]);
        let Some(rollout) = Rollout::read(value.as_bytes()) else {
            return invalid(
                "",
                "`from`, `every` and `bake` must be integers without a decimal point".into(),
            );
        };
        let Some(Address { key, .. }) = subject(address) else {
            return invalid(
                "",
                format!("the key must be {} followed by the key of an entry", key_for("")),
            );
        };
        // This node may not have applied the latest change to the entry yet.
        self.catch_up(context.deadline).await?;
        let environment = address.environment;
        let environment_name = address.environment.as_str();
        let view = self.replica().view();
        let entry = query::resolve_entry(&view, &address.namespace, &key, environment)?;
        let Some(entry) = entry else {
            return invalid("", format!("entry {key} not found in {environment_name}"));
        };
        let own_address = Address { key: key.clone(), ..address.clone() };
        if entry.is_secret() || query::is_secret(&view, &own_address)? {
            return invalid(
                "",
                format!("{key} is a secret; rollouts are not supported for secrets"),
            );
        }
        let version = if entry.address.environment == environment { entry.version } else { 0 };
        if version != rollout.from {
            return invalid(
                "/from",
                format!("{key} is at version {version} in {environment_name}"),
            );
        }
        self.check_candidate(context, &own_address, rollout.value).await
    }

    /// Validates a rollout's candidate value against the schema of the entry at `address`.
    pub(crate) async fn check_candidate(
        &self,
        context: &Context,
        address: &Address,
        candidate: &RawValue,
    ) -> Result<Vec<Violation>> {
        let Some(schema) = self.schema_of(address)? else { return Ok(Vec::new()) };
        let candidate = JsonValue::parse(candidate.get().as_bytes())?;
        let (mut problems, names) = self.check(context, &schema, candidate.to_json()).await?;
        let references = &mut References::default();
        problems.extend(self.unresolved(context, references, "", address, names).await?);
        let inside = |violation: Violation| Violation {
            path: format!("/value{}", violation.path),
            ..violation
        };
        Ok(problems.into_iter().map(inside).collect())
    }
}
