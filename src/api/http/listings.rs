//! Endpoints to list and search entries, and to list namespaces.

use http::{HeaderValue, StatusCode, header};
use llm_config_api_types::{Entry, NamespaceItem};
use llm_config_service::secrets::SecretSelection;
use llm_config_service::{
    ListRequest, Listed, NamespacesRequest, SearchRequest, TenantEntries, TenantEntriesRequest,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::call::Call;
use super::compression::Revealed;
use super::headers::Headers;
use super::params::{
    AFTER_REVISION, DELETED, ENV, ENV_FILTER, NamespacePath, PREFIX, PrefixPage, QUERY, REVEAL,
    SEARCHED_PREFIX, SecretHeaders, parameters,
};
use super::problem::ReadErrors;
use super::{HandlerResult, render};
use crate::convert;

parameters! {
    ListParameters: [ENV, PREFIX, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    SearchParameters: [QUERY, SEARCHED_PREFIX, ENV_FILTER, DELETED, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
}

/// A page of entries.
#[derive(Serialize, ToSchema)]
pub(super) struct EntryList {
    items: Vec<Entry>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
    /// The revision at which the page was read.
    revision: u64,
}

/// List entries
///
/// Lists the entries in a namespace and environment, sorted by key. Returns an empty list if there
/// are none.
#[utoipa::path(
    get, path = "/api/v1/configs/{ns}", tag = "configs", operation_id = "listConfigs",
    params(NamespacePath, ListParameters),
    responses((status = 200, description = "A page of entries", body = EntryList), ReadErrors)
)]
pub(super) async fn list(call: Call<ListParameters>) -> HandlerResult {
    let request = ListRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        prefix: call.query.text(PREFIX),
        page: call.query.page()?,
        ..ListRequest::default()
    };
    Ok(entry_page(call.service.list(&call.context(), request).await?))
}

/// Search entries
///
/// Returns the matching entries that the caller can read, sorted by namespace, environment and key.
/// Each request scans a limited number of entries, so continue until `next_cursor` is null.
#[utoipa::path(
    get, path = "/api/v1/search", tag = "configs", operation_id = "searchConfigs",
    params(SearchParameters),
    responses((status = 200, description = "A page of entries", body = EntryList), ReadErrors)
)]
pub(super) async fn search(call: Call<SearchParameters>) -> HandlerResult {
    let request = SearchRequest {
        query: call.query.text(QUERY),
        namespace_prefix: call.query.text(SEARCHED_PREFIX),
        environment: call.query.text(ENV_FILTER),
        deleted: call.query.flag(DELETED)?,
        page: call.query.page()?,
    };
    Ok(entry_page(call.service.search_page(&call.context(), request).await?))
}

fn entry_page(result: Listed<llm_config_domain::Entry>) -> axum::response::Response {
    let items = result.items.into_iter().map(|entry| convert::entry(entry).into()).collect();
    let list = EntryList { items, next_cursor: result.next_cursor, revision: result.revision };
    render::serialized(StatusCode::OK, result.revision, &list)
}

parameters! {
    TenantParameters: [ENV, REVEAL, AFTER_REVISION, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
}

/// List the entries of all tenants
///
/// Lists the entries of all tenants and shared layers in an environment and its fallbacks. Each page
/// starts with the changes since the previous page, which include deletions and don't count toward
/// `limit`. Apply the items in order to get a snapshot at the last page's revision, and then watch
/// the same pattern. After `REVISION_COMPACTED`, start again.
#[utoipa::path(
    get, path = "/api/v1/tenants/{pattern}", tag = "configs", operation_id = "listTenantEntries",
    params(
        ("pattern" = String, Path, description = "A tenant pattern such as `tenants/*,shop`: every namespace below `tenants`, followed by one to three shared layers. Encode `/` as `%2F`."),
        ("X-Config-Overridden" = Option<bool>, Header, description = "If `true`, a secret that no tenant receives stays masked."),
        SecretHeaders,
        TenantParameters,
    ),
    responses((status = 200, description = "A page of entries", body = EntryList), ReadErrors)
)]
pub(super) async fn tenant_entries(
    call: Call<TenantParameters>,
    headers: Headers,
) -> HandlerResult {
    let reveal = call.query.flag(REVEAL)?;
    let request = TenantEntriesRequest {
        namespace: call.path.namespace()?,
        environment: call.query.text(ENV),
        reveal,
        secrets: SecretSelection::from_headers(&headers.0)?,
        masks_overridden: convert::tracks_overridden(&headers.0),
        after_revision: call.query.number(AFTER_REVISION)?,
        page: call.query.page()?,
    };
    let TenantEntries { page, staleness_ms, warning } =
        call.service.tenant_entries(&call.context(), request).await?;
    let items = page.items.into_iter();
    let items =
        items.map(|(entry, plaintext)| convert::full_entry(entry, plaintext.as_ref()).into());
    let list = EntryList {
        items: items.collect(),
        next_cursor: page.next_cursor,
        revision: page.revision,
    };
    let mut response = render::serialized(StatusCode::OK, page.revision, &list);
    response.headers_mut().insert("x-config-staleness-ms", staleness_ms.into());
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    convert::add_warning(response.headers_mut(), warning.as_deref());
    if reveal {
        response.extensions_mut().insert(Revealed);
    }
    Ok(response)
}

/// A page of namespaces.
#[derive(Serialize, ToSchema)]
pub(super) struct NamespaceList {
    items: Vec<NamespaceItem>,
    /// The cursor for the next page, or null on the last page.
    next_cursor: Option<String>,
    /// The revision at which the page was read.
    revision: u64,
}

/// List namespaces
#[utoipa::path(
    get, path = "/api/v1/namespaces", tag = "configs", operation_id = "listNamespaces",
    params(PrefixPage),
    responses((status = 200, description = "A page of namespaces", body = NamespaceList), ReadErrors)
)]
pub(super) async fn namespaces(call: Call<PrefixPage>) -> HandlerResult {
    let request = NamespacesRequest { prefix: call.query.text(PREFIX), page: call.query.page()? };
    let result = call.service.namespaces(&call.context(), request).await?;
    let items = result
        .items
        .iter()
        .map(|item| NamespaceItem { namespace: item.namespace.to_string(), entries: item.entries })
        .collect();
    let list = NamespaceList { items, next_cursor: result.next_cursor, revision: result.revision };
    Ok(render::serialized(StatusCode::OK, result.revision, &list))
}
