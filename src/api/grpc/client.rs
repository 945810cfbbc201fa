//! `llmconfig.v1.ClientService` and `llmconfig.v1.ReportService`.

use llm_config_proto::v1;
use llm_config_proto::v1::client_service_server::ClientService;
use llm_config_proto::v1::report_service_server::ReportService;
use llm_config_service::clients::{TenantRejection, milliseconds};
use llm_config_service::{Context, ListClientsRequest, ReportRequest};
use tonic::{Request, Response};

use super::call::{Handlers, Reply, read};
use super::options;

#[tonic::async_trait]
impl ReportService for Handlers {
    async fn report_problems(
        &self,
        request: Request<v1::ReportProblemsRequest>,
    ) -> Reply<v1::ReportResponse> {
        let with_defaults =
            |problems| v1::ReportStatusRequest { problems: Some(problems), ..Default::default() };
        self.report_status(request.map(with_defaults)).await
    }

    async fn report_status(
        &self,
        request: Request<v1::ReportStatusRequest>,
    ) -> Reply<v1::ReportResponse> {
        let (context, status) = self.open(request)?;
        let context = Context { sequence: status.sequence, ..context };
        let problems = status.problems.unwrap_or_default();
        let message = problems.report.unwrap_or_default();
        let rejection = |v1::TenantRejection { tenant, problem, revision }| TenantRejection {
            tenant,
            problem,
            revision,
        };
        let request = ReportRequest {
            namespace: message.namespace,
            environment: message.environment,
            id: message.id,
            name: message.name,
            sdk: message.sdk,
            cluster: message.cluster,
            revision: message.revision,
            problem: message.problem,
            refused_revision: message.refused_revision,
            without_fallback: message.without_fallback,
            rejections: problems.rejections.into_iter().map(rejection).collect(),
            rejected_rollouts: problems.rejected_rollouts,
            predicted_rejections: status.predicted_rejections,
            render_failures: problems.render_failures,
            withheld_secrets: status.withheld_secrets,
            sync_error: status.sync_error,
            outcomes: status.outcomes,
            exit: status.exit,
            can_freeze: status.can_freeze,
            rollout_warnings: status.rollout_warnings,
            fallback_renders: status.fallback_renders,
        };
        let interval = self.ok(self.0.report(&context, request).await)?;
        Ok(Response::new(v1::ReportResponse { interval_ms: milliseconds(interval) }))
    }
}

#[tonic::async_trait]
impl ClientService for Handlers {
    async fn report(&self, request: Request<v1::ReportRequest>) -> Reply<v1::ReportResponse> {
        let with_defaults =
            |report| v1::ReportProblemsRequest { report: Some(report), ..Default::default() };
        self.report_problems(request.map(with_defaults)).await
    }

    async fn leave(&self, request: Request<v1::LeaveRequest>) -> Reply<v1::LeaveResponse> {
        let (context, message) = self.open(request)?;
        let context = Context { sequence: message.sequence, ..context };
        self.0.leave(&context, &message.id).await;
        Ok(Response::new(v1::LeaveResponse {}))
    }

    async fn list_clients(
        &self,
        request: Request<v1::ListClientsRequest>,
    ) -> Reply<v1::ListClientsResponse> {
        let (context, message) = self.open(request)?;
        let request = ListClientsRequest {
            read: self.ok(options::read_options(message.read))?,
            namespace: message.namespace,
            environment: message.environment,
            state: message.state,
        };
        let list = self.ok(self.0.clients(&context, request).await)?;
        let revision = list.revision;
        Ok(read(list, revision))
    }
}
