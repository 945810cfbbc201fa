//! An in-memory index of rollouts, proposals and advisory approval policies, so that listing them
//! doesn't depend on the number of namespaces.
//!
//! Each node scans its state once, after it starts or installs a snapshot, and then follows the
//! changes that it applies.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

use llm_config_domain::rollouts::{rollout, subject};
use llm_config_domain::{
    APPROVAL_POLICY_KEY, Action, Address, Change, Entry, Environment, Key, Namespace, Need, Page,
    search,
};
use llm_config_replica::View;
use parking_lot::Mutex;

use crate::access::Caller;
use crate::error::{Result, ServiceError};
use crate::request::cursor::Listing;
use crate::request::paging::{PAGE_BYTES, page_limit};
use crate::request::{Listed, PageOptions};
use crate::{Context, Service};

/// The minimum number of ended workflows of each kind that the index keeps.
const ENDED_MIN: usize = 10_000;
/// Limits on the result and the work of [`Service::pending_proposal_count`].
const COUNTED_MAX: usize = 100;
const EXAMINED_MAX: usize = 10_000;
/// The suffix of a query for the descendants of a namespace.
pub(crate) const DESCENDANTS: &str = "/*";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workflow {
    Rollout,
    Proposal,
    AdvisoryPolicy,
}

/// Whether a list for one environment includes the rollouts or proposals that it inherits.
///
/// Callers must opt in. A job that promotes or approves everything in staging's list would
/// otherwise change `base`, and with it production.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inherited {
    Excluded,
    Included,
}

/// An empty namespace or environment matches all of them.
pub(crate) struct WorkflowQuery {
    pub(crate) kind: Workflow,
    pub(crate) namespace: String,
    pub(crate) environment: String,
    pub(crate) inherited: Inherited,
    /// List ended workflows, newest first, instead of active ones.
    pub(crate) ended: bool,
    pub(crate) page: PageOptions,
}

/// The position of a workflow in a listing. The revision is 0 for active workflows, which are sorted
/// by address.
type Position = (Reverse<u64>, Namespace, Address);

#[derive(Default)]
struct Table {
    /// The revision of each active workflow, grouped by the namespace that it changes.
    active: BTreeMap<Namespace, BTreeMap<Address, u64>>,
    ended: BTreeMap<Address, u64>,
    /// The active and ended workflows with each key.
    by_key: BTreeMap<Key, BTreeSet<Address>>,
}

#[derive(Default)]
struct State {
    /// Indexed by [`Workflow`].
    tables: [Table; 3],
    is_loaded: bool,
    /// Counts resets, so that a scan of a replaced state is discarded.
    generation: u64,
}

#[derive(Default)]
pub(crate) struct Workflows {
    state: Mutex<State>,
    loading: Arc<tokio::sync::Mutex<()>>,
}

/// Returns the kind of workflow that is stored at `address`, and the namespace that it changes.
fn classify(address: &Address) -> Option<(Workflow, Namespace)> {
    match address.namespace.proposal_target() {
        Some(target) if address.key.as_str() == APPROVAL_POLICY_KEY => {
            Some((Workflow::AdvisoryPolicy, target))
        }
        Some(target) => Some((Workflow::Proposal, target)),
        None => subject(address).map(|stable| (Workflow::Rollout, stable.namespace)),
    }
}

/// One version of a workflow's entry.
struct Update {
    kind: Workflow,
    namespace: Namespace,
    address: Address,
    revision: u64,
    is_active: bool,
}

impl Update {
    fn of(entry: &Entry) -> Option<Self> {
        let (kind, namespace) = classify(&entry.address)?;
        let is_active = match kind {
            Workflow::Rollout => rollout(entry).is_some(),
            Workflow::Proposal | Workflow::AdvisoryPolicy => !entry.deleted(),
        };
        let (address, revision) = (entry.address.clone(), entry.revision);
        Some(Self { kind, namespace, address, revision, is_active })
    }
}

impl State {
    /// Records a version, unless the index has a newer one.
    fn record(&mut self, Update { kind, namespace, address, revision, is_active }: Update) {
        let Table { active, ended, by_key } = &mut self.tables[kind as usize];
        let known = active.get(&namespace).and_then(|group| group.get(&address));
        if known.or(ended.get(&address)).is_some_and(|known| *known > revision) {
            return;
        }
        by_key.entry(address.key.clone()).or_default().insert(address.clone());
        if is_active {
            ended.remove(&address);
            active.entry(namespace).or_default().insert(address, revision);
            return;
        }
        if let Some(group) = active.get_mut(&namespace) {
            group.remove(&address);
            if group.is_empty() {
                active.remove(&namespace);
            }
        }
        ended.insert(address, revision);
        // Until the scan is merged, these records also hide the older versions that it found.
        if self.is_loaded {
            self.tables[kind as usize].trim();
        }
    }
}

