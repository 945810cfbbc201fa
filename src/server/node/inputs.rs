//! Loads the files that a node needs in order to start, apart from its data directory.
//!
//! The restart check runs the same code, so a file that is added here is checked too. Loading must
//! therefore have no side effects, and log nothing.

use std::sync::Arc;

use llm_config_replica::{Advertise, StartError};
use llm_config_service::auth::access::{Access, Bootstrap};
use llm_config_service::auth::jwt::{JwtVerifier, RefreshObserver};
use llm_config_service::auth::limits::Limits;
use llm_config_service::metrics::Metrics;
use llm_config_service::schemas::Schemas;
use llm_config_service::secrets::{DataKeys, MasterKeys};
use llm_config_service::settings::Settings;
use llm_config_service::{Guards, Webhook};

use super::auto_join::Joiner;
use super::certificates::Certificates;
use super::{NodeError, Running};

/// The certificates are separate, because a joining node must first learn its ID.
pub(super) struct Inputs {
    masters: Option<Arc<MasterKeys>>,
    jwt: Option<Arc<JwtVerifier>>,
    pub(super) webhook: Option<Webhook>,
    pub(super) bootstrap: Option<Bootstrap>,
    pub(super) joiner: Option<Joiner>,
}

impl Inputs {
    pub(super) fn load(
        settings: &Settings,
        advertise: Advertise,
        observer: Arc<impl RefreshObserver>,
    ) -> Result<Self, StartError> {
        let security = &settings.security;
        let masters = security.master_key_file.as_deref().map(MasterKeys::load);
        let masters = masters.transpose().map_err(usage)?.map(Arc::new);
        let jwt = JwtVerifier::from_settings(security, observer).map_err(usage)?.map(Arc::new);
        let webhook = security.webhook.as_ref().map(Webhook::new).transpose().map_err(usage)?;
        let mut bootstrap = None;
        if settings.auth {
            let token_file = security.bootstrap_token_file.clone();
            bootstrap = Some(Bootstrap::new(token_file, &settings.data_dir)?);
        }
        let joiner = Joiner::new(settings, advertise)?;
        Ok(Self { masters, jwt, webhook, bootstrap, joiner })
    }

    /// Sets up authentication, rate limiting and encryption, and starts their reload tasks.
    pub(super) fn guards(
        &self,
        settings: &Settings,
        metrics: &Arc<Metrics>,
        running: &Running,
    ) -> Arc<Guards> {
        if let Some(masters) = &self.masters {
            running.spawn(|closing| Arc::clone(masters).watch(closing));
        }
        if let Some(jwt) = &self.jwt {
            running.spawn(|closing| Arc::clone(jwt).run(closing));
        }
        Arc::new(Guards {
            access: Access::new(settings.auth, self.jwt.clone(), Arc::clone(metrics)),
            limits: Limits::new(&settings.security, Arc::clone(metrics)),
            keys: DataKeys::new(self.masters.clone()),
            schemas: Schemas::default(),
        })
    }
}

/// Loads the files as a start with `settings` would, and discards them. This function blocks.
pub fn rehearse_start(settings: &Settings) -> Result<(), NodeError> {
    struct Unobserved;
    impl RefreshObserver for Unobserved {
        fn keys_refreshed(&self, _succeeded: bool) {}
    }
    Inputs::load(settings, Advertise::default(), Arc::new(Unobserved))?;
    Certificates::load(settings)?;
    Ok(())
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
