//! The prompts of all namespaces.

use llm_config_api::http::HandlerResult;
use llm_config_domain::search::Search;
use llm_config_domain::{Entry, Environment};
use llm_config_service::error::Result;
use llm_config_service::{Target, environment};
use llm_config_values::variables::PREFIX;
use maud::{Markup, html};

use super::browse::new_entry;
use crate::links::entry_link;
use crate::parts::matrix::{self, Row};
use crate::parts::paging::{after, next_page_link};
use crate::request::ConsoleCall;
use crate::ui::page::Page;
use crate::ui::widgets::{
    empty_state, environment_options, input, key_name, select, table, text, truncate,
};

const LISTED: usize = 100;

pub(crate) async fn show(call: ConsoleCall) -> HandlerResult {
    let [term, namespace, env] = ["q", "namespace", "env"].map(|name| call.query.text(name).trim());
    let selected = (!env.is_empty()).then(|| environment(env)).transpose()?;
    let search = Search {
        namespace_prefix: namespace.to_owned(),
        key_prefix: PREFIX,
        environment: selected,
        after: after(&call)?,
        limit: LISTED,
        ..Search::default()
    };
    let mut results = call.service.search_keys(&call.context(), search, term).await?;
    results
        .entries
        .sort_by_cached_key(|entry| (entry.address.namespace.clone(), entry.address.key.clone()));
    let readable = call.readable();
    let main = html! {
        form.row {
            (input("Name or text", "q", term)) (input("Namespace prefix", "namespace", namespace))
            (select("Environment", "env", env, [("", "all")].into_iter().chain(environment_options(&readable))))
            button { "Filter" }
        }
        @if !results.entries.is_empty() { (list(&call, &results.entries, selected).await?) }
        @else if results.more { p.card { "No prompts on this page." } }
        @else { (empty_state("No prompts found", &html! { "A prompt is an entry whose key starts with " code { (PREFIX) } "." }, "guides/prompts")) }
        (next_page_link(&call, "prompts", &results))
    };
    Ok(Page::new("Prompts").actions(new_entry(&call)).render(&call, &main))
}

/// Renders one row for each prompt, with what the selected environment or each environment serves.
async fn list(
    call: &ConsoleCall,
    prompts: &[Entry],
    selected: Option<Environment>,
) -> Result<Markup> {
    let columns = if let Some(selected) = selected {
        vec![selected]
    } else {
        let mut namespaces: Vec<_> =
            prompts.iter().map(|entry| entry.address.namespace.clone()).collect();
        namespaces.dedup();
        matrix::columns(call, &call.service.counts(&call.context(), namespaces).await?)
    };
    let mut rows = Vec::new();
    for prompt in prompts {
        let row = Row::load(call, &prompt.address, &columns).await?;
        let main = &row.main().unwrap_or(prompt).address;
        let target = Target::of(&main.in_environment(selected.unwrap_or(main.environment)));
        let name = html! {
            a href=(entry_link("e", &target, &[])) { (key_name(truncate(&target.key, 100))) }
            small { (text(&target.namespace)) }
        };
        rows.push([name].into_iter().chain(row.cells()));
    }
    let headings: Vec<_> =
        ["Prompt"].into_iter().chain(columns.iter().map(|column| column.as_str())).collect();
    Ok(html! { div.matrix { (table("Prompts", headings, rows)) } })
}
