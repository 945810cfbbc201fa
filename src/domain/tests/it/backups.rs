//! Tests the record of which changes have a verified backup.

use llm_config_domain::backups::{BackupMeta, ConfirmBackup};
use llm_config_domain::{Command, Compact, Operation, query};

use crate::security::{bootstrapped_store, run, set};

fn confirm(changes: u64, read_at_ms: u64, copy: &str, is_off_site: bool) -> Operation {
    Operation::ConfirmBackup(ConfirmBackup { changes, read_at_ms, copy: copy.into(), is_off_site })
}

#[test]
fn tracks_oldest_change_without_off_site_copy() {
    let mut store = bootstrapped_store();
    let steps = [
        (10, Operation::Upgrade(6), 0, None, ""),
        (20, set("a", "1"), 0, None, ""),
        (30, Operation::Upgrade(7), 1, Some(30), ""),
        (40, set("a", "2"), 2, Some(30), ""),
        // The write happened during this upload.
        (50, confirm(1, 35, "old", true), 2, Some(35), ""),
        (60, confirm(2, 55, "disk", false), 2, Some(35), "disk"),
        (70, confirm(2, 65, "s3", true), 2, None, "s3 disk"),
        (71, confirm(2, 65, "s3", true), 2, None, "s3 disk"),
        (72, confirm(1, 35, "late", true), 2, None, "s3 disk"),
        (73, Operation::Sweep, 2, None, "s3 disk"),
        (74, Operation::Compact(Compact { revision: 0 }), 2, None, "s3 disk"),
        (80, set("a", "3"), 3, Some(80), ""),
        (81, confirm(1, 35, "late", true), 3, Some(80), ""),
        (82, confirm(2, u64::MAX, "wrong-clock", true), 3, Some(82), ""),
    ];
    for (time_ms, operation, changes, pending_since_ms, copies) in steps {
        run(&mut store, time_ms, &Command::new("system", operation)).unwrap();
        let copies = copies.split_whitespace().map(Into::into).collect();
        let expected = BackupMeta { changes, pending_since_ms, copies };
        assert_eq!(query::meta(&store).unwrap().backups, expected, "at {time_ms}");
    }
    run(&mut store, 90, &Command::new("system", confirm(4, 90, "future", true))).unwrap_err();
}
