//! The OIDC sign-in flow. All flow state is stored in a cookie, so any node can handle the
//! callback.

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use llm_config_api::http::HandlerResult;
use llm_config_api::request_id::RequestId;
use llm_config_service::Service;
use llm_config_service::auth::access::new_token;
use llm_config_service::auth::jwt::{Attempt, Scopes, SignIn, error_code};
use llm_config_service::auth::sessions::{SignInOutcome, is_session_token};
use llm_config_service::error::{Result, ServiceError};
use maud::html;

use super::cookies::{Cookie, SESSION, SSO_FLOW};
use super::{failure_page, next};
use crate::links::{link, redirect};
use crate::request::Fields;
use crate::ui::page::Page;
use crate::ui::widgets::truncate;
use crate::{prefix, session};

const ATTEMPT_SECONDS: u32 = 600;
/// Marker stored in the cookie briefly after sign-in. It prevents a renewal loop when a node with a
/// skewed clock considers the new token expired.
const DONE: &str = "done";
const DONE_SECONDS: u32 = 30;
/// Maximum length of the return URL, which has to fit in the cookie.
const NEXT_BYTES_MAX: usize = 2_000;
/// The cookie's names for the scopes of an attempt. It omits the default scopes.
const OTHER_SCOPES: [(&str, Scopes); 2] =
    [("profile", Scopes::WithProfile), ("required", Scopes::Required)];

fn configured(service: &Service) -> Result<&SignIn> {
    service.sign_in().ok_or_else(|| {
        let what = "single sign-on is not configured on this node (--sign-in-client); sign in with a token".to_owned();
        ServiceError::NotFound { what, revision: None }
    })
}

fn is_local(sign_in: &SignIn) -> bool {
    sign_in.console_url().starts_with("http://")
}

/// Returns the expired ID token in the session cookie if it can be renewed through the identity provider.
pub(crate) fn renewable<'h>(service: &Service, headers: &'h HeaderMap) -> Option<&'h str> {
    service.sign_in()?;
    let verifier = service.issuer()?;
    SESSION
        .read(headers)
        .filter(|token| verifier.has_expired(token) && SSO_FLOW.read(headers) != Some(DONE))
}

/// Returns a page that starts session renewal. A plain redirect won't work, because the CSP blocks
/// cross-origin redirects after a form submission such as a search.
pub(crate) fn renewal(next: &str) -> Response {
    let address = link(&["sign-in", "go"], &[("next", next), ("renew", "1")]);
    let page = Page::new("Renewing your session")
        .render_standalone(&html! { p { a href=(address) { "Continue" } } });
    let mut response = (StatusCode::UNAUTHORIZED, page).into_response();
    if let Ok(refresh) = HeaderValue::try_from(format!("0; url={address}")) {
        response.headers_mut().insert(header::REFRESH, refresh);
    }
    response
}

pub(crate) async fn start(State(service): State<Service>, request: Request) -> HandlerResult {
    let (parts, _) = request.into_parts();
    let sign_in = configured(&service)?;
    let query = Fields::parse(parts.uri.query().unwrap_or_default().as_bytes());
    let next = &Some(next(&query)).filter(|next| next.len() <= NEXT_BYTES_MAX).unwrap_or_default();
    // The cookie must be set on the host that receives the callback. Redirect there at most once,
    // since a proxy may rewrite the host.
    if !query.has("moved") && !is_same_host(&parts, sign_in.console_url()) {
        let path = link(
            &["sign-in", "go"],
            &[("next", next), ("renew", query.text("renew")), ("moved", "1")],
        );
        return redirect(&format!("{}{}", sign_in.console_url(), prefix::strip(&path)));
    }
    let expired = renewable(&service, &parts.headers).filter(|_| query.has("renew"));
    let scopes = service.first_sign_in_scopes(sign_in).await;
    begin_attempt(&service, &parts.headers, next, scopes, expired).await
}

/// Redirects the browser to the identity provider, and stores the new attempt in a cookie.
async fn begin_attempt(
    service: &Service,
    headers: &HeaderMap,
    next: &str,
    scopes: Scopes,
    expired: Option<&str>,
) -> HandlerResult {
    let sign_in = configured(service)?;
    let secret = hex::encode(new_token()?.hash);
    match sign_in.authorization_url(&Attempt(&secret), scopes, expired).await {
        Ok(address) => {
            let mut cookie = form_urlencoded::Serializer::new(String::new());
            cookie.extend_pairs([("secret", &*secret), ("next", next)]);
            cookie.extend_pairs(expired.map(|_| ("renew", "1")));
            let other_scopes = OTHER_SCOPES.iter().find(|(_, other)| *other == scopes);
            cookie.extend_pairs(other_scopes.map(|(name, _)| ("scopes", name)));
            let value = cookie.finish();
            let attempt = Cookie::for_attempt(&Attempt(&secret).state());
            let response =
                attempt.set(redirect(&address)?, &value, Some(ATTEMPT_SECONDS), is_local(sign_in));
            let excess = Cookie::excess_attempts(headers);
            Ok(excess.iter().fold(response, |response, cookie| cookie.remove(response)))
        }
        Err(reason) => {
            let reason = format!("The identity provider is unavailable: {reason}.");
            let form = Fields(vec![("next".into(), next.into())]);
            Ok((StatusCode::SERVICE_UNAVAILABLE, failure_page(service, &form, &reason))
                .into_response())
        }
    }
}

