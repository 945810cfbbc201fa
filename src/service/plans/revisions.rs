//! Lists the revisions that changed what an environment serves.

use std::sync::Arc;

use llm_config_domain::effects::{Point, RevisionWalk, State, has_purged_since};
use llm_config_domain::{Action, Address, Entry, Namespace, Need, Permissions, query};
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
    pub async fn revisions(
        &self,
        context: &Context,
        request: RevisionsRequest,
    ) -> Result<Revisions> {
        let work = async {
            let RevisionsRequest { namespace, environment: name, since, page } = request;
            let scope = Namespace::parse(&namespace)?.any_key(environment(&name)?);
            let listing = Listing::of(&["revisions", &namespace, scope.environment.as_str()]);
            let start = listing.position(page.cursor.as_deref(), |text| text.parse().ok())?;
            let range =
                (start.map_or(Point::NOW, Point::Revision), since.unwrap_or(Point::Revision(0)));
            let limit = page_limit(page.limit)?;
            self.fresh(context, &page.read, &[Need::at(Action::Read, &scope)]).await?;
            let permissions = self.rights(context)?;
            let read =
                move |view: &View, _| list(view, &permissions, &scope, range, limit, &listing);
            self.on_view(context, read).await
        };
        self.counted(context, "history", work).await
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

fn list(
    view: &View,
    permissions: &Permissions,
    Address { namespace, environment, .. }: &Address,
    (start, since): (Point, Point),
    limit: usize,
    listing: &Listing,
) -> Result<Revisions> {
    let mut walk = RevisionWalk::new(view, namespace, *environment, start)?;
    let mut page = Listed { items: Vec::new(), next_cursor: None, revision: view.revision()? };
    let (mut incomplete, mut bytes) = (has_purged_since(view, namespace, *environment, since)?, 0);
    let mut secrets = PastSecrets::new(view);
    loop {
        let mut versions = walk.next_revision()?;
        let Some(first) = versions.first().filter(|first| !since.includes(first)).cloned() else {
            break;
        };
        if page.items.len() == limit || bytes >= PAGE_BYTES {
            page.next_cursor = Some(listing.cursor(&first.revision));
            break;
        }
        let state = State::at(view, Point::Revision(first.revision - 1));
        let effects = state.effects_in(&[*environment], &versions)?;
        bytes += state.bytes_read() + versions.iter().map(|entry| entry.size()).sum::<usize>();
        let order = environment.lookup_order();
        incomplete |= state.missing().iter().any(|address| order.contains(&address.environment));
        let mut effects = readable_effects(effects, permissions);
        for effect in &mut effects {
            secrets.mark(effect)?;
        }
        let mut search = SourceSearch::new(view, permissions, &mut secrets);
        let mut sources = Vec::new();
        for effect in effects.iter().take(KEYS_TRACED) {
            sources.extend(search.find(effect, first.revision)?);
        }
        bytes += search.bytes_read;
        versions.retain(|entry| can_read(permissions, &entry.address));
        let review = versions.iter().find_map(|entry| entry.review.as_deref()).cloned();
        versions.retain(|entry| !entry.comment.is_empty());
        if !effects.is_empty() {
            page.items.push(Revision {
                revision: first.revision,
                time_ms: first.updated_at_ms,
                author: first.updated_by.clone(),
                comment: versions.first().map(|entry| entry.comment.clone()).unwrap_or_default(),
                effects,
                review,
                sources,
            });
        }
    }
    Ok(Revisions { page, incomplete })
}
