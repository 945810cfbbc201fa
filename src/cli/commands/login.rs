//! The `login` and `logout` commands.
//!
//! The token is the console's login code followed by a random verifier. Only the verifier's hash and
//! the code pass through the browser, so its history and proxy logs never contain a usable token.

use std::io::{BufRead as _, Read as _};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use llm_config_client::{Client, v1};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use url::Url;
use uuid::Uuid;

use crate::error::Usage;
use crate::session::Session;
use crate::session::global_options::variable;
use crate::session::logins::Logins;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const INPUT_BYTES_MAX: u64 = 64 << 10;
const CONNECTIONS_MAX: usize = 16;

fn logins(session: &Session) -> Result<Logins, Usage> {
    Logins::new(&session.global.endpoints, variable)
        .ok_or_else(|| Usage("cannot locate the saved logins; set HOME or LLM_CONFIG_FILE".into()))
}

pub(crate) async fn login(session: &Session, no_browser: bool) -> anyhow::Result<()> {
    let logins = logins(session)?;
    let response = session.client.get_login_url(v1::GetLoginUrlRequest {}).await?;
    let url = Url::parse(&response.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.context("the server returned an invalid login URL; check --console-url")?;
    let verifier = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    let challenge = hex::encode(Sha256::digest(&verifier));
    let endpoints = session.global.endpoints.join(",");
    url.query_pairs_mut().extend_pairs([("challenge", &challenge), ("endpoints", &endpoints)]);

    let listener = if no_browser { None } else { open_browser(url.clone()).await };
    match listener {
        Some(_) => say!(
            "Continue in your browser. If it doesn't open, visit this URL and paste the code here:"
        ),
        None => say!("Open this URL in a browser, and paste the code here:"),
    }
    say!("{url}");
    let receive = async {
        let Some(listener) = &listener else { return Some((pasted_code().await?, None)) };
        tokio::select! {
            Some(code) = pasted_code() => Some((code, None)),
            Some((code, browser)) = callback(listener, &challenge) => Some((code, Some(browser))),
            else => None,
        }
    };
    let received = timeout(LOGIN_TIMEOUT, receive).await.ok().flatten();
    let (code, browser) =
        received.context("no login code was received; run `llm-config login` again")?;
    let result = finish(session, &logins, code.trim(), &verifier).await;
    if let Some(browser) = browser {
        let message = match result {
            Ok(()) => "You are logged in. You can close this tab.",
            Err(_) => "Login failed. See your terminal for details.",
        };
        respond(browser, "200 OK", message).await;
    }
    result
}

async fn finish(
    session: &Session,
    logins: &Logins,
    code: &str,
    verifier: &str,
) -> anyhow::Result<()> {
    const INVALID: &str =
        "the login code is invalid or belongs to another attempt; run `llm-config login` again";
    ensure!(code.starts_with("lcs_") && code.bytes().all(|byte| byte.is_ascii_graphic()), INVALID);
    let token = format!("{code}{verifier}");
    let client =
        Client::with_options(&session.global.endpoints, session.options.clone().token(&*token))?;
    let identity = client.who_am_i(v1::WhoAmIRequest {}).await;
    let rejection = identity.as_ref().err().and_then(|error| error.rejection());
    ensure!(rejection.is_none_or(|rejection| rejection.code != "UNAUTHENTICATED"), INVALID);
    let identity = identity?;
    logins.save(&token)?;
    say!(
        "logged in as {} until {}",
        identity.name,
        llm_config_api_types::time(identity.expires_at)
    );
    let credentials = &session.global.credentials;
    let has_other_file =
        credentials.token_file.is_some() && credentials.token_file != logins.token_file();
    if credentials.token.is_some() || has_other_file {
        say!(
            "warning: a token is set and takes precedence over this login; unset LLM_CONFIG_TOKEN and LLM_CONFIG_TOKEN_FILE, and use a context without a token"
        );
    }
    Ok(())
}

/// Starts a browser, and returns the listener that it will send the code to.
async fn open_browser(mut url: Url) -> Option<TcpListener> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.ok()?;
    url.query_pairs_mut().append_pair("port", &listener.local_addr().ok()?.port().to_string());
    let default = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let browsers = std::env::var("BROWSER").ok().filter(|value| !value.is_empty());
    // By convention, BROWSER is a colon-separated list of commands, in which `%s` is the URL.
    let start = |browser: &str| {
        let is_path = std::path::Path::new(browser).is_file();
        let words = browser.split(|char| char == ' ' && !is_path).filter(|word| !word.is_empty());
        let mut words = words.map(|word| word.replace("%s", url.as_str()));
        let mut command = Command::new(words.next()?);
        command.args(words).args((!browser.contains("%s")).then_some(url.as_str()));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
    };
    browsers.as_deref().unwrap_or(default).split(':').find_map(start).map(|_| listener)
}

/// Reads the first non-empty line from stdin. Tokio's stdin would keep the process from exiting.
async fn pasted_code() -> Option<String> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let mut lines = std::io::stdin().lock().take(INPUT_BYTES_MAX).lines().map_while(Result::ok);
        drop(sender.send(lines.find(|line| !line.trim().is_empty())));
    });
    receiver.await.ok()?
}

/// Waits for the browser to deliver the code. Browsers also open connections that they never use.
async fn callback(listener: &TcpListener, challenge: &str) -> Option<(String, TcpStream)> {
    let mut requests = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if requests.len() < CONNECTIONS_MAX => {
                requests.push(timeout(REQUEST_TIMEOUT, read_code(accepted.ok()?.0, challenge)));
            }
            Some(result) = requests.next() => if let Ok(Some(found)) = result {
                return Some(found);
            }
        }
    }
}

async fn read_code(mut stream: TcpStream, challenge: &str) -> Option<(String, TcpStream)> {
    let mut lines = BufReader::new((&mut stream).take(INPUT_BYTES_MAX)).lines();
    let request = lines.next_line().await.ok()??;
    // Closing a socket with unread headers would reset the connection.
    while !lines.next_line().await.ok()??.is_empty() {}
    let Some(rest) = request.strip_prefix(&format!("GET /{challenge}?code=")) else {
        respond(stream, "404 Not Found", "Not found.").await;
        return None;
    };
    Some((rest.split(' ').next()?.to_owned(), stream))
}

async fn respond(mut stream: TcpStream, status: &str, message: &str) {
    let body = format!(
        "<!doctype html><html lang=en><title>llm-config login</title><main><h1>{message}</h1></main>"
    );
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/html\r\ncontent-length: {}\r\ncache-control: no-store\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    // The terminal shows the result even if the tab was closed.
    drop(timeout(REQUEST_TIMEOUT, stream.write_all(response.as_bytes())).await);
}

pub(crate) async fn logout(session: &Session) -> anyhow::Result<()> {
    let logins = logins(session)?;
    let Some(file) = logins.token_file() else {
        say!("not logged in");
        return logins.delete();
    };
    let revoke = async {
        let options = session.options.clone().token_file(file);
        Client::with_options(&session.global.endpoints, options)?.logout(v1::LogoutRequest {}).await
    };
    let revoked = revoke.await;
    logins.delete()?;
    revoked.context("deleted the saved login, but could not revoke it")?;
    say!("logged out");
    Ok(())
}
