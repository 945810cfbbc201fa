//! Blocked users and banned addresses.

use llm_config_service::BlockedUser;
use llm_config_service::auth::users::{BlockRequest, UserStatus};
use llm_config_service::error::Result;
use maud::{Markup, html};

use super::paging::{more, page};
use super::{Notice, tab_link};
use crate::request::{ConsoleCall, Fields};
use crate::ui::widgets::{button, empty_state, input, relative_time, table, text};

pub(super) async fn users(call: &ConsoleCall, failed_form: Option<&Fields>) -> Result<Markup> {
    let blocked = call.service.blocked_users(&call.context(), page(call, "users")).await?;
    let field = |name| failed_form.map_or("", |form| form.text(name));
    Ok(html! {
        form.card.narrow method="post" action=(tab_link("users")) {
            h2 { "Block a user" }
            p.hint { "The user is signed out everywhere, and their personal tokens stop working." }
            (input("User name or subject", "user", field("user")))
            (input("Reason", "reason", field("reason")))
            button.danger name="do" value="block" { "Block user" }
        }
        @if !blocked.items.is_empty() {
            (table("Blocked users", ["User", "Reason", "Blocked", "Action"], blocked.items.iter().filter_map(block_row)))
        }
        (more(call, "users", blocked.next_cursor.as_deref()))
    })
}

fn block_row(UserStatus { profile, block, .. }: &UserStatus) -> Option<[Markup; 4]> {
    let (block, id, name) = (block.as_ref()?, &profile.id, profile.display_name());
    Some([
        html! { (text(name)) small { (text(&id.subject)) " at " (text(&id.issuer)) } },
        text(&block.reason),
        html! { (relative_time(block.created_at_ms)) " by " (text(&block.created_by)) },
        button(
            &tab_link("users"),
            &[("do", "unblock"), ("user", &id.subject), ("issuer", &id.issuer)],
            "Unblock",
            name,
        ),
    ])
}

pub(super) fn block_request(form: &Fields) -> BlockRequest {
    let [user, issuer, reason] =
        ["user", "issuer", "reason"].map(|name| form.text(name).trim().to_owned());
    BlockRequest { user, issuer, reason, ..BlockRequest::default() }
}

pub(super) async fn block(call: &ConsoleCall) -> Result<Notice> {
    let BlockedUser { user, disabled_tokens, notes } =
        call.service.block_user(&call.context(), block_request(&call.form)).await?;
    let disabled =
        disabled_tokens.iter().map(|name| format!("the personal token {name} no longer works"));
    let notes = disabled.chain(notes);
    Ok(Notice::Done(format!("Blocked {}.", user.profile.display_name()), notes.collect()))
}

pub(super) async fn bans(call: &ConsoleCall) -> Result<Markup> {
    let bans = call.service.ban_page(&call.context(), page(call, "bans")).await?;
    let rows = bans.items.iter().map(|ban| {
        let lift = button(
            &tab_link("bans"),
            &[("do", "lift"), ("address", &ban.address)],
            "Unban",
            &ban.address,
        );
        [text(&ban.address), text(&ban.reason), relative_time(ban.until_ms), lift]
    });
    Ok(html! {
        @if bans.items.is_empty() {
            (empty_state("No banned addresses", &html! { "An address is banned for a while if it repeatedly fails to authenticate." }, "operations/access#rate-limits-and-bans"))
        } @else { (table("Banned addresses", ["Address", "Reason", "Expires", "Action"], rows)) }
        (more(call, "bans", bans.next_cursor.as_deref()))
    })
}
