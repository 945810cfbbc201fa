//! The standard workloads for `table` and `compare`.

use crate::drive::{Load, Scale};
use crate::system::{Reads, Target};

pub const PUT: Load = Load {
    target: Target::Leader,
    clients: 64,
    reads_percent: 0,
    reads: Reads::Linearizable,
    rate: None,
    watchers: 0,
};
pub const PUT_ALL: Load = Load { target: Target::All, ..PUT };
pub const GET: Load = Load { target: Target::All, reads_percent: 100, ..PUT };

pub const LOADS: [(&str, Load); 13] = [
    ("put-1-leader", Load { clients: 1, ..PUT }),
    ("put-1-followers", Load { clients: 1, target: Target::Followers, ..PUT }),
    ("put-16-all", Load { clients: 16, target: Target::All, ..PUT }),
    ("put-64-leader", PUT),
    ("put-64-all", PUT_ALL),
    ("put-256-leader", Load { clients: 256, ..PUT }),
    ("put-256-all", Load { clients: 256, target: Target::All, ..PUT }),
    ("get-64-linearizable", GET),
    ("get-64-cached", Load { target: Target::Followers, reads: Reads::Cached, ..GET }),
    ("mix-64-95-5", Load { reads_percent: 95, ..GET }),
    ("watch-100", Load { target: Target::All, rate: Some(200), watchers: 100, ..PUT }),
    (CAPACITY, PUT_ALL),
    (TAIL, Load { target: Target::All, rate: Some(1500), ..PUT }),
];

/// The tail latency workload. It writes enough data to trigger several compactions, which cause the
/// longest stalls. `compare` derives its rate from [`CAPACITY`].
pub const TAIL: &str = "tail";
/// The writes of [`TAIL`], as fast as possible.
pub const CAPACITY: &str = "capacity";

/// Returns true if `--rows` lists the row or is not set.
pub fn is_selected(selection: &[String], row: &str) -> bool {
    selection.is_empty() || selection.iter().any(|name| name == row)
}

pub fn scale(row: &str, scale: Scale) -> Scale {
    match row {
        TAIL => Scale { value_bytes: 1024, seconds: 30, ..scale },
        // A shorter run would leave its compactions for later.
        CAPACITY => Scale { value_bytes: 1024, seconds: 10, ..scale },
        _ => scale,
    }
}
