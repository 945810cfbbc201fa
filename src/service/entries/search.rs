//! Queries that span namespaces and environments: search, recent changes and entry counts.

use std::borrow::Cow;

use llm_config_domain::query::QueryResult;
use llm_config_domain::search::{self, Search, SearchResults};
use llm_config_domain::{
    Action, Address, Entry, Environment, Namespace, PerEnvironment, Permissions, Value, limits,
    query,
};
use llm_config_replica::View;
use llm_config_values::json::Tree;

use super::served::{is_served, readable_sources};
use crate::error::{Result, ServiceError};
use crate::request::cursor::Listing;
use crate::request::paging::{check_prefix, page_limit};
use crate::request::{Listed, PageOptions, ReadOptions};
use crate::{Context, Service};

const QUERY_BYTES_MAX: usize = 1_024;

/// The fields are documented in `search.proto`.
#[derive(Debug, Clone, Default)]
pub struct SearchRequest {
    pub query: String,
    pub namespace_prefix: String,
    pub environment: String,
    pub deleted: bool,
    pub page: PageOptions,
}

impl Service {
    /// Returns the entries that contain `text`, ignoring case. Secret values are not searched.
    /// An environment filter selects what that environment serves, including inherited entries.
    pub async fn search(
        &self,
        context: &Context,
        search: Search,
        text: &str,
    ) -> Result<SearchResults> {
        self.check_environments(context, "env", search.environment).await?;
        let matches = contains(text);
        self.readable(context, &ReadOptions::default(), move |view, permissions| {
            let Some(environment) = search.environment else {
                return Ok(search::entries(view, permissions, &search, matches)?);
            };
            let is_source = |at: &Address| {
                readable_sources(permissions, &at.namespace, environment).contains(&at.environment)
            };
            Ok(search::entries_in(view, permissions, &search, is_source, |entry| {
                Ok(matches(entry) && is_served(view, entry, environment)?)
            })?)
        })
        .await
    }

    /// Like [`Self::search`], but a key that matches in several environments is returned only once
    /// across all pages.
    pub async fn search_keys(
        &self,
        context: &Context,
        search: Search,
        text: &str,
    ) -> Result<SearchResults> {
        if search.environment.is_some() {
            return self.search(context, search, text).await;
        }
        let matches = contains(text);
        self.readable(context, &ReadOptions::default(), move |view, permissions| {
            let is_first_match = |entry: &Entry| -> QueryResult<bool> {
                if !matches(entry) {
                    return Ok(false);
                }
                let at = &entry.address;
                for other in query::counts(view, &at.namespace)?.into_keys() {
                    if other < at.environment
                        && permissions.allow(Action::Read, &at.namespace, other)
                        && let Some(earlier) = query::get(view, &at.in_environment(other))?
                        && matches(&earlier)
                    {
                        return Ok(false);
                    }
                }
                Ok(true)
            };
            Ok(search::entries_in(view, permissions, &search, |_| true, is_first_match)?)
        })
        .await
    }

