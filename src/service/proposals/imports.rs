//! Withdraws proposed imports that a newer import replaces. An import describes a desired state, so
//! approving an older one would apply what its author no longer wants.

use std::collections::HashSet;

use llm_config_domain::{Action, Txn, Value, limits};
use llm_config_replica::View;

use super::{DecideRequest, ProposalScope};
use crate::access::Caller;
use crate::approvals::people::Person;
use crate::approvals::stored::{Change, Proposal, Purpose};
use crate::error::{Result, ServiceError};
use crate::request::Target;
use crate::request::paging::{check_prefix, each_entry};
use crate::{Context, Service};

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
    fn scope(&self) -> Result<ProposalScope> {
        ProposalScope::parse(&self.namespace, &self.environment)
    }

    pub(crate) fn check(&self, txn: &Txn) -> Result<()> {
        let scope = self.scope()?;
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

/// Returns the IDs of the caller's pending imports that overlap `import`, and are older than `new`.
pub(crate) fn superseded(
    view: &View,
    caller: &Caller,
    import: Option<&ImportScope>,
    new: Option<&Change>,
) -> Result<Vec<String>> {
    let Some(import) = import else { return Ok(Vec::new()) };
    let (scope, keys, mut ids) =
        (import.scope()?, HashSet::<_>::from_iter(&import.keys), Vec::new());
    let Ok(proposals) = scope.namespace.proposal_namespace() else { return Ok(ids) };
    let is_covered = |key: &String| {
        keys.contains(key) || import.replaced_prefixes.iter().any(|prefix| key.starts_with(prefix))
    };
    let author = Person::of(caller);
    each_entry(view, &proposals, scope.environment, "", |entry| {
        let id = entry.address.key.as_str();
        if new.is_none_or(|new| (entry.created_at_ms, id) < (new.entry.created_at_ms, new.id()))
            && let Some(old) = entry.value.as_ref().and_then(Value::json).and_then(Proposal::read)
            && let Some(Purpose::Import(file)) = &old.purpose
            && old.by.has_same_account(&author)
            && old.operations.iter().map(|edit| &edit.key).chain(file).any(is_covered)
        {
            ids.push(id.to_owned());
        }
        Ok(())
    })?;
    Ok(ids)
}

impl Service {
    /// `new` is the import's own proposal, unless nothing differs. Returns the withdrawn IDs.
    pub(crate) async fn withdraw_superseded(
        &self,
        context: &Context,
        import: &ImportScope,
        new: Option<&Change>,
    ) -> Result<Vec<String>> {
        let comment = format!("superseded by {}", new.map_or("a later import", Change::id));
        let (caller, scope, change) = (context.caller.clone(), import.clone(), new.cloned());
        let find = move |view: &View, _| superseded(view, &caller, Some(&scope), change.as_ref());
        let withdraw = async {
            let mut withdrawn = Vec::new();
            for key in self.on_view(context, find).await? {
                self.authorize(context, &[import.scope()?.need(Action::Propose)]).await?;
                let (namespace, environment) =
                    (import.namespace.clone(), import.environment.clone());
                let request = DecideRequest {
                    change: Target { namespace, key: key.clone(), environment },
                    decision: "decline".into(),
                    comment: comment.clone(),
                    idempotency_key: Some(uuid::Uuid::now_v7().to_string()),
                };
                match self.decide(context, request).await {
                    // The proposal was closed in the meantime.
                    Err(ServiceError::NotFound { .. }) => {}
                    result => withdrawn.push(result.map(|_| key)?),
                }
            }
            Ok::<_, ServiceError>(withdrawn)
        };
        // Part of the request may be committed, and a retry completes it.
        withdraw.await.map_err(|error| match error.retryable() {
            true => ServiceError::OutcomeUnknown { reason: error.to_string(), idempotent: true },
            false => error,
        })
    }
}