/// Returns true if the request was sent to the host in `url`. The port is ignored because cookies
/// are not scoped by port.
fn is_same_host(request: &Parts, url: &str) -> bool {
    let host = request.headers.get(header::HOST);
    let authority = request.uri.authority().cloned();
    let authority = authority.or_else(|| Authority::try_from(host?.as_bytes()).ok());
    match (authority, url.parse::<http::Uri>()) {
        (Some(authority), Ok(url)) => {
            url.host().is_some_and(|host| host.eq_ignore_ascii_case(authority.host()))
        }
        _ => false,
    }
}

pub(crate) async fn callback(State(service): State<Service>, request: Request) -> HandlerResult {
    let (parts, _) = request.into_parts();
    let sign_in = configured(&service)?;
    let query = Fields::parse(parts.uri.query().unwrap_or_default().as_bytes());
    let state = query.text("state");
    let newest = if state.is_empty() { Cookie::newest_attempt(&parts.headers) } else { None };
    let cookie = newest.unwrap_or_else(|| Cookie::for_attempt(state));
    let flow = Fields::parse(cookie.read(&parts.headers).unwrap_or_default().as_bytes());
    let attempt = Attempt(flow.text("secret"));
    let is_ours = flow.has("secret") && attempt.state() == state;
    let page = |status: StatusCode, reason: &str| {
        let page = (status, failure_page(&service, &flow, reason)).into_response();
        // Only clear cookies for our own flow, so that a link from another site can't sign the user
        // out. Keep a session that another tab has opened.
        Ok(match is_ours {
            true if session::has_id_token(&parts.headers) => cookie.remove(SESSION.remove(page)),
            true => cookie.remove(page),
            false => page,
        })
    };
    let other_scopes = OTHER_SCOPES.iter().find(|(name, _)| *name == flow.text("scopes"));
    let scopes = other_scopes.map_or(Scopes::Default, |(_, scopes)| *scopes);
    let retry = async |scopes| {
        let expired = renewable(&service, &parts.headers).filter(|_| flow.has("renew"));
        let response = begin_attempt(&service, &parts.headers, &next(&flow), scopes, expired).await;
        Ok(cookie.remove(response?))
    };
    // Some identity providers omit `state` from error responses.
    let has_failed = query.has("error") && (is_ours || flow.has("secret") && !query.has("state"));
    if has_failed && let Some(fewer_scopes) = scopes.after_error(query.text("error")) {
        return retry(fewer_scopes).await;
    }
    if is_ours && query.has("error") && flow.has("renew") {
        return page(StatusCode::UNAUTHORIZED, "Your session has expired. Sign in again.");
    }
    let code = if has_failed {
        Err(format!("the identity provider returned {}", error_code(query.text("error"))))
    } else if is_ours {
        Ok(query.text("code"))
    } else {
        Err("invalid state parameter (sign-in took more than 10 minutes, or cookies are disabled); try again".to_owned())
    };
    let signed_in = async {
        let id = RequestId::of(&parts.headers);
        let request = session::auth_request(&parts, &parts.headers, &id);
        let issuer = query.non_empty("iss");
        let outcome =
            service.complete_attempt(request, &attempt, scopes, code, issuer.as_deref()).await?;
        let SignInOutcome::Token(token) = &outcome else { return Ok(outcome) };
        if token.len() > session::TOKEN_BYTES_MAX {
            let reason = "the cluster can't store a session right now, and your ID token is too large for a cookie; try again later, or sign in with a token";
            return Err(ServiceError::NotReady { reason: reason.into() });
        }
        if !is_session_token(token) {
            session::accept(&service, &parts, token).await?;
        }
        Ok::<_, ServiceError>(outcome)
    };
    match signed_in.await {
        Ok(SignInOutcome::Retry(more_scopes)) => retry(more_scopes).await,
        Ok(SignInOutcome::Token(token)) => {
            let response = SESSION.set(redirect(&next(&flow))?, &token, None, is_local(sign_in));
            let response = cookie.remove(response);
            if is_session_token(&token) {
                return Ok(response);
            }
            Ok(SSO_FLOW.set(response, DONE, Some(DONE_SECONDS), is_local(sign_in)))
        }
        Err(error) => {
            let description = query.non_empty("error_description").filter(|_| is_ours);
            let description =
                description.map_or_else(String::new, |text| format!(" “{}”", truncate(&text, 300)));
            page(error.status(), &format!("{}{description}", session::failed(&error)))
        }
    }
}
