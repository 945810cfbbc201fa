//! Host names and IP addresses, validated for use in certificates, addresses and directory names.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use llm_config_net::tls::pki_types::DnsName;

#[derive(Debug, Clone)]
pub(super) struct Host {
    /// The canonical form: lowercase, and without brackets.
    pub(super) name: String,
    /// The operator's spelling, so that a script finds the directory under the name that it passed.
    pub(super) directory: String,
}

impl Host {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let bracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let name = match bracketed.unwrap_or(text).parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => {
                return Err("other machines cannot connect to a wildcard address".to_owned());
            }
            Ok(ip) => ip.to_string(),
            Err(_) if text.contains(':') => {
                return Err("expected a DNS name or IP address without a scheme or port".to_owned());
            }
            Err(_) if DnsName::try_from(text).is_err() || text.ends_with('.') => {
                return Err(
                    "expected a DNS name or IP address, such as node1.example.com".to_owned()
                );
            }
            Err(_) => text.to_ascii_lowercase(),
        };
        Ok(Self { name, directory: text.to_owned() })
    }

    pub(super) fn address(&self, port: u16) -> String {
        if self.name.contains(':') {
            format!("[{}]:{port}", self.name)
        } else {
            format!("{}:{port}", self.name)
        }
    }

    /// Returns a wildcard address, except for loopback hosts, which share a machine.
    pub(super) fn listen_ip(&self) -> IpAddr {
        match self.name.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ if self.name == "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

/// Returns a comma-separated list of HTTPS URLs.
pub(super) fn urls(hosts: &[Host], port: u16) -> String {
    let urls: Vec<_> = hosts.iter().map(|host| format!("https://{}", host.address(port))).collect();
    urls.join(",")
}