impl Table {
    /// Forgets some ended workflows if there are too many. The namespaces that have the most lose their
    /// oldest ones, so that a busy team doesn't empty the others' lists.
    fn trim(&mut self) {
        if self.ended.len() <= 2 * ENDED_MIN {
            return;
        }
        let mut newest_first = Vec::from_iter(self.ended.iter());
        newest_first.sort_by_key(|(_, revision)| Reverse(**revision));
        let mut counts = BTreeMap::<&Namespace, usize>::new();
        let mut ranked = Vec::new();
        for (address, _) in newest_first {
            let rank = counts.entry(&address.namespace).or_default();
            ranked.push((*rank, address));
            *rank += 1;
        }
        // The sort is stable, so the newer of two workflows with the same rank comes first.
        ranked.sort_by_key(|(rank, _)| *rank);
        let forgotten =
            Vec::from_iter(ranked.drain(ENDED_MIN..).map(|(_, address)| address.clone()));
        for address in forgotten {
            self.ended.remove(&address);
            let addresses = self.by_key.entry(address.key.clone()).or_default();
            addresses.remove(&address);
            if addresses.is_empty() {
                self.by_key.remove(&address.key);
            }
        }
    }

    /// Returns up to `limit` positions after `after` for which `is_wanted` returns true.
    fn page(
        &self,
        ended: bool,
        namespaces: &Range<String>,
        after: Option<&Position>,
        limit: usize,
        is_wanted: impl Fn(&Namespace, Environment) -> bool,
    ) -> Vec<Position> {
        let is_listed = |position: &Position| {
            after.is_none_or(|after| position > after)
                && (&*namespaces.start..&*namespaces.end).contains(&position.1.as_str())
                && is_wanted(&position.1, position.2.environment)
        };
        if ended {
            let positions = self.ended.iter().filter_map(|(address, revision)| {
                Some((Reverse(*revision), classify(address)?.1, address.clone()))
            });
            let mut positions: Vec<_> = positions.filter(is_listed).collect();
            positions.sort_unstable();
            positions.truncate(limit);
            return positions;
        }
        let first = after.map_or("", |after| after.1.as_str()).max(namespaces.start.as_str());
        let groups = self.active.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        let groups =
            groups.take_while(|(namespace, _)| namespace.as_str() < namespaces.end.as_str());
        let positions = groups.flat_map(|(namespace, group)| {
            group.keys().map(|address| (Reverse(0), namespace.clone(), address.clone()))
        });
        positions.filter(is_listed).take(limit).collect()
    }
}

impl Workflows {
    pub(crate) fn applied(&self, changes: &[Change]) {
        for update in changes.iter().filter_map(|change| Update::of(&change.entry)) {
            self.state.lock().record(update);
        }
    }

    pub(crate) fn reset(&self) {
        let mut state = self.state.lock();
        *state = State { generation: state.generation + 1, ..State::default() };
    }

    /// Scans the state. A concurrent change is either in the view or recorded by `applied`.
    fn load(&self, view: impl Fn() -> View) -> Result<()> {
        let generation = self.state.lock().generation;
        let mut updates = Vec::new();
        let is_workflow = |address: &Address| classify(address).is_some();
        search::latest_versions(&view(), is_workflow, |entry| updates.extend(Update::of(&entry)))?;
        let mut state = self.state.lock();
        if state.generation == generation {
            updates.into_iter().for_each(|update| state.record(update));
            state.is_loaded = true;
            state.tables.iter_mut().for_each(Table::trim);
        }
        Ok(())
    }
}

impl Service {
    /// Runs `read` on the index of one kind of workflow, after loading the index if necessary.
    async fn indexed<T>(&self, kind: Workflow, read: impl FnOnce(&Table) -> T) -> Result<T> {
        let workflows = &self.inner.shared.workflows;
        loop {
            {
                let state = workflows.state.lock();
                if state.is_loaded {
                    return Ok(read(&state.tables[kind as usize]));
                }
            }
            // The task owns the lock, so a request that times out doesn't cause a second scan.
            let (loading, service) =
                (Arc::clone(&workflows.loading).lock_owned().await, self.clone());
            let load = tokio::task::spawn_blocking(move || {
                let (_loading, workflows) = (loading, &service.inner.shared.workflows);
                let is_loaded = workflows.state.lock().is_loaded;
                if is_loaded { Ok(()) } else { workflows.load(|| service.replica().view()) }
            });
            load.await.map_err(|error| ServiceError::internal(error.to_string()))??;
        }
    }

    /// Counts up to 100 pending proposals that the caller can read, without reading storage. Returns
    /// 0 while the index is loading.
    pub fn pending_proposal_count(&self, caller: &Caller) -> usize {
        let state = self.inner.shared.workflows.state.lock();
        if !state.is_loaded {
            return 0;
        }
        let groups = state.tables[Workflow::Proposal as usize].active.iter();
        groups
            .flat_map(|(namespace, group)| group.keys().map(move |at| (namespace, at.environment)))
            .take(EXAMINED_MAX)
            .filter(|(namespace, environment)| {
                caller.rights.allow(Action::Read, namespace, *environment)
            })
            .take(COUNTED_MAX)
            .count()
    }

