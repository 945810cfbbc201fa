//! The cluster status page.

use llm_config_api::http::HandlerResult;
use llm_config_api_types::UpgradeView;
use llm_config_service::{NodeHealth, Usage};
use llm_config_units::format_size;
use maud::{Markup, html};

use crate::links::link;
use crate::parts::health::{Health, tolerance};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{absolute_time, badge, meter, relative_time, table, text};

/// Auto-refresh interval in seconds. Auto-refresh is off by default because it makes the page
/// harder to read.
const REFRESH: &str = "5";

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let (health, refreshes) = (Health::read(&call).await?, call.query.has("refresh"));
    let (status, nodes, problems) =
        (&health.cluster.status, &health.cluster.nodes, health.problems());
    let rows = nodes.iter().map(|node| {
        let member = &node.member;
        [
            html! { (member.id) @if member.id == status.node_id { " (this node)" } small { (text(&member.addresses.http)) } },
            text(member.role.as_str()),
            if member.reachable { badge("good", "reachable") } else { badge("bad", "unreachable") },
            match node.lag_entries {
                Some(1) => text("1 entry"),
                Some(lag) => html! { (lag) " entries" },
                None => text("unknown"),
            },
            usage(&format!("Disk usage of node {}", member.id), node.disk.filter(|disk| disk.total_bytes > 0)),
            usage(&format!("Quota usage of node {}", member.id), node.quota),
            text(&member.version),
        ]
    });
    let upgrade = UpgradeView::from(call.service.upgrade_status());
    let main = html! {
        @if problems.is_empty() { (health.no_problems("Cluster healthy.", "All nodes are reachable and have enough space.")) }
        @for problem in &problems { (problem) }
        p {
            (tolerance(status, health.cluster.progress.failure_tolerance))
            @if let Some(leader) = status.leader_id { " Leader: node " (leader) ", term " (status.term) "." }
        }
        @for zone in call.service.critical_zones(status, &call.service.zones()) {
            p.notice { "Losing zone " (text(&zone)) " would end the quorum." }
        }
        p.notice[!upgrade.is_finalized()] { "The cluster uses " (upgrade.summary()) "." }
        (table("Members", ["Node", "Role", "Status", "Lag", "Disk", "Storage quota", "Version"], rows))
        @if health.cluster.includes_backups {
            (table("Backups", ["Node", "Latest backup", "Size", "Last attempt", "Last download"], nodes.iter().map(backup_row)))
            @if health.off_site.is_enabled() {
                p { "Off-site backups: " (text(&health.off_site.summary)) "." }
                @for note in &health.off_site.notes { p { "Note: " (text(note)) "." } }
            }
        }
        (table("This node's health checks", ["Component", "Status"], health.components.iter().map(|(component, state)| [text(component), text(state.message())])))
    };
    let actions = html! {
        @if refreshes { a.button href=(link(&["cluster"], &[])) { "Stop refreshing" } }
        @else { a.button href=(link(&["cluster"], &[("refresh", "1")])) { "Refresh every " (REFRESH) " seconds" } }
    };
    let mut page = Page::new("Cluster").actions(actions).render(&call, &main);
    if refreshes {
        page.headers_mut().insert("refresh", http::HeaderValue::from_static(REFRESH));
    }
    Ok(page)
}

fn usage(label: &str, usage: Option<Usage>) -> Markup {
    html! {
        @match usage {
            None => "unknown",
            Some(usage) if usage.total_bytes == 0 => { (format_size(usage.used_bytes)) ", no limit" }
            Some(usage) => {
                (meter(label, usage.used_bytes, usage.total_bytes))
                small { (format_size(usage.used_bytes)) " of " (format_size(usage.total_bytes)) " (" (usage.percent()) "%)" }
            }
        }
    }
}

fn backup_row(node: &NodeHealth) -> [Markup; 5] {
    let Some(backups) = &node.backups else {
        return [text(node.member.id), text("unknown"), html! {}, html! {}, html! {}];
    };
    let time = |at_s: u64, otherwise: &str| match at_s * 1_000 {
        0 => text(otherwise),
        at_ms => html! { (relative_time(at_ms)) small { (absolute_time(at_ms)) } },
    };
    let has_backup = backups.created_at_s > 0;
    [
        text(node.member.id),
        time(backups.created_at_s, "none"),
        html! { @if has_backup { (format_size(backups.bytes)) } },
        html! {
            @if !backups.failure.is_empty() { (badge("bad", "failed")) small { (text(&backups.failure)) } }
            @else if has_backup { (badge("good", "succeeded")) }
        },
        time(backups.downloaded_at_s, "none since startup"),
    ]
}
