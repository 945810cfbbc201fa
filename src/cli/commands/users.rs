//! The `user` commands.

use anyhow::Context as _;
use comfy_table::Table;
use llm_config_api_types::UserView;
use llm_config_client::v1;

use crate::args::Users;
use crate::output::{cell, name, or_dash, table};
use crate::session::Session;

pub(crate) async fn run(session: &Session, command: Users) -> anyhow::Result<()> {
    let user = match command {
        Users::List { user } => return list(session, user.unwrap_or_default()).await,
        Users::Block { user, subject, issuer, reason, force } => {
            let (user, subject) =
                if subject { (String::new(), user) } else { (user, String::new()) };
            let request = v1::BlockUserRequest {
                user,
                subject,
                issuer: issuer.issuer,
                reason,
                force: force.force,
            };
            let response = session.client.block_user(request).await?;
            for token in response.disabled_tokens {
                say!("note: the personal token {token} no longer works");
            }
            response.notes.iter().for_each(|note| say!("warning: {note}"));
            response.user
        }
        Users::Delete { user, issuer, force } => {
            let request = v1::DeleteUserRequest { user, issuer: issuer.issuer, force: force.force };
            Some(session.client.delete_user(request).await?)
        }
        Users::Unblock { user, issuer } => {
            let request = v1::UnblockUserRequest { user, issuer: issuer.issuer };
            session.client.unblock_user(request).await?.user
        }
    };
    let view = UserView::from(user.context("the response is missing the user")?);
    session.output.print(&view, |view| users_table(std::slice::from_ref(view)))
}

async fn list(session: &Session, name: String) -> anyhow::Result<()> {
    let (mut users, mut cursor) = (Vec::new(), String::new());
    loop {
        let page =
            session.client.list_users(v1::ListUsersRequest { name: name.clone(), cursor }).await?;
        users.extend(page.items.into_iter().map(UserView::from));
        cursor = page.next_cursor;
        if cursor.is_empty() {
            break;
        }
    }
    users.sort_by(|a, b| (&a.name, &a.subject).cmp(&(&b.name, &b.subject)));
    session.output.print(&users, |users| users_table(users))
}

fn users_table(users: &[UserView]) -> Table {
    table(["NAME", "SUBJECT", "BLOCKED", "GROUPS", "ISSUER", "LAST SIGN-IN"], users, |user| {
        let blocked = match &user.block {
            None => "no".to_owned(),
            Some(block) if block.reason.is_empty() => format!("by {}", block.created_by),
            Some(block) => format!("by {}: {}", block.created_by, block.reason),
        };
        [
            or_dash(user.name.as_deref().unwrap_or_default()),
            name(&user.subject),
            cell(&blocked),
            or_dash(&user.groups.join(",")),
            cell(&user.issuer),
            or_dash(user.last_sign_in.as_deref().unwrap_or_default()),
        ]
    })
}
