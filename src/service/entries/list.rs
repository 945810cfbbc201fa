//! Paginated listings of entries, namespaces and versions.
//!
//! Pages are limited by both item count and size, so a short page does not mean that the listing is
//! complete.

use futures::FutureExt as _;
use llm_config_domain::query::{self, parent_prefix};
use llm_config_domain::{
    Action, Address, Entry, Environment, Key, KeyFilter, ListQuery, Namespace, NamespaceSummary,
    Need, Page, environments, limits, search,
};
use llm_config_replica::View;

use super::requests::{HistoryRequest, NamespacesRequest};
use crate::error::Result;
use crate::request::cursor::Listing;
use crate::request::paging::{check_prefix, collect, page_limit};
use crate::request::{ListRequest, Listed, environment, named, query_error};
use crate::{Context, Service};

impl Service {
    pub async fn list(&self, context: &Context, request: ListRequest) -> Result<Listed<Entry>> {
        let env_label = named(&request.environment);
        let work = async {
            let namespace = Namespace::parse(&request.namespace)?;
            let environment = environment(&request.environment)?;
            check_prefix("prefix", &request.prefix, limits::KEY_BYTES_MAX)?;
            let limit = page_limit(request.page.limit)?;
            let kind = if request.resolve { "seen" } else { "list" };
            let mut scope = vec![kind, namespace.as_str(), environment.as_str(), &request.prefix];
            match &request.pick {
                KeyFilter::All => {}
                KeyFilter::Containing(part) => scope.push(part),
                KeyFilter::Level => scope[0] = "level",
            }
            let listing = Listing::of(&scope);
            let cursor = request.page.cursor.as_deref();
            let after = listing.position(cursor, |text| Key::parse(text).ok())?;
            let need = |environment| Need::At {
                action: Action::Read,
                namespace: namespace.clone(),
                environment,
            };
            self.fresh(context, &request.page.read, &[need(environment)]).await?;
            let mut environments = vec![environment];
            if request.resolve || request.all_environments {
                let permissions = self.rights(context)?;
                let candidates = match request.all_environments {
                    true => environments::used_by(&self.replica().view(), &namespace)?,
                    false => environment.lookup_order().to_vec(),
                };
                let others = candidates.iter().copied().filter(|other| *other != environment);
                environments.extend(others.filter(|other| permissions.satisfies(&need(*other))));
            }
            let listing = self.on_view(context, move |view, revision| {
                let key = |entry: &Entry| entry.address.key.clone();
                let page = collect(limit, after, Entry::size, key, |after, limit| {
                    let part = ListQuery {
                        namespace: namespace.clone(),
                        environment,
                        prefix: request.prefix.clone(),
                        pick: request.pick.clone(),
                        after,
                        limit,
                    };
                    list_merged(view, &environments, &part)
                })?;
                Ok(listing.listed(page, revision, key))
            });
            let listed = listing.await?;
            if listed.items.is_empty() {
                self.check_absence()?;
            }
            Ok(listed)
        };
        self.counted_in(context, "list", env_label, work.boxed()).await
    }

    pub async fn namespaces(
        &self,
        context: &Context,
        request: NamespacesRequest,
    ) -> Result<Listed<NamespaceSummary>> {
        let work = async {
            check_prefix("prefix", &request.prefix, limits::NAMESPACE_BYTES_MAX)?;
            let limit = page_limit(request.page.limit)?;
            let prefix = request.prefix;
            let listing = Listing::of(&["namespaces", &prefix]);
            let cursor = request.page.cursor.as_deref();
            let after = listing.position(cursor, |text| Namespace::parse(text).ok())?;
            self.fresh(context, &request.page.read, &[]).await?;
            let permissions = self.rights(context)?;
            self.on_view(context, move |view, revision| {
                let page = search::namespaces(view, &permissions, &prefix, after, limit)?;
                Ok(listing.listed(page, revision, |item| item.namespace.clone()))
            })
            .await
        };
        self.counted(context, "namespaces", work).await
    }

    pub async fn history(
        &self,
        context: &Context,
        request: HistoryRequest,
    ) -> Result<Listed<Entry>> {
        let env_label = named(&request.target.environment);
        let work = async {
            let address = request.target.parse()?;
            let limit = page_limit(request.page.limit)?;
            let listing = Listing::of(&[
                "history",
                address.namespace.as_str(),
                address.key.as_str(),
                address.environment.as_str(),
            ]);
            let cursor = request.page.cursor.as_deref();
            let before = listing.position(cursor, |text| text.parse().ok())?;
            self.fresh(context, &request.page.read, &[Need::at(Action::Read, &address)]).await?;
            self.on_view(context, move |view, revision| {
                let version = |entry: &Entry| entry.version;
                let page = collect(limit, before, Entry::size, version, |before, limit| {
                    query::history(view, &address, before, limit)
                        .map_err(|error| query_error(error, revision, || no_history(&address)))
                })?;
                Ok(listing.listed(page, revision, version))
            })
            .await
        };
        self.counted_in(context, "history", env_label, work.boxed()).await
    }
}

/// Compaction leaves no trace of a deleted entry, so the message lists both possible causes.
fn no_history(address: &Address) -> String {
    format!(
        "entry {address} has no history; if its value is inherited, specify the environment that \
         defines it; if it was deleted, compaction has removed its history"
    )
}

/// Lists entries across `environments`. If a key exists in several of them, the first environment
/// wins.
fn list_merged(view: &View, environments: &[Environment], part: &ListQuery) -> Result<Page<Entry>> {
    let (mut items, mut more) = (Vec::new(), false);
    for environment in environments {
        let page = query::list(view, &ListQuery { environment: *environment, ..part.clone() })?;
        more |= page.more;
        items.extend(page.items);
    }
    // The sort is stable, so for equal keys the first environment's entry comes first.
    items.sort_by(|one, other| one.address.key.cmp(&other.address.key));
    items.dedup_by(|later, first| {
        let (later, first) = (&later.address.key, &first.address.key);
        let groups = || parent_prefix(later, &part.prefix).zip(parent_prefix(first, &part.prefix));
        let same_group = || groups().is_some_and(|(later, first)| later == first);
        later == first || part.pick == KeyFilter::Level && same_group()
    });
    more |= items.len() > part.limit;
    items.truncate(part.limit);
    Ok(Page { items, more })
}
