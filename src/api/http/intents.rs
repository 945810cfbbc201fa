//! The request body that describes the change to plan.

use llm_config_api_types::{CompareBody, JsonObject, OpBody};
use llm_config_domain::effects::Point;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    ImportRules, ImportScope, Intent, KeyFilter, Promotion, RolloutAction, WriteOptions,
};
use serde::Deserialize;
use utoipa::ToSchema;

use super::body::{JsonBody, TXN_BODY_BYTES_MAX};
use super::params::parse_time;
use super::rollouts::{StartRolloutBody, UpdateRolloutBody};
use super::txn;
use crate::convert::target;

pub(super) type Body = JsonBody<TXN_BODY_BYTES_MAX>;

/// The change to plan. Set exactly one field.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanBody<'a> {
    #[serde(borrow)]
    #[schema(value_type = Option<WriteIntent>)]
    write: Option<JsonObject<WriteIntent<'a>>>,
    #[schema(value_type = Option<RollbackIntent>)]
    rollback: Option<JsonObject<RollbackIntent>>,
    #[schema(value_type = Option<PromoteIntent>)]
    promote: Option<JsonObject<PromoteIntent>>,
    #[schema(value_type = Option<RevertIntent>)]
    revert: Option<JsonObject<RevertIntent>>,
    #[schema(value_type = Option<RevertToIntent>)]
    revert_to: Option<JsonObject<RevertToIntent>>,
    #[schema(value_type = Option<ProposalIntent>)]
    proposal: Option<JsonObject<ProposalIntent>>,
    /// Shows what a revision did.
    revision: Option<u64>,
    #[serde(borrow)]
    #[schema(value_type = Option<StartRolloutIntent>)]
    start_rollout: Option<JsonObject<StartRolloutIntent<'a>>>,
    #[schema(value_type = Option<UpdateRolloutIntent>)]
    update_rollout: Option<JsonObject<UpdateRolloutIntent>>,
}

/// Sets and deletes entries.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WriteIntent<'a> {
    #[serde(borrow, default)]
    #[schema(value_type = Vec<OpBody>)]
    operations: Vec<JsonObject<OpBody<'a>>>,
    #[serde(default)]
    #[schema(value_type = Vec<CompareBody>)]
    compare: Vec<JsonObject<CompareBody>>,
    /// Set if the operations import a file. They can then be empty.
    #[schema(value_type = Option<ImportScopeBody>)]
    import_scope: Option<JsonObject<ImportScopeBody>>,
    /// Warns about a secret that was rotated earlier. Only the secrets that the caller is allowed to
    /// reveal are compared, and the comparison is audited.
    #[serde(default)]
    compare_secrets: bool,
    /// Treats the values as the content of a file. Implies `compare_secrets`.
    #[schema(value_type = Option<ImportRulesBody>)]
    import: Option<JsonObject<ImportRulesBody>>,
}

/// An import skips unchanged values and masked secrets, keeps descriptions and tags, and rejects
/// empty secrets. It requires the `read` permission.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ImportRulesBody {
    /// Accepts empty secrets.
    #[serde(default)]
    allow_empty: bool,
    /// Stores recognized credentials as secrets.
    #[serde(default)]
    detect_secrets: bool,
}

/// A proposed import withdraws its author's pending imports in the same namespace and environment
/// if `keys` or `replaced_prefixes` covers a key that they change, or one of their first 100 `keys`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ImportScopeBody {
    namespace: String,
    /// The environment. Defaults to `base`.
    #[serde(default)]
    env: String,
    /// All keys in the file, including the unchanged ones.
    #[serde(default)]
    keys: Vec<String>,
    /// The prefixes of the keys that the import deletes if the file doesn't have them.
    #[serde(default)]
    replaced_prefixes: Vec<String>,
}

/// Restores a version of an entry, and aborts the rollouts that would hide it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RollbackIntent {
    namespace: String,
    key: String,
    /// The environment. Defaults to `base`.
    #[serde(default)]
    env: String,
    /// Required unless `previous` is set.
    version: Option<u64>,
    /// Serves what was served before the entry's latest version.
    #[serde(default)]
    previous: bool,
    expected_version: Option<u64>,
}

/// Makes `to` serve the stable values of `from`, with their descriptions and tags. Secrets are
/// skipped. Each entry in `to` that is overwritten or deleted is a conflict.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PromoteIntent {
    namespace: String,
    from: String,
    to: String,
    /// Defaults to all keys that start with `prefix`. Listing a secret that differs is an error.
    #[serde(default)]
    keys: Vec<String>,
    #[serde(default)]
    prefix: String,
    /// Also deletes the entries that have no value in `from`.
    #[serde(default)]
    prune: bool,
    /// Leaves these keys as they are.
    #[serde(default)]
    exclude: Vec<String>,
    /// Replacing a value that came from an earlier promotion is not a conflict.
    #[serde(default)]
    accept_routine: bool,
}

/// Undoes one revision. Each entry that was changed again later is a conflict.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RevertIntent {
    revision: u64,
    /// Defaults to every namespace that the revision wrote to.
    #[serde(default)]
    namespace: String,
    /// Reverts only these keys. Defaults to all keys.
    #[serde(default)]
    keys: Vec<String>,
    /// Leaves these keys as they are.
    #[serde(default)]
    exclude: Vec<String>,
}

