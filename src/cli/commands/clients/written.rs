//! Describes a committed write, and finds out what has become of its entries.

use std::collections::HashMap;

use llm_config_client::{Client, v1};
use llm_config_values::rollout::is_rollout;

use crate::commands::export;
use crate::output::{self, name};

/// With more keys than this, one export is faster than a read for each key.
const EXPORT_THRESHOLD: usize = 100;

/// The entries modified by one revision, or found to be up to date at that revision.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) namespace: String,
    pub(crate) environment: String,
    pub(crate) revision: u64,
    /// The modified keys. The flag is true for a set and false for a delete.
    pub(crate) keys: Vec<(String, bool)>,
}

impl From<&v1::Entry> for Written {
    fn from(entry: &v1::Entry) -> Self {
        let v1::Entry { namespace, key, environment, revision, deleted, .. } = entry.clone();
        Self { namespace, environment, revision, keys: vec![(key, !deleted)] }
    }
}

impl Written {
    /// Lists the keys that were overwritten by a later write, ignoring rollout steps.
    pub(crate) async fn replaced(&self, client: &Client) -> anyhow::Result<String> {
        let keys = Vec::from_iter(self.keys.iter().map(|(key, _)| key.as_str()));
        let current = current_entries(client, &self.namespace, &self.environment, &keys).await?;
        Ok(self.replaced_in(&current))
    }

    pub(super) fn replaced_in(&self, current: &HashMap<String, v1::Entry>) -> String {
        let replaced = self.keys.iter().filter(|(key, has_value)| match current.get(key) {
            Some(entry) if *has_value => {
                entry.revision > self.revision && !is_rollout(key, &entry.value)
            }
            Some(entry) => entry.revision != self.revision,
            None => *has_value,
        });
        output::list(replaced.map(|(key, _)| name(key)))
    }
}

/// Returns the entries that an environment stores for `keys`. The result can include other keys.
pub(super) async fn current_entries(
    client: &Client,
    namespace: &str,
    environment: &str,
    keys: &[&str],
) -> anyhow::Result<HashMap<String, v1::Entry>> {
    if keys.len() > EXPORT_THRESHOLD {
        let stored = Box::pin(export::snapshot(client, namespace, environment)).await?;
        return Ok(stored.entries.into_iter().collect());
    }
    let mut entries = HashMap::new();
    for key in keys {
        let request = v1::GetRequest {
            namespace: namespace.to_owned(),
            key: (*key).to_owned(),
            environment: environment.to_owned(),
            ..Default::default()
        };
        let entry = match client.get(request).await {
            Err(error) if error.is_not_found() => continue,
            entry => entry?,
        };
        entries.insert((*key).to_owned(), entry);
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rollout_can_change_without_replacing_the_write() {
        for (value, expected) in [(r#"{"value":1,"from":1,"share":10}"#, ""), ("20", "rollout/k")] {
            let entry = v1::Entry { key: "rollout/k".into(), revision: 1, ..Default::default() };
            let written = Written::from(&entry);
            let later = v1::Entry { revision: 2, value: value.into(), ..entry };
            assert_eq!(written.replaced_in(&HashMap::from([(later.key.clone(), later)])), expected);
        }
    }
}
