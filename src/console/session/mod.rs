//! Sign-in and sessions. The session cookie contains a bearer token, so it works on every node. After
//! single sign-on, that is a session token, or the ID token if the cluster can't store a session.
//! The cookie is deleted when the browser closes.

pub(crate) mod cli_login;
pub(crate) mod cookies;
pub(crate) mod error_page;
pub(crate) mod issuer;

use std::borrow::Cow;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use llm_config_api::http::HandlerResult;
use llm_config_api::request_id::RequestId;
use llm_config_service::auth::peer::{ClientCertificate, PeerAddress};
use llm_config_service::auth::sessions::is_session_token;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::settings::is_loopback;
use llm_config_service::{AuthRequest, Service};
use maud::{Markup, html};

use crate::links::{ROOT, is_console_path, link, redirect};
use crate::prefix;
use crate::request::Fields;
use crate::ui::page::Page;
use crate::ui::widgets::{hidden, text};
use cookies::SESSION;
use error_page::resubmit_form;

/// Maximum token size. Browsers drop cookies larger than 4,096 bytes.
const TOKEN_BYTES_MAX: usize = 4_000;
/// Name prefix of the form fields that are preserved across sign-in.
const PRESERVED_PREFIX: &str = "kept:";

/// Returns the request headers with the session cookie's token added as a bearer token.
pub(crate) fn with_credentials(headers: &HeaderMap) -> Cow<'_, HeaderMap> {
    let Some(token) = SESSION.read(headers) else { return Cow::Borrowed(headers) };
    let mut headers = headers.clone();
    if let Some(bearer) = bearer(token.trim()) {
        headers.insert(header::AUTHORIZATION, bearer);
    }
    Cow::Owned(headers)
}

/// Returns true if the session cookie contains a JWT.
fn has_id_token(headers: &HeaderMap) -> bool {
    SESSION.read(headers).is_some_and(|token| token.split('.').count() == 3)
}

fn bearer(token: &str) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("Bearer {token}")).ok()
}

/// Sends the user to sign in and then back to `next`, preserving any submitted form.
pub(crate) fn expired(
    service: &Service,
    next: &str,
    form: &Fields,
    is_renewable: bool,
) -> Response {
    match (form.0.is_empty(), is_renewable) {
        (true, true) => issuer::renewal(next),
        (true, false) => redirect(&link(&["sign-in"], &[("next", next)])).into_response(),
        (false, _) => {
            let notice = "Your session has expired. Sign in again to continue where you left off.";
            (StatusCode::UNAUTHORIZED, sign_in_page(service, next, form, Some(notice)))
                .into_response()
        }
    }
}

pub(crate) async fn form(State(service): State<Service>, request: Request) -> HandlerResult {
    let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());
    let error = match (query.has("done"), SESSION.read(request.headers())) {
        // A signed-in user arrives here from a URL without the prefix, which gets no cookie.
        (false, Some(_)) if prefix::is_set() && query.has("next") => {
            return redirect(&next(&query));
        }
        (false, _) => None,
        (true, Some(_)) if query.has("tab") => {
            let main = html! { p { "Close this tab and select “Continue” in the original tab." } };
            return Ok(Page::new("Signed in").render_standalone(&main));
        }
        (true, Some(_)) => return redirect(&next(&query)),
        (true, None) => Some(
            "Your browser blocked the session cookie. Allow cookies for this site and try again.",
        ),
    };
    Ok(sign_in_page(&service, &next(&query), &Fields::default(), error))
}

/// Returns the page to open after sign-in. Any URL outside the console is replaced by the overview.
pub(crate) fn next(fields: &Fields) -> String {
    let next = prefix::strip(fields.text("next"));
    // Browsers resolve `..`, even if it is encoded, which could lead to another application.
    let path = next.split(['?', '#']).next().unwrap_or_default().to_lowercase().replace("%2e", ".");
    let is_page = is_console_path(next)
        && next.bytes().all(|byte| byte.is_ascii_graphic())
        && !path.split(['/', '\\']).any(|segment| segment == "..");
    prefix::add(if is_page { next } else { ROOT })
}

