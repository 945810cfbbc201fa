//! Periodically loads the files that the next start needs, with the code that the start uses.

use std::sync::Arc;
use std::time::Duration;

use llm_config_net::tls::outgoing;
use llm_config_service::auth::jwt::JwtVerifier;
use llm_config_service::settings::Settings;
use llm_config_service::util::ticks::next_round;
use llm_config_service::{Service, Webhook};

use super::Running;
use super::certificates::Certificates;

const INTERVAL: Duration = Duration::from_secs(5);

/// Starts the checks. The service itself monitors the master key file and the peer connections.
pub(super) fn start(
    settings: &Settings,
    certificates: &Certificates,
    service: &Service,
    running: &Running,
) {
    let replica = service.replica().clone();
    watch("data", service, running, move || replica.check_files().err());
    if let Some(tls) = certificates.clients.clone() {
        watch("client certificate", service, running, move || tls.problem());
    }
    if let Some(tls) = certificates.nodes.clone() {
        watch("peer certificate", service, running, move || tls.problem());
    }
    if let Some(webhook) = settings.security.webhook.clone() {
        watch("webhook", service, running, move || Webhook::new(&webhook).err());
    }
    if settings.automatic_join().is_some()
        && let Some(ca) = settings.security.tls_ca.clone()
    {
        let check = move || outgoing("--tls-ca", &ca).err().map(|error| error.to_string());
        watch("join", service, running, check);
    }
    let security = settings.security.clone();
    let check = move || JwtVerifier::check_settings(&security).err().map(|error| error.to_string());
    watch("issuers", service, running, check);
}

/// Reports the problem that `check` returns until the node stops. `check` may block.
pub(super) fn watch(
    name: &'static str,
    service: &Service,
    running: &Running,
    check: impl Fn() -> Option<String> + Send + Sync + 'static,
) {
    let service = service.clone();
    let check = Arc::new(check);
    running.spawn(|closing| async move {
        while next_round(INTERVAL, &closing).await {
            let check = Arc::clone(&check);
            let task = tokio::task::spawn_blocking(move || check());
            // An unresponsive file system must not delay the shutdown.
            let Some(result) = closing.run_until_cancelled(task).await else { return };
            let failed = |error| Some(format!("the {name} check failed: {error}"));
            service.set_restart_problem(name, result.unwrap_or_else(failed));
        }
    });
}
