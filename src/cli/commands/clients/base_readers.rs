//! Finds the applications that a key rotation in one environment misses, because they read `base`.

use llm_config_api_types::ClientView;
use llm_config_client::{Client, v1};

use super::reports::list;
use super::selection::Filter;
use crate::args::Wait;
use crate::output::{self, name};

const BASE: &str = "base";

pub(super) struct BaseReaders {
    is_enabled: bool,
    filter: Filter,
    clients: Vec<ClientView>,
}

impl BaseReaders {
    pub(super) fn new(wait: &Wait) -> Self {
        Self {
            is_enabled: wait.fail_on_locked_out,
            filter: Filter::new(wait.selection.clone()),
            clients: Vec::new(),
        }
    }

    /// Loads the selected clients that read `base`, unless `request` already covers them.
    pub(super) async fn load(
        &mut self,
        client: &Client,
        request: &v1::ListClientsRequest,
    ) -> anyhow::Result<()> {
        if !self.is_enabled || request.environment.is_empty() || request.environment == BASE {
            return Ok(());
        }
        let request = v1::ListClientsRequest { environment: BASE.to_owned(), ..request.clone() };
        self.clients = self.filter.apply(list(client, &request).await?).items;
        self.clients.retain(|client| client.environment == BASE);
        Ok(())
    }

    /// Fails if a client's token shows that it was meant to read another environment. Other clients
    /// may read `base` on purpose, so they only cause a warning.
    pub(super) fn verdict(&self, environment: &str) -> Result<(), String> {
        let describe = |clients: &[&ClientView]| {
            let names = output::list(clients.iter().map(|client| name(&client.name)));
            format!("clients that read base don't receive the values of {environment}: {names}")
        };
        let (mistaken, others): (Vec<_>, Vec<_>) =
            self.clients.iter().partition(|client| client.warning.is_some());
        if !others.is_empty() {
            say!("warning: {}", describe(&others));
        }
        if mistaken.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{}; set their environment to match their token, or select other clients with --client-token",
            describe(&mistaken)
        ))
    }
}
