//! Console cookies. All are `HttpOnly` and `SameSite=Lax`, so scripts can't read them and
//! cross-site requests only include them when following a link.

use std::borrow::Cow;

use axum::response::Response;
use http::{HeaderMap, HeaderValue, header};
use llm_config_service::settings::is_loopback;

const ATTRIBUTES: &str = "Path=/; HttpOnly; SameSite=Lax";
/// The total size of earlier sign-in attempts to keep. Proxies often limit a header to 8 KiB.
const ATTEMPTS_BYTES_MAX: usize = 4_000;

pub(crate) struct Cookie {
    /// The cookie name. The `__Host-` prefix guarantees that no other host could have set it.
    name: Cow<'static, str>,
    /// A fallback name, accepted only on loopback. Safari drops `Secure` cookies on
    /// `http://localhost`.
    local_name: Cow<'static, str>,
}

/// The session cookie, which contains a session token or the token that the user entered.
pub(crate) const SESSION: Cookie = Cookie::new("__Host-llm-config", "llm-config-local");
/// The state of the latest OIDC sign-in. Nodes of older releases read only this cookie.
pub(crate) const SSO_FLOW: Cookie = Cookie::new("__Host-llm-config-go", "llm-config-local-go");

fn pairs(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim_start().split_once('='))
}

impl Cookie {
    const fn new(name: &'static str, local_name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), local_name: Cow::Borrowed(local_name) }
    }

    /// Returns the cookie for one sign-in attempt, so that several tabs can sign in concurrently.
    pub(crate) fn for_attempt(state: &str) -> Self {
        let id: String = state.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
        let [name, local_name] =
            [SSO_FLOW.name, SSO_FLOW.local_name].map(|name| format!("{name}-{id}").into());
        Self { name, local_name }
    }

    /// Returns the attempt cookies and their sizes. Browsers send the oldest cookie first.
    fn attempts(headers: &HeaderMap) -> Vec<(Self, usize)> {
        let attempt = |(name, value): (&str, &str)| {
            let id =
                name.strip_prefix(&*SSO_FLOW.name).or(name.strip_prefix(&*SSO_FLOW.local_name));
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
        cookie(&self.name)
            .or_else(|| cookie(&self.local_name).filter(|_| host.is_some_and(is_loopback)))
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
        let secure = format!("{}={value}; Secure; {ATTRIBUTES}{max_age}", self.name);
        let local = is_local.then(|| format!("{}={value}; {ATTRIBUTES}{max_age}", self.local_name));
        for cookie in [secure].into_iter().chain(local).flat_map(HeaderValue::try_from) {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }

    pub(crate) fn remove(&self, response: Response) -> Response {
        self.set(response, "", Some(0), true)
    }
}
