//! The error page. It embeds the submitted form so that the user's input is not lost.

use std::borrow::Cow;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use llm_config_api::http::Frontend;
use llm_config_api::http::body::{TXN_BODY_BYTES_MAX, read};
use llm_config_service::Service;
use llm_config_service::auth::access::Caller;
use llm_config_service::error::{Effect, Result, ServiceError};
use maud::{Markup, html};

use super::cookies::SESSION;
use super::issuer;
use crate::assets::POLICY;
use crate::editor::fields;
use crate::links::{ROOT, SIGN_IN, is_console_path, link, requires_sign_in};
use crate::request::{ConsoleCall, Fields};
use crate::ui::page::Page;
use crate::ui::widgets::{hidden, listing, text};
use crate::{prefix, session};

/// Request state captured before the handler runs, for use on the error page.
#[derive(Default)]
pub(crate) struct RequestSnapshot {
    caller: Option<Caller>,
    form: Bytes,
    has_cookie: bool,
    /// Whether the session can be renewed through the identity provider.
    is_renewable: bool,
    /// Whether the cookie contains an ID token that was not accepted.
    has_rejected_id_token: bool,
}

impl Frontend for RequestSnapshot {
    fn owns(path: &str) -> bool {
        is_console_path(path)
    }

    fn credentials<'a>(route: &str, headers: &'a HeaderMap) -> Option<Cow<'a, HeaderMap>> {
        requires_sign_in(route).then(|| session::with_credentials(headers))
    }

    fn protect(headers: &mut HeaderMap) {
        // With `no-referrer`, browsers would send `Origin: null` on form submissions.
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
        headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(POLICY));
    }

    async fn capture(&mut self, service: &Service, request: &mut Request) -> Result<()> {
        self.caller = request.extensions().get::<Caller>().cloned();
        self.has_cookie = SESSION.read(request.headers()).is_some();
        self.is_renewable = issuer::renewable(service, request.headers()).is_some();
        self.has_rejected_id_token =
            self.caller.is_none() && session::has_id_token(request.headers());
        if request.method() == Method::POST {
            let body = std::mem::take(request.body_mut());
            let form = read(body, TXN_BODY_BYTES_MAX, service.deadline(None)).await?;
            *request.body_mut() = form.clone().into();
            // Browsers always percent-encode these bytes. Echoing them could inflate the page
            // sixfold through HTML escaping.
            if !form.iter().any(|byte| !byte.is_ascii_graphic() || b"\"<>".contains(byte)) {
                self.form = form;
            }
        }
        Ok(())
    }

    fn error_page(
        self,
        service: &Service,
        error: &ServiceError,
        request_id: &str,
        uri: &Uri,
    ) -> Response {
        let form = Fields::parse(&self.form);
        let address = &prefix::add(uri.path_and_query().map_or(ROOT, |uri| uri.as_str()));
        if uri.path() == SIGN_IN {
            return (error.status(), session::failure_page(service, &form, &error.to_string()))
                .into_response();
        }
        // The issuer may have retired the token's key, in which case signing in again helps.
        let is_unverifiable =
            self.has_rejected_id_token && matches!(error, ServiceError::NotReady { .. });
        if error.status() == StatusCode::UNAUTHORIZED || is_unverifiable {
            let response = session::expired(service, address, &form, self.is_renewable);
            let is_invalid = self.has_cookie && !self.is_renewable;
            return if is_invalid { SESSION.remove(response) } else { response };
        }
        let main = html! {
            p.notice.bad role="alert" { (text(user_message(error))) }
            @for violation in error.violations() { p { code { (text(&violation.path)) } " " (text(&violation.message)) } }
            // Don't offer a retry when resubmitting the form would fail the same way.
            @if matches!(error.status().as_u16(), 400 | 404 | 409 | 422) && !form.0.is_empty() && !form.has("draft") {
                p { a.button.main href=(address) { "Reload latest version" } }
                @if form.has("comment") { p { "Your comment: " (text(form.text("comment"))) } }
            } @else if !form.0.is_empty() {
                (resubmit_form(address, &form, "Try again"))
            } @else if error.retryable() {
                p { "Reload this page to try again. Your browser will resubmit the form." }
            }
            // A valid token passes a ban for failed authentication.
            @if matches!(error, ServiceError::Banned { .. }) {
                p { a href=(link(&["sign-in"], &[("next", address.as_str())])) { "Sign in with a token" } }
            }
            p { a href=(link(&["namespaces"], &[])) { "Back to namespaces" } }
            p.hint { "Error code " code { (error.code()) } ", request ID " code { (request_id) } }
        };
        let page = Page::new(error.title());
        let page = match self.caller {
            Some(caller) => {
                let call = ConsoleCall {
                    service: service.clone(),
                    caller,
                    uri: uri.clone(),
                    query: Fields::default(),
                    form,
                };
                page.render(&call, &main)
            }
            None => page.render_standalone(&main),
        };
        (error.status(), page).into_response()
    }
}

/// Returns a message suitable for console users. The API's messages refer to headers and expected
/// versions, which console users never see.
fn user_message(error: &ServiceError) -> String {
    match error {
        ServiceError::VersionConflict { .. } => {
            "This item was updated after you loaded the page. Your changes were not saved.".into()
        }
        ServiceError::IdempotencyKeyReused => {
            "This form was already submitted with different values. Go back and reload the page.".into()
        }
        ServiceError::AccessAtRisk { reason } => format!("{reason}. To proceed anyway, use the `llm-config` CLI with --force."),
        _ if error.effect() == Effect::Unknown => {
            "Timed out waiting for the cluster to confirm the change. It is safe to retry, and the change will not be applied twice.".into()
        }
        _ => error.to_string(),
    }
}

/// Renders a button that resubmits the form.
pub(crate) fn resubmit_form(address: &str, form: &Fields, label: &str) -> Markup {
    let is_editor = prefix::strip(address).starts_with("/console/edit/");
    html! {
        p { "Your input has been preserved on this page." }
        form.actions method="post" action=(address) {
            (hidden(form.pairs().filter(|(name, _)| *name != "do")))
            button.main name="do" value=(form.text("do")) { (label) }
            @if is_editor { button name="do" value="edit" { "Back to editing" } }
        }
        @if is_editor && !form.has("secret") {
            details { summary { "Show unsaved value" } (listing("Unsaved value", &fields::read(form).0.compact())) }
        }
    }
}
