//! Reads single entries and resolves namespaces at the requested consistency level.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use llm_config_domain::{
    Action, Address, Entry, Environment, Layers, Namespace, Need, QueryError, Rejection, Value,
    query,
};
use llm_config_replica::{ReadError, Replay};
use sha2::{Digest, Sha256};

use super::layers;
use super::requests::{GetAnswer, GetRequest, ResolveAnswer, ResolveRequest};
use crate::cache::{Lookup, Slot, Ticket};
use crate::error::{Result, ServiceError};
use crate::request::{Consistency, ReadOptions, Target, environment, named};
use crate::watch::open;
use crate::{Context, Service, proposals};

type EntryAtRevision = (Option<Arc<Entry>>, u64);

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
            let environments = if request.resolve { order } else { &order[..1] };
            match request.version {
                Some(_) if request.resolve => {
                    let reason = "cannot be combined with resolve; specify the environment instead";
                    return Err(ServiceError::invalid("version", reason));
                }
                Some(0) => return Err(ServiceError::invalid("version", "must be at least 1")),
                _ => {}
            }
            let needs = needs(&layers, environments, request.reveal).into_iter();
            let needs: Vec<_> = needs.map(|need| need.for_key(&address.key)).collect();
            self.fresh(context, &request.read, &needs).await?;
            let (entry, revision) = match request.version {
                Some(version) => self.old_version(&address, version)?,
                None if request.resolve => self.resolved_entry(&layers, &address)?,
                None => self.newest(&address, environments)?,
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
            let plaintext =
                if request.reveal { self.reveal_entry(context, &entry).await? } else { None };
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
                let candidates = Environment::ALL.into_iter().map(address_in);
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
        // Bypass the cache so that these extra lookups aren't counted as misses.
        let view = self.replica().view();
        let contains_entry = |environment: &Environment| {
            let other = Address { environment: *environment, ..address.clone() };
            context.caller.lacks(&[Need::at(Action::Read, &other)]).is_none()
                && query::current_version(&view, &other).is_ok_and(|version| version > 0)
        };
        let others: Vec<_> =
            Environment::ALL.into_iter().filter(contains_entry).map(Environment::as_str).collect();
        let hint = match others.join(", ") {
            none if none.is_empty() => none,
            others => format!("; it exists in {others}"),
        };
        format!("entry {address} not found{hint}")
    }

    /// Authorizes a read and waits until this node meets its freshness requirements. Permissions
    /// are checked again after waiting, since they may have changed.
    pub(crate) async fn fresh(
        &self,
        context: &Context,
        read: &ReadOptions,
        needs: &[Need],
    ) -> Result<()> {
        self.authorize(context, needs).await?;
        let linearizable = read.consistency == Consistency::Linearizable;
        self.inner.metrics.read(linearizable);
        self.await_freshness(context, read).await?;
        if linearizable || read.min_revision.is_some() {
            self.authorize(context, needs).await?;
        }
        Ok(())
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<()> {
        self.replica().linearizable(deadline).await.map_err(read_error)?;
        Ok(())
    }

    /// Waits until the applied state meets the freshness requirements, or returns an error.
    async fn await_freshness(&self, context: &Context, read: &ReadOptions) -> Result<()> {
        let replica = self.replica();
        if read.consistency == Consistency::Linearizable {
            self.catch_up(context.deadline).await?;
        } else if replica.replay() == Replay::Running {
            return Err(ServiceError::starting());
        }
        if let Some(revision) = read.min_revision
            && replica.applied_revision() < revision
        {
            replica.wait_revision(revision, context.deadline).await.map_err(read_error)?;
        }
        match read.max_staleness_ms {
            Some(limit_ms) if read.consistency == Consistency::Cached => {
                self.check_staleness(limit_ms)
            }
            _ => Ok(()),
        }
    }

    /// Returns an error if this node hasn't recovered yet, since an entry that is missing locally
    /// may exist on other nodes.
    pub(crate) fn check_absence(&self) -> Result<()> {
        if self.replica().recovered() {
            return Ok(());
        }
        let reason = "it has not reached a leader since startup and cannot confirm that the item does not exist";
        Err(ServiceError::NotReady { reason: reason.into() })
    }

    fn check_staleness(&self, limit_ms: u64) -> Result<()> {
        match self.replica().staleness() {
            Some(age) if age.as_millis() <= u128::from(limit_ms) => Ok(()),
            Some(age) => Err(ServiceError::Stale {
                reason: format!(
                    "it may be up to {} ms behind, but max_staleness_ms is {limit_ms}",
                    age.as_millis()
                ),
            }),
            None => Err(ServiceError::Stale {
                reason: "it has not caught up with a leader since startup".into(),
            }),
        }
    }

    fn old_version(&self, address: &Address, version: u64) -> Result<EntryAtRevision> {
        let started_at = Instant::now();
        let (view, revision) = self.view()?;
        let result = query::get_version(&view, address, version);
        self.inner.metrics.storage_read("get", started_at.elapsed());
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
        if layers.len() == 1 {
            return self.newest(nearest, environment.lookup_order());
        }
        let (view, revision) = self.view()?;
        Ok((layers::entry(&view, layers, key, *environment)?.map(Arc::new), revision))
    }

    /// Returns the entry from the first of `environments` that contains it.
    pub(crate) fn newest(
        &self,
        address: &Address,
        environments: &[Environment],
    ) -> Result<EntryAtRevision> {
        self.cached(address, environments)
            .or_else(|ticket| self.stored(address, environments, ticket))
    }

    /// Looks up an entry in the cache. On a miss, returns a ticket for filling the slot from
    /// storage.
    fn cached(
        &self,
        address: &Address,
        environments: &[Environment],
    ) -> Result<EntryAtRevision, Option<(Address, Ticket)>> {
        let shared = &self.inner.shared;
        let Some(cache_revision) = shared.caught_up(self.replica().applied_revision()) else {
            return Err(None);
        };
        let mut revision = cache_revision;
        let mut hit = None;
        for environment in environments {
            let candidate = Address { environment: *environment, ..address.clone() };
            match shared.cache.lookup(&candidate) {
                Lookup::Miss(ticket) => return Err(Some((candidate, ticket))),
                Lookup::Hit(Slot::Absent { revision: since }) => revision = revision.max(since),
                Lookup::Hit(Slot::Present(entry)) => {
                    revision = revision.max(entry.revision);
                    hit = Some(entry);
                    break;
                }
            }
        }
        // Multiple lookups are only consistent if no change was applied between them.
        if environments.len() > 1 && !shared.unchanged_since(cache_revision) {
            return Err(None);
        }
        Ok((hit, revision))
    }

    fn stored(
        &self,
        address: &Address,
        environments: &[Environment],
        ticket: Option<(Address, Ticket)>,
    ) -> Result<EntryAtRevision> {
        let started_at = Instant::now();
        // The view must be taken after the ticket, so that it includes everything applied before
        // the ticket was issued.
        let (view, revision) = self.view()?;
        for environment in environments {
            let candidate = Address { environment: *environment, ..address.clone() };
            let record = query::get(&view, &candidate)?;
            let entry = record.map(Arc::new);
            if let Some((missed, ticket)) = &ticket
                && *missed == candidate
            {
                let slot = entry.clone().map_or(Slot::Absent { revision }, Slot::Present);
                self.inner.shared.cache.fill(ticket, candidate, slot);
            }
            if entry.is_some() {
                self.inner.metrics.storage_read("get", started_at.elapsed());
                return Ok((entry, revision));
            }
        }
        self.inner.metrics.storage_read("get", started_at.elapsed());
        Ok((None, revision))
    }

    pub async fn resolve(
        &self,
        context: &Context,
        request: ResolveRequest,
    ) -> Result<ResolveAnswer> {
        let env_label = named(&request.environment);
        let work = async {
            let layers = Layers::parse(&request.namespace)?;
            let environment = environment(&request.environment)?;
            let needs = needs(&layers, environment.lookup_order(), request.reveal);
            self.fresh(context, &request.read, &needs).await?;
            let staleness_ms = open::staleness(self.replica())?.as_millis();
            let resolving = self.on_view(context, move |view, revision| {
                let resolution = match &request.change {
                    Some(id) => {
                        let copy = proposals::preview(view, &layers, environment, id)?;
                        layers::resolve(&copy, &layers, environment)?
                    }
                    None => layers::resolve(view, &layers, environment)?,
                };
                let mut response = ResolveAnswer {
                    layers,
                    environment,
                    values: resolution.values,
                    revealed: BTreeMap::new(),
                    revision,
                    digest: String::new(),
                    staleness_ms: staleness_ms.try_into().unwrap_or(u64::MAX),
                };
                response.digest = digest(&response, request.reveal);
                Ok(response)
            });
            let mut response = resolving.await?;
            if response.values.is_empty() {
                self.check_absence()?;
            }
            if request.reveal {
                let secrets = response.values.iter().filter_map(|item| {
                    let address = Address {
                        namespace: item.namespace.clone(),
                        key: item.key.clone(),
                        environment: item.environment,
                    };
                    item.value.sealed().map(|sealed| (address, sealed.clone()))
                });
                let secrets: Vec<_> = secrets.collect();
                let plaintexts = self.reveal(context, &secrets).await?;
                let keys = secrets.into_iter().map(|(address, _)| address.key);
                response.revealed = keys.zip(plaintexts).collect();
            }
            Ok(response)
        };
        self.counted_in(context, "resolve", env_label, work).await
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

/// Hashes the resolved content, excluding the revision. Secrets are hashed in encrypted form, so
/// the digest cannot be used to guess them.
fn digest(response: &ResolveAnswer, reveal: bool) -> String {
    let mut hash = Sha256::new();
    let mut part = |bytes: &[u8]| {
        hash.update((bytes.len() as u64).to_be_bytes());
        hash.update(bytes);
    };
    part(response.layers.to_string().as_bytes());
    part(response.environment.as_str().as_bytes());
    for resolved in &response.values {
        part(resolved.key.as_str().as_bytes());
        match &resolved.value {
            Value::Json(json) => part(json.as_bytes()),
            Value::Sealed(sealed) => {
                part(if reveal { b"revealed" } else { b"masked" });
                part(&sealed.bytes);
            }
        }
        part(resolved.environment.as_str().as_bytes());
        part(&resolved.version.to_be_bytes());
        if response.layers.len() > 1 {
            part(resolved.namespace.as_str().as_bytes());
        }
    }
    hex::encode(hash.finalize())
}

pub(crate) fn read_error(error: ReadError) -> ServiceError {
    match error {
        ReadError::NoLeader => ServiceError::NoLeader,
        ReadError::NotReady => ServiceError::starting(),
        // Linearizable reads wait for a log index, so there is no revision to report.
        ReadError::Behind { wanted: 0, .. } => {
            ServiceError::Stale { reason: "timed out waiting to catch up with the leader".into() }
        }
        ReadError::Behind { .. } => ServiceError::Stale { reason: error.to_string() },
        ReadError::Failed(reason) => {
            ServiceError::not_ready(format!("it is shutting down: {reason}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use llm_config_domain::{JsonValue, Key, ResolvedValue};

    use super::*;

    fn response(values: &[(&str, &str, Environment)], revision: u64) -> ResolveAnswer {
        ResolveAnswer {
            layers: Layers::parse("app").unwrap(),
            environment: Environment::Production,
            values: values
                .iter()
                .map(|(key, value, environment)| ResolvedValue {
                    namespace: Namespace::parse("app").unwrap(),
                    key: Key::parse(key).unwrap(),
                    value: JsonValue::parse(value.as_bytes()).unwrap().into(),
                    environment: *environment,
                    version: 1,
                    rollout_id: None,
                })
                .collect(),
            revealed: BTreeMap::new(),
            revision,
            digest: String::new(),
            staleness_ms: 0,
        }
    }

    #[test]
    fn digest_depends_on_content_not_revision() {
        let base = [("a", "1", Environment::Base), ("b", "2", Environment::Base)];
        let same = digest(&response(&base, 9), false);
        assert_eq!(digest(&response(&base, 7), false), same);
        let others = [
            vec![("a", "1", Environment::Base)],
            vec![("a", "1", Environment::Base), ("b", "3", Environment::Base)],
            vec![("a", "1", Environment::Base), ("b", "2", Environment::Production)],
            vec![("a", "1", Environment::Base), ("c", "2", Environment::Base)],
            vec![],
        ];
        for other in others {
            assert_ne!(digest(&response(&other, 7), false), same, "{other:?}");
        }
        let mut rewritten = response(&base, 9);
        rewritten.values[0].version = 2;
        assert_ne!(digest(&rewritten, false), same);
    }

    #[test]
    fn read_errors_are_retryable() {
        let errors = [
            ReadError::NoLeader,
            ReadError::NotReady,
            ReadError::Behind { wanted: 9, applied: 3 },
            ReadError::Failed("disk".into()),
        ];
        let codes: Vec<_> = errors.into_iter().map(|error| read_error(error).code()).collect();
        assert_eq!(codes, ["NO_LEADER", "NOT_READY", "STALE", "NOT_READY"]);
    }
}
