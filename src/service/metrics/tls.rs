//! Metrics for this node's certificates and for failed TLS handshakes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use prometheus::proto::MetricFamily;

use super::NodeSample;
use super::family::{counters, gauges};

#[derive(Debug, Clone, Copy, Default)]
pub struct CertificateSample {
    /// Expiry time in seconds since the Unix epoch.
    pub expires_at_s: i64,
    pub reloads: u64,
    pub reloads_failed: u64,
}

/// Returns a certificate's sample, and its lifetime in seconds.
type Read = Box<dyn Fn() -> Option<(CertificateSample, i64)> + Send + Sync>;

#[derive(Default)]
pub(super) struct TlsMetrics {
    certificates: RwLock<BTreeMap<&'static str, Read>>,
    http_failures: AtomicU64,
    grpc_failures: AtomicU64,
}

impl TlsMetrics {
    pub(super) fn families(&self, sample: Option<&NodeSample>) -> Vec<MetricFamily> {
        let certificates: Vec<_> = self
            .certificates
            .read()
            .iter()
            .filter_map(|(name, read)| Some((*name, read()?)))
            .collect();
        let sum = |count: fn(&CertificateSample) -> u64| {
            certificates.iter().map(|(_, (sample, _))| count(sample)).sum::<u64>() as f64
        };
        let raft = sample.map_or(0, |sample| sample.stats.tls_handshake_failures);
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed) as f64;
        vec![
            gauges(
                "tls_certificate_expiry_timestamp_seconds",
                "certificate",
                certificates.iter().map(|(name, (sample, _))| (*name, sample.expires_at_s as f64)),
            ),
            gauges(
                "tls_certificate_lifetime_seconds",
                "certificate",
                certificates.iter().map(|(name, (_, lifetime_s))| (*name, *lifetime_s as f64)),
            ),
            counters(
                "tls_reloads_total",
                "result",
                [
                    ("failed", sum(|sample| sample.reloads_failed)),
                    ("ok", sum(|sample| sample.reloads)),
                ],
            ),
            counters(
                "tls_handshake_failures_total",
                "listener",
                [
                    ("grpc", load(&self.grpc_failures)),
                    ("http", load(&self.http_failures)),
                    ("raft", raft as f64),
                ],
            ),
        ]
    }
}

impl super::Metrics {
    pub fn certificate(
        &self,
        name: &'static str,
        read: impl Fn() -> CertificateSample + Send + Sync + 'static,
    ) {
        self.certificate_with_lifetime(name, move || {
            let sample = read();
            // Without a start date, assume the longest lifetime, so that alerts fire early.
            let lifetime_s = sample.expires_at_s;
            Some((sample, lifetime_s))
        });
    }

    /// Like [`Self::certificate`], but `read` also returns the validity period in seconds. The series
    /// is absent while `read` returns `None`.
    pub fn certificate_with_lifetime(
        &self,
        name: &'static str,
        read: impl Fn() -> Option<(CertificateSample, i64)> + Send + Sync + 'static,
    ) {
        self.tls.certificates.write().insert(name, Box::new(read));
    }

    pub fn tls_handshake_failed(&self, listener: &str) {
        let failures = match listener {
            "http" => &self.tls.http_failures,
            _ => &self.tls.grpc_failures,
        };
        failures.fetch_add(1, Ordering::Relaxed);
    }
}
