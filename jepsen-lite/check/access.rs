//! Checks access control. A revoked permission must stop working on every node, and a granted
//! permission must work on every node that has applied the grant.
//!
//! Writes and linearizable reads are authorized against the latest policy. A cached read may use an
//! older policy, but not older than the one its node is known to have applied. That lower bound
//! comes from the read's staleness bound, its minimum revision and the node's earlier responses.

use std::collections::{BTreeMap, HashMap};

use super::facts::{Facts, Index};
use super::revision::revision_of;
use super::{Findings, Limits, Verdict};
use crate::history::{Call, Operation, Outcome, Permission, Policy};

const NS_IN_MS: u64 = 1_000_000;

/// The interval in which a policy change takes effect. An indeterminate change has no upper bound
/// and might never take effect.
#[derive(Debug, Clone, Copy)]
struct Interval {
    invoked_ns: u64,
    completed_ns: Option<u64>,
    op_index: Index,
}

impl Interval {
    fn completed_before(&self, at: u64) -> bool {
        self.completed_ns.is_some_and(|completed| completed < at)
    }
}

#[derive(Debug)]
struct Token<'h> {
    role: &'h str,
    namespace: &'h str,
    created: Interval,
    revoked: Vec<Interval>,
}

#[derive(Debug, Default)]
struct PolicyHistory<'h> {
    tokens: HashMap<&'h str, Token<'h>>,
    /// The permissions of each role after every change to the role.
    roles: HashMap<&'h str, Vec<(Interval, &'h [Permission])>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Possible {
    allowed: bool,
    forbidden: bool,
    /// The policy change that removed the permission.
    op_index: Option<Index>,
}

pub(super) fn check(facts: &Facts<'_>, _: &Limits) -> Verdict {
    let mut findings = Findings::default();
    let policy = PolicyHistory::of(facts);
    let progress = Progress::of(facts);
    for (op_index, operation) in facts.operations.iter().enumerate() {
        let denied = operation.is_denied();
        let Some(name) = operation.token.as_deref() else {
            if denied {
                findings.fail(
                    "administrator",
                    None,
                    [facts.id(op_index)],
                    format!("node {} denied a request from the administrator", operation.node),
                );
            }
            continue;
        };
        let (Some(permission), Some(token)) = (operation.call.needs(), policy.tokens.get(name))
        else {
            continue;
        };
        if denied {
            findings.checked += 1;
            let since = progress.before(operation.node, operation.invoked_ns);
            check_denied(facts, &policy, op_index, token, permission, since, &mut findings);
        } else if operation.outcome == Outcome::Ok {
            findings.checked += 1;
            let since = earliest_policy_time(operation, &progress);
            check_allowed(facts, &policy, op_index, token, permission, since, &mut findings);
        }
    }
    findings.verdict()
}

/// Returns the earliest time whose policy could have been used to authorize the operation.
fn earliest_policy_time(operation: &Operation, progress: &Progress) -> u64 {
    let Some(read) = operation.call.read().filter(|read| !read.linearizable) else {
        return operation.invoked_ns;
    };
    let bound = read.max_staleness_ms.map_or(0, |bound_ms| {
        operation.invoked_ns.saturating_sub(bound_ms.saturating_mul(NS_IN_MS))
    });
    let waited = read.min_revision.map_or(0, |revision| progress.time_of(revision));
    bound.max(waited).max(progress.before(operation.node, operation.invoked_ns))
}

/// Checks that a successful call was permitted at some point between `since` and its completion.
fn check_allowed(
    facts: &Facts<'_>,
    policy: &PolicyHistory<'_>,
    op_index: Index,
    token: &Token<'_>,
    permission: Permission,
    since: u64,
    findings: &mut Findings,
) {
    let operation = &facts.operations[op_index];
    let until = operation.completed_ns.unwrap_or(u64::MAX);
    let name = operation.token.as_deref().unwrap_or_default();
    let kind = operation.call.kind();
    if !is_within(&operation.call, token.namespace) {
        let message = format!(
            "token {name} is restricted to namespace {}, but its {kind} in another namespace \
             succeeded",
            token.namespace
        );
        let ids = [facts.id(op_index), facts.id(token.created.op_index)];
        return findings.fail("out of scope", None, ids, message);
    }
    if let Some(revoked) = token.revoked.iter().find(|revoked| revoked.completed_before(since)) {
        let message = format!(
            "{kind} with token {name} succeeded on node {} after the node had applied the token's \
             revocation",
            operation.node
        );
        return findings.fail(
            "revoked",
            None,
            [facts.id(op_index), facts.id(revoked.op_index)],
            message,
        );
    }
    let possible = policy.possible(token.role, permission, since, until);
    if !possible.allowed {
        let message = format!(
            "{kind} with token {name} succeeded on node {}, but role {} did not allow it at that \
             time",
            operation.node, token.role
        );
        let ids = std::iter::once(op_index).chain(possible.op_index);
        findings.fail("not allowed", None, ids.map(|op_index| facts.id(op_index)), message);
    }
}

