//! Converts a report to its request message, and sends it.

use tonic::{Request, Response, Status};

use super::{Report, truncate};
use crate::link::Link;
use crate::services::reports;
use crate::v1;

/// The fields of a report that describe the process instead of its values.
#[derive(Clone, Copy)]
pub(super) struct Lifecycle {
    pub(super) sequence: u64,
    /// Set in the last report, if a guarded rollout applies.
    pub(super) exit: Option<Exit>,
    pub(super) can_freeze: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    Expected,
    Crash,
}

pub(super) async fn send(
    link: Link,
    identity: &v1::ReportRequest,
    lifecycle: Lifecycle,
    request: Request<Report>,
) -> Result<Response<v1::ReportResponse>, Status> {
    reports(link).report_status(request.map(|report| message(identity, lifecycle, report))).await
}

fn message(
    identity: &v1::ReportRequest,
    lifecycle: Lifecycle,
    report: Report,
) -> v1::ReportStatusRequest {
    let (problem, refused_revision) = report.problem.unwrap_or_default();
    let basic = v1::ReportRequest {
        cluster: report.cluster,
        revision: report.revision,
        problem: truncate(&problem),
        refused_revision,
        ..identity.clone()
    };
    let problems = v1::ReportProblemsRequest {
        report: Some(basic),
        rejections: report.rejections,
        rejected_rollouts: report.rejected_rollouts,
        render_failures: report.render_failures,
    };
    let exit = match lifecycle.exit {
        Some(Exit::Expected) => "expected",
        Some(Exit::Crash) => "crash",
        None => "",
    };
    v1::ReportStatusRequest {
        problems: Some(problems),
        withheld_secrets: report.withheld_secrets,
        sync_error: report.sync_error.unwrap_or_default(),
        predicted_rejections: report.predicted_rejections,
        sequence: lifecycle.sequence,
        outcomes: report.outcomes,
        exit: exit.to_owned(),
        can_freeze: lifecycle.can_freeze,
        rollout_warnings: report.rollout_warnings,
        fallback_renders: report.fallback_renders,
    }
}
