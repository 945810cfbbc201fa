//! The pages that authorize `llm-config login`.

use http::{HeaderValue, Uri, header};
use llm_config_api::http::HandlerResult;
use llm_config_service::error::ServiceError;
use maud::html;

use crate::links::{link, redirect};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{hidden, listing, relative_time, text};

/// Always signs in at the issuer first, so that the login has current groups and a full lifetime.
pub(crate) async fn start(uri: Uri) -> HandlerResult {
    let next = format!("{}?{}", link(&["authorize"], &[]), uri.query().unwrap_or_default());
    redirect(&link(&["sign-in", "go"], &[("next", &next)]))
}

pub(crate) async fn confirm(call: ConsoleCall) -> HandlerResult {
    let main = html! {
        form.card method="post" action=(link(&["authorize"], &[])) {
            (hidden(["challenge", "port"].map(|name| (name, call.query.text(name)))))
            p {
                "The CLI will act as " strong { (text(&call.caller.name)) } " at " code { (text(call.query.text("endpoints"))) } "."
                @if let Some(at_ms) = call.caller.expires_at_ms() { " The login expires " (relative_time(at_ms)) "." }
            }
            p { "Continue only if you just ran " code { "llm-config login" } " and that address belongs to this cluster." }
            div.actions { button.main { "Authorize" } a.button href=(link(&[], &[])) { "Cancel" } }
        }
    };
    Ok(Page::new("Authorize the CLI").render(&call, &main))
}

pub(crate) async fn authorize(call: ConsoleCall) -> HandlerResult {
    let port = call.form.number("port")?.map(u16::try_from).transpose();
    let port = port.map_err(|_| ServiceError::invalid("port", "must be at most 65535"))?;
    let challenge = call.form.text("challenge");
    let code = call.service.authorize_login(&call.context(), challenge).await?;
    let main = html! {
        p { "Paste this code into the terminal where you ran " code { "llm-config login" } ". Don't share it with anyone." }
        (listing("Login code", &code))
    };
    let mut response = Page::new("CLI authorized").render(&call, &main);
    // The CSP blocks cross-origin redirects after a form submission, so use a refresh.
    let refresh =
        port.map(|port| format!("0; url=http://127.0.0.1:{port}/{challenge}?code={code}"));
    if let Some(Ok(refresh)) = refresh.map(HeaderValue::try_from) {
        response.headers_mut().insert(header::REFRESH, refresh);
    }
    Ok(response)
}
