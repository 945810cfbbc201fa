//! Expands a multi-tenant client's report into the reports that separate clients would have sent, so
//! that a rejection only counts against the layers of the tenant that it belongs to.

use llm_config_domain::Namespace;
use llm_config_proto::v1::ReportRequest;
use llm_config_values::rollout::PREFIX;

use super::ClientScope;

pub const REJECTIONS_MAX: usize = 32;

/// The fields are documented in `tenant.proto`.
#[derive(Debug, Clone, Default)]
pub struct TenantRejection {
    pub tenant: String,
    pub problem: String,
    pub revision: u64,
}

/// Returns a single report if `namespace` is a tenant. Otherwise, returns `report` and one report
/// for each rejection.
pub(super) fn expand(
    report: &ReportRequest,
    scope: &ClientScope,
    rejections: &[TenantRejection],
    namespace: Option<&Namespace>,
) -> Vec<ReportRequest> {
    let layers = |tenant: &str| match tenant {
        "" => report.namespace.clone(),
        _ => report.namespace.replacen('*', tenant, 1),
    };
    let rejected = |rejection: &TenantRejection| ReportRequest {
        namespace: layers(&rejection.tenant),
        problem: rejection.problem.clone(),
        revision: rejection.revision,
        refused_revision: report.revision.max(report.refused_revision),
        ..report.clone()
    };
    let Some(tenant) = namespace.and_then(|namespace| scope.tenant(namespace)) else {
        return rejections.iter().map(rejected).chain([report.clone()]).collect();
    };
    if let Some(rejection) = rejections.iter().find(|rejection| rejection.tenant == tenant) {
        return vec![rejected(rejection)];
    }
    let mut own = ReportRequest { namespace: layers(tenant), ..report.clone() };
    // The problem belongs to one of the unlisted tenants, which the caller may be unable to read.
    if rejections.len() == REJECTIONS_MAX && !own.problem.is_empty() {
        let location = if own.problem.starts_with(PREFIX) { "rollout/.: " } else { "" };
        own.problem = format!(
            "{location}more than {REJECTIONS_MAX} tenants have invalid values, possibly including \
             this one"
        );
    }
    vec![own]
}
