//! Describes an applied command in the audit log.

use crate::access::{Action, Credential};
use crate::basis::Basis;
use crate::command::{
    AuditRetention, Command, Compact, Compare, DeleteSchema, Operation, Origin, PutSchema,
};
use crate::deleted::Discard;
use crate::entry::Change;
use crate::event::{AuditEvent, AuditKind, AuditTarget, REVOKED_TOKEN};
use crate::feature::Feature;
use crate::identity::IdentityOperation;
use crate::limits;
use crate::meta::Meta;
use crate::names::{Address, Environment};
use crate::outcome::Outcome;
use crate::store::{Reader, StoreError};
use crate::writer::Writer;

/// Appends the command's events to the audit log and evicts old records.
pub(crate) fn record<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    command: &Command,
    outcome: &Outcome,
) -> Result<(), StoreError> {
    let first_sequence = writer.meta.audit.next;
    let describe = |origin, changes| audit_event(&writer.meta, command, origin, outcome, changes);
    match (&command.operation, &command.origin) {
        (Operation::Record(events), _) => {
            events.iter().for_each(|event| append(writer, event.clone()));
        }
        (Operation::Txn(txn), Some(origin)) if let Some(kind) = txn.step_event() => {
            let changes = writer.changes();
            let (entries, proposal) = changes.split_at(changes.len().saturating_sub(1));
            let step = describe(origin, proposal);
            let step = step.map(|event| AuditEvent { kind, detail: String::new(), ..event });
            let write = describe(origin, entries);
            step.into_iter().chain(write).for_each(|event| append(writer, event));
        }
        (_, Some(origin)) => {
            let event = describe(origin, writer.changes());
            let bypass = event.as_ref().and_then(|event| bypass_event(writer, event));
            event.into_iter().chain(bypass).for_each(|event| append(writer, event));
        }
        (_, None) => return Ok(()),
    }
    let record_count = writer.meta.audit.next - first_sequence;
    super::maintain(writer.store, &mut writer.meta, record_count)
}

/// Appends an event. If its targets don't fit into one record, further records repeat the event with
/// the other targets.
fn append<R: Reader + ?Sized>(writer: &mut Writer<'_, '_, R>, mut event: AuditEvent) {
    let revision = writer.revision();
    if !writer.meta.supports(Feature::CompleteAudit) {
        event.targets.truncate(limits::AUDIT_TARGETS_MAX);
    }
    if event.targets.len() <= limits::AUDIT_TARGETS_MAX {
        return super::append(writer.store, &mut writer.meta, revision, event);
    }
    let targets = std::mem::take(&mut event.targets);
    for part in targets.chunks(limits::AUDIT_TARGETS_MAX) {
        let event = AuditEvent { targets: part.to_vec(), ..event.clone() };
        super::append(writer.store, &mut writer.meta, revision, event);
    }
}

/// Returns the event that follows the command's own `event` if the command bypassed a policy.
fn bypass_event<R: Reader + ?Sized>(
    writer: &Writer<'_, '_, R>,
    event: &AuditEvent,
) -> Option<AuditEvent> {
    let reason = writer.guard.bypassed?;
    let mut bypass = AuditEvent {
        kind: AuditKind::PolicyBypass,
        comment: reason.to_owned(),
        detail: event.kind.as_str().to_owned(),
        ..event.clone()
    };
    // A command that weakens a policy writes no entries, and keeps the policy as its target.
    if writer.meta.supports(Feature::CompleteAudit) && !writer.changes().is_empty() {
        let bypassed = writer.changes().iter().filter(|change| change.entry.bypass().is_some());
        bypass.targets = bypassed.map(target).collect();
    }
    Some(bypass)
}

fn target(change: &Change) -> AuditTarget {
    AuditTarget { address: change.entry.address.clone(), version: change.entry.version }
}

