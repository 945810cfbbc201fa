//! Reads single entries at the requested consistency level.

use std::slice;
use std::sync::Arc;
use std::time::Instant;

use llm_config_domain::{
    Action, Address, Entry, Environment, Layers, Namespace, Need, QueryError, Rejection,
    environments, query,
};

use super::layers;
use super::requests::{GetAnswer, GetRequest};
use crate::cache::Slot;
use crate::error::{Result, ServiceError};
use crate::request::{ReadOptions, Target, named};
use crate::request_log::{Stage, Wait};
use crate::shared::EntryAtRevision;
use crate::{Context, Service};

impl Service {
    pub async fn get(&self, context: &Context, request: GetRequest) -> Result<GetAnswer> {
        let env_label = named(&request.target.environment);
        let work = async {
            let (layers, address) = if request.resolve {
                request.target.parse_layers()?
            } else {
                request.target.parse().map(|address| (address.namespace.clone().into(), address))?
            };
            let order = address.environment.lookup_order();
            let environments = if request.resolve { &order[..] } else { &order[..1] };
            match request.version {
                Some(_) if request.resolve => {
                    let reason = "cannot be combined with resolve; specify the environment instead";
                    return Err(ServiceError::invalid("version", reason));
                }
                Some(0) => return Err(ServiceError::invalid("version", "must be at least 1")),
                _ => {}
            }
            let reveals_all = request.reveal && request.secrets.requires_all();
            let needs = needs(&layers, environments, reveals_all).into_iter();
            let needs: Vec<_> = needs.map(|need| need.for_key(&address.key)).collect();
            self.fresh(context, &request.read, &needs).await?;
            let (entry, revision) = match request.version {
                Some(version) => self.old_version(&address, version)?,
                None if request.resolve => self.resolved_entry(&layers, &address)?,
                None => self.first_of(slice::from_ref(&address))?,
            };
            self.await_published(context, revision).await?;
            let entry = entry.ok_or_else(|| ServiceError::NotFound {
                what: match layers.len() {
                    1 => self.missing(context, &address, request.version),
                    _ => {
                        format!(
                            "entry {} not found in {layers} in {}",
                            address.key, address.environment
                        )
                    }
                },
                revision: Some(revision),
            })?;
            let plaintext = if request.reveal {
                self.reveal_entry(context, &entry, address.environment, &request.secrets).await?
            } else {
                None
            };
            Ok(GetAnswer { entry, revealed: plaintext, revision })
        };
        self.counted_in(context, "get", env_label, work).await
    }

    /// Returns the entry for a key in every environment that the caller can read.
    pub async fn everywhere(&self, context: &Context, target: &Target) -> Result<Vec<Entry>> {
        let work = async {
            let address = target.parse()?;
            self.fresh(context, &ReadOptions::default(), &[]).await?;
            let permissions = self.rights(context)?;
            self.on_view(context, move |view, _| {
                let address_in = |environment| Address { environment, ..address.clone() };
                let candidates =
                    environments::used_by(view, &address.namespace)?.into_iter().map(address_in);
                let addresses =
                    candidates.filter(|at| permissions.satisfies(&Need::at(Action::Read, at)));
                let entries = addresses.filter_map(|at| query::get(view, &at).transpose());
                Ok(entries.collect::<Result<_, _>>()?)
            })
            .await
        };
        self.counted(context, "get", work).await
    }

    /// Builds the `NOT_FOUND` message. It lists any other environments that contain the entry and
    /// that the caller can read.
    fn missing(&self, context: &Context, address: &Address, version: Option<u64>) -> String {
        if let Some(version) = version {
            return format!("version {version} of {address} not found");
        }
        let contains_entry = |environment: &Environment| {
            let other = Address { environment: *environment, ..address.clone() };
            context.caller.lacks(&[Need::at(Action::Read, &other)]).is_none()
                // Peek, so that these extra lookups aren't counted as hits or misses.
                && match self.inner.shared.cache.peek(&other) {
                    Some(slot) => matches!(slot, Slot::Present(_)),
                    None => self.stored(&[other]).is_ok_and(|(entry, _)| entry.is_some()),
                }
        };
        let mut used = self.environments();
        if used.iter().any(Environment::is_custom) {
            used =
                environments::used_by(&self.replica().view(), &address.namespace).unwrap_or(used);
        }
        used.retain(contains_entry);
        let others: Vec<_> = used.iter().map(Environment::as_str).collect();
        let hint = match others.join(", ") {
            none if none.is_empty() => none,
            others => format!("; it exists in {others}"),
        };
        format!("entry {address} not found{hint}")
    }

    fn old_version(&self, address: &Address, version: u64) -> Result<EntryAtRevision> {
        let (started_at, _wait) = (Instant::now(), Wait::start(Stage::Storage));
        let (view, revision) = self.view()?;
        let result = query::get_version(&view, address, version);
        self.metrics.storage_read("get", started_at.elapsed());
        match result {
            Ok(entry) => Ok((Some(Arc::new(entry)), revision)),
            Err(QueryError::Rejected(Rejection::NotFound)) => Ok((None, revision)),
            Err(error) => Err(error.into()),
        }
    }

    /// Looks up an entry across layers. `nearest` is its address in the highest-priority layer.
    pub(crate) fn resolved_entry(
        &self,
        layers: &Layers,
        nearest: &Address,
    ) -> Result<EntryAtRevision> {
        let Address { key, environment, .. } = nearest;
        let (entry, revision) = self.first_of(&layers::candidates(layers, key, *environment))?;
        Ok((entry.filter(|entry| entry.address.key == *key), revision))
    }

    /// Returns the entry at the first of `candidates` that exists.
    pub(crate) fn first_of(&self, candidates: &[Address]) -> Result<EntryAtRevision> {
        let cached = self.inner.shared.first_cached(candidates, self.replica().applied_revision());
        cached.map_or_else(|| self.stored(candidates), Ok)
    }

    /// Reads from storage, and caches every result.
    fn stored(&self, candidates: &[Address]) -> Result<EntryAtRevision> {
        let (started_at, _wait) = (Instant::now(), Wait::start(Stage::Storage));
        let cache = &self.inner.shared.cache;
        let tickets: Vec<_> = candidates.iter().map(|address| cache.ticket(address)).collect();
        // The view must be taken after the tickets, so that it includes everything applied before
        // they were issued.
        let (view, revision) = self.view()?;
        let mut entry = None;
        for (candidate, ticket) in candidates.iter().zip(&tickets) {
            entry = query::get(&view, candidate)?.map(Arc::new);
            let slot = entry.clone().map_or(Slot::Absent { revision }, Slot::Present);
            cache.fill(ticket, candidate.clone(), slot);
            if entry.is_some() {
                break;
            }
        }
        self.metrics.storage_read("get", started_at.elapsed());
        Ok((entry, revision))
    }
}

/// Returns the permissions required to read every namespace and environment that the response may
/// draw from.
pub(crate) fn needs(layers: &[Namespace], environments: &[Environment], reveal: bool) -> Vec<Need> {
    // With multiple layers, `reveal` is checked per secret instead, so a tenant can reveal its own
    // key without having `reveal` on the shared layers.
    let reveal = reveal && layers.len() == 1;
    let actions: &[Action] = if reveal { &[Action::Read, Action::Reveal] } else { &[Action::Read] };
    let mut needs = Vec::new();
    for namespace in layers {
        for &environment in environments {
            let at = |&action| Need::At { action, namespace: namespace.clone(), environment };
            needs.extend(actions.iter().map(at));
        }
    }
    needs
}
