//! The operations that `growth` measures, in the order in which they run.

use Growth::{Flat, Job, Output};
use Operation::{
    Approve, AuditFrom, Cli, Disk, Http, Idle, Import, Join, Memory, Once, PlanRevert, Restart,
    Rotate,
};

use crate::deployment::SET_SECRET;

pub const CREATE_TOKEN: &str =
    r#"POST /api/v1/auth/tokens {"name":"app-$N","roles":["editor"],"expires_in_seconds":9000000}"#;
pub const PUT_SCHEMA: &str = r#"PUT /api/v1/schemas/app-$N/key-0 {"schema":{"type":"string"}}"#;
pub const PUT_ROLE: &str =
    r#"PUT /api/v1/auth/roles/app-$N {"grants":[{"actions":["read"],"namespaces":["app-$N"]}]}"#;
pub const PUT: &str = r#"PUT /api/v1/configs/unwatched/counter {"value":$N}"#;
const PLAN_WRITE: &str = r#"POST /api/v1/plan {"write":{"operations":[
    {"op":"set","namespace":"app-0","key":"key-3","value":$N}]}}"#;
const PLAN_PROMOTE: &str = r#"POST /api/v1/plan {"promote":
    {"namespace":"app-0","from":"staging","to":"production","keys":["key-3","key-4"]}}"#;

/// How the cost of an operation is allowed to grow.
#[derive(Debug, Clone, Copy)]
pub enum Growth {
    Flat,
    /// The response lists what has grown, so costs are compared per response byte.
    Output,
    /// The operation must process each of these units, so costs are compared per unit.
    Job(&'static str),
}

/// In a request, `$N` is replaced by a number that has not been used before.
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    /// A cheap request, which is measured in batches.
    Http(&'static str),
    /// A request that is expensive or enlarges the store.
    Once(&'static str),
    /// A CLI command, including all of the pages that it reads.
    Cli(&'static str),
    Import,
    PlanRevert,
    Approve,
    AuditFrom,
    Rotate,
    Idle,
    Memory,
    Disk,
    Restart {
        kill: bool,
    },
    Join {
        measure_leader: bool,
    },
}

impl Operation {
    pub fn unit(self) -> &'static str {
        match self {
            Idle => "% of a core",
            Memory | Disk => "MiB",
            _ => "CPU ms",
        }
    }
}

/// Applications run during the rows whose names have this suffix.
pub const WATCHED: &str = "-watched";
pub const MEMORY_RESTARTED: &str = "memory-restarted";

pub const ROWS: &[(&str, Growth, Operation)] = &[
    ("idle", Flat, Idle),
    ("memory", Flat, Memory),
    ("disk", Job("record"), Disk),
    ("put", Flat, Http(PUT)),
    ("get", Flat, Http("GET /api/v1/configs/app-0/key-0")),
    ("resolve", Flat, Http("GET /api/v1/resolve/app-0")),
    ("namespaces", Output, Http("GET /api/v1/namespaces?limit=1000")),
    ("export", Flat, Cli("export --namespace app-0")),
    ("import", Flat, Import),
    ("check", Flat, Cli("check app-0")),
    ("plan-write", Flat, Http(PLAN_WRITE)),
    ("plan-revert", Flat, PlanRevert),
    ("plan-promote", Flat, Http(PLAN_PROMOTE)),
    ("change-list", Flat, Http("GET /api/v1/changes")),
    ("change-approve", Flat, Approve),
    ("console-overview", Output, Http("GET /console/")),
    ("console-proposals", Flat, Http("GET /console/changes")),
    ("console-rollouts", Output, Http("GET /console/rollouts")),
    ("console-namespaces", Output, Http("GET /console/namespaces")),
    ("console-search-no-hit", Job("scanned entry"), Once("GET /console/search?q=no-such-text")),
    ("console-access", Output, Once("GET /console/access")),
    ("audit-list", Flat, Cli("audit list")),
    ("audit-actor-no-hit", Flat, Cli("audit list --actor no-such-actor")),
    ("audit-from-one-hit", Flat, AuditFrom),
    ("audit-verify", Job("record"), Once("GET /api/v1/audit/verify")),
    ("metrics", Flat, Http("GET /metrics")),
    ("health", Flat, Http("GET /health")),
    ("backup", Output, Once("POST /api/v1/admin/backup")),
    ("keys-rotate", Job("key"), Rotate),
    ("token-create", Flat, Once(CREATE_TOKEN)),
    ("schema-create", Flat, Once(PUT_SCHEMA)),
    ("role-create", Flat, Once(PUT_ROLE)),
    ("first-secret", Flat, Once(SET_SECRET)),
    ("put-watched", Flat, Http(PUT)),
    ("token-create-watched", Flat, Once(CREATE_TOKEN)),
    ("clients-watched", Output, Once("GET /api/v1/clients")),
    ("idle-watched", Job("application"), Idle),
    ("start", Flat, Restart { kill: false }),
    ("start-after-kill", Flat, Restart { kill: true }),
    (MEMORY_RESTARTED, Flat, Memory),
    ("new-node-leader", Job("record"), Join { measure_leader: true }),
    ("new-node", Job("record"), Join { measure_leader: false }),
];
