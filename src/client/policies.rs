//! Approval policies, which protect an environment from direct writes.

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::policies;
use crate::v1;

impl Client {
    calls! {
        write() policies, revision;
        /// Creates or replaces an enforced policy. To remove a requirement, use [`Client::bypass`].
        set_policy(SetPolicyRequest) -> PolicyResponse;
        /// Deletes an enforced policy. Requires [`Client::bypass`].
        delete_policy(DeletePolicyRequest) -> PolicyResponse;
    }

    calls! {
        read(Effect::Read) policies, revision;
        /// Combines the policies that apply to a namespace and environment.
        get_effective_policy(GetEffectivePolicyRequest) -> EffectivePolicy;
        /// Lists the policies of the namespaces that the caller can read.
        list_policies(ListPoliciesRequest) -> ListPoliciesResponse;
    }

    calls! {
        call(Effect::Change) policies, revision;
        /// Lets a name count as a person again, except under the policies that list it as a check.
        forget_check(ForgetCheckRequest) -> PolicyResponse;
    }
}
