//! Plans, which show and apply a change in terms of what applications receive.
//!
//! An [`Intent`] becomes a transaction (`draft`, `import`, `promote`, `revert`, `rollback`). This module
//! computes its effects, its notices (`withdrawn`, `hotfixes`, `hidden`, `outages`, `providers`,
//! `warnings`, `advice`) and whether the caller can apply it. Plans are not stored: `apply` computes
//! the plan again, and compares its fingerprint with the one that the user saw.

mod advice;
mod apply;
mod draft;
mod gradual;
mod hidden;
mod hotfixes;
mod import;
pub(crate) mod notices;
mod origins;
mod outages;
mod past_secrets;
mod plaintext_keys;
mod promote;
mod providers;
mod repeats;
pub(crate) mod requests;
mod revert;
mod revisions;
mod rollback;
mod shapes;
mod sources;
mod stale;
mod supersede;
mod undo;
mod warnings;
mod withdrawn;

use std::collections::BTreeSet;
use std::sync::Arc;

use llm_config_domain::effects::{Effect, Point, State};
use llm_config_domain::{
    Action, Address, Basis, Command, Entry, Environment, Need, Operation, Permissions, QueryError,
    Sealed, Transition, Txn, TxnOp, Value, ValueOrigin, approvals, query,
};
use llm_config_replica::View;
use sha2::{Digest as _, Sha256};

use self::draft::Draft;
use self::notices::{Notice, NoticeKind, Topic};
use self::requests::{ApplyOptions, Intent, Plan};
use self::supersede::Successor;
use crate::core::simulate;
use crate::error::{Result, ServiceError, Violation};
use crate::proposals::check_proposable;
use crate::request::ReadOptions;
use crate::secrets::gate::Comparisons;
use crate::secrets::operations::{check_plaintexts, sets_mut};
use crate::{Context, Service};

/// A plan with everything that is needed to apply it. Its writes are not yet limited to those that
/// the caller can read.
struct Prepared {
    plan: Plan,
    draft: Draft,
    /// Whether each set writes a secret.
    is_secret: Vec<bool>,
    basis: Basis,
    /// The reason that the state machine would reject the transaction.
    failure: Option<ServiceError>,
}

impl Service {
    /// Shows what an intent would do, limited to what the caller can read. Changes no entry, but a
    /// comparison of secrets is audited. Fails if the intent is invalid or can't be drafted.
    pub async fn plan(
        &self,
        context: &Context,
        intent: Intent,
        read: &ReadOptions,
    ) -> Result<Plan> {
        let work = async {
            self.fresh(context, read, &[]).await?;
            let prepared = self.prepare(context, &intent, None).await?;
            let failure = self.validate_plan(context, &prepared).await.err();
            let Prepared { mut plan, draft, .. } = prepared;
            match failure {
                None => {}
                Some(ServiceError::SchemaViolation { violations, .. }) => {
                    let notices = violations.into_iter().map(|found| locate(&draft.txn, found));
                    plan.notices.extend(notices);
                }
                Some(ServiceError::NoLeader) => {
                    let message =
                        "the values were not validated, because the cluster has no leader";
                    plan.notices.push(NoticeKind::Warning.overall(message));
                }
                // A comparison or a review is useful even if it can't be applied.
                Some(error) if matches!(intent, Intent::Promote(_) | Intent::Proposal(_)) => {
                    plan.notices.push(NoticeKind::Error.overall(error.to_string()));
                }
                Some(error) => return Err(error),
            }
            if let Some(successor) = Successor::of(&intent)? {
                plan.supersedes = self.find_superseded(context, &successor, None).await?;
            }
            self.readable_part(context, plan)
        };
        self.counted(context, "plan", work).await
    }

    async fn validate_plan(&self, context: &Context, prepared: &Prepared) -> Result<()> {
        let Prepared { plan, draft, failure, .. } = prepared;
        let keeps_value = draft.txn.transition.as_ref().is_some_and(Transition::keeps_value);
        if draft.earlier.is_none() && !keeps_value {
            // Validating references and rollouts would wait for a leader.
            if !self.replica().status().has_quorum {
                return Err(failure.clone().unwrap_or(ServiceError::NoLeader));
            }
            let operation = match plan.missing_permission {
                None => self.for_validation(context, &draft.txn).await?,
                Some(_) => Operation::Txn(draft.txn.clone()),
            };
            self.check_write(context, &operation).await?;
        }
        if let Some(error) = failure {
            return Err(error.clone());
        }
        Ok(())
    }

    /// `options` is `None` for a preview.
    async fn prepare(
        &self,
        context: &Context,
        intent: &Intent,
        options: Option<&ApplyOptions>,
    ) -> Result<Prepared> {
        let build = self.drafter(context, intent).await?;
        let service = self.clone();
        let owned_context = context.clone();
        let options = options.cloned();
        let evaluation = self.with_comparisons(context, move |view, comparisons| {
            service.evaluate(&owned_context, view, comparisons, build(view)?, options.as_ref())
        });
        let prepared = evaluation.await?;
        self.authorize(context, &prepared.draft.reads).await?;
        Ok(prepared)
    }