/// Builds the audit event for an applied command. Returns `None` for transactions that changed
/// nothing, and for operations that are internal or audited separately through `Operation::Record`.
fn audit_event(
    meta: &Meta,
    command: &Command,
    origin: &Origin,
    outcome: &Outcome,
    changes: &[Change],
) -> Option<AuditEvent> {
    // Do not reword the details below. They are hashed into the audit chain and must be identical
    // across releases.
    let (kind, detail) = match &command.operation {
        Operation::Set(_) => (AuditKind::ConfigSet, String::new()),
        Operation::Delete(_) => (AuditKind::ConfigDelete, String::new()),
        Operation::Rollback(rollback) => {
            (AuditKind::ConfigRollback, format!("to version {}", rollback.version))
        }
        Operation::SetPolicy(set) if set.required.is_some() => {
            (AuditKind::PolicySet, set.audit_detail())
        }
        Operation::SetPolicy(set) => (AuditKind::PolicyDelete, set.audit_detail()),
        Operation::ForgetCheck(name) => (AuditKind::PolicyForgetCheck, name.clone()),
        Operation::Erase(_) => (AuditKind::ConfigErase, String::new()),
        Operation::AddEnvironment(name) => (AuditKind::EnvironmentAdd, name.to_string()),
        Operation::RemoveEnvironment(name) => (AuditKind::EnvironmentRemove, name.to_string()),
        Operation::Txn(_) if changes.is_empty() => return None,
        Operation::Txn(_) => {
            let sets = changes.iter().filter(|change| !change.entry.deleted()).count();
            let deletes = changes.len() - sets;
            let is_rollback = command.basis().is_some_and(Basis::is_rollback);
            let kind = if is_rollback { AuditKind::ConfigRollback } else { AuditKind::ConfigTxn };
            (kind, format!("{sets} set, {deletes} deleted"))
        }
        Operation::AdvanceNotifications(_)
        | Operation::AdvanceAuditNotifications(_)
        | Operation::ConfirmBackup(_) => return None,
        Operation::Compact(Compact { revision }) | Operation::Discard(Discard { revision, .. }) => {
            (AuditKind::AdminCompact, format!("changes before revision {revision}"))
        }
        Operation::Bootstrap(token) => (AuditKind::AuthBootstrap, format!("token {}", token.id)),
        Operation::CreateToken(token) => {
            let mut detail =
                format!("token {} for {}, roles {}", token.id, token.name, token.roles.join(", "));
            if let Credential::Subject(subject) = &token.credential {
                detail += &format!(", signs in as {subject}");
            }
            (AuditKind::AuthTokenCreate, detail)
        }
        Operation::RevokeToken(id) => (AuditKind::AuthTokenRevoke, format!("{REVOKED_TOKEN}{id}")),
        Operation::PutRole(role) => (AuditKind::AuthRolePut, format!("role {}", role.name)),
        Operation::DeleteRole(name) => (AuditKind::AuthRoleDelete, format!("role {name}")),
        Operation::Identity(operation) => operation.audit()?,
        Operation::Ban(order) => {
            let strikes = match outcome {
                Outcome::Banned { strikes, .. } => *strikes,
                _ => 0,
            };
            let detail = format!("{}, time {strikes}: {}", order.address, order.reason);
            (AuditKind::SecurityBan, detail)
        }
        Operation::LiftBan(address) => (AuditKind::SecurityBanLift, address.clone()),
        Operation::SetAuditRetention(AuditRetention { max_age_ms, max_bytes }) => {
            (AuditKind::AdminAuditRetention, format!("{max_age_ms} ms, {max_bytes} bytes"))
        }
        Operation::PutSchema(PutSchema { namespace, key, .. }) => {
            (AuditKind::SchemaPut, format!("schema of {key} in {namespace}"))
        }
        Operation::DeleteSchema(DeleteSchema { namespace, key, .. }) => {
            (AuditKind::SchemaDelete, format!("schema of {key} in {namespace}"))
        }
        Operation::UpdateMembership(update) => {
            (AuditKind::ClusterMembershipUpdate, update.audit_detail())
        }
        Operation::Upgrade(format) if Feature::Finalization.is_in(*format) => {
            (AuditKind::ClusterFinalize, format!("format {format}"))
        }
        Operation::BootstrapCluster(_)
        | Operation::RegisterNode(_)
        | Operation::AddNode(_)
        | Operation::RemoveNode(_)
        | Operation::Sweep
        | Operation::LimitChangeLog(_)
        | Operation::StartKeyRotation(_)
        | Operation::AddDataKey(_)
        | Operation::RewrapDataKeys(_)
        | Operation::Reseal(_)
        | Operation::DropDataKey(_)
        | Operation::Record(_)
        | Operation::Upgrade(_) => return None,
    };
    let purged;
    let comment = match &command.operation {
        Operation::Discard(discard) => {
            purged = discard.audit_comment();
            &purged
        }
        Operation::Set(set) => set.comment.as_str(),
        Operation::Delete(delete) => &delete.comment,
        Operation::Rollback(rollback) => &rollback.comment,
        Operation::Txn(_) => {
            let mut comments = changes.iter().map(|change| change.entry.comment.as_str());
            comments.find(|comment| !comment.is_empty()).unwrap_or_default()
        }
        Operation::Identity(IdentityOperation::Block(block)) => &block.reason,
        Operation::Erase(erase) => &erase.reason,
        Operation::SetPolicy(set) => &set.comment,
        Operation::PutSchema(put) => &put.comment,
        Operation::DeleteSchema(delete) => &delete.comment,
        _ => "",
    };
    let targets = match &command.operation {
        Operation::SetPolicy(set) => {
            Vec::from_iter(set.scope.need(Action::Bypass).address().map(Into::into))
        }
        Operation::Erase(erase) => (erase.copies.iter().cloned())
            .map(|Compare { address, version }| AuditTarget { address, version })
            .collect(),
        Operation::PutSchema(PutSchema { namespace, key, .. })
        | Operation::DeleteSchema(DeleteSchema { namespace, key, .. })
            if meta.supports(Feature::CompleteAudit) =>
        {
            // A schema applies in every environment, as a value in base does.
            let environment = Environment::Base;
            vec![Address { namespace: namespace.clone(), key: key.clone(), environment }.into()]
        }
        _ => changes.iter().map(target).collect(),
    };
    Some(AuditEvent {
        kind,
        actor: command.actor.clone(),
        principal: origin.principal.clone(),
        source: origin.source.clone(),
        request_id: origin.request_id.clone(),
        node: origin.node,
        targets,
        comment: comment.to_owned(),
        detail: truncate(detail, limits::AUDIT_DETAIL_BYTES_MAX),
    })
}

/// Truncates `text` to at most `bytes_max` bytes on a character boundary.
fn truncate(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or_default());
    }
    text
}
