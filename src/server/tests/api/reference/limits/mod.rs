//! Generates `limits.md` from the constants that enforce the limits.
//!
//! `page.txt` is the template. A placeholder is `{UNIT FILE:CONSTANT}`, where the file defaults to
//! `domain/limits`. Every constant with `_MAX` in its name must be on the page or in `internal.txt`.

mod constants;

use std::collections::{BTreeSet, HashMap};

use llm_config_service::ServiceLimits;
use llm_config_service::backups::BackupLimits;
use llm_config_service::watch::WatchLimits;
use llm_config_tests::ROOT;

use super::check_page;
use constants::{Constants, DOMAIN};

const DIRECTORY: &str = "src/server/tests/api/reference/limits";

/// Formats a number with thousands separators.
fn count(number: impl ToString) -> String {
    let mut text = number.to_string();
    for position in (1..=text.len().saturating_sub(3)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// Formats an amount in the largest unit that divides it evenly. `units` is in descending order.
fn in_units(amount: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().find(|(size, _)| amount.is_multiple_of(*size)).unwrap();
    let unit = if amount == *size { unit.trim_end_matches('s') } else { unit };
    format!("{} {unit}", count(amount / size))
}

fn bytes(amount: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")];
    in_units(amount, &units)
}

fn milliseconds(amount: u64) -> String {
    let units = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1_000, "seconds"),
        (1, "milliseconds"),
    ];
    in_units(amount, &units)
}

/// Returns the limits that are not constants. Durations are in milliseconds.
fn defaults() -> HashMap<&'static str, u64> {
    // The patterns are exhaustive, so a new field doesn't compile until it is handled here.
    let ServiceLimits { requests, request_bytes, backups, request_timeout: _ } =
        ServiceLimits::default();
    let BackupLimits { streams, stall_timeout, stream_timeout, keep: _, disk_reserve_bytes: _ } =
        backups;
    let WatchLimits {
        watchers,
        held_bytes,
        ring_revisions: _,
        ring_bytes: _,
        bookmark_interval: _,
        staleness_max: _,
    } = WatchLimits::default();
    let schema = std::fs::read_to_string(format!("{ROOT}/src/values/rollout.json")).unwrap();
    let schema: serde_json::Value = serde_json::from_str(&schema).unwrap();
    let rollout =
        |field: &str, keyword: &str| schema["properties"][field][keyword].as_u64().unwrap();
    HashMap::from([
        ("requests", requests as u64),
        ("request_bytes", request_bytes as u64),
        ("watchers", watchers as u64),
        ("held_bytes", held_bytes as u64),
        ("streams", streams as u64),
        ("stall_timeout", stall_timeout.as_millis() as u64),
        ("stream_timeout", stream_timeout.as_millis() as u64),
        ("rollout.steps", rollout("steps", "maxItems")),
        ("rollout.every", rollout("every", "maximum")),
        ("rollout.bake", rollout("bake", "maximum")),
        ("rollout.abort_on", rollout("abort_on", "maxItems")),
    ])
}

fn read(name: &str) -> String {
    std::fs::read_to_string(format!("{ROOT}/{DIRECTORY}/{name}")).unwrap()
}

/// Returns the unit and the name in each placeholder.
fn placeholders(template: &str) -> impl Iterator<Item = (&str, &str)> {
    template.split(['{', '}']).skip(1).step_by(2).map(|text| text.split_once(' ').unwrap())
}

fn file_and_constant(name: &str) -> (&str, &str) {
    name.split_once(':').unwrap_or((DOMAIN, name))
}

#[test]
fn page_is_up_to_date() {
    let (template, constants, mut defaults) = (read("page.txt"), Constants::read(), defaults());
    let mut page = template.clone();
    for (unit, name) in placeholders(&template) {
        let (file, constant) = file_and_constant(name);
        let value = defaults.remove(name).unwrap_or_else(|| constants.value(file, constant));
        let text = match unit {
            "count" => count(value),
            "bytes" => bytes(value),
            "milliseconds" => milliseconds(value),
            "seconds" => milliseconds(value * 1_000),
            "days" => milliseconds(value * 86_400_000),
            _ => panic!("unknown unit {unit}"),
        };
        page = page.replace(&format!("{{{unit} {name}}}"), &text);
    }
    assert!(defaults.is_empty(), "add {defaults:?} to {DIRECTORY}/page.txt");
    check_page("limits.md", &format!("{DIRECTORY}/page.txt"), &page);
}

#[test]
fn every_limit_is_documented_or_internal() {
    let (template, internal, constants) =
        (read("page.txt"), read("internal.txt"), Constants::read());
    let mut listed: BTreeSet<_> =
        placeholders(&template).map(|(_, name)| file_and_constant(name)).collect();
    let lines = internal.lines().filter(|line| !line.starts_with('#'));
    for (file, names) in lines.filter_map(|line| line.split_once(' ')) {
        for name in names.split(' ') {
            assert!(
                constants.contains(file, name),
                "remove {file} {name} from {DIRECTORY}/internal.txt"
            );
            listed.insert((file, name));
        }
    }
    let limits = constants.names().filter(|(file, name)| *file == DOMAIN || name.contains("_MAX"));
    let missing: Vec<_> = limits.filter(|limit| !listed.contains(limit)).collect();
    assert!(missing.is_empty(), "add {missing:?} to page.txt or internal.txt in {DIRECTORY}");
}

#[test]
fn cli_uses_the_limits_of_the_server() {
    let constants = Constants::read();
    let limit = constants.value("cli/commands/txn", "OPERATIONS_MAX");
    assert_eq!(limit, llm_config_domain::limits::TXN_OPS_MAX as u64);
}
