//! Expands a multi-tenant client's report into the reports that separate clients would have sent, so
//! that a rejection only counts against the layers of the tenant that it belongs to.

use llm_config_domain::Namespace;
use llm_config_proto::v1::{RejectedRollout, ReportRequest, ReportedClient};

use super::ClientScope;

pub const REJECTIONS_MAX: usize = 32;

/// The fields are documented in `tenant.proto`.
#[derive(Debug, Clone, Default)]
pub struct TenantRejection {
    pub tenant: String,
    pub problem: String,
    pub revision: u64,
}

impl TenantRejection {
    /// Returns the report that a client of only this tenant would have sent.
    pub(super) fn report(&self, all: &ReportRequest) -> ReportRequest {
        ReportRequest {
            namespace: layers(all, &self.tenant),
            problem: self.problem.clone(),
            revision: self.revision,
            refused_revision: all.revision.max(all.refused_revision),
            ..all.clone()
        }
    }
}

/// A rejection, and whether its tenant may reject rollouts that the client doesn't list.
pub(super) type StoredRejection = (TenantRejection, bool);

/// Returns a single item if `namespace` is a tenant. Otherwise, returns `client` and one item for
/// each rejection.
pub(super) fn expand(
    client: ReportedClient,
    scope: &ClientScope,
    rejections: &[StoredRejection],
    namespace: Option<&Namespace>,
) -> Vec<ReportedClient> {
    let Some(report) = &client.report else { return Vec::new() };
    let rejected = |(rejection, may_reject_others): &StoredRejection| ReportedClient {
        may_reject_others: *may_reject_others,
        ..narrow(&client, rejection.report(report))
    };
    let Some(tenant) = namespace.and_then(|namespace| scope.tenant(namespace)) else {
        let mut items: Vec<_> = rejections.iter().map(rejected).collect();
        items.push(client);
        return items;
    };
    if let Some(rejection) = rejections.iter().find(|(rejection, _)| rejection.tenant == tenant) {
        return vec![rejected(rejection)];
    }
    let mut own =
        narrow(&client, ReportRequest { namespace: layers(report, tenant), ..report.clone() });
    // The problem belongs to one of the unlisted tenants, which the caller may be unable to read.
    if let Some(ReportRequest { problem, .. }) = &mut own.report
        && rejections.len() == REJECTIONS_MAX
        && !problem.is_empty()
    {
        *problem = format!(
            "more than {REJECTIONS_MAX} tenants have invalid values, possibly including this one"
        );
    }
    vec![own]
}

fn layers(report: &ReportRequest, tenant: &str) -> String {
    match tenant {
        "" => report.namespace.clone(),
        _ => report.namespace.replacen('*', tenant, 1),
    }
}

/// Replaces the client's report with one tenant's, and removes the details of other tenants.
fn narrow(client: &ReportedClient, report: ReportRequest) -> ReportedClient {
    let is_layer = |namespace: &str| report.namespace.split(',').any(|layer| layer == namespace);
    let failures = client.render_failures.iter().filter(|failure| is_layer(&failure.namespace));
    let rollouts = client.rejected_rollouts.iter().filter(|rollout| is_layer(&rollout.namespace));
    let predicted = client.predicted_rollouts.iter().filter(|rollout| is_layer(&rollout.namespace));
    let secrets = client.withheld_secrets.iter().filter(|secret| is_layer(&secret.namespace));
    let warnings = client.rollout_warnings.iter().filter(|rollout| is_layer(&rollout.namespace));
    let fallbacks = client.fallback_renders.iter().filter(|failure| is_layer(&failure.namespace));
    // Another tenant's values may have caused the problem of a shared rollout.
    let rollouts =
        rollouts.map(|rollout| RejectedRollout { problem: String::new(), ..rollout.clone() });
    ReportedClient {
        render_failures: failures.cloned().collect(),
        rejected_rollouts: rollouts.collect(),
        predicted_rollouts: predicted.cloned().collect(),
        rollout_warnings: warnings.cloned().collect(),
        fallback_renders: fallbacks.cloned().collect(),
        withheld_secrets: secrets.cloned().collect(),
        // The error can mention another tenant.
        sync_error: String::new(),
        token_id: client.token_id.clone(),
        warning: client.warning.clone(),
        report: Some(report),
        state: client.state.clone(),
        principal: client.principal.clone(),
        address: client.address.clone(),
        ..*client
    }
}
