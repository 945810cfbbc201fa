//! Sign-in. The session cookie contains the token itself, so it works on every node, and revoking the token ends it.
//! The cookie is deleted when the browser closes.

use std::borrow::Cow;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use maud::html;

use super::page::Page;
use super::refusal::send_again;
use super::widgets::hidden;
use super::{Answer, Fields, ROOT, SIGN_IN, go_to, is_here, link};
use crate::error::ServiceError;
use crate::peer::{ClientCertificate, PeerAddress};
use crate::request_id::RequestId;
use crate::service::{AuthRequest, Service};

/// Browsers only accept a cookie with this prefix if no other host can have set it.
const COOKIE: &str = "__Host-llm-config";
/// Safari drops secure cookies at `http://localhost`. This one counts only there.
const LOCAL_COOKIE: &str = "llm-config-local";
const ATTRIBUTES: &str = "Path=/; HttpOnly; SameSite=Lax";
/// Browsers drop a cookie of more than 4,096 bytes.
const TOKEN_BYTES_MAX: usize = 4_000;
/// Before the names of the fields that a sign-in passes on.
const KEPT: &str = "kept:";

fn token(headers: &HeaderMap) -> Option<&str> {
    let cookie = |wanted| {
        let cookies =
            headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs =
            cookies.flat_map(|value| value.split(';')).filter_map(|one| one.split_once('='));
        pairs.find(|(name, _)| name.trim() == wanted).map(|(_, token)| token)
    };
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    cookie(COOKIE).or_else(|| cookie(LOCAL_COOKIE).filter(|_| host.is_some_and(is_loopback)))
}

/// An empty token ends the session.
fn with_session(mut response: Response, token: &str, is_local: bool) -> Response {
    let end = if token.is_empty() { "; Max-Age=0" } else { "" };
    let secure = format!("{COOKIE}={token}; Secure; {ATTRIBUTES}{end}");
    let local = is_local.then(|| format!("{LOCAL_COOKIE}={token}; {ATTRIBUTES}{end}"));
    for cookie in [secure].into_iter().chain(local).flat_map(HeaderValue::try_from) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

/// The request's headers, with the cookie's token as a bearer token.
pub(in crate::http) fn with_credentials(headers: &HeaderMap) -> Cow<'_, HeaderMap> {
    let Some(token) = token(headers) else { return Cow::Borrowed(headers) };
    let mut headers = headers.clone();
    if let Some(bearer) = bearer(token.trim()) {
        headers.insert(header::AUTHORIZATION, bearer);
    }
    Cow::Owned(headers)
}

fn bearer(token: &str) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("Bearer {token}")).ok()
}

/// Leads to the sign-in, and from there back to the page, with the form that was sent to it.
pub(super) fn expired(next: &str, form: &Fields) -> Response {
    let response = if form.0.is_empty() {
        let next = if next == "/console/sign-out" { ROOT } else { next };
        go_to(&link(&["sign-in"], &[("next", next)])).into_response()
    } else {
        let notice = "Your session has ended. Sign in again: your input is kept.";
        (StatusCode::UNAUTHORIZED, sign_in_page(next, form, Some(notice))).into_response()
    };
    with_session(response, "", true)
}

pub(super) async fn form(request: Request) -> Answer {
    let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());
    let wrong = match (query.has("done"), token(request.headers())) {
        (false, _) => None,
        (true, Some(_)) => return go_to(next(&query)),
        (true, None) => Some("Your browser did not keep the session. Allow cookies for this site."),
    };
    Ok(sign_in_page(next(&query), &Fields::default(), wrong))
}

fn next(fields: &Fields) -> &str {
    let is_page = |next: &&str| is_here(next) && next.bytes().all(|byte| byte.is_ascii_graphic());
    Some(fields.text("next")).filter(is_page).unwrap_or(ROOT)
}

fn kept(form: &Fields) -> Fields {
    Fields(
        form.pairs()
            .filter_map(|(name, text)| Some((name.strip_prefix(KEPT)?.into(), text.into())))
            .collect(),
    )
}

/// The page after a sign-in that failed.
pub(super) fn again(form: &Fields, reason: &str) -> Response {
    sign_in_page(next(form), &kept(form), Some(reason))
}

fn sign_in_page(next: &str, kept: &Fields, wrong: Option<&str>) -> Response {
    Page::new("Sign in").alone(&html! {
        @if let Some(wrong) = wrong { p.notice.bad role="alert" id="wrong" { (wrong) } }
        form.card method="post" action=(SIGN_IN) {
            (hidden([("next", next)]))
            @for (name, text) in kept.pairs() { input type="hidden" name={ (KEPT) (name) } value=(text); }
            div.field {
                label for="token" { "Token" }
                input type="password" id="token" name="token" required autocomplete="current-password"
                    aria-describedby=[wrong.map(|_| "wrong")];
            }
            button.main { "Sign in" }
        }
        p.hint { "Administrators create tokens under “Access” or with " code { "llm-config token create" } "." }
    })
}

