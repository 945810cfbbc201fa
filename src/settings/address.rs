//! Parses advertised node addresses in `HOST:PORT` form.

use std::net::SocketAddr;

const HOST_BYTES_MAX: usize = 253;

/// Validates an advertised address. Other machines must be able to connect to it, so wildcard
/// addresses and port 0 are rejected.
pub fn advertised(text: &str) -> Result<String, String> {
    if text.contains("://") {
        return Err(format!("{text:?} is a URL; expected HOST:PORT without a scheme"));
    }
    if let Ok(address) = text.parse::<SocketAddr>()
        && address.ip().is_unspecified()
    {
        return Err(format!(
            "{text:?} is a wildcard address that other machines cannot connect to; specify this machine's hostname or IP address"
        ));
    }
    host_port(text, 1)?;
    Ok(text.to_owned())
}

pub(crate) fn host_port(text: &str, port_min: u16) -> Result<(), String> {
    let explain = || {
        format!(
            "invalid address {text:?}: expected HOST:PORT, such as node1.example:8080 or [::1]:8080"
        )
    };
    let (host, port) = text.rsplit_once(':').ok_or_else(explain)?;
    let port: u16 = port
        .parse()
        .map_err(|_| format!("{text:?}: the port must be a number from {port_min} to 65535"))?;
    if port < port_min {
        return Err(format!("{text:?}: the port must be a number from {port_min} to 65535"));
    }
    let is_ipv6 =
        host.starts_with('[') && host.ends_with(']') && text.parse::<SocketAddr>().is_ok();
    let is_name = !host.is_empty()
        && host.len() <= HOST_BYTES_MAX
        && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    if is_ipv6 || is_name { Ok(()) } else { Err(explain()) }
}
