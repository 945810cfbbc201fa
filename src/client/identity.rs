//! Role bindings, users and logins.

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::identity;
use crate::v1;

impl Client {
    calls! {
        call(Effect::Change) identity;
        /// Grants roles to a user, a group or a workload.
        create_binding(CreateBindingRequest) -> CreateBindingResponse;
        /// Creates or replaces a role binding without interrupting access.
        put_binding(PutBindingRequest) -> PutBindingResponse;
        /// Deletes a role binding.
        delete_binding(DeleteBindingRequest) -> DeleteBindingResponse;
        /// Rejects a user's JWTs and personal tokens, and closes the user's sessions.
        block_user(BlockUserRequest) -> BlockUserResponse;
        /// Unblocks a user.
        unblock_user(UnblockUserRequest) -> UnblockUserResponse;
        /// Forgets a user, and revokes their personal tokens.
        delete_user(DeleteUserRequest) -> User;
        /// Sets how long personal tokens work after their owner's last sign-in.
        set_token_suspension(SetTokenSuspensionRequest) -> TokenSuspension;
        /// Revokes this client's token if it came from `llm-config login`.
        logout(LogoutRequest) -> LogoutResponse;
    }

    calls! {
        call(Effect::LeaderRead) identity;
        /// Fetches a role binding by name.
        get_binding(GetBindingRequest) -> Binding;
        /// Lists all role bindings.
        list_bindings(ListBindingsRequest) -> ListBindingsResponse;
        /// Fetches a page of the users who have signed in or have been blocked.
        list_users(ListUsersRequest) -> ListUsersResponse;
    }

    calls! {
        call(Effect::Read) identity;
        /// Returns when personal tokens are suspended, and the tokens that this affects.
        get_token_suspension(GetTokenSuspensionRequest) -> TokenSuspension;
        /// Returns the console page that authorizes `llm-config login`. Needs no token.
        get_login_url(GetLoginUrlRequest) -> GetLoginUrlResponse;
    }
}
