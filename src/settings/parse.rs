//! Parsers for option values: addresses, sizes, durations and member lists.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use llm_config_units::{parse_duration, parse_size};
use llm_config_values::scheme::Scheme;

use crate::address::{advertised, host_port};

/// Parses a listen address, which is either `IP:PORT` or a local host name with a port.
pub(super) fn listen(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    host_port(text, 0)?;
    let mut addresses = text
        .to_socket_addrs()
        .map_err(|error| format!("failed to resolve {text:?} ({error}); specify an IP address and port, such as 127.0.0.1:8080"))?;
    addresses
        .next()
        .ok_or_else(|| format!("no addresses found for {text:?}; specify an IP address and port"))
}

/// Parses a comma-separated list of node URLs. A missing scheme is [`Scheme::implied`].
pub fn join(text: &str, has_tls_ca: bool) -> Result<Vec<String>, String> {
    let implied = Scheme::implied(text.split(',').map(|part| Scheme::split(part).0), has_tls_ca);
    let mut seen = Vec::new();
    let mut urls = Vec::new();
    for part in text.split(',').map(str::trim) {
        let (scheme, rest) = Scheme::split(part);
        let address = advertised(rest.strip_suffix('/').unwrap_or(rest)).map_err(|_| {
            format!("invalid node URL {part:?}: expected http://HOST:PORT or https://HOST:PORT")
        })?;
        let url = format!("{}://{address}", scheme.unwrap_or(implied));
        // `a:1,https://a:1` is valid, even if the implied scheme makes both URLs the same.
        let spelling = (scheme == Some(Scheme::Https), address);
        if seen.contains(&spelling) {
            return Err(format!("{url} is listed twice"));
        }
        seen.push(spelling);
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

/// Parses a member list of the form `1=HOST:PORT,2=HOST:PORT,…`, in any order.
pub fn members(text: &str) -> Result<BTreeMap<u64, String>, String> {
    let mut members: BTreeMap<u64, String> = BTreeMap::new();
    for part in text.split(',').map(str::trim) {
        let (id, address) = part.split_once('=').ok_or_else(|| {
            format!(
                "invalid member {part:?}: expected ID=HOST:PORT, as in 1=HOST:PORT,2=HOST:PORT,…"
            )
        })?;
        let id = node_id(id.trim())?;
        let address = advertised(address.trim())?;
        if let Some((other, _)) = members.iter().find(|(_, taken)| **taken == address) {
            return Err(format!(
                "nodes {other} and {id} have the same address {address}; addresses must be unique"
            ));
        }
        if members.insert(id, address).is_some() {
            return Err(format!("node {id} is listed twice"));
        }
    }
    Ok(members)
}

pub fn node_id(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(0) => Err("invalid node ID 0: IDs start at 1".to_owned()),
        Ok(id) => Ok(id),
        Err(_) => Err(format!("invalid node ID {text:?}: expected a positive integer")),
    }
}

pub(super) fn number(text: &str, min: u64, max: u64) -> Result<u64, String> {
    text.parse().ok().filter(|n| (min..=max).contains(n)).ok_or_else(|| {
        format!("invalid value {text:?}: expected an integer between {min} and {max}")
    })
}

/// Parses `on` or `off`, also accepting the usual YAML and shell spellings of booleans.
pub(super) fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" | "true" | "yes" | "1" => Ok(true),
        "off" | "false" | "no" | "0" => Ok(false),
        _ => Err(format!("invalid value {text:?}: expected on or off")),
    }
}

/// Returns true if the value disables a limit or timer. Helm turns an unquoted `off` into `false`.
pub(super) fn is_off(text: &str) -> bool {
    matches!(text, "off" | "false" | "0")
}

pub(super) fn bytes(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let size = parse_size(text).filter(|size| (min..=max).contains(size));
    size.ok_or_else(|| {
        format!("invalid size {text:?}: expected {min} to {max} bytes, such as 64MiB")
    })
}

