//! Metrics for authentication, bans and the audit log.

use std::collections::BTreeMap;
use std::sync::Arc;

use llm_config_domain::{Ban, Token};
use parking_lot::Mutex;
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntCounterVec, Registry};

use super::family::{gauge, gauges_of};
use super::{counters, single_counter as counter};

const BANS_SHOWN_MAX: usize = 100;

/// Authentication failure reasons. `jwt` is an invalid token from the identity provider, and
/// `certificate` is a client certificate that isn't bound to a token.
const AUTH_FAILURES: [&str; 8] =
    ["missing", "malformed", "unknown", "expired", "revoked", "jwt", "certificate", "banned"];
const LIMIT_SCOPES: [&str; 2] = ["principal", "address"];
const SECRET_ACCESS: [&str; 2] = ["reveal", "write"];

/// Known audit record types. Any other type is counted as [`OTHER`] to limit cardinality.
const AUDIT_TYPES: [&str; 48] = [
    "access.denied",
    "admin.audit_retention",
    "admin.backup",
    "admin.compact",
    "admin.keys_rotate",
    "auth.binding_create",
    "auth.binding_delete",
    "auth.bootstrap",
    "auth.role_delete",
    "auth.role_put",
    "auth.sign_in",
    "auth.sign_out",
    "auth.token_create",
    "auth.token_revoke",
    "auth.token_suspension",
    "auth.user_block",
    "auth.user_delete",
    "auth.user_unblock",
    "change.approve",
    "change.decline",
    "change.propose",
    "cluster.finalize",
    "cluster.member_add",
    "cluster.member_demote",
    "cluster.member_promote",
    "cluster.member_remove",
    "cluster.member_replace",
    "cluster.membership_update",
    "cluster.restore",
    "secret.compare",
    "cluster.transfer_leader",
    "config.delete",
    "config.erase",
    "config.rollback",
    "config.set",
    "config.txn",
    "environment.add",
    "environment.remove",
    "policy.bypass",
    "policy.delete",
    "policy.forget_check",
    "policy.set",
    "schema.delete",
    "schema.put",
    "secret.reveal",
    "security.ban",
    "security.ban_lift",
    OTHER,
];
const OTHER: &str = "other";

const REFRESH_RESULTS: [&str; 2] = ["ok", "failed"];

/// A map that a scrape reads without holding the lock. An update only copies the map if a scrape is
/// reading it at that moment.
type SharedMap<K, V> = Mutex<Arc<BTreeMap<K, V>>>;

pub(super) struct SecurityMetrics {
    rate_limited: IntCounterVec,
    auth_failures: IntCounterVec,
    bans: IntCounter,
    /// The reason for each ban, by expiry time and address.
    current_bans: SharedMap<(u64, String), String>,
    /// The number of tokens with each expiry time and warning start time.
    expiring_tokens: SharedMap<(u64, u64), usize>,
    jwt_refreshes: IntCounterVec,
    denials: IntCounter,
    audit_events: IntCounterVec,
    audit_dropped: IntCounter,
    secret_access: IntCounterVec,
}

