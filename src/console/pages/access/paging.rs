//! Filters and pages the tables of the Access page. Each table has a query parameter for its cursor.

use llm_config_service::PageOptions;
use maud::{Markup, html};

use crate::links::link;
use crate::request::{ConsoleCall, from_cursor};
use crate::ui::widgets::{hidden, input, next_page};

const ROWS: u64 = 100;

pub(super) fn prefix(call: &ConsoleCall) -> &str {
    call.query.text("prefix").trim()
}

pub(super) fn page(call: &ConsoleCall, table: &str) -> PageOptions {
    from_cursor(call.query.non_empty(table), ROWS)
}

pub(super) fn more(call: &ConsoleCall, table: &str, cursor: Option<&str>) -> Markup {
    let url =
        |cursor| link(&["access"], &[("tab", table), ("prefix", prefix(call)), (table, cursor)]);
    next_page(&format!("More {table}"), cursor.map(url))
}

pub(super) fn filter_form(call: &ConsoleCall, tab: &str) -> Markup {
    html! {
        form.row action=(link(&["access"], &[])) {
            (hidden([("tab", tab)])) (input("Name starts with", "prefix", prefix(call)))
            button { "Filter" }
        }
    }
}