    /// Loads the index, so that the first request doesn't have to.
    pub(crate) async fn load_workflows(&self) -> Result<()> {
        self.indexed(Workflow::Rollout, |_| ()).await
    }

    /// Returns the address and revision of every workflow of this kind that hasn't ended.
    pub(crate) async fn active(&self, kind: Workflow) -> Result<Vec<(Address, u64)>> {
        self.indexed(kind, |table| {
            let active = table.active.values().flatten();
            active.map(|(address, revision)| (address.clone(), *revision)).collect()
        })
        .await
    }

    /// Returns the addresses of the pending and recently closed proposals that have this ID.
    pub(crate) async fn proposals_with_id(&self, id: &Key) -> Result<Vec<Address>> {
        self.indexed(Workflow::Proposal, |table| {
            table.by_key.get(id).into_iter().flatten().cloned().collect()
        })
        .await
    }

    /// Returns a page of the workflows that the caller can read. `read` loads the workflow at an
    /// address and returns its size too, or `None` if it no longer belongs in the list.
    pub(crate) async fn list_workflows<T: Send + 'static>(
        &self,
        context: &Context,
        query: WorkflowQuery,
        read: impl Fn(&View, &Address) -> Result<Option<(usize, T)>> + Send + 'static,
    ) -> Result<Listed<T>> {
        let WorkflowQuery { kind, namespace, environment, inherited, ended, page } = query;
        let listing = Listing::of(&[&format!("{kind:?} {ended}"), &namespace, &environment]);
        let after = listing.position(page.cursor.as_deref(), parse_position)?;
        let limit = page_limit(page.limit)?;
        // `!` and `~` sort before and after every character of a namespace.
        let (namespace, namespaces) = match namespace.strip_suffix(DESCENDANTS) {
            Some(parent) => {
                (None, format!("{}/", Namespace::parse(parent)?)..format!("{parent}/~"))
            }
            None if namespace.is_empty() => (None, String::new().."~".to_owned()),
            None => {
                (Some(Namespace::parse(&namespace)?), namespace.clone()..format!("{namespace}!"))
            }
        };
        let environment =
            (!environment.is_empty()).then(|| Environment::parse(&environment)).transpose()?;
        self.check_environments(context, "env", environment).await?;
        // If the caller can't read the namespace at all, deny the request instead of listing nothing.
        let can_read = |namespace: &&Namespace| {
            environment.is_none() && context.caller.rights.allow_in_some(Action::Read, namespace)
        };
        let need = namespace.iter().filter(|namespace| !can_read(namespace)).map(|namespace| {
            let environment = environment.unwrap_or(Environment::Base);
            Need::At { action: Action::Read, namespace: namespace.clone(), environment }
        });
        self.fresh(context, &page.read, &need.collect::<Vec<_>>()).await?;
        self.await_published(context, self.replica().applied_revision()).await?;

        let permissions = self.rights(context)?;
        let positions = self.indexed(kind, |table| {
            table.page(ended, &namespaces, after.as_ref(), limit + 1, |namespace, at| {
                environment.is_none_or(|environment| match inherited {
                    Inherited::Excluded => environment == at,
                    Inherited::Included => environment.reads(at),
                }) && permissions.allow(Action::Read, namespace, at)
            })
        });
        let positions = tokio::time::timeout_at(context.deadline.into(), positions).await;
        let positions = positions.map_err(|_| ServiceError::starting())??;
        self.on_view(context, move |view, revision| {
            let (mut page, mut bytes) = (Page { items: Vec::new(), more: false }, 0);
            let mut items = Vec::new();
            for position in positions {
                page.more = page.items.len() == limit || bytes >= PAGE_BYTES;
                if page.more {
                    break;
                }
                if let Some((size, item)) = read(view, &position.2)? {
                    bytes += size;
                    items.push(item);
                }
                page.items.push(position);
            }
            let next_cursor = listing.listed(page, revision, format_position).next_cursor;
            Ok(Listed { items, next_cursor, revision })
        })
        .await
    }
}

fn format_position((Reverse(revision), _, address): &Position) -> String {
    format!("{revision} {} {} {}", address.namespace, address.environment, address.key)
}

fn parse_position(text: &str) -> Option<Position> {
    let mut parts = text.splitn(4, ' ');
    let (revision, namespace) = (parts.next()?.parse().ok()?, parts.next()?);
    let (environment, key) = (parts.next()?, parts.next()?);
    let address = Address::parse(namespace, key, environment).ok()?;
    Some((Reverse(revision), classify(&address)?.1, address))
}
