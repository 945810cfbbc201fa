//! Approval policies, which protect an environment from direct writes.

use crate::client::{Client, Effect};
use crate::error::Error;
use crate::newer_calls::newer_calls;
use crate::services::policies;
use crate::v1;

impl Client {
    newer_calls! {
        policies, "enforced approval policies";
        /// Creates or replaces an enforced policy. To remove a requirement, use [`Client::bypass`].
        write() set_policy(SetPolicyRequest) -> PolicyResponse;
        /// Deletes an enforced policy. Requires [`Client::bypass`].
        write() delete_policy(DeletePolicyRequest) -> PolicyResponse;
        /// Combines the policies that apply to a namespace and environment.
        read(Effect::Read) get_effective_policy(GetEffectivePolicyRequest) -> EffectivePolicy;
        /// Lists the policies of the namespaces that the caller can read.
        read(Effect::Read) list_policies(ListPoliciesRequest) -> ListPoliciesResponse;
    }

    newer_calls! {
        policies, "forgetting a check";
        /// Lets a name count as a person again, except under the policies that list it as a check.
        call(Effect::Change) forget_check(ForgetCheckRequest) -> PolicyResponse;
    }
}
