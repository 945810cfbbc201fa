//! Lists the revisions that changed what an environment serves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use llm_config_domain::approvals::ALL_NAMESPACES;
use llm_config_domain::effects::{Point, RevisionWalk, State, has_purged_since};
use llm_config_domain::{
    Action, Address, Entry, Environment, Namespace, Need, Permissions, QueryError, query, search,
};
use llm_config_replica::View;

use super::past_secrets::PastSecrets;
use super::requests::{Revision, Revisions, RevisionsRequest, VersionChange};
use super::sources::SourceSearch;
use super::{can_read, readable_effects};
use crate::error::Result;
use crate::request::cursor::Listing;
use crate::request::paging::{PAGE_BYTES, page_limit};
use crate::request::{Listed, environment};
use crate::{Context, Service};

/// The number of keys in each revision whose source is looked up.
const KEYS_TRACED: usize = 20;

impl Service {
    /// Lists the revisions that changed what an environment serves, newest first. The namespace `*`
    /// merges the lists of all namespaces in which the caller can read that environment, so a revision
    /// is listed once for each namespace that it changed. Fails if the caller can't read the
    /// environment in any selected namespace.
    pub async fn revisions(
        &self,
        context: &Context,
        request: RevisionsRequest,
    ) -> Result<Revisions> {
        let work = async {
            let RevisionsRequest { namespace, environment: name, since, page } = request;
            let is_all = namespace == ALL_NAMESPACES;
            let selected = if is_all { None } else { Some(Namespace::parse(&namespace)?) };
            let environment = environment(&name)?;
            let listing = Listing::of(&["revisions", &namespace, environment.as_str()]);
            let start = listing.position(page.cursor.as_deref(), Start::parse)?;
            let limit = page_limit(page.limit)?;
            if let Some(namespace) = &selected {
                let need = Need::at(Action::Read, &namespace.any_key(environment));
                self.fresh(context, &page.read, &[need]).await?;
            } else {
                self.fresh(context, &page.read, &[]).await?;
                self.authorize_some_namespace(context, environment).await?;
            }
            let selection = Selection {
                namespace: selected,
                environment,
                start: start.unwrap_or(Start::NOW),
                since: since.unwrap_or(Point::Revision(0)),
            };
            let permissions = self.rights(context)?;
            let read = move |view: &View, _| list(view, &permissions, &selection, limit, &listing);
            self.on_view(context, read).await
        };
        self.counted(context, "history", work).await
    }

    /// An empty list would tell a caller who can't read the environment that nothing has changed.
    async fn authorize_some_namespace(
        &self,
        context: &Context,
        environment: Environment,
    ) -> Result<()> {
        self.check_environments(context, "env", [environment]).await?;
        if self.rights(context)?.allow_anywhere(Action::Read, Some(environment)) {
            return Ok(());
        }
        let need = format!("read in environment {environment}");
        Err(self.deny(&context.caller, Some(Action::Read), need).await)
    }

    /// Returns what each version on a page of [`Self::history`] changed, in the same order. A first
    /// override is compared with the inherited value. Fails unless the caller can read the entry.
    pub async fn version_changes(
        &self,
        context: &Context,
        versions: &[Entry],
    ) -> Result<Vec<VersionChange>> {
        let needs: Vec<_> =
            versions.iter().map(|entry| Need::at(Action::Read, &entry.address)).collect();
        self.authorize(context, &needs).await?;
        let permissions = self.rights(context)?;
        let versions = versions.to_vec();
        let read = move |view: &View, _| -> Result<Vec<VersionChange>> {
            let mut secrets = PastSecrets::new(view);
            let change = |entry| version_change(view, &permissions, entry, &mut secrets);
            versions.into_iter().map(change).collect()
        };
        self.on_view(context, read).await
    }
}

fn version_change(
    view: &View,
    permissions: &Permissions,
    entry: Entry,
    secrets: &mut PastSecrets<'_>,
) -> Result<VersionChange> {
    let address = entry.address.clone();
    let revision = entry.revision;
    let previous_version = query::numbering(view, &address)?.before(entry.version, 1);
    let state = State::at(view, Point::Revision(revision.saturating_sub(1)));
    let effects = state.effects_in(&[address.environment], &[Arc::new(entry)])?;
    if state.missing().iter().any(|missing| missing.key == address.key) {
        return Ok(VersionChange { previous_version, effect: None, source: None });
    }
    let mut effect = readable_effects(effects, permissions).pop();
    let mut source = None;
    if let Some(effect) = &mut effect {
        secrets.mark(effect)?;
        source = SourceSearch::new(view, permissions, secrets).find(effect, revision)?;
    }
    Ok(VersionChange { previous_version, effect, source })
}

struct Selection {
    /// `None` selects every namespace that the caller can read.
    namespace: Option<Namespace>,
    environment: Environment,
    start: Start,
    since: Point,
}

/// The first item of a page. The items of one revision are sorted by namespace.
struct Start {
    revision: u64,
    namespace: Option<Namespace>,
}

impl Start {
    const NOW: Self = Self { revision: u64::MAX, namespace: None };

    fn parse(text: &str) -> Option<Self> {
        let Some((revision, namespace)) = text.split_once(' ') else {
            return Some(Self { revision: text.parse().ok()?, namespace: None });
        };
        let namespace = Some(Namespace::parse(namespace).ok()?);
        Some(Self { revision: revision.parse().ok()?, namespace })
    }