impl SecurityMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        // Initialize known series to zero, because `increase()` misses the first event of a new
        // series.
        let counters = |name, label, values: &[&str]| {
            let counters = counters(registry, name, &[label]);
            for value in values {
                counters.with_label_values(&[*value]);
            }
            counters
        };
        Self {
            rate_limited: counters("rate_limited_total", "scope", &LIMIT_SCOPES),
            auth_failures: counters("auth_failures_total", "reason", &AUTH_FAILURES),
            bans: counter(registry, "bans_total"),
            current_bans: Mutex::default(),
            expiring_tokens: Mutex::default(),
            jwt_refreshes: counters("jwt_keys_refresh_total", "result", &REFRESH_RESULTS),
            denials: counter(registry, "rbac_permission_denials_total"),
            audit_events: counters("audit_events_total", "type", &AUDIT_TYPES),
            audit_dropped: counter(registry, "audit_dropped_total"),
            secret_access: counters("secret_access_total", "operation", &SECRET_ACCESS),
        }
    }

    /// No event fires when a ban expires, so the active bans are counted at scrape time.
    pub(super) fn bans(&self, now_ms: u64) -> MetricFamily {
        let bans = Arc::clone(&self.current_bans.lock());
        gauge("bans_active", bans.range((now_ms + 1, String::new())..).count() as f64)
    }

    /// Exports expiry times for only the longest bans, to limit cardinality during an attack.
    pub(super) fn ban_expiries(&self, now_ms: u64) -> MetricFamily {
        let bans = Arc::clone(&self.current_bans.lock());
        let active = bans.range((now_ms + 1, String::new())..);
        gauges_of(
            "ban_expiry_timestamp_seconds",
            active.rev().take(BANS_SHOWN_MAX).map(|((until_ms, address), reason)| {
                let labels = vec![("address", address.clone()), ("reason", reason.clone())];
                (labels, *until_ms as f64 / 1e3)
            }),
        )
    }

    fn expiring_token_count(&self, now_ms: u64) -> usize {
        let tokens = Arc::clone(&self.expiring_tokens.lock());
        let unexpired = tokens.range((now_ms + 1, 0)..);
        let soon = unexpired.take_while(|((_, warn_from_ms), _)| *warn_from_ms <= now_ms);
        soon.map(|(_, count)| count).sum()
    }

    pub(super) fn expiring_tokens(&self, now_ms: u64) -> MetricFamily {
        gauge("llm_config_tokens_expiring", self.expiring_token_count(now_ms) as f64)
    }
}

impl llm_config_oidc::RefreshObserver for super::Metrics {
    fn keys_refreshed(&self, succeeded: bool) {
        self.jwt_keys_refresh(succeeded);
    }
}

impl super::Metrics {
    pub fn rate_limited(&self, scope: &str) {
        debug_assert!(LIMIT_SCOPES.contains(&scope), "{scope}");
        self.security.rate_limited.with_label_values(&[scope]).inc();
    }

    pub fn auth_failure(&self, reason: &str) {
        debug_assert!(AUTH_FAILURES.contains(&reason), "{reason}");
        self.security.auth_failures.with_label_values(&[reason]).inc();
    }

    pub fn ban(&self) {
        self.security.bans.inc();
    }

    /// Replaces the tracked bans. `bans` may include expired bans.
    pub fn bans(&self, bans: Vec<Ban>) {
        *self.security.current_bans.lock() = Arc::default();
        bans.iter().for_each(|ban| self.track_ban(ban, true));
    }

    pub(crate) fn track_ban(&self, ban: &Ban, is_added: bool) {
        let (mut bans, key) =
            (self.security.current_bans.lock(), (ban.until_ms, ban.address.clone()));
        match is_added {
            true => Arc::make_mut(&mut bans).insert(key, ban.reason.clone()),
            false => Arc::make_mut(&mut bans).remove(&key),
        };
    }

    /// Replaces the tracked tokens.
    pub fn tokens<'t>(&self, tokens: impl Iterator<Item = &'t Token>) {
        *self.security.expiring_tokens.lock() = Arc::default();
        tokens.for_each(|token| self.track_token(token, true));
    }

    pub(crate) fn track_token(&self, token: &Token, is_added: bool) {
        let Some(warn_from_ms) = token.warn_from_ms() else { return };
        let mut guard = self.security.expiring_tokens.lock();
        let (tokens, key) = (Arc::make_mut(&mut guard), (token.expires_at_ms, warn_from_ms));
        let count = tokens.remove(&key).unwrap_or(0);
        let count = if is_added { count + 1 } else { count.saturating_sub(1) };
        tokens.extend((count > 0).then_some((key, count)));
    }

    pub(crate) fn expiring_token_count(&self) -> usize {
        self.security.expiring_token_count(self.clock.now_ms())
    }

    pub fn jwt_keys_refresh(&self, succeeded: bool) {
        let [ok, failed] = REFRESH_RESULTS;
        let result = if succeeded { ok } else { failed };
        self.security.jwt_refreshes.with_label_values(&[result]).inc();
    }

    pub fn permission_denied(&self) {
        self.security.denials.inc();
    }

    pub fn audit_event(&self, kind: &str) {
        let label = AUDIT_TYPES.into_iter().find(|label| *label == kind).unwrap_or(OTHER);
        self.security.audit_events.with_label_values(&[label]).inc();
    }

    pub fn audit_dropped(&self) {
        self.security.audit_dropped.inc();
    }

    pub fn secret_access(&self, operation: &str) {
        debug_assert!(SECRET_ACCESS.contains(&operation), "{operation}");
        self.security.secret_access.with_label_values(&[operation]).inc();
    }
}

