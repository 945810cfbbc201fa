//! Reads an entry's stored state for previews and pre-write checks.

use llm_config_client::{Client, v1};

use crate::args::Consistency;
use crate::session::dry_run::EntryAddress;

pub(crate) const READS_IN_FLIGHT: usize = 16;

/// Returns the stored entry or one of its versions, or `None` if it does not exist.
pub(crate) async fn get(
    client: &Client,
    (namespace, key, environment): &EntryAddress,
    version: Option<u64>,
) -> anyhow::Result<Option<v1::Entry>> {
    let request = v1::GetRequest {
        namespace: namespace.clone(),
        key: key.clone(),
        environment: environment.clone(),
        version,
        read: Some(Consistency::Linearizable.options()),
        ..Default::default()
    };
    match client.get(request).await {
        Ok(entry) => Ok(Some(entry)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
