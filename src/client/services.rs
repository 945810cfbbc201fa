//! Creates the generated gRPC clients.

use crate::client::RESPONSE_BYTES_MAX;
use crate::link::Link;
use crate::v1;

macro_rules! services {
    ($($name:ident: $module:ident::$client:ident,)*) => {$(
        pub(crate) fn $name(link: Link) -> v1::$module::$client<Link> {
            v1::$module::$client::new(link).max_decoding_message_size(RESPONSE_BYTES_MAX)
        }
    )*};
}

services! {
    backup_copies: backup_copy_service_client::BackupCopyServiceClient,
    changes: change_service_client::ChangeServiceClient,
    clients: client_service_client::ClientServiceClient,
    cluster: cluster_service_client::ClusterServiceClient,
    debug: debug_service_client::DebugServiceClient,
    environments: environment_service_client::EnvironmentServiceClient,
    erasure: erasure_service_client::ErasureServiceClient,
    identity: identity_service_client::IdentityServiceClient,
    membership: membership_service_client::MembershipServiceClient,
    off_site_backups: off_site_backup_service_client::OffSiteBackupServiceClient,
    plans: plan_service_client::PlanServiceClient,
    policies: policy_service_client::PolicyServiceClient,
    reports: report_service_client::ReportServiceClient,
    rollouts: rollout_service_client::RolloutServiceClient,
    schemas: schema_service_client::SchemaServiceClient,
    search: search_service_client::SearchServiceClient,
    security: security_service_client::SecurityServiceClient,
    upgrades: upgrade_service_client::UpgradeServiceClient,
}
