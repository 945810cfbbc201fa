//! Lists and summarizes client reports.

use llm_config_api_types::{ClientList, ClientView};
use llm_config_client::{Client, v1};

use super::selection::Filter;
use crate::output::{self, name, one_line};

pub(super) async fn list(
    client: &Client,
    request: &v1::ListClientsRequest,
) -> anyhow::Result<ClientList> {
    Ok(client.list_clients(request.clone()).await?.into())
}

pub(super) fn rejections<'c>(problems: impl Iterator<Item = (&'c ClientView, &'c str)>) -> String {
    let describe = |(client, problem): (&ClientView, _)| {
        let rejection = format!("{} ({})", name(&client.name), one_line(problem));
        // The invalid value can be in another layer, such as a tenant's.
        match client.namespace.contains(',') {
            true => format!("{rejection} in {}", one_line(&client.namespace)),
            false => rejection,
        }
    };
    let mut rejections: Vec<String> = problems.map(describe).collect();
    // Workers of the same application share a name.
    rejections.dedup();
    output::list(rejections.into_iter())
}

pub(super) fn summary(
    list: &ClientList,
    request: &v1::ListClientsRequest,
    filter: &Filter,
) -> String {
    let mut lines = filter.notes(list);
    lines.push(match (list.summary(), &*request.state) {
        (counts, "") if counts.is_empty() && filter.is_active() => {
            format!("no clients match {}", filter.options())
        }
        (counts, "") if counts.is_empty() && !list.departed.is_empty() => {
            "no clients are running".to_owned()
        }
        (counts, "") if counts.is_empty() => {
            "no clients found; only the SDKs and `export --follow` report their status".to_owned()
        }
        (counts, state) if counts.is_empty() => format!("no clients in state {state}"),
        (counts, _) => format!("clients: {counts}"),
    });
    for gap in &list.unanswered {
        lines.push(format!(
            "clients connected to node {} may be missing: {}",
            gap.node,
            one_line(&gap.reason)
        ));
    }
    lines.join("\n")
}
