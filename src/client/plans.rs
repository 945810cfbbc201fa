//! Plans, which show what applications would receive after a change, and erasure.

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::{erasure, plans};
use crate::v1;

impl Client {
    calls! {
        read(Effect::Read) plans, revision;
        /// Computes the effects of a change without applying it.
        get_plan(PlanRequest) -> Plan;
        /// Fetches a page of the revisions that changed what an environment serves, newest first.
        list_revisions(ListRevisionsRequest) -> ListRevisionsResponse;
    }

    calls! {
        write() plans, revision;
        /// Applies a plan in one transaction, or submits it as one proposal. Fails with
        /// `VERSION_CONFLICT` if the plan no longer matches [`v1::ApplyPlanRequest::fingerprint`].
        apply_plan(ApplyPlanRequest) -> ApplyPlanResponse;
    }

    calls! {
        call(Effect::Change) erasure, revision;
        /// Erases the values of an entry's old versions, ended rollouts and closed proposals. This
        /// cannot be undone.
        erase(EraseRequest) -> Erasure;
    }
}
