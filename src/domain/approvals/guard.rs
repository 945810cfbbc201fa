//! Decides whether a command is allowed to change a protected value.

use llm_config_values::rollout::Rollout;

use super::{ApprovalPolicy, Approvals, Approved, Clearance, PolicyScope, above};
use crate::access::{Action, Need};
use crate::command::{Command, Operation, Txn};
use crate::meta::Meta;
use crate::names::{Address, Environment, Namespace};
use crate::outcome::Rejection;
use crate::policy::current_permissions;
use crate::query::{self, QueryResult};
use crate::rollouts::{Transition, lifecycle, rollout, subject};
use crate::sealed::Value;
use crate::store::Reader;

/// Checks the writes of one command.
pub(crate) struct Guard<'c> {
    command: &'c Command,
    /// The policies for the namespace of the previous write.
    cached: Option<(Namespace, Vec<ApprovalPolicy>)>,
    /// The caller's reason, once the command has bypassed a policy.
    pub(crate) bypassed: Option<&'c str>,
}

/// Returns the protected environment whose value changes if `address` is written, if any.
fn affected<R: Reader + ?Sized>(
    reader: &R,
    scope: &PolicyScope,
    address: &Address,
) -> QueryResult<Option<Environment>> {
    if scope.covers(address.environment) {
        return Ok(Some(address.environment));
    }
    if !scope.is_reached_from(address.environment) {
        return Ok(None);
    }
    // One rollout doesn't shield the environment from another, because aborting needs no approval.
    let overrides = scope.environment.lookup_order().iter().filter(|_| subject(address).is_none());
    for &environment in overrides.take_while(|other| **other != address.environment) {
        if query::current_version(reader, &Address { environment, ..address.clone() })? > 0 {
            return Ok(None);
        }
    }
    Ok(Some(scope.environment))
}

fn bypass_need(address: &Address, environment: Environment) -> Need {
    Need::At { action: Action::Bypass, namespace: address.namespace.clone(), environment }
}

/// Returns the `bypass` permissions that a direct write to `address` requires. The list is empty if
/// the entry is not protected.
pub fn bypass_needs<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<Vec<Need>> {
    let mut needs = Vec::new();
    for policy in above(reader, &address.namespace)? {
        needs.extend(affected(reader, &policy.scope, address)?.map(|at| bypass_need(address, at)));
    }
    Ok(needs)
}

impl<'c> Guard<'c> {
    pub(crate) fn new(command: &'c Command) -> Self {
        Self { command, cached: None, bypassed: None }
    }

    /// Returns the author of the proposal that the command applies.
    pub(crate) fn author(&self) -> Option<&'c str> {
        match self.command.clearance()? {
            Clearance::Approved(approved) => Some(&approved.author),
            Clearance::Bypass(_) | Clearance::Scheduled(()) => None,
        }
    }

    /// Rejects a write that an approval policy forbids. `value` is `None` for a delete.
    pub(crate) fn check<R: Reader + ?Sized>(
        &mut self,
        reader: &R,
        meta: &Meta,
        address: &Address,
        value: Option<&Value>,
    ) -> QueryResult<()> {
        let command = self.command;
        // Previews and dry runs have no origin, and are never committed.
        let Some(origin) = command.origin.as_ref().filter(|_| meta.approval_policies > 0) else {
            return Ok(());
        };
        let (_, policies) = match &mut self.cached {
            Some(cached) if cached.0 == address.namespace => cached,
            cached => {
                cached.insert((address.namespace.clone(), above(reader, &address.namespace)?))
            }
        };
        for ApprovalPolicy { scope, required, .. } in policies.iter() {
            let Some(environment) = affected(reader, scope, address)? else { continue };
            if is_exempt(reader, &command.operation, address, value)? {
                return Ok(());
            }
            let resolution = match &origin.clearance {
                Some(Clearance::Scheduled(())) => continue,
                Some(Clearance::Approved(approved)) => {
                    check_approved(reader, approved, required, address, value)?;
                    continue;
                }
                Some(Clearance::Bypass(reason)) => {
                    let need = bypass_need(address, environment);
                    let is_allowed = match &origin.authority {
                        Some(authority) => {
                            current_permissions(reader, authority, meta.last_time_ms)?
                                .is_some_and(|permissions| permissions.satisfies(&need))
                        }
                        None => true,
                    };
                    if is_allowed {
                        self.bypassed = Some(reason);
                        continue;
                    }
                    format!("{} is missing a permission: {need}", command.actor)
                }
                None => resolution(&command.operation, address, value).to_owned(),
            };
            let inherited = match environment == address.environment {
                true => String::new(),
                false => format!(", which inherits it from {}", address.environment),
            };
            let Address { namespace, key, .. } = address;
            let reason = format!(
                "{key} in {namespace} is protected by the approval policy for {scope}{inherited}; {resolution}"
            );
            return Err(Rejection::Protected { reason, address: Some(address.clone()) }.into());
        }
        Ok(())
    }

    /// Requires a reason for weakening or deleting a policy. Any policy change already requires the
    /// `bypass` permission.
    pub(crate) fn check_weakening(
        &mut self,
        scope: &PolicyScope,
        old: &Approvals,
    ) -> Result<(), Rejection> {
        if let Some(Clearance::Bypass(reason)) = self.command.clearance() {
            self.bypassed = Some(reason);
            return Ok(());
        }
        let reason = format!(
            "the approval policy for {scope} requires {}; to weaken or delete it, use `--bypass REASON`",
            old.items().join(" and ")
        );
        Err(Rejection::Protected { reason, address: scope.need(Action::Bypass).address() })
    }
}