#[cfg(test)]
mod tests {
    use crate::metrics::Metrics;
    use crate::testing::assert_metrics;

    #[test]
    fn series_are_initialized_to_zero() {
        assert_metrics(
            &Metrics::new(),
            &[
                "rate_limited_total{scope=\"principal\"} 0",
                "rate_limited_total{scope=\"address\"} 0",
                "auth_failures_total{reason=\"missing\"} 0",
                "auth_failures_total{reason=\"banned\"} 0",
                "bans_total 0",
                "bans_active 0",
                "jwt_keys_refresh_total{result=\"failed\"} 0",
                "rbac_permission_denials_total 0",
                "audit_events_total{type=\"config.set\"} 0",
                "audit_events_total{type=\"security.ban_lift\"} 0",
                "audit_dropped_total 0",
                "secret_access_total{operation=\"reveal\"} 0",
            ],
        );
    }

    #[test]
    fn exports_only_longest_active_bans() {
        let metrics = Metrics::new();
        let now_ms = metrics.clock.now_ms();
        let ban = |n: u64, until_ms| super::Ban {
            address: format!("10.0.0.{n}"),
            reason: "failed_authentication".to_owned(),
            until_ms,
            strikes: 1,
            since_ms: 0,
        };
        let mut bans: Vec<_> = (0..120).map(|n| ban(n, now_ms + 600_000 + n)).collect();
        bans.push(ban(200, now_ms - 1));
        metrics.bans(bans);
        let page = assert_metrics(&metrics, &["bans_active 120"]);
        let series = |address: &str| {
            page.contains(&format!("ban_expiry_timestamp_seconds{{address=\"{address}\""))
        };
        assert!(series("10.0.0.119") && series("10.0.0.20"));
        assert!(!series("10.0.0.19") && !series("10.0.0.200"));
    }

    #[test]
    fn counts_tokens_expiring_within_a_week() {
        const DAY_MS: u64 = 24 * 3_600 * 1_000;
        let metrics = Metrics::new();
        let now_ms = metrics.clock.now_ms();
        let token = |age_days: u64, days_left: u64| super::Token {
            id: String::new(),
            name: String::new(),
            prefix: String::new(),
            credential: llm_config_domain::Credential::Hash([0; 32]),
            owner: Default::default(),
            inherits: false,
            roles: Vec::new(),
            scope: llm_config_domain::Scope::default(),
            created_at_ms: now_ms - age_days * DAY_MS,
            created_by: String::new(),
            expires_at_ms: now_ms + days_left * DAY_MS,
        };
        let short_lived = token(1, 1);
        let non_expiring = super::Token { expires_at_ms: 0, ..token(400, 0) };
        let expired = token(30, 0);
        metrics.tokens([token(30, 6), token(30, 8), short_lived, non_expiring, expired].iter());
        assert_metrics(&metrics, &["llm_config_tokens_expiring 1\n"]);
    }

    #[test]
    fn unknown_audit_types_count_as_other() {
        let metrics = Metrics::new();
        metrics.audit_event("config.set");
        metrics.audit_event("made.up");
        let series =
            ["audit_events_total{type=\"config.set\"} 1", "audit_events_total{type=\"other\"} 1"];
        let page = assert_metrics(&metrics, &series);
        assert!(!page.contains("made.up"), "{page}");
    }
}