fn preserved(form: &Fields) -> Fields {
    Fields(
        form.pairs()
            .filter_map(|(name, text)| {
                Some((name.strip_prefix(PRESERVED_PREFIX)?.into(), text.into()))
            })
            .collect(),
    )
}

/// Renders the sign-in page after a failed attempt.
pub(crate) fn failure_page(service: &Service, form: &Fields, reason: &str) -> Response {
    sign_in_page(service, &next(form), &preserved(form), Some(reason))
}

/// Renders the single sign-on button. It is a link rather than a form because the CSP blocks
/// cross-origin redirects after a form submission.
fn sso_button(next: &str, preserved: &Fields) -> Markup {
    const LABEL: &str = "Sign in with your company account";
    let go = |next| link(&["sign-in", "go"], &[("next", next)]);
    let other_tab = link(&["sign-in"], &[("done", "1"), ("tab", "1")]);
    html! {
        @if preserved.0.is_empty() {
            p { a.button.main href=(go(next)) { (LABEL) } }
        } @else {
            // Form input can't be carried through the identity provider, so keep this page open.
            div.card {
                p { a.button.main href=(go(&other_tab)) target="_blank" { (LABEL) } }
                p.hint { "Sign-in opens in a new tab. Return here when you're done." }
                (resubmit_form(next, preserved, "Continue"))
            }
        }
    }
}

fn sign_in_page(
    service: &Service,
    next: &str,
    preserved: &Fields,
    error: Option<&str>,
) -> Response {
    let has_issuer = service.sign_in().is_some();
    Page::new("Sign in").render_standalone(&html! {
        @if let Some(error) = error { p.notice.bad role="alert" id="wrong" { (text(error)) } }
        @if has_issuer { (sso_button(next, preserved)) }
        form.card method="post" action=(link(&["sign-in"], &[])) {
            (hidden([("next", next)]))
            @for (name, text) in preserved.pairs() { input type="hidden" name={ (PRESERVED_PREFIX) (name) } value=(text); }
            div.field {
                label for="token" { "Token" }
                input type="password" id="token" name="token" required autocomplete="current-password"
                    aria-describedby=[error.map(|_| "wrong")];
            }
            button.main[!has_issuer] { "Sign in" }
        }
        p.hint { "Need a token? An administrator can create one on the Access page or with " code { "llm-config token create" } "." }
    })
}

pub(crate) async fn sign_in(State(service): State<Service>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let form = Fields::from_body(body, &service).await?;
    let failure = |reason: &str| Ok(failure_page(&service, &form, reason));
    if !can_store_cookie(&parts.headers) {
        return failure("Signing in requires HTTPS. Open the console over HTTPS or on localhost.");
    }
    let token = form.text("token").trim();
    match accept(&service, &parts, token).await {
        Ok(()) => {}
        Err(error @ ServiceError::Unauthenticated { .. }) => return failure(&failed(&error)),
        Err(other) => return Err(other.into()),
    }
    let response = match preserved(&form) {
        // The redirect target verifies that the browser stored the cookie.
        preserved if preserved.0.is_empty() => {
            redirect(&link(&["sign-in"], &[("next", &next(&form)), ("done", "1")]))?
        }
        preserved => Page::new("Signed in").render_standalone(&resubmit_form(
            &next(&form),
            &preserved,
            "Continue",
        )),
    };
    Ok(SESSION.set(response, token, None, plain_origin(&parts.headers).is_some()))
}

/// Validates a token and audits the sign-in. This uses the normal authentication path, so failed attempts count
/// toward a ban.
pub(crate) async fn accept(service: &Service, request: &Parts, token: &str) -> Result<()> {
    let reject = |reason: String| Err(ServiceError::Unauthenticated { reason });
    if token.len() > TOKEN_BYTES_MAX {
        return reject(format!(
            "token is too large for a cookie ({} bytes, limit {TOKEN_BYTES_MAX}); configure the issuer to include fewer claims",
            token.len()
        ));
    }
    let Some(bearer) = bearer(token).filter(|_| token.bytes().all(is_token_byte)) else {
        return reject("token contains invalid characters".into());
    };
    let mut headers = request.headers.clone();
    headers.insert(header::AUTHORIZATION, bearer);
    let id = RequestId::of(&request.headers);
    let admitted = service.authenticate(auth_request(request, &headers, &id)).await;
    let caller = admitted.map_err(|denied| denied.error)?.caller;
    service.record_sign_in(&service.context(caller, None)).await;
    Ok(())
}