/// Returns whether a write needs no clearance, even though its entry is protected.
fn is_exempt<R: Reader + ?Sized>(
    reader: &R,
    operation: &Operation,
    address: &Address,
    value: Option<&Value>,
) -> QueryResult<bool> {
    if address.namespace.proposal_target().is_some() {
        return Ok(matches!(operation, Operation::Txn(Txn { step: Some(_), .. })));
    }
    let Some(current) = query::get(reader, address)? else { return Ok(false) };
    Ok(match (operation, value) {
        (Operation::Rollback(_), _) => false,
        // Rotating a secret.
        (_, Some(Value::Sealed(_))) => current.is_secret(),
        // Aborting a rollout.
        (_, None) => rollout(&current).is_some(),
        (Operation::Txn(Txn { transition: Some(Transition::Pause(_)), .. }), _) => true,
        // Reviewers compared the candidate with the stable value of that time.
        (Operation::Txn(Txn { transition: Some(Transition::Resume), .. }), _) => {
            let resumed_revision = lifecycle(reader, &current)?.resumed_revision;
            let stable = subject(address).ok_or(Rejection::NotFound)?;
            let environments = stable.environment.lookup_order();
            let resumed =
                value.and_then(Value::json).and_then(|json| Rollout::read(json.as_bytes()));
            resumed.map(|plan| plan.from) == rollout(&current).map(|plan| plan.from)
                && !changed_since(reader, &stable, environments, resumed_revision)?
        }
        _ => false,
    })
}

/// Returns whether the value that `environments` resolve to was set or deleted after `revision`.
fn changed_since<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    environments: &[Environment],
    revision: u64,
) -> QueryResult<bool> {
    for &environment in environments {
        let address = Address { environment, ..address.clone() };
        let Some(head) = query::head(reader, &address)? else { continue };
        let latest = query::referenced_version(reader, &address, head.latest_version)?;
        if latest.revision > revision || head.live {
            return Ok(latest.revision > revision);
        }
    }
    Ok(false)
}

/// Catches a policy, or a value that a delete would expose, that changed after the server counted
/// the approvals. The conflict makes the server evaluate the proposal again.
fn check_approved<R: Reader + ?Sized>(
    reader: &R,
    approved: &Approved,
    required: &Approvals,
    address: &Address,
    value: Option<&Value>,
) -> QueryResult<()> {
    let exposed = if value.is_none() { &address.environment.lookup_order()[1..] } else { &[] };
    if approved.received.satisfy(required)
        && !changed_since(reader, address, exposed, approved.revision)?
    {
        return Ok(());
    }
    let current_version = query::current_version(reader, address)?;
    Err(Rejection::VersionConflict { current_version }.into())
}

fn resolution(operation: &Operation, address: &Address, value: Option<&Value>) -> &'static str {
    match (operation, value) {
        _ if address.namespace.proposal_target().is_some() => {
            "use `llm-config policy` or `llm-config change` instead, or use `--bypass REASON`"
        }
        (_, Some(Value::Sealed(_))) => {
            "secrets can't be proposed, so adding or restoring one requires `--bypass REASON`"
        }
        (Operation::Txn(Txn { transition: Some(Transition::Resume), .. }), _) => {
            "the stable value has changed, so abort the rollout and start a new one with `--propose WHY`"
        }
        _ => "request approval with `--propose WHY`, or use `--bypass REASON` in an emergency",
    }
}