/// Checks that a denied call was forbidden at some point between `since` and its completion.
fn check_denied(
    facts: &Facts<'_>,
    policy: &PolicyHistory<'_>,
    op_index: Index,
    token: &Token<'_>,
    permission: Permission,
    since: u64,
    findings: &mut Findings,
) {
    let operation = &facts.operations[op_index];
    let until = operation.completed_ns.unwrap_or(u64::MAX);
    let mut permissions = vec![permission];
    if permission == Permission::Reveal {
        permissions.push(Permission::Read);
    }
    let exists = token.created.completed_before(since)
        && token.revoked.iter().all(|revoked| revoked.invoked_ns > until);
    let allowed = permissions
        .into_iter()
        .all(|permission| !policy.possible(token.role, permission, since, until).forbidden);
    if exists && allowed && is_within(&operation.call, token.namespace) {
        findings.fail(
            "wrongly denied",
            None,
            [facts.id(op_index), facts.id(token.created.op_index)],
            format!(
                "node {} denied {} with token {} after it had applied the grant",
                operation.node,
                operation.call.kind(),
                operation.token.as_deref().unwrap_or_default()
            ),
        );
    }
}

fn is_within(call: &Call, namespace: &str) -> bool {
    let inside =
        |text: &str| text.strip_prefix(namespace).is_some_and(|rest| rest.starts_with('/'));
    match call {
        Call::List { scope, .. } | Call::Resolve { scope, .. } => inside(&scope.prefix),
        _ => call.keys().into_iter().all(inside),
    }
}

impl<'h> PolicyHistory<'h> {
    fn of(facts: &Facts<'h>) -> Self {
        let mut policy = Self::default();
        for (op_index, operation) in facts.operations.iter().enumerate() {
            let (std::borrow::Cow::Borrowed(operation), false) =
                (operation, operation.outcome == Outcome::Fail)
            else {
                continue;
            };
            let Call::Policy { change } = &operation.call else { continue };
            let (invoked_ns, completed_ns) = (operation.invoked_ns, operation.completed_ns);
            let interval = Interval { invoked_ns, completed_ns, op_index };
            match change {
                Policy::CreateToken { token, role, namespace } => {
                    let created = Token { role, namespace, created: interval, revoked: Vec::new() };
                    policy.tokens.insert(token, created);
                }
                Policy::RevokeToken { token } => {
                    if let Some(token) = policy.tokens.get_mut(token.as_str()) {
                        token.revoked.push(interval);
                    }
                }
                Policy::PutRole { role, allows } => {
                    policy.roles.entry(role).or_default().push((interval, allows));
                }
                Policy::DeleteRole { role } => {
                    policy.roles.entry(role).or_default().push((interval, &[]));
                }
            }
        }
        policy
    }

    /// Determines whether the role could have had the permission, and whether it could have been
    /// missing it, between `since` and `until`. A change is ignored only if a later change
    /// definitely completed before `since`.
    fn possible(&self, role: &str, permission: Permission, since: u64, until: u64) -> Possible {
        let mut possible = Possible::default();
        let changes = self.roles.get(role).map(Vec::as_slice).unwrap_or_default();
        let latest = changes
            .iter()
            .filter(|(interval, _)| interval.completed_before(since))
            .map(|(interval, _)| interval.invoked_ns)
            .max();
        possible.forbidden = latest.is_none();
        for (interval, allows) in
            changes.iter().filter(|(interval, _)| interval.invoked_ns <= until)
        {
            let superseded = interval
                .completed_ns
                .is_some_and(|completed| latest.is_some_and(|latest| completed < latest));
            if superseded {
                continue;
            }
            if allows.contains(&permission) {
                possible.allowed = true;
            } else {
                possible.forbidden = true;
                possible.op_index = Some(interval.op_index);
            }
        }
        possible
    }
}

/// Lower bounds on each node's applied revision, inferred from responses.
#[derive(Debug, Default)]
struct Progress {
    /// For each node, completion times paired with the highest revision returned up to that time.
    reads: BTreeMap<u64, Vec<(u64, u64)>>,
    /// Revisions paired with the latest invocation time of any write up to that revision.
    /// Operations that completed before that time precede the revision.
    writes: Vec<(u64, u64)>,
}

impl Progress {
    fn of(facts: &Facts<'_>) -> Self {
        let mut progress = Self::default();
        for operation in
            facts.operations.iter().filter(|operation| operation.outcome == Outcome::Ok)
        {
            if operation.writes() {
                // The write might have been forwarded, so it proves nothing about this node.
                progress
                    .writes
                    .extend(operation.revision.map(|revision| (revision, operation.invoked_ns)));
            } else if let (Some(_), Some(completed_ns), Some(revision)) =
                // Read-only transactions don't count here, because the leader always serves them.
                (
                    operation.call.read(),
                    operation.completed_ns,
                    revision_of(operation),
                )
            {
                progress.reads.entry(operation.node).or_default().push((completed_ns, revision));
            }
        }
        running_max(&mut progress.writes);
        progress.reads.values_mut().for_each(|reads| running_max(reads));
        progress
    }

    /// Returns a time such that the revision includes every operation completed before it.
    fn time_of(&self, revision: u64) -> u64 {
        let count = self.writes.partition_point(|(known, _)| *known <= revision);
        count
            .checked_sub(1)
            .and_then(|last| self.writes.get(last))
            .map_or(0, |(_, invoked_ns)| *invoked_ns)
    }

    fn before(&self, node: u64, at: u64) -> u64 {
        let reads = self.reads.get(&node).map(Vec::as_slice).unwrap_or_default();
        let count = reads.partition_point(|(completed, _)| *completed < at);
        let last = count.checked_sub(1).and_then(|last| reads.get(last));
        last.map_or(0, |(_, revision)| self.time_of(*revision))
    }
}

fn running_max(list: &mut [(u64, u64)]) {
    list.sort_unstable();
    let mut highest = 0;
    for (_, number) in list {
        highest = highest.max(*number);
        *number = highest;
    }
}
