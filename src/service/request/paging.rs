//! Reads long listings in size-limited pages.

use llm_config_domain::{Entry, Environment, KeyFilter, ListQuery, Namespace, Page, limits, query};
use llm_config_replica::View;

use crate::error::{Result, ServiceError};

/// Soft limit on the size of a page.
pub(crate) const PAGE_BYTES: usize = 8 << 20;

/// Number of items read at a time. A page can exceed `PAGE_BYTES` by up to this many values.
const CHUNK: usize = 16;

/// Calls `visit` for each entry in an environment whose key starts with `prefix`. Entries are
/// loaded in small chunks.
pub(crate) fn each_entry(
    view: &View,
    namespace: &Namespace,
    environment: Environment,
    prefix: &str,
    mut visit: impl FnMut(&Entry) -> Result<()>,
) -> Result<()> {
    let (namespace, prefix) = (namespace.clone(), prefix.to_owned());
    let pick = KeyFilter::All;
    let mut part = ListQuery { namespace, environment, prefix, pick, after: None, limit: CHUNK };
    loop {
        let page = query::list(view, &part)?;
        page.items.iter().try_for_each(&mut visit)?;
        if !page.more {
            return Ok(());
        }
        part.after = page.items.last().map(|entry| entry.address.key.clone());
    }
}

pub(crate) fn page_limit(limit: Option<u64>) -> Result<usize> {
    let items = limit.unwrap_or(limits::PAGE_LIMIT_DEFAULT as u64);
    usize::try_from(items)
        .ok()
        .filter(|limit| (1..=limits::PAGE_LIMIT_MAX).contains(limit))
        .ok_or_else(|| {
            ServiceError::invalid(
                "limit",
                format!("must be between 1 and {}", limits::PAGE_LIMIT_MAX),
            )
        })
}

/// Validates a prefix, which cannot be longer than the names it matches.
pub(crate) fn check_prefix(field: &'static str, prefix: &str, bytes_max: usize) -> Result<()> {
    if prefix.len() > bytes_max {
        let reason = format!("is {} bytes long; the maximum is {bytes_max}", prefix.len());
        return Err(ServiceError::invalid(field, reason));
    }
    if prefix.chars().any(char::is_control) {
        return Err(ServiceError::invalid(field, "must not contain control characters"));
    }
    Ok(())
}

/// Reads chunks until the page is full or there are no more items.
pub(crate) fn collect<T, P>(
    limit: usize,
    mut position: Option<P>,
    size: impl Fn(&T) -> usize,
    position_of: impl Fn(&T) -> P,
    mut read: impl FnMut(Option<P>, usize) -> Result<Page<T>>,
) -> Result<Page<T>> {
    let mut items = Vec::new();
    let mut bytes = 0;
    loop {
        let chunk = read(position.take(), CHUNK.min(limit - items.len()))?;
        bytes += chunk.items.iter().map(&size).sum::<usize>();
        position = chunk.items.last().map(&position_of);
        items.extend(chunk.items);
        // An empty chunk provides no position to continue from.
        let more = chunk.more && position.is_some();
        if !more || items.len() >= limit || bytes >= PAGE_BYTES {
            return Ok(Page { items, more });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(end: usize) -> impl FnMut(Option<usize>, usize) -> Result<Page<usize>> {
        move |after, limit| {
            let from = after.map_or(0, |last| last + 1);
            let items: Vec<_> = (from..end).take(limit).collect();
            let more = from + items.len() < end;
            Ok(Page { items, more })
        }
    }

    fn page(limit: usize, end: usize, size: usize) -> (usize, bool) {
        let page = collect(limit, None, |_| size, |item| *item, numbers(end)).unwrap();
        assert_eq!(page.items, (0..page.items.len()).collect::<Vec<_>>());
        (page.items.len(), page.more)
    }

    #[test]
    fn limits_page_by_items() {
        assert_eq!(page(100, 1_000, 1), (100, true));
        assert_eq!(page(100, 100, 1), (100, false));
        assert_eq!(page(100, 37, 1), (37, false));
        assert_eq!(page(1, 0, 1), (0, false));
    }

    #[test]
    fn limits_page_by_bytes() {
        let (items, more) = page(1_000, 1_000, 1 << 20);
        assert!(more && items * (1 << 20) <= PAGE_BYTES + CHUNK * (1 << 20), "{items} items");
    }

    #[test]
    fn rejects_out_of_range_limit() {
        assert_eq!(page_limit(None).unwrap(), 100);
        assert_eq!(page_limit(Some(1_000)).unwrap(), 1_000);
        for bad in [0, 1_001, u64::MAX] {
            assert!(page_limit(Some(bad)).unwrap_err().to_string().starts_with("limit: "), "{bad}");
        }
    }
}