    /// Returns the newest revision that the page can list for `namespace`.
    fn revision_in(&self, namespace: &Namespace) -> u64 {
        let was_listed = self.namespace.as_ref().is_some_and(|first| namespace < first);
        self.revision.saturating_sub(u64::from(was_listed))
    }
}

/// A namespace's walk, with the versions of the revision that it has reached.
type Progress<'v> = (RevisionWalk<'v, View>, Vec<Arc<Entry>>);

fn list(
    view: &View,
    permissions: &Permissions,
    selection: &Selection,
    limit: usize,
    listing: &Listing,
) -> Result<Revisions> {
    let Selection { environment, ref start, since, .. } = *selection;
    let mut incomplete = false;
    // The namespaces, by their next revision. Starting a walk reads every entry of a namespace, so it
    // waits until the page has reached that namespace's last change.
    let mut queue = BTreeMap::<_, Option<Progress<'_>>>::new();
    for (namespace, last_change) in last_changes(view, permissions, selection)? {
        incomplete |= has_purged_since(view, &namespace, environment, since)?;
        if let Some(revision) = last_change {
            queue.insert((Reverse(revision.min(start.revision_in(&namespace))), namespace), None);
        }
    }
    let mut page = Listed { items: Vec::new(), next_cursor: None, revision: view.revision()? };
    let secrets = PastSecrets::new(view);
    let mut reader = Reader { view, permissions, environment, secrets, bytes: 0, incomplete };
    while let Some(((Reverse(revision), namespace), progress)) = queue.pop_first() {
        let mut walk = if let Some((walk, versions)) = progress {
            if page.items.len() == limit || reader.bytes >= PAGE_BYTES {
                page.next_cursor = Some(match selection.namespace {
                    Some(_) => listing.cursor(&revision),
                    None => listing.cursor(&format!("{revision} {namespace}")),
                });
                break;
            }
            page.items.extend(reader.describe(versions)?);
            walk
        } else {
            match RevisionWalk::new(view, &namespace, environment, Point::Revision(revision)) {
                // A namespace that is too large to compare must not hide the changes in the others.
                Err(QueryError::Rejected(_)) if selection.namespace.is_none() => {
                    reader.incomplete = true;
                    continue;
                }
                walk => walk?,
            }
        };
        let versions = walk.next_revision()?;
        if let Some(next) = versions.first().filter(|next| !since.includes(next)) {
            queue.insert((Reverse(next.revision), namespace), Some((walk, versions)));
        }
    }
    Ok(Revisions { page, incomplete: reader.incomplete })
}

/// Returns the selected namespaces, each with a revision after which it hasn't changed, or with
/// `None` if it hasn't changed in the selected period.
fn last_changes(
    view: &View,
    permissions: &Permissions,
    selection: &Selection,
) -> Result<BTreeMap<Namespace, Option<u64>>> {
    let Selection { namespace, environment, since, .. } = selection;
    if let Some(namespace) = namespace {
        return Ok([(namespace.clone(), Some(u64::MAX))].into());
    }
    // The list of namespaces can't be used, because it omits one whose entries were all deleted.
    let is_selected = |address: &Address| {
        environment.reads(address.environment)
            && address.namespace.proposal_target().is_none()
            && permissions.allow(Action::Read, &address.namespace, *environment)
    };
    let mut found = BTreeMap::<Namespace, Option<u64>>::new();
    search::latest_versions(view, is_selected, |entry| {
        let revision = (!since.includes(&entry)).then_some(entry.revision);
        let last = found.entry(entry.address.namespace).or_default();
        *last = revision.max(*last);
    })?;
    Ok(found)
}

/// Reads the items of one page.
struct Reader<'v> {
    view: &'v View,
    permissions: &'v Permissions,
    environment: Environment,
    secrets: PastSecrets<'v>,
    bytes: usize,
    incomplete: bool,
}

impl Reader<'_> {
    /// Describes the versions that one revision wrote to one namespace, unless the environment didn't
    /// get any of them.
    fn describe(&mut self, mut versions: Vec<Arc<Entry>>) -> Result<Option<Revision>> {
        let Self { view, permissions, environment, .. } = *self;
        let Some(first) = versions.first().cloned() else { return Ok(None) };
        let state = State::at(view, Point::Revision(first.revision - 1));
        let effects = state.effects_in(&[environment], &versions)?;
        self.bytes += state.bytes_read() + versions.iter().map(|entry| entry.size()).sum::<usize>();
        self.incomplete |=
            state.missing().iter().any(|address| environment.reads(address.environment));
        let mut effects = readable_effects(effects, permissions);
        if effects.is_empty() {
            return Ok(None);
        }
        for effect in &mut effects {
            self.secrets.mark(effect)?;
        }
        let mut search = SourceSearch::new(view, permissions, &mut self.secrets);
        let mut sources = Vec::new();
        for effect in effects.iter().take(KEYS_TRACED) {
            sources.extend(search.find(effect, first.revision)?);
        }
        self.bytes += search.bytes_read;
        versions.retain(|entry| can_read(permissions, &entry.address));
        let review = versions.iter().find_map(|entry| entry.review.as_deref()).cloned();
        versions.retain(|entry| !entry.comment.is_empty());
        Ok(Some(Revision {
            revision: first.revision,
            time_ms: first.updated_at_ms,
            author: first.updated_by.clone(),
            comment: versions.first().map(|entry| entry.comment.clone()).unwrap_or_default(),
            effects,
            review,
            sources,
        }))
    }
}