    fn evaluate(
        &self,
        context: &Context,
        view: &View,
        comparisons: &Comparisons<'_>,
        mut draft: Draft,
        options: Option<&ApplyOptions>,
    ) -> Result<Prepared> {
        if let Some(rules) = draft.options.import {
            self.apply_import_rules(view, comparisons, &mut draft, rules)?;
        }
        draft.add_comment(options.map_or("", |options| &options.comment));
        let mut masked = Operation::Txn(draft.txn.clone());
        let is_secret = self.secrets_in(&masked, &draft.choices)?;
        check_plaintexts(&masked, &draft.choices, &is_secret)?;
        for (set, _) in sets_mut(&mut masked).into_iter().zip(&is_secret).filter(|(_, is)| **is) {
            set.value = Value::Sealed(Sealed::default());
        }
        import::note_empty_secrets(&mut draft, &is_secret);
        let mut plan = self.describe_draft(context, view, comparisons, &mut draft, &masked)?;
        let basis = Basis::new(&draft.needs, Some(plan.revision))
            .with_secrets(&is_secret, &draft.choices)
            .with_origin(draft.origin);
        let mut failure = None;
        // A past change is only shown, so nothing can prevent it.
        if draft.earlier.is_none() {
            plan.notices.extend(warnings::unvalidated_secrets(comparisons, &draft)?);
            draft.expect_versions(&plan.writes);
            failure = simulate(view, &draft.txn).err().map(|error| draft.explain(view, error));
            if options.is_none_or(|options| options.propose.is_some()) {
                let secrets = draft.new_secrets(&is_secret);
                plan.cannot_propose =
                    check_proposable(view, &context.caller, &masked, &secrets).err();
            }
            self.check_access(context, view, &draft.needs, masked, &basis, &mut plan)?;
            if plan.needs_approval {
                withdrawn::suggest_approval(&mut plan.notices);
            }
        }
        Ok(Prepared { plan, draft, is_secret, basis, failure })
    }

    /// Computes the writes, effects and notices. `masked` is the draft's transaction without its secrets.
    fn describe_draft(
        &self,
        context: &Context,
        view: &View,
        comparisons: &Comparisons<'_>,
        draft: &mut Draft,
        masked: &Operation,
    ) -> Result<Plan> {
        let permissions = self.rights(context)?;
        let state = State::at(view, draft.earlier.unwrap_or(Point::NOW));
        let mut versions = draft.written.clone();
        if let Operation::Txn(txn) = masked {
            versions.extend(state.versions(&txn.success)?);
        }
        let effects = state.effects(&versions)?;
        draft.note_once(withdrawn::notices(view, &permissions, comparisons, draft, &effects)?);
        let is_import = draft.options.import.is_some() || draft.import.is_some();
        if is_import && draft.compares_secrets() {
            import::note_uncompared_secrets(view, &permissions, draft, &context.caller.name)?;
        }
        let effects = readable_effects(effects, &permissions);
        let kind = if draft.allows_conflicts { NoticeKind::Conflict } else { NoticeKind::Warning };
        let moved = providers::findings(view, &state, &permissions, &effects, kind, draft.origin)?;
        draft.note_each(moved);
        let written = BTreeSet::from_iter(versions.iter().map(|version| &version.address));
        let hotfixes = hotfixes::findings(view, &permissions, draft, &effects, &written)?;
        draft.note_each(hotfixes);

        let mut plan = Plan {
            writes: state.writes(&versions)?,
            unused_environments: unused_environments(view, &effects, &written)?,
            effects,
            notices: draft.notices.clone(),
            unchanged: draft.unchanged,
            revision: view.revision()?,
            ..Plan::default()
        };
        // A caller who can apply the plan needs to notice any change to it. For everyone else, the
        // hash would only disclose entries that they can't read.
        let can_apply = draft.needs.iter().all(|need| permissions.satisfies(need));
        plan.fingerprint = fingerprint(&plan, |at| can_apply || can_read(&permissions, at));
        let current = draft.earlier.is_none().then_some(view);
        plan.notices.extend(warnings::of(current, &plan, draft.origin, &state.missing())?);
        plan.notices.extend(plaintext_keys::notices(view, &permissions, &plan.writes)?);
        plan.notices.extend(hidden::notice(view, &state, &permissions, &plan.writes)?);
        // A script that supplies its own value has no way to accept a conflict.
        let can_confirm = context.is_interactive || draft.origin == ValueOrigin::Promotion;
        let is_conflict = can_confirm && draft.earlier.is_none();
        let kind = if is_conflict { NoticeKind::Conflict } else { NoticeKind::Warning };
        plan.notices.extend(outages::notices(&plan.effects, kind));
        plan.notices.extend(self.advise(&plan));
        Ok(plan)
    }

