//! Rechecks a watch's permissions whenever a record that they depend on changes, and closes the
//! watch if access is revoked.

use llm_config_domain::{Action, Address, Change, Environment, Layers, Namespace};
use llm_config_replica::Replica;
use tokio::sync::watch;

use super::caller::Proof;
use super::subscribers::Subscription;
use super::{Access, Caller, LockoutSign};
use crate::error::Result;

pub struct WatchScope {
    access: Access,
    caller: Caller,
    layers: Option<Layers>,
    environment: Option<Environment>,
    subscription: Subscription,
    changes: watch::Receiver<()>,
    replica: Option<Replica>,
}

impl WatchScope {
    pub fn new(
        access: Access,
        caller: Caller,
        layers: Option<Layers>,
        environment: Option<Environment>,
    ) -> Self {
        let (subscription, mut changes) = access.inner.subscribers.subscribe();
        // The policy may have changed since the caller was authenticated.
        changes.mark_changed();
        let mut scope =
            Self { access, caller, layers, environment, subscription, changes, replica: None };
        scope.subscribe(scope.now_ms());
        scope
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.access.now_ms()
    }

    fn subscribe(&mut self, now_ms: u64) {
        // Hold the lock until the subscription is replaced, so that no update is missed.
        let policy = self.access.policy();
        self.subscription.replace(|visit| match &self.caller.proof {
            Proof::Anonymous => {}
            Proof::Token { id } => policy.index.token_dependencies(id, now_ms, visit),
            Proof::Issuer(claims) => {
                let token = self.access.named_token(&policy, &claims.profile);
                policy.index.user_dependencies(&claims.profile, token.as_ref(), now_ms, visit);
            }
        });
    }

    /// Enables the checks that read storage: whether the caller has signed out, and whether a
    /// deletion exposes a secret.
    pub(crate) fn with_storage(self, replica: &Replica) -> Self {
        Self { replica: Some(replica.clone()), ..self }
    }

    /// See [`llm_config_domain::Permissions::exposed_secret`].
    pub(crate) fn exposed_secret(&self, change: &Change) -> Result<Option<Change>> {
        // Only deleting an override can expose an inherited secret.
        if !change.entry.deleted() {
            return Ok(None);
        }
        let Some(replica) = &self.replica else {
            return Ok(None);
        };
        Ok(self.caller.rights.exposed_secret(&replica.view(), &change.entry)?.map(Change::of))
    }

    pub fn denied(&self) -> Option<String> {
        match &self.layers {
            Some(layers) => layers.iter().find_map(|layer| self.denied_in(Some(layer))),
            None => self.denied_in(None),
        }
    }

    fn denied_in(&self, namespace: Option<&Namespace>) -> Option<String> {
        let rights = &self.caller.rights;
        let is_allowed = match (namespace, self.environment) {
            (Some(namespace), Some(environment)) => {
                rights.allow(Action::Read, namespace, environment)
            }
            (Some(namespace), None) => rights.allow_in_some(Action::Read, namespace),
            (None, environment) => rights.allow_anywhere(Action::Read, environment),
        };
        let environment = self.environment.as_ref().map_or("any", Environment::as_str);
        let namespace = namespace.map_or("any", Namespace::as_str);
        (!is_allowed).then(|| format!("read in namespace {namespace}, environment {environment}"))
    }

    pub fn check(&mut self, now_ms: u64) -> Result<()> {
        let has_changed = self.changes.has_changed().unwrap_or(false);
        if !has_changed && !self.caller.is_expired(now_ms) && now_ms < self.caller.valid_until_ms {
            return Ok(());
        }
        let result = self.recheck(now_ms);
        if result.is_err() {
            // An SDK waits for up to a minute before it sends a rejected token again.
            self.access.note_denied_read(&self.caller, None, LockoutSign::EndedWatch, now_ms);
        }
        result
    }

    fn recheck(&mut self, now_ms: u64) -> Result<()> {
        self.changes.mark_unchanged();
        if let Some(replica) = &self.replica
            && self.caller.claims().is_some_and(|claims| claims.session.is_some())
        {
            self.caller = self.access.refresh_session(&self.caller, &replica.view(), now_ms)?;
        }
        self.subscribe(now_ms);
        self.caller = self.access.again(&self.caller, now_ms)?.into_owned();
        match self.denied() {
            None => Ok(()),
            Some(need) => Err(self.caller.missing_scoped_permission(Action::Read, &need)),
        }
    }

    pub fn shows(&self, address: &Address) -> bool {
        self.caller.rights.allow(Action::Read, &address.namespace, address.environment)
    }

    /// Waits until the permissions need to be rechecked.
    pub async fn changed(&mut self) {
        // The sender belongs to the subscription, so this cannot fail.
        if self.changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        // Mark the value as unseen again so that `check` picks it up.
        self.changes.mark_changed();
    }
}