    /// Like [`Self::search`], with the cursor and read options of the APIs. Here, an environment
    /// filter selects only the entries that the environment stores.
    pub async fn search_page(
        &self,
        context: &Context,
        request: SearchRequest,
    ) -> Result<Listed<Entry>> {
        let SearchRequest { query, namespace_prefix, environment, deleted, page } = request;
        let only =
            (!environment.is_empty()).then(|| Environment::parse(&environment)).transpose()?;
        self.check_environments(context, "env", only).await?;
        let service = self.clone();
        let read = move |view: &View, permissions: &Permissions| {
            check_prefix("query", &query, QUERY_BYTES_MAX)?;
            check_prefix("namespace_prefix", &namespace_prefix, limits::NAMESPACE_BYTES_MAX)?;
            let kind = if deleted { "search deleted" } else { "search" };
            let listing = Listing::of(&[kind, &query, &namespace_prefix, &environment]);
            let after = listing.position(page.cursor.as_deref(), |text| {
                let mut parts = text.splitn(3, '\0');
                Address::parse(parts.next()?, parts.next()?, parts.next()?).ok()
            })?;
            let limit = page_limit(page.limit)?;
            let search = Search {
                namespace_prefix,
                environment: only,
                deleted,
                after,
                limit,
                key_prefix: "",
            };
            let results = search::entries(view, permissions, &search, contains(&query))?;
            let position =
                |at: Address| format!("{}\0{}\0{}", at.namespace, at.key, at.environment);
            let next_cursor =
                results.next.filter(|_| results.more).map(|at| listing.cursor(&position(at)));
            if results.more && next_cursor.is_none() {
                let reason = "matches too many namespaces; specify a longer prefix";
                return Err(ServiceError::invalid("namespace_prefix", reason));
            }
            if results.entries.is_empty() {
                service.check_absence()?;
            }
            Ok(Listed { items: results.entries, next_cursor, revision: view.revision()? })
        };
        self.readable(context, &page.read, read).await
    }

    /// Returns the latest revisions, each as one changed entry plus the number of other changes in
    /// that revision, and whether the search ended early.
    pub async fn recent_changes(&self, context: &Context, limit: usize) -> Result<search::Recent> {
        self.readable(context, &ReadOptions::default(), move |view, permissions| {
            Ok(search::recent(view, permissions, limit)?)
        })
        .await
    }

    /// Counts the entries stored in each namespace, for the readable environments that have any.
    pub async fn counts(
        &self,
        context: &Context,
        namespaces: Vec<Namespace>,
    ) -> Result<Vec<PerEnvironment>> {
        let read = move |view: &View, permissions: &Permissions| {
            let counts = |namespace| {
                let mut counts = query::counts(view, namespace)?;
                counts.retain(|at, count| {
                    *count > 0 && permissions.allow(Action::Read, namespace, *at)
                });
                Ok(counts)
            };
            namespaces.iter().map(counts).collect()
        };
        self.readable(context, &ReadOptions::default(), read).await
    }

    pub(super) async fn readable<T: Send + 'static>(
        &self,
        context: &Context,
        options: &ReadOptions,
        read: impl FnOnce(&View, &Permissions) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let work = async {
            self.fresh(context, options, &[]).await?;
            let permissions = self.rights(context)?;
            self.on_view(context, move |view, _| read(view, &permissions)).await
        };
        self.counted(context, "list", work).await
    }
}

fn contains(text: &str) -> impl Fn(&Entry) -> bool + use<> {
    let text = text.to_lowercase();
    move |entry| {
        text.is_empty() || searched(entry).any(|(_, part)| part.to_lowercase().contains(&text))
    }
}

/// Returns the searchable fields of an entry as `(field name, text)` pairs.
pub fn searched(entry: &Entry) -> impl Iterator<Item = (&'static str, Cow<'_, str>)> {
    let value = entry.value.iter().filter_map(Value::json).flat_map(|json| {
        let (json, mut parts) = (json.as_str(), Vec::new());
        // Also search the unescaped strings, since users don't type JSON escapes.
        if let Some(tree) = json.contains('\\').then(|| Tree::parse(json)).flatten() {
            strings(tree, &mut parts);
        }
        parts.into_iter().map(Cow::from).chain([json.into()]).map(|text| ("value", text))
    });
    let tags = entry.details.tags.iter().map(|tag| ("tag", tag.into()));
    let names =
        [("description", entry.details.description.as_str()), ("key", entry.address.key.as_str())];
    value.chain(tags).chain(names.map(|(name, text)| (name, text.into())))
}

fn strings(value: Tree, parts: &mut Vec<String>) {
    match value {
        Tree::Plain(_) => {}
        Tree::String(text) => parts.push(text),
        Tree::Array(items) => items.into_iter().for_each(|item| strings(item, parts)),
        Tree::Object(fields) => {
            for (name, value) in fields {
                parts.push(name);
                strings(value, parts);
            }
        }
    }
}
