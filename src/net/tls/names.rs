//! Extracts names and validity dates from certificates. Verification is done by the handshake, not
//! here.

use std::time::{SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

const NODE_PREFIX: &str = "node-";
const NODE_SUFFIX: &str = ".llm-config";

/// The DNS name in a peer certificate that all nodes can share. The name is never resolved.
pub const SHARED_PEER_NAME: &str = "peer.llm-config";

/// The nodes that a peer certificate is valid for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerScope {
    /// Only the node with this ID.
    Node(u64),
    /// Any node, because the certificate is shared.
    AnyNode,
}

/// Returns the DNS name that identifies a node in its certificate. The name is never resolved.
#[must_use]
pub fn node_name(node_id: u64) -> String {
    format!("{NODE_PREFIX}{node_id}{NODE_SUFFIX}")
}

/// The names in a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Names {
    /// The subject common name, or `None` unless there is exactly one.
    pub common_name: Option<String>,
    /// The DNS subject alternative names.
    pub dns: Vec<String>,
    /// The URI subject alternative names.
    pub uris: Vec<String>,
}

impl Names {
    /// Extracts the names from a verified certificate, skipping any that contain control
    /// characters.
    ///
    /// # Errors
    /// Returns an error if the certificate can't be parsed.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        parse(certificate).and_then(|certificate| Self::from_x509(&certificate))
    }

    fn from_x509(certificate: &X509Certificate<'_>) -> Result<Self, String> {
        let mut common = certificate.subject().iter_common_name().map(|name| name.as_str());
        let common_name = match (common.next(), common.next()) {
            (Some(Ok(name)), None) => Some(name.to_owned()).filter(|name| is_plain(name)),
            _ => None,
        };
        let mut names = Self { common_name, ..Self::default() };
        let alternative = certificate
            .subject_alternative_name()
            .map_err(|error| format!("failed to parse subject alternative names ({error})"))?;
        for name in alternative.into_iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) if is_plain(name) => names.dns.push((*name).to_owned()),
                GeneralName::URI(name) if is_plain(name) => names.uris.push((*name).to_owned()),
                _ => {}
            }
        }
        Ok(names)
    }

    /// Returns the nodes that the certificate is valid for, or `None` if it is not a peer
    /// certificate. A `node-N.llm-config` name takes precedence over [`SHARED_PEER_NAME`], and more
    /// than one node name is invalid.
    #[must_use]
    pub fn peer_scope(&self) -> Option<PeerScope> {
        let mut ids = self.dns.iter().filter_map(|name| node_id(name));
        let is_shared = self.dns.iter().any(|name| name.eq_ignore_ascii_case(SHARED_PEER_NAME));
        match (ids.next(), ids.next()) {
            (Some(id), None) => Some(PeerScope::Node(id)),
            (Some(_), Some(_)) => None,
            (None, _) => is_shared.then_some(PeerScope::AnyNode),
        }
    }
}

/// Parses a node name. Only the canonical form of the ID is accepted, so each node has exactly one
/// name.
fn node_id(name: &str) -> Option<u64> {
    let name = name.to_ascii_lowercase();
    let digits = name.strip_prefix(NODE_PREFIX)?.strip_suffix(NODE_SUFFIX)?;
    let id = digits.parse().ok().filter(|id| *id != 0)?;
    (node_name(id) == name).then_some(id)
}

fn is_plain(name: &str) -> bool {
    !name.is_empty() && !name.chars().any(char::is_control)
}

pub(crate) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, String> {
    X509Certificate::from_der(certificate)
        .map(|(_, certificate)| certificate)
        .map_err(|error| format!("failed to parse certificate ({error})"))
}

/// The names and validity period of a local certificate.
#[derive(Debug, Clone)]
pub(crate) struct CertificateInfo {
    pub(crate) names: Names,
    /// The expiry time, in seconds since the Unix epoch.
    pub(crate) expires_at_s: i64,
    begins_at_s: i64,
    expires: String,
    begins: String,
    subject: Vec<u8>,
    issuer: Vec<u8>,
}

