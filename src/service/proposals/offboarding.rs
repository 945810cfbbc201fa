//! Blocks a user, and finds the tokens, bindings and proposals that the block doesn't affect.

use llm_config_domain::identity::{self, Profile, UserId, creators};
use llm_config_domain::{Action, Address, Credential, Need, Permissions, Value, policy, query};
use llm_config_replica::View;

use crate::approvals::people::owner_name;
use crate::approvals::stored::Proposal;
use crate::auth::users::{BlockRequest, UserStatus};
use crate::error::Result;
use crate::workflows::Workflow;
use crate::{Context, Service};

/// The fields are documented in `identity.proto`.
pub struct BlockedUser {
    pub user: UserStatus,
    pub disabled_tokens: Vec<String>,
    pub notes: Vec<String>,
}

impl Service {
    /// Blocks a user and their personal tokens, and lists what the block doesn't affect. Requires
    /// the `auth` permission. A failure to build that list is reported as a note, not as an error.
    pub async fn block_user(
        &self,
        context: &Context,
        request: BlockRequest,
    ) -> Result<BlockedUser> {
        let work = async {
            let (user, disabled_tokens) = self.block(context, request).await?;
            let find = async {
                let pending = self.active(Workflow::Proposal).await?;
                let profile = user.profile.clone();
                let permissions = self.rights(context)?;
                let now_ms = self.now_ms();
                let read =
                    move |view: &View, _| leftovers(view, &permissions, &profile, &pending, now_ms);
                self.on_view(context, read).await
            };
            // The block is already in effect.
            let notes = find.await.unwrap_or_else(|error| {
                vec![format!("cannot list the user's tokens and proposals: {error}; block the user again to retry")]
            });
            Ok(BlockedUser { user, disabled_tokens, notes })
        };
        self.counted(context, "user_block", work).await
    }
}

fn leftovers(
    view: &View,
    permissions: &Permissions,
    profile: &Profile,
    pending: &[(Address, u64)],
    now_ms: u64,
) -> Result<Vec<String>> {
    let name = profile.display_name();
    let mut notes = Vec::new();
    for token in policy::tokens(view)? {
        let creator = creators::of_token(view, &token.id)?;
        if is_creator(profile, creator.as_ref(), &token.created_by)
            && token.personal_owner().is_none()
            && !matches!(token.credential, Credential::Subject(_))
            && !token.is_expired(now_ms)
        {
            let id = token.id;
            let token = token.name;
            notes.push(format!("the token {token} that {name} created still works; to end that, run `llm-config token revoke {id}`"));
        }
    }
    // The block overrides the user's own bindings.
    let overridden = identity::bindings_of(view, &profile.id)?;
    for binding in identity::bindings(view)? {
        let creator = creators::of_binding(view, &binding.name)?;
        if is_creator(profile, creator.as_ref(), &binding.created_by)
            && !overridden.contains(&binding)
            && !binding.is_expired(now_ms)
        {
            let binding = binding.name;
            notes.push(format!("the binding {binding} that {name} created still grants access; to end that, run `llm-config binding delete {binding}`"));
        }
    }
    for (address, _) in pending {
        let value = query::get(view, address)?.and_then(|entry| entry.value);
        let proposal = value.as_ref().and_then(Value::json).and_then(Proposal::read);
        if proposal.is_some_and(|proposal| proposal.by.is_user(&profile.id))
            && permissions.satisfies(&Need::at(Action::Read, address))
        {
            let id = &address.key;
            notes.push(format!(
                "a proposal by {name} is still pending; see `llm-config change show {id}`"
            ));
        }
    }
    Ok(notes)
}

/// Returns whether the blocked user created a token or a binding. Names are compared if the
/// creator's account is unknown.
fn is_creator(profile: &Profile, account: Option<&UserId>, created_by: &str) -> bool {
    let name = profile.display_name();
    let has_same_name = owner_name(created_by) == name;
    match account {
        Some(account) if *account == profile.id => true,
        // A block also applies to other accounts with the same email address.
        Some(_) => has_same_name && name.contains('@'),
        None => has_same_name,
    }
}
