//! `llmconfig.v1.TenantService`.

use llm_config_proto::v1;
use llm_config_proto::v1::report_service_server::ReportService as _;
use llm_config_proto::v1::tenant_service_server::TenantService;
use llm_config_service::secrets::SecretSelection;
use llm_config_service::{TenantEntries, TenantEntriesRequest};
use tonic::Request;

use super::call::{Handlers, Reply};
use super::options;
use crate::convert::{add_warning, brief, tracks_overridden};

#[tonic::async_trait]
impl TenantService for Handlers {
    async fn list_tenant_entries(
        &self,
        request: Request<v1::ListTenantEntriesRequest>,
    ) -> Reply<v1::ListResponse> {
        let masks_overridden = tracks_overridden(request.metadata().as_ref());
        let secrets = self.ok(SecretSelection::from_headers(request.metadata().as_ref()))?;
        let (context, message) = self.open(request)?;
        let request = TenantEntriesRequest {
            namespace: message.namespace,
            environment: message.environment,
            reveal: message.reveal,
            secrets,
            masks_overridden,
            after_revision: message.after_revision,
            page: self.ok(options::page(message.limit, message.cursor, message.read))?,
        };
        let TenantEntries { page, staleness_ms, warning } =
            self.ok(self.0.tenant_entries(&context, request).await)?;
        let items = page.items.iter().map(|(entry, plaintext)| brief(entry, plaintext.as_ref()));
        let list = v1::ListResponse {
            items: items.collect(),
            next_cursor: page.next_cursor.unwrap_or_default(),
            revision: page.revision,
        };
        let mut response = self.large_read(list, page.revision)?;
        response.metadata_mut().insert("x-config-staleness-ms", staleness_ms.into());
        add_warning(response.metadata_mut().as_mut(), warning.as_deref());
        Ok(response)
    }

    async fn report_tenants(
        &self,
        request: Request<v1::ReportTenantsRequest>,
    ) -> Reply<v1::ReportResponse> {
        let with_defaults = |v1::ReportTenantsRequest { report, rejections }| {
            v1::ReportProblemsRequest { report, rejections, ..Default::default() }
        };
        self.report_problems(request.map(with_defaults)).await
    }
}
