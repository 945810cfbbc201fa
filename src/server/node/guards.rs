//! Sets up authentication, rate limiting and encryption, and starts their reload tasks.

use std::sync::Arc;

use llm_config_replica::StartError;
use llm_config_service::Guards;
use llm_config_service::auth::access::Access;
use llm_config_service::auth::jwt::JwtVerifier;
use llm_config_service::auth::limits::Limits;
use llm_config_service::metrics::Metrics;
use llm_config_service::schemas::Schemas;
use llm_config_service::secrets::{DataKeys, MasterKeys};
use llm_config_service::settings::Settings;

use super::Running;

/// Builds the guards. Key files are read eagerly so that an invalid file fails startup.
pub(super) fn guards(
    settings: &Settings,
    metrics: &Arc<Metrics>,
    running: &Running,
) -> Result<Arc<Guards>, StartError> {
    let security = &settings.security;
    let masters = security.master_key_file.as_deref().map(MasterKeys::load);
    let masters = masters.transpose().map_err(usage)?.map(Arc::new);
    if let Some(masters) = &masters {
        running.spawn(|closing| Arc::clone(masters).watch(closing));
    }
    let jwt = JwtVerifier::from_settings(security, Arc::clone(metrics));
    let jwt = jwt.map_err(usage)?.map(Arc::new);
    if let Some(jwt) = &jwt {
        running.spawn(|closing| Arc::clone(jwt).run(closing));
    }
    Ok(Arc::new(Guards {
        access: Access::new(settings.auth, jwt, Arc::clone(metrics)),
        limits: Limits::new(security, Arc::clone(metrics)),
        keys: DataKeys::new(masters),
        schemas: Schemas::default(),
    }))
}

pub(super) fn warn_if_plaintext(settings: &Settings) {
    if !settings.auth {
        return;
    }
    let security = &settings.security;
    let listeners = settings.listeners();
    let is_exposed = |flag: &str| {
        listeners.iter().any(|(name, address)| *name == flag && !address.ip().is_loopback())
    };
    if security.tls.is_none() && (is_exposed("--http-addr") || is_exposed("--grpc-addr")) {
        tracing::warn!(
            "TLS is disabled on a non-loopback address, so tokens and secrets are sent in \
             plaintext; set --tls-cert and --tls-key, or terminate TLS at a proxy"
        );
    }
    if security.raft_tls.is_none() && is_exposed("--raft-addr") {
        tracing::warn!(
            "peer TLS is disabled, so anyone who can reach --raft-addr can impersonate a node; \
             set --raft-tls-cert, --raft-tls-key and --raft-tls-ca, or restrict network access"
        );
    }
}

fn usage(error: impl std::fmt::Display) -> StartError {
    StartError::Usage(error.to_string())
}
