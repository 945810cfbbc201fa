//! The commands that drive the SDK's private report schedule with a simulated clock.

#[path = "../../../report/schedule.rs"]
mod sdk;

use std::time::Duration;

use llm_config_client::v1;
use serde_json::Value;
use tokio::time::Instant;

use self::sdk::{Report, Schedule};
use super::expected::unquoted;
use super::syntax::Arguments;

/// The time in a case at which the schedule is created.
const START_SECONDS: f64 = -1.0;

pub(super) struct Simulation {
    schedule: Schedule,
    start: Instant,
}

impl Simulation {
    pub(super) fn new() -> Self {
        let start = Instant::now();
        Self { schedule: Schedule::new(start), start }
    }

    pub(super) fn due(&self) -> Value {
        ((self.schedule.due() - self.start).as_secs_f64() + START_SECONDS).into()
    }

    pub(super) fn request_revision(&mut self, revision: u64) {
        self.schedule.requested_revision = revision;
    }

    pub(super) fn call(&mut self, method: &str, args: &mut Arguments) {
        let now = self.start + Duration::from_secs_f64(args.take::<f64>() - START_SECONDS);
        match method {
            "sending" => self.schedule.sending(now, report(&args.take())),
            "changed" => self.schedule.changed(now, &report(&args.take())),
            "recovered" => self.schedule.recovered(now),
            "accepted" => {
                let interval = Duration::try_from_secs_f64(args.take()).unwrap_or_default();
                self.schedule.accepted(now, interval);
            }
            "failed" => {
                let status: Option<u16> = args.take();
                self.schedule.failed(now, status.is_some_and(|code| code < 500 && code != 429));
            }
            _ => panic!("unknown command: schedule.{method}"),
        }
    }
}

fn report(json: &Value) -> Report {
    let refused_revision = json["refused_revision"].as_u64().unwrap_or(0);
    let rejection = |item: &Value| v1::TenantRejection {
        tenant: unquoted(&item["tenant"]),
        problem: unquoted(&item["problem"]),
        revision: item["revision"].as_u64().unwrap(),
    };
    let rollout = |item: &Value| v1::RejectedRollout {
        key: unquoted(&item["key"]),
        problem: unquoted(&item["problem"]),
        ..Default::default()
    };
    // The SDK adds the counts only when it sends a report.
    let outcomes = |item: &Value| v1::RolloutOutcomes {
        key: unquoted(&item["key"]),
        id: item["id"].as_u64().unwrap(),
        ..Default::default()
    };
    let position = |item: &Value| u32::try_from(item.as_u64().unwrap()).unwrap();
    let list = |name: &str| json[name].as_array().into_iter().flatten();
    Report {
        revision: json["revision"].as_u64().unwrap(),
        problem: json.get("problem").map(|text| (unquoted(text), refused_revision)),
        rejections: list("rejections").map(rejection).collect(),
        rejected_rollouts: list("rejected_rollouts").map(rollout).collect(),
        predicted_rejections: list("predicted_rejections").map(position).collect(),
        outcomes: list("outcomes").map(outcomes).collect(),
        sync_error: json.get("sync_error").map(unquoted),
        ..Report::default()
    }
}
