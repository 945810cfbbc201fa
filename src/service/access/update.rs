//! Keeps this node's copy of the access policy up to date.

use std::collections::HashSet;

use llm_config_domain::access_history::{self, AccessEvent};
use llm_config_domain::access_index::{AccessIndex, Update};
use llm_config_domain::identity::{self, Owner};
use llm_config_domain::query::{self, QueryResult};
use llm_config_domain::{
    AuditKind, AuditQuery, Credential, Meta, Reader, Token, audit, environments, limits,
};
use llm_config_oidc::JwtVerifier;
use llm_config_replica::Op;

use super::Access;
use super::issuers::Issuers;
use super::policy::Policy;

impl Access {
    /// Loads the whole policy, unless the copy is already as new as `state`.
    pub fn reload(&self, state: &dyn Reader) {
        self.update(state, None);
    }

    /// Applies a batch's writes, or loads the whole policy if `changed` is `None`. If the state cannot
    /// be read, all access is denied until a later update succeeds.
    pub(crate) fn update(&self, state: &dyn Reader, changed: Option<&[Op]>) {
        let _guard = self.inner.update_lock.lock();
        // At startup, a replayed batch can arrive before the first load.
        let is_loaded = self.policy().meta.is_some();
        let changed = if is_loaded { changed } else { None };
        let result = match changed {
            Some(ops) => self.apply(state, ops),
            None => self.load(state),
        };
        if let Err(error) = &result {
            tracing::error!(%error, "failed to load tokens and roles; rejecting all requests");
            *self.inner.policy.write() = Policy::default();
        }
        if changed.is_none() || result.is_err() {
            self.inner.subscribers.notify_all();
        }
        self.inner.revision.send_replace(self.policy().revision());
    }

    fn apply(&self, state: &dyn Reader, ops: &[Op]) -> QueryResult<()> {
        let meta = query::meta(state)?;
        let mut removed = Vec::new();
        let mut report = |update: Update<'_>| {
            self.update_metrics(&update);
            match update {
                Update::Token(token, false) => removed.push(token.id.clone()),
                Update::Changed(dependency) => self.inner.subscribers.notify(dependency),
                Update::Token(..) | Update::Ban(..) => {}
            }
        };
        self.load_environments(state)?;
        let events = self.new_events(state)?;
        // Notified watches wait for this lock, so they see the whole batch.
        let mut policy = self.inner.policy.write();
        for op in ops {
            let value = if let Op::Put(_, value) = op { Some(&value[..]) } else { None };
            policy.index.update(state, op.key(), value, &mut report)?;
        }
        policy.meta = Some(meta);
        policy.history.copy(events);
        policy.forget_callers(&removed);
        Ok(())
    }

    fn load(&self, state: &dyn Reader) -> QueryResult<()> {
        let version = |meta: &Meta| (meta.policy_revision, meta.bans_revision, meta.active_format);
        let meta = query::meta(state)?;
        let loaded = self.policy().meta.as_ref().map(version);
        if loaded >= Some(version(&meta)) {
            return Ok(());
        }
        self.load_environments(state)?;
        self.inner.metrics.bans(Vec::new());
        self.inner.metrics.tokens(std::iter::empty());
        let mut index = AccessIndex::load(state, &mut |update| self.update_metrics(&update))?;
        let audited = if meta.tokens > 0 { recently_revoked(state)? } else { HashSet::new() };
        let events = self.new_events(state)?;
        let issuers = Issuers::new(self.issuer());
        let is_removed = |id: &&str| !index.has_token(id);
        let removed: Vec<String> =
            self.policy().index.token_ids().filter(is_removed).map(str::to_owned).collect();
        {
            // Swap the indexes, so that requests don't wait while the old index is freed.
            let mut policy = self.inner.policy.write();
            std::mem::swap(&mut policy.index, &mut index);
            policy.meta = Some(meta);
            policy.issuers = issuers;
            policy.history.copy(events);
            policy.audited_revocations = audited;
            policy.forget_callers(&removed);
        }
        if loaded.is_none() {
            self.warn_about_user_access(&self.policy());
        }
        Ok(())
    }

    /// Reads the part of the stored access history that this node has not copied yet.
    fn new_events(&self, state: &dyn Reader) -> QueryResult<Vec<(u64, AccessEvent)>> {
        let sequence = self.policy().history.sequence();
        Ok(access_history::events_after(state, sequence)?)
    }

    fn load_environments(&self, state: &dyn Reader) -> QueryResult<()> {
        let custom = Vec::from_iter(environments::custom(state)?.into_keys());
        if self.policy().custom_environments != custom {
            self.inner.metrics.environments.set_custom(&custom);
            self.inner.policy.write().custom_environments = custom;
        }
        Ok(())
    }

    fn update_metrics(&self, update: &Update<'_>) {
        match *update {
            Update::Token(token, is_added) => self.inner.metrics.track_token(token, is_added),
            Update::Ban(ban, is_added) => self.inner.metrics.track_ban(ban, is_added),
            Update::Changed(_) => {}
        }
    }

    fn warn_about_user_access(&self, policy: &Policy) {
        let Some(issuer) = self.issuer().and_then(JwtVerifier::default_issuer) else { return };
        if identity::has_had_bindings(&policy.index, issuer) == Ok(false) {
            tracing::warn!(
                issuer,
                "the issuer has no role bindings, so its groups grant no roles; bind each group that \
                 needs access with `llm-config binding create --group`"
            );
        }
        let is_name_block = |token: &Token| {
            token.is_expired(self.now_ms())
                && token.owner == Owner::Unowned
                && matches!(token.credential, Credential::Subject(_))
        };
        let count = policy.index.bound_tokens().filter(is_name_block).count();
        if count > 0 {
            tracing::warn!(
                count,
                "expired subject tokens block some users only by name; run `llm-config user block \
                 --subject` to also reject JWTs that have no name claim"
            );
        }
    }
}

/// Reads the IDs of recently revoked tokens from the audit log.
fn recently_revoked(state: &dyn Reader) -> QueryResult<HashSet<String>> {
    let kind = Some(AuditKind::AuthTokenRevoke);
    let limit = limits::PAGE_LIMIT_MAX;
    let records = audit::records(state, &AuditQuery { kind, limit, ..AuditQuery::default() })?;
    let events = records.page.items.iter().map(|record| &record.event);
    Ok(events.filter_map(|event| event.revoked_token().map(str::to_owned)).collect())
}