impl CertificateInfo {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let certificate = parse(certificate)?;
        let validity = certificate.validity();
        Ok(Self {
            names: Names::from_x509(&certificate)?,
            expires_at_s: validity.not_after.timestamp(),
            begins_at_s: validity.not_before.timestamp(),
            expires: validity.not_after.to_string(),
            begins: validity.not_before.to_string(),
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
        })
    }

    /// Returns the leaf's metadata with the earliest expiry in the chain, since peers reject the
    /// chain once any certificate expires.
    pub(crate) fn of_chain(chain: Vec<Self>) -> Option<Self> {
        let first_to_expire = chain.iter().min_by_key(|info| info.expires_at_s)?.clone();
        let leaf = chain.into_iter().next()?;
        let Self { expires_at_s, expires, .. } = first_to_expire;
        Some(Self { expires_at_s, expires, ..leaf })
    }

    /// Returns `chain` and those of the `trusted` CAs that issued it, ordered by expiry. Unrelated CAs
    /// in the same file don't matter.
    pub(crate) fn by_expiry<'a>(chain: &'a [Self], trusted: &'a [Self]) -> Vec<&'a Self> {
        let mut path: Vec<_> = chain.iter().collect();
        loop {
            let is_next = |ca: &&Self| {
                path.iter().any(|known| known.issuer == ca.subject)
                    && !path[chain.len()..].iter().any(|known| known.subject == ca.subject)
            };
            // During a renewal, the file contains two certificates of the same CA.
            match trusted.iter().filter(is_next).max_by_key(|ca| ca.expires_at_s) {
                Some(ca) => path.push(ca),
                None => break,
            }
        }
        path.sort_by_key(|info| info.expires_at_s);
        path
    }

    /// Returns the CA that `CertificateExpiring` warns about first, skipping the first certificate.
    /// That may not be the next one to expire, because a short-lived intermediate warns late.
    pub(crate) fn most_urgent_later_issuer<'a>(by_expiry: &[&'a Self]) -> Option<&'a Self> {
        const LONGEST_WARNING_S: i64 = 21 * 86_400;
        let (first, later) = by_expiry.split_first()?;
        let is_other_issuer = |ca: &&Self| {
            ca.subject != first.subject && by_expiry.iter().any(|info| info.issuer == ca.subject)
        };
        let issuers = later.iter().copied().filter(is_other_issuer);
        issuers.min_by_key(|ca| ca.expires_at_s - LONGEST_WARNING_S.min(ca.lifetime_s() / 4))
    }

    pub(crate) fn lifetime_s(&self) -> i64 {
        self.expires_at_s - self.begins_at_s
    }

    /// Returns a message if the certificate has expired or is not yet valid.
    pub(crate) fn validity_error(&self) -> Option<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        if now > self.expires_at_s {
            return Some(format!("certificate expired on {}", self.expires));
        }
        (now < self.begins_at_s).then(|| format!("certificate is not valid until {}", self.begins))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(subject: &str, issuer: &str, days: std::ops::Range<i64>) -> CertificateInfo {
        CertificateInfo {
            names: Names::default(),
            begins_at_s: days.start * 86_400,
            expires_at_s: days.end * 86_400,
            begins: String::new(),
            expires: String::new(),
            subject: subject.into(),
            issuer: issuer.into(),
        }
    }

    #[test]
    fn short_lived_intermediate_does_not_hide_an_expiring_root() {
        for (leaf_end, root_end, expected) in
            [(1, 15, "root"), (1, 900, "intermediate"), (8, 15, "root")]
        {
            let chain = [
                certificate("leaf", "intermediate", 0..leaf_end),
                certificate("intermediate", "root", 0..7),
            ];
            let trusted = [certificate("root", "root", -3000..root_end)];
            let by_expiry = CertificateInfo::by_expiry(&chain, &trusted);
            let issuer = CertificateInfo::most_urgent_later_issuer(&by_expiry).unwrap();
            assert_eq!(issuer.subject, expected.as_bytes(), "{leaf_end}, {root_end}");
        }
    }

    #[test]
    fn accepts_only_canonical_node_names() {
        for (name, id) in [
            ("node-1.llm-config", Some(1)),
            ("NODE-12.LLM-Config", Some(12)),
            ("node-18446744073709551615.llm-config", Some(u64::MAX)),
            ("node-0.llm-config", None),
            ("node-01.llm-config", None),
            ("node-+1.llm-config", None),
            ("node-.llm-config", None),
            ("node-18446744073709551616.llm-config", None),
            ("node-1.llm-config.example", None),
            ("x.node-1.llm-config", None),
            ("*.llm-config", None),
        ] {
            assert_eq!(node_id(name), id, "{name}");
        }
        assert_eq!(node_id(&node_name(7)), Some(7));
    }

    #[test]
    fn peer_scope_requires_one_node_name_or_shared_name() {
        let names = |dns: &[&str]| Names {
            dns: dns.iter().map(|&name| name.to_owned()).collect(),
            ..Names::default()
        };
        for (dns, scope) in [
            (&["host", "node-2.llm-config"][..], Some(PeerScope::Node(2))),
            (&["host", "PEER.llm-config"], Some(PeerScope::AnyNode)),
            (&["peer.llm-config", "node-2.llm-config"], Some(PeerScope::Node(2))),
            (&["node-1.llm-config", "node-2.llm-config"], None),
            (&["peer.llm-config", "node-1.llm-config", "node-2.llm-config"], None),
            (&["*.llm-config", "x.peer.llm-config", "peer.llm-config.example"], None),
            (&["host"], None),
        ] {
            assert_eq!(names(dns).peer_scope(), scope, "{dns:?}");
        }
        let client = Names { common_name: Some(SHARED_PEER_NAME.into()), ..Names::default() };
        assert_eq!(client.peer_scope(), None);
    }
}
