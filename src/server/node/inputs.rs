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
    pub(super) masters: Option<Arc<MasterKeys>>,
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

/// Loads the files as a start with `settings` would. This function blocks.
pub(super) fn rehearse_start(settings: &Settings) -> Result<(Inputs, Certificates), NodeError> {
    struct Unobserved;
    impl RefreshObserver for Unobserved {
        fn keys_refreshed(&self, _succeeded: bool) {}
    }
    let inputs = Inputs::load(settings, Advertise::default(), Arc::new(Unobserved))?;
    Ok((inputs, Certificates::load(settings)?))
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

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use clap::{Args as _, Command, FromArgMatches as _};
    use llm_config_service::settings::Flags;

    use super::*;

    #[tokio::test]
    async fn rehearsal_does_not_repeat_the_warnings_of_a_start() {
        let directory = tempfile::tempdir().unwrap();
        let key_file = directory.path().join("master-key");
        fs::write(&key_file, format!("{}=\n", "A".repeat(43))).unwrap();
        fs::set_permissions(&key_file, fs::Permissions::from_mode(0o644)).unwrap();
        let arguments = [
            "serve".to_owned(),
            "--node-id=1".to_owned(),
            "--insecure".to_owned(),
            format!("--data-dir={}", directory.path().join("data").display()),
            format!("--master-key-file={}", key_file.display()),
            "--jwt-issuer=https://issuer.invalid".to_owned(),
            "--jwt-audience=config".to_owned(),
            "--jwt-name-claim=name".to_owned(),
        ];
        let matches = Flags::augment_args(Command::new("serve")).get_matches_from(arguments);
        let flags = Flags::from_arg_matches(&matches).unwrap();
        let no_stored_id = |_: &std::path::Path| Ok(None);
        let settings = Settings::load(flags, &matches, None, no_stored_id).unwrap();

        let log = tempfile::NamedTempFile::new().unwrap();
        let writer = Arc::new(log.reopen().unwrap());
        let subscriber = tracing_subscriber::fmt().with_writer(writer).finish();
        tracing::subscriber::with_default(subscriber, || rehearse_start(&settings)).unwrap();
        assert_eq!(fs::read_to_string(log.path()).unwrap(), "");
    }
}
