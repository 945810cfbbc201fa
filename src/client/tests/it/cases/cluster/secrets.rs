//! Decides whether a fake node masks, reveals or withholds a secret.

use llm_config_client::v1::Entry;
use serde_json::Map;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::State;
use super::faults::problem;
use super::store::masked;

impl State {
    /// Returns an entry as it appears in the response to a request with these headers.
    pub(super) fn disclose(
        &self,
        entry: &Entry,
        reveal: bool,
        headers: &MetadataMap,
    ) -> Result<Entry, Status> {
        if !reveal || !entry.secret || entry.deleted {
            return Ok(masked(entry));
        }
        let scopes =
            [entry.namespace.clone(), format!("{}:{}", entry.namespace, entry.environment)];
        let is_denied = scopes.iter().any(|scope| self.settings.unrevealable.contains(scope));
        let listed = headers.get("x-config-secrets").map_or("*", |keys| keys.to_str().unwrap());
        let is_listed = listed.split(',').any(|key| key == "*" || key == entry.key);
        let is_withheld = !is_listed || is_denied && headers.contains_key("x-config-withhold");
        if is_withheld {
            return Ok(Entry { value: "null".into(), ..entry.clone() });
        }
        if is_denied {
            return Err(problem("PERMISSION_DENIED", 403, Map::new(), None));
        }
        Ok(entry.clone())
    }
}
