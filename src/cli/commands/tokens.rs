//! The `token` and `whoami` commands.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use comfy_table::Table;
use llm_config_api_types::{SuspensionView, TokenView, WhoAmIView};
use llm_config_client::v1;

use crate::args::{CreateToken, Format, Tokens};
use crate::commands::{app_access, roles};
use crate::error::{Usage, rejection};
use crate::output::view::views;
use crate::output::{self, cell, or_all, or_dash, table};
use crate::session::{Session, pagination};

const PAGE_LIMIT: u32 = 1_000;
/// The timeout for lookups that a command may not need.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(session: &Session, command: Tokens) -> anyhow::Result<()> {
    match command {
        Tokens::Create(args) => create(session, args).await,
        Tokens::List => {
            let tokens: Vec<TokenView> = views(list(session).await?);
            session.output.print(&tokens, |tokens| tokens_table(tokens))
        }
        Tokens::Suspension { after, off, force } => {
            let after_seconds = after.map(|time| time.as_secs()).or(off.then_some(0));
            suspension(session, after_seconds, force.force).await
        }
        Tokens::Revoke { id, force } => {
            let (id, token) = revoke(session, id, force.force).await?;
            say!("revoked token {id}");
            if token.as_ref().is_some_and(|token| token.name == "bootstrap") {
                say!(
                    "warning: by default, the Helm chart's backup job uses this token; if you run that job, give it another token. --off-site-location needs no token"
                );
            }
            if let Some(subject) = token.and_then(|token| token.subject) {
                say!(
                    "warning: {subject} still has any access that their groups grant; to remove all access, run `llm-config user block`"
                );
            }
            Ok(())
        }
    }
}

async fn suspension(
    session: &Session,
    after_seconds: Option<u64>,
    force: bool,
) -> anyhow::Result<()> {
    let view = SuspensionView::from(match after_seconds {
        None => session.client.get_token_suspension(v1::GetTokenSuspensionRequest {}).await?,
        Some(after_seconds) => {
            let request = v1::SetTokenSuspensionRequest { after_seconds, force };
            session.client.set_token_suspension(request).await?
        }
    });
    session.output.print_text(&view, |view| {
        let (setting, heading) = match view.after_seconds {
            0 => ("Personal tokens are never suspended.".to_owned(), "`--after 30d` would suspend"),
            seconds => (
                format!(
                    "Personal tokens are suspended {} after their owner's last sign-in.",
                    output::span(seconds)
                ),
                "Suspended",
            ),
        };
        match view.tokens.is_empty() {
            true => format!("{setting}\n"),
            false => format!("{setting} {heading}:\n{}\n", tokens_table(&view.tokens).trim_fmt()),
        }
    })
}

/// Warns about the personal tokens that suspension would affect, if it is off.
pub(super) async fn mention_inactive_owners(session: &Session) {
    let request = session.client.get_token_suspension(v1::GetTokenSuspensionRequest {});
    if let Ok(Ok(status)) = tokio::time::timeout(LOOKUP_TIMEOUT, request).await
        && status.after_seconds == 0
        && !status.tokens.is_empty()
    {
        say!(
            "warning: the owners of {} haven't signed in for 30 days; see `llm-config token suspension`",
            output::count(status.tokens.len(), "personal token")
        );
    }
}

/// Lists all tokens, sorted by ID.
async fn list(session: &Session) -> anyhow::Result<Vec<v1::Token>> {
    let pages = pagination::all(async |cursor| {
        let request = v1::ListTokensRequest { prefix: String::new(), limit: PAGE_LIMIT, cursor };
        let page = session.client.list_tokens(request).await?;
        Ok((page.items, page.next_cursor))
    });
    let mut tokens: Vec<v1::Token> = pages.await?;
    tokens.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(tokens)
}

/// Revokes a token. Returns its ID, and the token if it was listed.
async fn revoke(
    session: &Session,
    id_or_name: String,
    force: bool,
) -> anyhow::Result<(String, Option<TokenView>)> {
    let send = async |id: &str| {
        let request = v1::RevokeTokenRequest { id: id.to_owned(), force };
        anyhow::Ok(session.client.revoke_token(request).await?)
    };
    let tokens = match tokio::time::timeout(LOOKUP_TIMEOUT, list(session)).await {
        Ok(Ok(tokens)) => tokens,
        // A revocation can be urgent, so try the argument as an ID before waiting for the list.
        _ => match send(&id_or_name).await {
            // The argument may be a name, and NOT_FOUND would suggest that the token is revoked.
            Err(error)
                if rejection(&error).is_some_and(|rejection| rejection.code == "NOT_FOUND") =>
            {
                list(session)
                    .await
                    .context("no token has this ID, and looking it up by name failed")?
            }
            result => return result.map(|_| (id_or_name, None)),
        },
    };
    let (id, token) = find(tokens, id_or_name)?;
    send(&id).await?;
    Ok((id, token))
}

fn find(tokens: Vec<v1::Token>, id_or_name: String) -> anyhow::Result<(String, Option<TokenView>)> {
    let mut tokens: Vec<TokenView> = views(tokens);
    let is_id = tokens.iter().any(|token| token.id == id_or_name);
    tokens.retain(|token| id_or_name == *if is_id { &token.id } else { &token.name });
    let ids = Vec::from_iter(tokens.iter().map(|token| token.id.as_str())).join(", ");
    ensure!(
        tokens.len() <= 1,
        "several tokens are named {id_or_name:?}; pass one of their IDs: {ids}"
    );
    Ok(tokens.pop().map_or((id_or_name, None), |token| (token.id.clone(), Some(token))))
}

