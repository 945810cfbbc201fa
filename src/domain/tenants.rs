//! Reads the layers of many tenants together with the layers that they share.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;

use crate::deleted::WithDeleted;
use crate::entry::Entry;
use crate::environments::PerEnvironment;
use crate::layers::Layers;
use crate::names::{Address, Environment, InvalidArgument, Namespace};
use crate::query::{self, QueryResult, referenced_version};
use crate::record::{Head, Record};
use crate::store::{Order, Reader};
use crate::{keys, limits};

/// The maximum number of records, and of revisions, that are scanned for one page.
const SCANNED_MAX: usize = 10_000;
/// The soft limit on the size of a page's entries, not counting changes.
const PAGE_BYTES: usize = 1 << 20;

/// A pattern such as `tenants/*,shop`. Each namespace below `tenants` is a layer on top of `shop`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantPattern {
    /// The namespace above the tenants.
    pub parent: Namespace,
    /// The layers that all tenants share.
    pub shared: Layers,
}

/// The progress of a paginated read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The revision up to which the reader has received all changes.
    pub revision: u64,
    /// The last address that was scanned, or `None` if only changes remain.
    pub after: Option<Address>,
}

impl TenantPattern {
    /// Parses and validates a pattern.
    pub fn parse(text: &str) -> Result<Self, InvalidArgument> {
        let invalid = |reason: &str| Err(InvalidArgument::new("namespace", reason));
        let Some((parent, shared)) = text.split_once("/*,") else {
            return invalid("expected a tenant pattern, for example \"tenants/*,shop\"");
        };
        let pattern = Self { parent: Namespace::parse(parent)?, shared: Layers::parse(shared)? };
        if pattern.shared.len() == limits::LAYERS_MAX {
            return invalid(&format!("must have at most {} shared layers", limits::LAYERS_MAX - 1));
        }
        match pattern.shared.iter().find(|layer| tenant(&pattern.parent, layer).is_some()) {
            Some(layer) => invalid(&format!("the shared layer {layer} must not be below {parent}")),
            None => Ok(pattern),
        }
    }

    /// Parses either a pattern or a list of layers. Only a pattern has a parent.
    pub fn or_layers(text: &str) -> Result<(Option<Namespace>, Layers), InvalidArgument> {
        if text.contains("/*") {
            return Self::parse(text).map(|pattern| (Some(pattern.parent), pattern.shared));
        }
        Ok((None, Layers::parse(text)?))
    }

    /// Returns a page of the entries in `environment` and its fallbacks, and the next position.
    ///
    /// A page starts with the changes since `position`, so applying all pages in order yields the
    /// state at the last page's revision, and no view has to stay open between pages.
    pub fn page<R: Reader + ?Sized>(
        &self,
        reader: &R,
        environment: Environment,
        position: Option<Position>,
        limit: usize,
    ) -> QueryResult<(Vec<Entry>, Option<Position>)> {
        let revision = query::revision(reader)?;
        let (mut entries, mut after) = (Vec::new(), None);
        if let Some(position) = position {
            let batches = query::changes(reader, position.revision.saturating_add(1), SCANNED_MAX)?;
            let changes = batches.iter().flat_map(|batch| &batch.changes);
            let changes = changes.filter(|change| self.has(&change.entry.address, environment));
            entries.extend(changes.map(|change| Entry::clone(&change.entry)));
            if let Some(last) = batches.last().filter(|last| last.revision < revision) {
                return Ok((entries, Some(Position { revision: last.revision, ..position })));
            }
            if position.after.is_none() {
                return Ok((entries, None));
            }
            after = position.after;
        }

        let (resume, _) = keys::all_heads("", after.as_ref());
        let limit = entries.len() + limit.max(1);
        let (mut scanned, mut bytes, mut is_full) = (0, 0, false);
        for (from, to) in self.ranges(environment).into_iter().filter(|(_, to)| resume < *to) {
            reader.scan((&from).max(&resume), &to, Order::Ascending, &mut |key, value| {
                is_full = entries.len() == limit || scanned == SCANNED_MAX || bytes >= PAGE_BYTES;
                if is_full {
                    return Ok(Break(()));
                }
                let address = keys::head_address(key)?;
                if !self.has(&address, environment) {
                    // The position must not disclose a key from another environment.
                    return Ok(Continue(()));
                }
                let head = Head::from_bytes(Bytes::copy_from_slice(value))?;
                if head.live {
                    let entry = referenced_version(reader, &address, head.latest_version)?;
                    bytes += entry.size();
                    entries.push(entry);
                }
                (scanned, after) = (scanned + 1, Some(address));
                Ok(Continue(()))
            })?;
            if is_full {
                return Ok((entries, Some(Position { revision, after })));
            }
        }
        Ok((entries, None))
    }

    fn has(&self, address: &Address, environment: Environment) -> bool {
        let namespace = &address.namespace;
        environment.reads(address.environment)
            && (self.shared.contains(namespace) || tenant(&self.parent, namespace).is_some())
    }

    /// Returns the ranges of heads to scan, in storage order.
    fn ranges(&self, environment: Environment) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut ranges = vec![keys::all_heads(&format!("{}/", self.parent), None)];
        for layer in self.shared.iter() {
            let sources = environment.lookup_order().into_iter();
            ranges.extend(sources.map(|source| keys::head_range(layer, source, "", None)));
        }
        ranges.sort();
        ranges
    }
}

/// Returns the tenant's name if `namespace` is a tenant below `parent`.
pub fn tenant<'n>(parent: &Namespace, namespace: &'n Namespace) -> Option<&'n str> {
    let name = namespace.as_str().strip_prefix(parent.as_str())?.strip_prefix('/')?;
    namespace.proposal_target().is_none().then_some(name)
}

/// Like [`query::last_changes`], but for all tenants below `parent`.
pub fn last_changes<R: Reader + ?Sized>(
    reader: &R,
    parent: &Namespace,
) -> QueryResult<PerEnvironment> {
    let mut revisions = PerEnvironment::new();
    let (from, to) = keys::all_heads(&format!("{parent}/"), None);
    WithDeleted(reader).scan(&from, &to, Order::Ascending, &mut |key, value| {
        let address = keys::head_address(key)?;
        if tenant(parent, &address.namespace).is_some() {
            let version = Head::from_bytes(Bytes::copy_from_slice(value))?.latest_version;
            let last = revisions.entry(address.environment).or_default();
            *last = referenced_version(reader, &address, version)?.revision.max(*last);
        }
        Ok(Continue(()))
    })?;
    Ok(revisions)
}
