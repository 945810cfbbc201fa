//! Plans, which show what applications would receive after a change, and erasure.

use crate::client::{Client, Effect};
use crate::error::Error;
use crate::newer_calls::newer_calls;
use crate::services::{erasure, plans};
use crate::v1;

impl Client {
    newer_calls! {
        plans, "plans";
        /// Computes the effects of a change without applying it.
        read(Effect::Read) get_plan(PlanRequest) -> Plan;
        /// Applies a plan in one transaction, or submits it as one proposal. Fails with
        /// `VERSION_CONFLICT` if the plan no longer matches [`v1::ApplyPlanRequest::fingerprint`].
        write() apply_plan(ApplyPlanRequest) -> ApplyPlanResponse;
        /// Fetches a page of the revisions that changed what an environment serves, newest first.
        read(Effect::Read) list_revisions(ListRevisionsRequest) -> ListRevisionsResponse;
    }

    newer_calls! {
        plans, "plan options";
        /// Like [`Self::get_plan`], with [`v1::PlanOptions`].
        read(Effect::Read) get_plan_with_options(GetPlanWithOptionsRequest) -> Plan;
        /// Like [`Self::apply_plan`], with [`v1::PlanOptions`].
        write() apply_plan_with_options(ApplyPlanWithOptionsRequest) -> ApplyPlanResponse;
    }

    newer_calls! {
        erasure, "erasure";
        /// Erases the values of an entry's old versions, ended rollouts and closed proposals. This
        /// cannot be undone.
        call(Effect::Change) erase(EraseRequest) -> Erasure;
    }
}
