//! Console cookies. All are `HttpOnly` and `SameSite=Lax`, so scripts can't read them and
//! cross-site requests only include them when following a link.

use std::borrow::Cow;

use axum::response::Response;
use http::{HeaderMap, HeaderValue, header};
use llm_config_service::settings::is_loopback;

use crate::prefix;

/// The total size of earlier sign-in attempts to keep. Proxies often limit a header to 8 KiB.
const ATTEMPTS_BYTES_MAX: usize = 4_000;

pub(crate) struct Cookie {
    /// Appended to the [`base_names`].
    suffix: Cow<'static, str>,
}

/// The session cookie, which contains a session token or the token that the user entered.
pub(crate) const SESSION: Cookie = Cookie { suffix: Cow::Borrowed("") };
/// Marks an OIDC sign-in that has just finished. Its name is also the prefix of the attempt cookies.
pub(crate) const SSO_FLOW: Cookie = Cookie { suffix: Cow::Borrowed("-go") };

/// Returns the cookie name, and a fallback that is accepted only on loopback, because Safari drops
/// `Secure` cookies on `http://localhost`. `__Host-` guarantees that no other host could have set the
/// cookie, but browsers only allow it with `Path=/`.
fn base_names() -> [&'static str; 2] {
    match prefix::is_set() {
        true => ["__Secure-llm-config", "llm-config-prefixed"],
        false => ["__Host-llm-config", "llm-config-local"],
    }
}

fn pairs(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim_start().split_once('='))
}

impl Cookie {
    fn names(&self) -> [String; 2] {
        base_names().map(|name| format!("{name}{}", self.suffix))
    }

    /// Returns the cookie for one sign-in attempt, so that several tabs can sign in concurrently.
    pub(crate) fn for_attempt(state: &str) -> Self {
        let id: String = state.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
        Self { suffix: format!("{}-{id}", SSO_FLOW.suffix).into() }
    }

    /// Returns the attempt cookies and their sizes. Browsers send the oldest cookie first.
    fn attempts(headers: &HeaderMap) -> Vec<(Self, usize)> {
        let flow_names = SSO_FLOW.names();
        let attempt = |(name, value): (&str, &str)| {
            let id = flow_names.iter().find_map(|flow| name.strip_prefix(flow.as_str()));
            Some((Self::for_attempt(id?.strip_prefix('-')?), name.len() + value.len()))
        };
        pairs(headers).filter_map(attempt).collect()
    }

    pub(crate) fn newest_attempt(headers: &HeaderMap) -> Option<Self> {
        Self::attempts(headers).pop().map(|(cookie, _)| cookie)
    }

    /// Returns the oldest attempt cookies that exceed [`ATTEMPTS_BYTES_MAX`].
    pub(crate) fn excess_attempts(headers: &HeaderMap) -> Vec<Self> {
        let (mut bytes, mut excess) = (0, Vec::new());
        for (cookie, size) in Self::attempts(headers).into_iter().rev() {
            bytes += size;
            excess.extend((bytes > ATTEMPTS_BYTES_MAX).then_some(cookie));
        }
        excess
    }

    pub(crate) fn read<'h>(&self, headers: &'h HeaderMap) -> Option<&'h str> {
        let cookie =
            |wanted: &str| pairs(headers).find(|(name, _)| *name == wanted).map(|(_, value)| value);
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let [name, local_name] = self.names();
        cookie(&name).or_else(|| cookie(&local_name).filter(|_| host.is_some_and(is_loopback)))
    }

    /// Sets the cookie. If `seconds` is `None`, it expires when the browser closes.
    pub(crate) fn set(
        &self,
        mut response: Response,
        value: &str,
        seconds: Option<u32>,
        is_local: bool,
    ) -> Response {
        let max_age = seconds.map_or_else(String::new, |seconds| format!("; Max-Age={seconds}"));
        // Don't send the token to other applications or clusters on a shared host.
        let path = if prefix::is_set() { prefix::add("/console") } else { "/".to_owned() };
        let attributes = format!("Path={path}; HttpOnly; SameSite=Lax{max_age}");
        let [name, local_name] = self.names();
        let secure = format!("{name}={value}; Secure; {attributes}");
        let local = is_local.then(|| format!("{local_name}={value}; {attributes}"));
        for cookie in [secure].into_iter().chain(local).flat_map(HeaderValue::try_from) {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }

    pub(crate) fn remove(&self, response: Response) -> Response {
        self.set(response, "", Some(0), true)
    }
}