/// Makes an environment serve what it served right after `revision`, or at `time`. Writes only to
/// that environment. Each key that can't be restored this way is a conflict.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RevertToIntent {
    namespace: String,
    /// The environment. Defaults to `base`.
    #[serde(default)]
    env: String,
    revision: Option<u64>,
    /// An RFC 3339 timestamp.
    time: Option<String>,
    /// Reverts only these keys. Defaults to all keys.
    #[serde(default)]
    keys: Vec<String>,
    /// Leaves these keys as they are.
    #[serde(default)]
    exclude: Vec<String>,
    /// Restores the unlisted secrets that were rotated since, each as a conflict. Otherwise, they
    /// are skipped. `force` without a fingerprint implies this.
    #[serde(default)]
    restore_rotated: bool,
}

/// Shows what a proposal does, or did.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProposalIntent {
    /// Use `*` to find the proposal by its ID alone.
    namespace: String,
    /// The environment. Defaults to `base`.
    #[serde(default)]
    env: String,
    id: String,
    /// Fails if the caller's approval would be rejected.
    #[serde(default)]
    check_approver: bool,
}

/// Shows what starting a rollout would do.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StartRolloutIntent<'a> {
    namespace: String,
    key: String,
    /// The environment. Defaults to `base`.
    #[serde(default)]
    env: String,
    #[serde(borrow)]
    #[schema(value_type = StartRolloutBody)]
    request: JsonObject<StartRolloutBody<'a>>,
}

/// Shows what updating a rollout would do.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UpdateRolloutIntent {
    namespace: String,
    key: String,
    /// The environment. Defaults to `base`.
    #[serde(default)]
    env: String,
    /// One of `advance`, `pause`, `resume`, `promote` or `abort`.
    action: String,
    #[schema(value_type = Option<UpdateRolloutBody>)]
    request: Option<JsonObject<UpdateRolloutBody>>,
}

impl PlanBody<'_> {
    pub(super) fn intent(self, body: &Body) -> Result<Intent> {
        let intents = [
            self.write.map(|JsonObject(write)| write.intent(body)),
            self.rollback.map(|JsonObject(rollback)| {
                let RollbackIntent { namespace, key, env, version, previous, expected_version } =
                    rollback;
                if version.is_some() == previous {
                    return Err(ServiceError::invalid(
                        "rollback",
                        "must have either version or previous",
                    ));
                }
                let target = target(namespace, key, env);
                Ok(Intent::Rollback { target, version, expected_version })
            }),
            self.promote.map(|JsonObject(promote)| {
                let PromoteIntent {
                    namespace,
                    from,
                    to,
                    keys,
                    prefix,
                    prune,
                    exclude,
                    accept_routine,
                } = promote;
                Ok(Intent::Promote(Promotion {
                    namespace,
                    from,
                    to,
                    keys,
                    prefix,
                    prune,
                    exclude,
                    accept_routine,
                }))
            }),
            self.revert.map(|JsonObject(RevertIntent { revision, namespace, keys, exclude })| {
                Ok(Intent::Revert { revision, namespace, filter: KeyFilter { keys, exclude } })
            }),
            self.revert_to.map(|JsonObject(revert)| revert.intent()),
            self.proposal.map(
                |JsonObject(ProposalIntent { namespace, env, id, check_approver })| {
                    let target = target(namespace, id, env);
                    Ok(if check_approver {
                        Intent::Approval(target)
                    } else {
                        Intent::Proposal(target)
                    })
                },
            ),
            self.revision.map(|revision| Ok(Intent::Revision(revision))),
            self.start_rollout.map(|JsonObject(start)| {
                let target = target(start.namespace, start.key, start.env);
                start.request.0.request(target, None, body).map(Intent::StartRollout)
            }),
            self.update_rollout.map(|JsonObject(update)| {
                let input = update.request.map(|JsonObject(input)| input).unwrap_or_default();
                let request = input.request(target(update.namespace, update.key, update.env), None);
                Ok(Intent::UpdateRollout(RolloutAction::parse(&update.action)?, request))
            }),
        ];
        let mut intents = intents.into_iter().flatten();
        match (intents.next(), intents.next()) {
            (Some(intent), None) => intent,
            _ => Err(ServiceError::invalid(
                "plan",
                "must have exactly one of: write, rollback, promote, revert, revert_to, proposal, \
                 revision, start_rollout, update_rollout",
            )),
        }
    }
}

impl WriteIntent<'_> {
    fn intent(self, body: &Body) -> Result<Intent> {
        let import = self.import.map(|JsonObject(rules)| ImportRules {
            allow_empty: rules.allow_empty,
            detect_secrets: rules.detect_secrets,
        });
        Ok(Intent::Write {
            options: WriteOptions { compare_secrets: self.compare_secrets, import },
            operations: txn::ops("write.operations", self.operations, body)?,
            compare: self.compare.into_iter().map(txn::compare).collect(),
            import_scope: self.import_scope.map(|JsonObject(scope)| {
                let ImportScopeBody { namespace, env, keys, replaced_prefixes } = scope;
                ImportScope { namespace, environment: env, keys, replaced_prefixes }
            }),
        })
    }
}

impl RevertToIntent {
    fn intent(self) -> Result<Intent> {
        let point = match (self.revision, self.time) {
            (Some(revision), None) => Point::Revision(revision),
            (None, Some(time)) => Point::Time(parse_time("revert_to.time", &time)?),
            _ => {
                return Err(ServiceError::invalid(
                    "revert_to",
                    "must have either revision or time",
                ));
            }
        };
        let filter = KeyFilter { keys: self.keys, exclude: self.exclude };
        Ok(Intent::RevertTo {
            namespace: self.namespace,
            environment: self.env,
            point,
            filter,
            restore_rotated: self.restore_rotated,
        })
    }
}
