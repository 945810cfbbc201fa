//! Periodically rehearses the next start, with the start's own code and the files on disk.

use std::sync::Arc;
use std::time::Duration;

use llm_config_service::Service;
use llm_config_service::settings::Settings;
use llm_config_service::util::ticks::next_round;

use super::certificates::Certificates;
use super::{Running, rehearse_start};

const INTERVAL: Duration = Duration::from_secs(5);

/// Starts the checks. The service itself monitors the peer connections and their DNS names.
pub(super) fn start(
    settings: &Settings,
    certificates: &Certificates,
    service: &Service,
    running: &Running,
) {
    let replica = service.replica().clone();
    watch("data", service, running, move || replica.check_files().err());
    // A start also loads a certificate that was rejected as a replacement, but it wouldn't work.
    if let Some(tls) = certificates.clients.clone() {
        watch("client certificate", service, running, move || tls.problem());
    }
    if let Some(tls) = certificates.nodes.clone() {
        watch("peer certificate", service, running, move || tls.problem());
    }
    let settings = settings.clone();
    let check = move || rehearse_start(&settings).err().map(|error| error.to_string());
    watch("start", service, running, check);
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