pub(crate) fn auth_request<'r>(
    request: &'r Parts,
    headers: &'r HeaderMap,
    id: &'r RequestId,
) -> AuthRequest<'r> {
    AuthRequest {
        peer: PeerAddress::ip_of(&request.extensions),
        headers,
        certificate: request.extensions.get::<ClientCertificate>(),
        request_id: id.text(),
        verb: request.method.as_str(),
        path: request.uri.path(),
    }
}

pub(crate) fn failed(error: &ServiceError) -> String {
    match error {
        ServiceError::Unauthenticated { reason } | ServiceError::NotReady { reason } => {
            format!("Sign-in failed: {reason}.")
        }
        other => format!("Sign-in failed: {other}."),
    }
}

/// Returns true if the byte is valid in both a cookie value and an `Authorization` header.
fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && !matches!(byte, b'"' | b',' | b';' | b'\\')
}

/// Returns true if the client will store the session cookie. Browsers require HTTPS or localhost. A
/// request without `Origin` is assumed not to come from a browser.
fn can_store_cookie(headers: &HeaderMap) -> bool {
    plain_origin(headers).is_none_or(is_loopback)
}

/// Returns the host from the `Origin` header if the origin uses plain HTTP.
fn plain_origin(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::ORIGIN)?.to_str().ok()?.strip_prefix("http://")
}

/// Signs the user out. This doesn't require a valid session, because an expired session must also
/// be cleared to prevent its renewal.
pub(crate) async fn sign_out(State(service): State<Service>, request: Request) -> HandlerResult {
    let (parts, _) = request.into_parts();
    let revoke = async {
        let Some(token) = SESSION.read(&parts.headers).filter(|token| is_session_token(token))
        else {
            return Ok(());
        };
        let id = RequestId::of(&parts.headers);
        // Present the session, so that its user can sign out from a banned address.
        let headers = with_credentials(&parts.headers);
        let admitted = service.admit_anonymous(&auth_request(&parts, &headers, &id)).await;
        let caller = admitted.map_err(|denied| denied.error)?.caller;
        service.sign_out(&service.context(caller, None), token).await
    };
    let mut response = SESSION.remove(match revoke.await {
        Ok(()) => redirect(&link(&["sign-in"], &[]))?,
        Err(error) => {
            let notice = format!(
                "This browser is signed out, but the session could not be revoked: {error}."
            );
            failure_page(&service, &Fields::default(), &notice)
        }
    });
    // Clear drafts and cached forms so that the next user of this browser can't see them.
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
    fn converts_cookie_to_bearer_token() {
        let page_headers = headers("cookie", "a=b; __Host-llm-config=lcm_x-1=; c=d");
        assert_eq!(with_credentials(&page_headers)["authorization"], "Bearer lcm_x-1=");
        for other in ["llm-config=x", "x__Host-llm-config=x", ""] {
            assert!(!with_credentials(&headers("cookie", other)).contains_key("authorization"));
        }
    }

    #[test]
    fn accepts_insecure_cookie_only_on_loopback() {
        for (host, expected) in [("localhost:8080", Some("x")), ("config.example", None)] {
            let mut request = headers("cookie", "llm-config-local=x");
            request.extend(headers("host", host));
            assert_eq!(SESSION.read(&request), expected);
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
            assert!(can_store_cookie(&headers("origin", origin)), "{origin}");
        }
        for origin in ["http://config.example", "http://10.0.0.1:8080", "http://127.0.0.1.example"]
        {
            assert!(!can_store_cookie(&headers("origin", origin)), "{origin}");
        }
        assert!(can_store_cookie(&HeaderMap::new()));
    }
}
