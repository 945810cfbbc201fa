//! Role bindings and users.

use std::collections::BTreeMap;

use crate::{TokenView, all, document, non_empty, optional_time, some, time};

document! {
    /// Grants roles to a user, a group or a workload.
    BindingView of Binding {
        name: String,
        /// The issuer URL.
        issuer: String,
        /// `user`, `group` or `workload`.
        kind: String,
        /// The `sub` claim or the group name. Null until a user named `user_name` signs in.
        subject: Option<String> => non_empty,
        /// The claims that a workload must have besides its subject. Omitted if there are none.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        #[schema(required = false)]
        claims: BTreeMap<String, String> => BTreeMap::from_iter,
        /// The user's name when the binding was created, if it was known.
        user_name: Option<String> => non_empty,
        roles: Vec<String>,
        /// If empty, all namespaces are allowed.
        namespaces: Vec<String>,
        /// If empty, all environments are allowed.
        environments: Vec<String>,
        created_at: String => time,
        created_by: String,
        /// Null if the binding never expires.
        expires_at: Option<String> => optional_time,
    }
}

document! {
    /// A user who has signed in or has been blocked.
    UserView of User {
        /// The issuer URL.
        issuer: String,
        /// The `sub` claim.
        subject: String,
        /// The name claim from the latest sign-in. Null if it was missing or unverified.
        name: Option<String> => non_empty,
        /// The groups from the latest sign-in.
        groups: Vec<String>,
        /// Null unless the user is blocked.
        block: Option<UserBlockView> => some,
        /// When the user last signed in or presented a JWT, to within an hour.
        last_sign_in: Option<String> => optional_time,
    }
}

document! {
    /// The suspension of personal tokens.
    SuspensionView of TokenSuspension {
        /// How long personal tokens work after their owner's last sign-in, or 0 if suspension is off.
        after_seconds: u64,
        /// The suspended tokens. If suspension is off, the tokens whose owners haven't signed in for
        /// 30 days. Callers without the `auth` permission see only their own tokens.
        tokens: Vec<TokenView> => all,
    }
}

document! {
    UserBlockView of UserBlock {
        reason: String,
        created_at: String => time,
        created_by: String,
    }
}