/// Authenticates like any other request, so that failed attempts are counted and lead to a ban.
pub(super) async fn sign_in(State(service): State<Service>, request: Request) -> Answer {
    let (parts, body) = request.into_parts();
    let form = Fields::sent(body, &service).await?;
    let failure = |reason: &str| Ok(again(&form, reason));
    if !keeps_cookies(&parts.headers) {
        return failure("A session requires https, or localhost. Open this page there.");
    }
    let token = form.text("token").trim();
    if token.len() > TOKEN_BYTES_MAX {
        return failure(&format!(
            "This token has {} bytes, and a browser keeps {TOKEN_BYTES_MAX}. Ask its issuer for fewer claims.",
            token.len()
        ));
    }
    let Some(bearer) = bearer(token).filter(|_| token.bytes().all(is_plain)) else {
        return failure(
            "This is not a valid token. Tokens only have letters, digits and a few symbols.",
        );
    };
    let mut headers = parts.headers.clone();
    headers.insert(header::AUTHORIZATION, bearer);
    let id = RequestId::of(&parts.headers);
    let authentication = service.authenticate(AuthRequest {
        peer: PeerAddress::ip_of(&parts.extensions),
        headers: &headers,
        certificate: parts.extensions.get::<ClientCertificate>(),
        request_id: id.text(),
        verb: "POST",
        path: SIGN_IN,
    });
    match authentication.await {
        Ok(_) => {
            let response = match kept(&form) {
                // That page sees whether the browser has kept the cookie.
                kept if kept.0.is_empty() => {
                    go_to(&link(&["sign-in"], &[("next", next(&form)), ("done", "1")]))?
                }
                kept => Page::new("Signed in").alone(&send_again(next(&form), &kept, "Continue")),
            };
            Ok(with_session(response, token, plain_origin(&parts.headers).is_some()))
        }
        Err(denied) => match denied.error {
            ServiceError::Unauthenticated { reason } => {
                failure(&format!("Sign-in failed: {reason}."))
            }
            other => Err(other.into()),
        },
    }
}

/// Whether a byte is allowed in cookies and in the header `Authorization`.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !matches!(byte, b'"' | b',' | b';' | b'\\')
}

/// Whether the browser will store the cookie: only with https or at localhost. Clients without `Origin` are no browsers.
fn keeps_cookies(headers: &HeaderMap) -> bool {
    plain_origin(headers).is_none_or(is_loopback)
}

/// The host of the page that sends a form, if it has no TLS.
fn plain_origin(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::ORIGIN)?.to_str().ok()?.strip_prefix("http://")
}

fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let host = authority.host().trim_matches(['[', ']']);
    host == "localhost"
        || host.ends_with(".localhost")
        || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

pub(super) async fn sign_out() -> Answer {
    let mut response = with_session(go_to(SIGN_IN)?, "", true);
    // Drafts and pages with forms must not stay for the next person at this browser.
    response
        .headers_mut()
        .insert("clear-site-data", HeaderValue::from_static(r#""cache", "storage""#));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &'static str) -> HeaderMap {
        [(header::HeaderName::from_static(name), HeaderValue::from_static(value))]
            .into_iter()
            .collect()
    }

    #[test]
    fn the_cookie_becomes_a_bearer_token() {
        let page_headers = headers("cookie", "a=b; __Host-llm-config=lcm_x-1=; c=d");
        assert_eq!(with_credentials(&page_headers)["authorization"], "Bearer lcm_x-1=");
        for other in ["llm-config=x", "x__Host-llm-config=x", ""] {
            assert!(!with_credentials(&headers("cookie", other)).contains_key("authorization"));
        }
    }

    #[test]
    fn the_cookie_without_tls_counts_only_on_loopback() {
        for (host, expected) in [("localhost:8080", Some("x")), ("config.example", None)] {
            let mut request = headers("cookie", "llm-config-local=x");
            request.extend(headers("host", host));
            assert_eq!(token(&request), expected);
        }
    }

    #[test]
    fn sessions_need_https_or_localhost() {
        for origin in [
            "https://config.example",
            "http://localhost:8080",
            "http://127.0.0.1:8080",
            "http://[::1]:8080",
            "http://a.localhost",
        ] {
            assert!(keeps_cookies(&headers("origin", origin)), "{origin}");
        }
        for origin in ["http://config.example", "http://10.0.0.1:8080", "http://127.0.0.1.example"]
        {
            assert!(!keeps_cookies(&headers("origin", origin)), "{origin}");
        }
        assert!(keeps_cookies(&HeaderMap::new()));
    }
}