    /// Finds out what prevents the caller from applying the plan directly.
    fn check_access(
        &self,
        context: &Context,
        view: &View,
        needs: &[Need],
        operation: Operation,
        basis: &Basis,
        plan: &mut Plan,
    ) -> Result<()> {
        let caller = &context.caller;
        let denial = |clearance| {
            let mut origin = caller.origin(self.replica().node_id());
            origin.clearance = clearance;
            origin.basis = Some(basis.clone().into());
            let command = Command::new(&*caller.name, operation.clone()).from_origin(origin);
            match approvals::check_ahead(view, &command, &operation.writes()) {
                Err(QueryError::Store(error)) => Err(error),
                result => Ok(result.err().map(ServiceError::from)),
            }
        };
        plan.needs_approval = denial(None)?.is_some();
        plan.missing_permission = match caller.lacks(needs) {
            None if context.clearance.is_some() => denial(context.clearance.clone())?,
            need => need.map(|need| caller.missing_permission(need)),
        };
        Ok(())
    }

    fn readable_part(&self, context: &Context, mut plan: Plan) -> Result<Plan> {
        let permissions = self.rights(context)?;
        plan.writes.retain(|write| can_read(&permissions, &write.after.address));
        plan.notices.retain(|Notice { kind, address, topic, .. }| {
            let is_about_request = *kind == NoticeKind::Error || *topic == Some(Topic::Empty);
            is_about_request || address.iter().all(|at| can_read(&permissions, at))
        });
        Ok(plan)
    }
}

fn can_read(permissions: &Permissions, address: &Address) -> bool {
    permissions.allow(Action::Read, &address.namespace, address.environment)
}

fn readable_effects(mut effects: Vec<Effect>, permissions: &Permissions) -> Vec<Effect> {
    effects.retain_mut(|Effect { namespace, environments, protected, before, after, .. }| {
        environments.retain(|environment| permissions.allow(Action::Read, namespace, *environment));
        protected.retain(|environment| environments.contains(environment));
        for entry in [&mut before.entry, &mut before.rollout, &mut after.entry, &mut after.rollout]
        {
            entry.take_if(|entry| !can_read(permissions, &entry.address));
        }
        !environments.is_empty() && before != after
    });
    effects
}

/// Returns `edge` if it only mirrors production: it has no entry in the namespaces of the effects, and
/// each effect on it applies to production in the same way.
fn unused_environments(
    view: &View,
    effects: &[Effect],
    written: &BTreeSet<&Address>,
) -> Result<Vec<Environment>> {
    let mut namespaces = BTreeSet::new();
    for effect in effects.iter().filter(|effect| effect.environments.contains(&Environment::Edge)) {
        let [edge, production] = [Environment::Edge, Environment::Production].map(|environment| {
            (effect.environments.contains(&environment), effect.protected.contains(&environment))
        });
        if edge != production {
            return Ok(Vec::new());
        }
        namespaces.insert(&effect.namespace);
    }
    let mut is_used = written.iter().any(|address| address.environment == Environment::Edge);
    for namespace in &namespaces {
        let counts = query::counts(view, namespace)?;
        is_used |= counts.get(&Environment::Edge).is_some_and(|count| *count > 0);
    }
    if is_used || namespaces.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Environment::Edge])
}

/// Hashes what a user reviews. A rollout counts by its ID, so that its timed steps don't invalidate
/// the plan that aborts it.
fn fingerprint(plan: &Plan, is_included: impl Fn(&Address) -> bool) -> String {
    let mut hash = Sha256::new();
    let mut add = |text: &str| hash.update([text, "\0"].concat());
    let name = |entry: &Option<Arc<Entry>>| match entry.as_deref() {
        None => String::new(),
        // A version number alone can repeat after a restore.
        Some(entry) => match entry.rollout_id() {
            Some(id) => format!("{} rollout {id} {}", entry.address, entry.created_at_ms),
            None => format!("{} {} {}", entry.address, entry.version, entry.updated_at_ms),
        },
    };
    for Effect { environments, before, after, .. } in &plan.effects {
        environments.iter().for_each(|environment| add(environment.as_str()));
        for entry in [&before.entry, &before.rollout, &after.entry, &after.rollout] {
            add(&name(entry));
        }
        for entry in after.entry.iter().chain(&after.rollout).filter(|entry| entry.revision == 0) {
            add(entry.value.as_ref().and_then(Value::json).map_or("", |json| json.as_str()));
            entry.rollout_users().iter().for_each(|user| add(user));
            if entry.rollout_guarded() {
                add("guarded");
            }
            add(&entry.details.description);
            add(&entry.details.tags.join("\n"));
        }
    }
    for write in plan.writes.iter().filter(|write| is_included(&write.after.address)) {
        add(&name(&write.before));
    }
    for address in plan.conflicts().flat_map(|notice| &notice.address) {
        if is_included(address) {
            add(&address.to_string());
        }
    }
    hex::encode(&hash.finalize()[..16])
}

/// Finds the entry for a violation whose path is like `/success/7/value/model`.
fn locate(txn: &Txn, Violation { path, message, .. }: Violation) -> Notice {
    let mut parts = path.splitn(4, '/').skip(2);
    let operation = parts.next().and_then(|index| txn.success.get(index.parse::<usize>().ok()?));
    Notice {
        address: operation.map(TxnOp::address).cloned(),
        path: parts.next().and_then(|rest| rest.strip_prefix("value")).unwrap_or_default().into(),
        ..NoticeKind::Error.overall(message)
    }
}
