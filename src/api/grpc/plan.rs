//! `llmconfig.v1.PlanService`.

use llm_config_domain::effects::Point;
use llm_config_proto::v1;
use llm_config_proto::v1::plan_request::Intent as Message;
use llm_config_proto::v1::plan_service_server::PlanService;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{
    ApplyOptions, ImportRules, ImportScope, Intent, KeyFilter, Promotion, RevisionsRequest,
    RolloutAction, WriteOptions,
};
use tonic::{Request, Response};

use super::call::{Handlers, Reply};
use super::options;
use crate::convert::plan::{applied, plan, revisions};
use crate::convert::rollout::{planned_start_request, update_request};
use crate::convert::{compare, non_empty, target, txn_op};

#[tonic::async_trait]
impl PlanService for Handlers {
    async fn get_plan(&self, request: Request<v1::PlanRequest>) -> Reply<v1::Plan> {
        let (context, message) = self.open(request)?;
        let read = self.ok(options::read_options(message.read))?;
        let intent = self.ok(intent(message))?;
        let result = self.ok(self.0.plan(&context, intent, &read).await)?;
        let revision = result.revision;
        self.large_read(plan(result), revision)
    }

    async fn apply_plan(
        &self,
        request: Request<v1::ApplyPlanRequest>,
    ) -> Reply<v1::ApplyPlanResponse> {
        let (context, message) = self.open(request)?;
        let intent = self.ok(intent(message.plan.unwrap_or_default()))?;
        let options = ApplyOptions {
            fingerprint: non_empty(message.fingerprint),
            force: message.force,
            comment: message.comment,
            propose: message.propose,
            idempotency_key: non_empty(message.idempotency_key),
        };
        Ok(Response::new(applied(self.ok(self.0.apply_plan(&context, intent, options).await)?)))
    }

    async fn list_revisions(
        &self,
        request: Request<v1::ListRevisionsRequest>,
    ) -> Reply<v1::ListRevisionsResponse> {
        let (context, message) = self.open(request)?;
        let request = RevisionsRequest {
            namespace: message.namespace,
            environment: message.environment,
            since: self.ok(message.since.map(|since| point("since", since)).transpose())?,
            page: self.ok(options::page(message.limit, message.cursor, message.read))?,
        };
        let result = self.ok(self.0.revisions(&context, request).await)?;
        let revision = result.page.revision;
        self.large_read(revisions(result), revision)
    }
}

pub(super) fn intent(request: v1::PlanRequest) -> Result<Intent> {
    let message = request.intent.ok_or_else(|| ServiceError::invalid("intent", "is required"))?;
    let compare_secrets = request.compare_secrets;
    if compare_secrets && !matches!(message, Message::Write(_) | Message::Revision(_)) {
        let reason = "only applies to `write` and `revision`";
        return Err(ServiceError::invalid("compare_secrets", reason));
    }
    Ok(match message {
        Message::Write(write) => Intent::Write {
            operations: write.operations.into_iter().map(txn_op).collect::<Result<_>>()?,
            compare: write.compare.into_iter().map(compare).collect(),
            options: WriteOptions {
                compare_secrets,
                import: write.import.map(|rules| ImportRules {
                    allow_empty: rules.allow_empty,
                    detect_secrets: rules.detect_secrets,
                }),
            },
            import_scope: write.import_scope.map(|scope| ImportScope {
                namespace: scope.namespace,
                environment: scope.environment,
                keys: scope.keys,
                replaced_prefixes: scope.replaced_prefixes,
            }),
        },
        Message::Rollback(rollback) if rollback.previous && rollback.version != 0 => {
            return Err(ServiceError::invalid("previous", "can't be combined with `version`"));
        }
        Message::Rollback(rollback) => Intent::Rollback {
            target: target(rollback.namespace, rollback.key, rollback.environment),
            version: if rollback.previous { None } else { Some(rollback.version) },
            expected_version: rollback.expected_version,
        },
        Message::Promote(promote) => Intent::Promote(Promotion {
            namespace: promote.namespace,
            from: promote.from,
            to: promote.to,
            keys: promote.keys,
            prefix: promote.prefix,
            prune: promote.prune,
            exclude: promote.exclude,
            accept_routine: promote.accept_routine,
        }),
        Message::Revert(v1::plan_request::Revert { revision, namespace, keys, exclude }) => {
            Intent::Revert { revision, namespace, filter: KeyFilter { keys, exclude } }
        }
        Message::RevertTo(revert) => Intent::RevertTo {
            namespace: revert.namespace,
            environment: revert.environment,
            point: point("point", revert.point.unwrap_or_default())?,
            filter: KeyFilter { keys: revert.keys, exclude: revert.exclude },
            restore_rotated: revert.restore_rotated,
        },
        Message::Proposal(proposal) => {
            let target = target(proposal.namespace, proposal.id, proposal.environment);
            if proposal.check_approver {
                Intent::Approval(target)
            } else {
                Intent::Proposal(target)
            }
        }
        Message::Revision(revision) if compare_secrets => Intent::RevisionWithSecrets(revision),
        Message::Revision(revision) => Intent::Revision(revision),
        Message::StartRollout(start) => Intent::StartRollout(planned_start_request(start)),
        Message::UpdateRollout(update) => Intent::UpdateRollout(
            RolloutAction::parse(&update.action)?,
            update_request(update.request.unwrap_or_default()),
        ),
    })
}

fn point(field: &'static str, point: v1::Point) -> Result<Point> {
    match point.at {
        Some(v1::point::At::Revision(revision)) => Ok(Point::Revision(revision)),
        Some(v1::point::At::Time(time)) => options::milliseconds(field, time).map(Point::Time),
        None => Err(ServiceError::invalid(field, "must have a revision or a time")),
    }
}
