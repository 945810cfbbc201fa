//! Sets, deletes, rolls back and imports entries.

use llm_config_domain::query;
use llm_config_service::error::ServiceError;
use llm_config_service::{
    DeleteRequest, RollbackRequest, SetRequest, Target, TxnOpRequest, TxnRequest,
};

use super::{World, parse, value_id, value_json};
use crate::rollout_property::Situation;
use crate::rollout_property::model::{Export, Site};
use crate::support::Value;

/// Returns whether a write was rejected because its rollout has ended. The only other valid reason
/// is that the stable value has changed since.
fn has_ended(error: &ServiceError) -> bool {
    let has_ended = error.to_string().contains("has ended");
    assert!(has_ended || matches!(error, ServiceError::SchemaViolation { .. }), "{error}");
    has_ended
}

impl World {
    pub(super) async fn set(&mut self, site: Site) {
        let value = self.new_value();
        self.node().set_value(self.target(site), &value_json(value, false)).await;
        self.model.write(site, Some(value));
    }

    pub(super) async fn delete(&mut self, site: Site) {
        let request = DeleteRequest { target: self.target(site), ..Default::default() };
        self.node().service.delete(&self.node().context(), request).await.unwrap();
        self.model.write(site, None);
    }

    pub(super) async fn roll_back(&mut self, site: Site, versions: u64) {
        if let Some(result) = self.try_roll_back(self.target(site), versions).await {
            self.model.write(site, Some(value_id(&result.unwrap())));
            self.end_hiding(site, self.model.values[&site]).await;
        }
    }

    pub(super) async fn roll_back_rollout(&mut self, site: Site, versions: u64) {
        match self.try_roll_back(self.target(site).rollout(), versions).await {
            Some(Ok(old)) => {
                let [from, percent] = ["from", "share"].map(|field| old[field].as_u64().unwrap());
                self.model.write_back(site, value_id(&old["value"]), from, percent);
            }
            Some(Err(error)) if has_ended(&error) => self.count(Situation::RollbackRejected),
            Some(Err(_)) | None => {}
        }
    }

    /// Returns the restored value, or `None` if the history has no value at that version.
    async fn try_roll_back(
        &self,
        target: Target,
        versions: u64,
    ) -> Option<Result<Value, ServiceError>> {
        let (node, address) = (self.node(), target.parse().unwrap());
        let old = {
            let view = node.service.replica().view();
            let version = query::latest_version(&view, &address).unwrap().checked_sub(versions)?;
            query::get_version(&view, &address, version).ok()?
        };
        let value = parse(&old)?;
        let request = RollbackRequest { target, version: old.version, ..Default::default() };
        Some(node.service.rollback(&node.context(), request).await.map(|_| value))
    }

    /// Writes the exported entries that differ from the stored ones in a single transaction.
    pub(super) async fn import(&mut self, export: usize, reformat: bool) {
        let Export { mut values, mut rollouts } = self.model.exports[export].clone();
        values.retain(|(site, value)| self.model.values.get(site) != Some(value));
        rollouts.retain(|(site, old)| {
            self.model.rollouts.get(site).is_none_or(|new| {
                (old.candidate, old.from, old.percent) != (new.candidate, new.from, new.percent)
            })
        });
        let sets = values.iter().map(|(site, value)| SetRequest {
            target: self.target(*site),
            value: value_json(*value, reformat).into(),
            ..Default::default()
        });
        let steps = rollouts.iter().map(|(site, old)| self.rollout_write(*site, *old, reformat));
        let success = Vec::from_iter(sets.chain(steps).map(TxnOpRequest::Set));
        if success.is_empty() {
            return;
        }
        let request = TxnRequest { success, ..Default::default() };
        match self.node().service.txn(&self.node().context(), request).await {
            Ok(_) => {
                for (site, old) in rollouts {
                    self.model.write_back(site, old.candidate, old.from, old.percent);
                }
                for (site, value) in values {
                    self.model.write(site, Some(value));
                }
            }
            Err(error) if has_ended(&error) => self.count(match reformat {
                true => Situation::ReformattedImportRejected,
                false => Situation::ImportRejected,
            }),
            Err(_) => {}
        }
    }
}