/// Returns the environments from `--environments` or `--env`.
pub(super) fn environments(session: &Session, listed: Vec<String>) -> Result<Vec<String>, Usage> {
    match &session.global.env {
        None => Ok(listed),
        Some(environment) if listed.is_empty() => Ok(vec![environment.clone()]),
        Some(_) => Err(Usage("specify either --env or --environments, not both".to_owned())),
    }
}

async fn create(session: &Session, args: CreateToken) -> anyhow::Result<()> {
    let reason =
        "subject tokens cannot be created; grant the role with `llm-config binding create --user`";
    ensure!(args.subject.is_none(), Usage(reason.to_owned()));
    let environments = environments(session, args.environments)?;
    let is_for_app = !args.app.is_empty();
    let mut request = v1::CreateTokenRequest {
        name: args.name,
        roles: args.roles,
        namespaces: args.namespaces,
        environments,
        expires_in_seconds: args.expires_in.map(|time| time.as_secs()),
        certificate: args.certificate,
        service: args.service || is_for_app,
    };
    if is_for_app {
        app_access::prepare(session, args.app, &mut request).await?;
    }
    let response = session.client.create_token(request).await?;
    let info = response.info.context("the response is missing the token")?;
    let token = Some(response.token).filter(|text| !text.is_empty());
    let view = TokenView { token, ..info.into() };
    if session.output.format == Format::Table
        && let Some(token) = &view.token
    {
        output::line(token)?;
    } else {
        session.output.print(&view, |view| tokens_table(std::slice::from_ref(view)))?;
    }
    let TokenView { id, name, certificate, expires_at, .. } = &view;
    let expiration =
        expires_at.as_ref().map_or("never expires".to_owned(), |at| format!("expires {at}"));
    match certificate {
        None => {
            say!("token {id} for {name} {expiration}; save it now, as it will not be shown again")
        }
        Some(certificate) => {
            say!(
                "token {id} for {name} {expiration}; it applies to client certificates for {certificate}"
            );
        }
    }
    if view.owner.is_some() {
        say!(
            "note: this personal token acts for you and stops working when you lose access or stop signing in; for an application, use --service or --app"
        );
    }
    Ok(())
}

fn tokens_table(tokens: &[TokenView]) -> Table {
    let header = [
        "ID",
        "NAME",
        "CREDENTIAL",
        "ROLES",
        "NAMESPACES",
        "ENVIRONMENTS",
        "EXPIRES",
        "BY",
        "TYPE",
    ];
    table(header, tokens, |token| {
        let credential = match (&token.certificate, &token.subject) {
            (Some(certificate), _) => format!("certificate {}", cell(certificate)),
            (_, Some(subject)) => format!("subject {}", cell(subject)),
            (None, None) => or_dash(&token.prefix),
        };
        [
            cell(&token.id),
            cell(&token.name),
            credential,
            cell(&token.roles.join(",")),
            or_all(&token.namespaces),
            or_all(&token.environments),
            expiry(&token.expires_at),
            or_dash(&token.created_by),
            or_dash(match (&token.owner, &token.subject) {
                (Some(_), None) => "personal",
                _ if token.service => "service",
                _ => "",
            }),
        ]
    })
}

/// Formats an expiry time, with a note if it has passed or is within a week.
pub(super) fn expiry(time: &Option<String>) -> String {
    let text = or_never(time);
    let Ok(at) = text.parse::<jiff::Timestamp>() else { return text };
    let remaining = at.duration_since(jiff::Timestamp::now());
    match remaining.as_hours() {
        _ if remaining.is_negative() => format!("{text} (expired)"),
        hours @ ..48 => format!("{text} (in {hours} h)"),
        hours @ ..168 => format!("{text} (in {} days)", hours / 24),
        _ => text,
    }
}

fn or_never(time: &Option<String>) -> String {
    time.clone().unwrap_or_else(|| "never".to_owned())
}

pub(crate) async fn who_am_i(session: &Session) -> anyhow::Result<()> {
    let identity = WhoAmIView::from(session.client.who_am_i(v1::WhoAmIRequest {}).await?);
    session.output.print(&identity, |identity| {
        let approval = match identity.approval.as_str() {
            "reviewer" => "counts as a reviewer",
            "check" => "counts only as the check with this name",
            _ => "doesn't count",
        };
        let mut fields = vec![
            ("name", cell(&identity.name)),
            ("principal", or_dash(&identity.principal)),
            ("authentication", cell(&identity.method)),
            ("expires", or_never(&identity.expires_at)),
            ("kind", cell(&identity.kind)),
            ("approval", approval.to_owned()),
        ];
        fields.extend(identity.grants.iter().map(|grant| ("permission", roles::grant(grant))));
        fields.push(("allowed namespaces", or_all(&identity.namespaces)));
        fields.push(("allowed environments", or_all(&identity.environments)));
        table(["FIELD", "VALUE"], fields, |(field, value)| [field.to_owned(), value])
    })
}