pub fn duration(text: &str, min: Duration, max: Duration) -> Result<Duration, String> {
    let duration = parse_duration(text).filter(|duration| (min..=max).contains(duration));
    duration.ok_or_else(|| {
        format!("invalid duration {text:?}: expected {min:?} to {max:?}, such as 5s or 500ms")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_validates_member_lists() {
        let list = members("2=b:2, 1=a:1").unwrap();
        assert_eq!(list, BTreeMap::from([(1, "a:1".to_owned()), (2, "b:2".to_owned())]));
        for (bad, part) in [
            ("", "ID=HOST:PORT"),
            ("1=a:1,", "ID=HOST:PORT"),
            ("a:1", "ID=HOST:PORT"),
            ("0=a:1", "invalid node ID 0"),
            ("x=a:1", "positive integer"),
            ("1=a:1,1=b:1", "listed twice"),
            ("1=a:1,2=a:1", "same address"),
            ("1=a", "HOST:PORT"),
            ("1=a:0", "port"),
            ("1=a:99999", "port"),
            ("1=http://a:1", "URL"),
            ("1=0.0.0.0:1", "wildcard address"),
            ("1=:1", "HOST:PORT"),
            ("1=a b:1", "HOST:PORT"),
        ] {
            let reason = members(bad).unwrap_err();
            assert!(reason.contains(part), "{bad:?}: {reason}");
        }
    }

    #[test]
    fn join_implies_only_missing_schemes() {
        for (text, has_tls_ca, expected) in [
            ("a:1,b:1", true, "https://a:1,https://b:1"),
            ("a:1,https://b:1", false, "https://a:1,https://b:1"),
            ("http://a:1,https://a:1", true, "http://a:1,https://a:1"),
            ("a:1,https://a:1", false, "https://a:1"),
        ] {
            assert_eq!(join(text, has_tls_ca).unwrap().join(","), expected);
        }
    }

    #[test]
    fn parses_join_urls() {
        let join = |text: &str| super::join(text, false);
        assert_eq!(join("http://a:1/, b:2").unwrap(), ["http://a:1", "http://b:2"]);
        assert_eq!(join("https://a:1/").unwrap(), ["https://a:1"]);
        for (bad, part) in [
            ("", "HOST:PORT"),
            ("http://a:1,", "HOST:PORT"),
            ("a", "HOST:PORT"),
            ("http://a:1/api", "HOST:PORT"),
            ("http://0.0.0.0:1", "HOST:PORT"),
            ("https://a", "HOST:PORT"),
            ("ftp://a:1", "HOST:PORT"),
            ("a:1,http://a:1", "listed twice"),
        ] {
            let reason = join(bad).unwrap_err();
            assert!(reason.contains(part), "{bad:?}: {reason}");
        }
    }

    #[test]
    fn off_disables_limits_and_timers() {
        for text in ["off", "false", "0"] {
            assert_eq!(crate::storage_quota(text), Ok(0));
            assert_eq!(crate::backup_interval(text), Ok(None));
        }
    }

    #[test]
    fn parses_listen_addresses() {
        assert_eq!(listen("[::1]:80").unwrap().to_string(), "[::1]:80");
        assert_eq!(listen("127.0.0.1:0").unwrap().port(), 0);
        assert!(listen("localhost:8080").unwrap().ip().is_loopback());
        for bad in ["", "8080", ":8080", "127.0.0.1", "127.0.0.1:port", "::1:80:x", "a/b:1"] {
            assert!(listen(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn parses_sizes_and_durations() {
        assert_eq!(bytes("64MiB", 0, u64::MAX), Ok(64 << 20));
        assert_eq!(bytes("2 GiB", 0, u64::MAX), Ok(2 << 30));
        assert_eq!(bytes("1024", 0, u64::MAX), Ok(1024));
        for bad in ["", "MiB", "1,5GiB", "-1", "1XB", "99999999999999999999", "99999999999GiB"] {
            assert!(bytes(bad, 0, u64::MAX).is_err(), "{bad:?}");
        }
        assert!(bytes("1", 2, 3).is_err());
        let (min, max) = (Duration::from_millis(100), Duration::from_secs(300));
        assert_eq!(duration("1500ms", min, max), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("5m", min, max), Ok(max));
        assert_eq!(duration("2h", min, 25 * max), Ok(Duration::from_secs(7200)));
        assert_eq!(duration("7d", min, 3000 * max), Ok(Duration::from_secs(7 * 86_400)));
        for bad in
            ["", "5", "s", "1ms", "6m", "5h", "-1s", "99999999999999999999s", "999999999999999999m"]
        {
            assert!(duration(bad, min, max).is_err(), "{bad:?}");
        }
    }
}
