//! Lists the entries that a multi-tenant client starts from.

use std::collections::HashMap;

use futures::FutureExt as _;
use llm_config_domain::tenants::{Position, TenantPattern};
use llm_config_domain::{Address, Entry, Environment, Permissions, query};
use llm_config_replica::View;

use super::read::needs;
use crate::error::{Result, ServiceError};
use crate::request::cursor::Listing;
use crate::request::paging::page_limit;
use crate::request::{Listed, PageOptions, environment, named};
use crate::secrets::{Plaintext, SecretSelection};
use crate::watch::open::{check_restore, staleness};
use crate::{Context, Service};

/// The fields are documented in `tenant.proto`.
#[derive(Debug, Clone, Default)]
pub struct TenantEntriesRequest {
    pub namespace: String,
    pub environment: String,
    pub reveal: bool,
    pub secrets: SecretSelection,
    /// Whether to mask the secrets that no tenant receives.
    pub masks_overridden: bool,
    pub after_revision: Option<u64>,
    pub page: PageOptions,
}

pub struct TenantEntries {
    /// The entries, each with its plaintext if it is a revealed secret.
    pub page: Listed<(Entry, Option<Plaintext>)>,
    pub staleness_ms: u64,
    pub warning: Option<String>,
}

impl Service {
    pub async fn tenant_entries(
        &self,
        context: &Context,
        request: TenantEntriesRequest,
    ) -> Result<TenantEntries> {
        let work = async {
            let pattern = TenantPattern::parse(&request.namespace)?;
            let environment = environment(&request.environment)?;
            let limit = page_limit(request.page.limit)?;
            let layers = pattern.shared.below(pattern.parent.clone());
            let needs = needs(&layers, &environment.lookup_order(), false);
            self.authorize(context, &needs).await?;

            let cluster = self.replica().cluster_id().ok_or_else(ServiceError::starting)?;
            let listing = Listing::of(&["tenants", &request.namespace, environment.as_str()]);
            let position = match listing.position(request.page.cursor.as_deref(), parse_position)? {
                Some((origin, position)) if origin == cluster => Some(position),
                // The cluster was restored, so the earlier pages are from a different history.
                Some(_) => {
                    let oldest_revision = query::meta(&self.replica().view())?.oldest_revision;
                    return Err(ServiceError::RevisionCompacted { oldest_revision });
                }
                None => request.after_revision.map(|revision| Position { revision, after: None }),
            };
            let mut read = request.page.read;
            read.min_revision = read.min_revision.max(position.as_ref().map(|at| at.revision));
            self.fresh(context, &read, &needs).await?;
            let staleness_ms =
                staleness(self.replica())?.as_millis().try_into().unwrap_or(u64::MAX);
            let is_first = position.is_none();
            let permissions = self.rights(context)?;
            let reading = self.on_view(context, move |view, revision| {
                if let Some(position) = &position {
                    check_restore(view, position.revision.saturating_add(1))?;
                }
                let (entries, next) = pattern.page(view, environment, position, limit)?;
                let mut entries = match request.reveal {
                    true => select_secrets(view, &permissions, entries)?,
                    false => entries.into_iter().map(|entry| (entry, false)).collect(),
                };
                if request.masks_overridden {
                    for (entry, reveal) in entries.iter_mut().filter(|(_, reveal)| *reveal) {
                        *reveal = is_served(view, &pattern, environment, &entry.address)?;
                    }
                }
                if request.reveal && request.after_revision.is_some() {
                    skip_transient_masks(&mut entries);
                }
                Ok((entries, next, revision))
            });
            let (entries, next, revision) = reading.await?;
            if is_first && entries.is_empty() {
                self.check_absence()?;
            }

            let secrets = entries.iter().filter(|(_, reveal)| *reveal).filter_map(|(entry, _)| {
                Some((entry.address.clone(), entry.value.as_ref()?.sealed()?.clone()))
            });
            let secrets: Vec<_> = secrets.collect();
            let permissions = self.rights(context)?;
            let is_withheld = |address: &Address| request.secrets.withholds(&permissions, address);
            let mut plaintexts = self
                .reveal_except(context, secrets, Some(environment), is_withheld)
                .await?
                .into_iter();
            let items = entries.into_iter().map(|(entry, reveal)| {
                let plaintext = if reveal { plaintexts.next() } else { None };
                (entry, plaintext)
            });
            let next_cursor = next.map(|next| listing.cursor(&format_position(&cluster, next)));
            let page = Listed { items: items.collect(), next_cursor, revision };
            let warning = context.caller.environment_warning(&layers[0], environment);
            Ok(TenantEntries { page, staleness_ms, warning })
        };
        self.counted_in(context, "list", named(&request.environment), work.boxed()).await
    }
}

/// Pairs each entry with whether to reveal it. An overridden secret stays masked if the caller only
/// inherits `reveal`, and is listed again when its override is deleted.
fn select_secrets(
    view: &View,
    permissions: &Permissions,
    entries: Vec<Entry>,
) -> Result<Vec<(Entry, bool)>> {
    let mut selected = Vec::with_capacity(entries.len());
    for change in entries {
        for entry in permissions.exposed_secret(view, &change)?.into_iter().chain([change]) {
            let reveal = entry.is_secret()
                && (!permissions.inherits_reveal(&entry.address)
                    || permissions.can_reveal(view, &entry.address, entry.version)?);
            selected.push((entry, reveal));
        }
    }
    Ok(selected)
}

/// Returns whether any tenant receives the entry at `address`.
fn is_served(
    view: &View,
    pattern: &TenantPattern,
    environment: Environment,
    address: &Address,
) -> Result<bool> {
    let Address { namespace, key, .. } = address;
    let served = match pattern.shared.contains(namespace) {
        true => super::layers::entry(view, &pattern.shared, key, environment)?,
        false => query::resolve_entry(view, namespace, key, environment)?,
    };
    Ok(served.is_some_and(|served| served.address == *address))
}

/// Removes a masked secret that a later change replaces or overrides. Clients apply one revision at a
/// time, so they would briefly serve the mask as the value.
fn skip_transient_masks(changes: &mut Vec<(Entry, bool)>) {
    let name = |entry: &Entry| (entry.address.namespace.clone(), entry.address.key.clone());
    let latest: HashMap<_, _> =
        changes.iter().map(|(entry, _)| (name(entry), entry.revision)).collect();
    changes.retain(|(entry, reveal)| {
        *reveal || !entry.is_secret() || latest[&name(entry)] <= entry.revision
    });
}

fn format_position(cluster: &str, Position { revision, after }: Position) -> String {
    let after = after.map(|at| format!(" {} {} {}", at.namespace, at.environment, at.key));
    format!("{cluster} {revision}{}", after.unwrap_or_default())
}

fn parse_position(text: &str) -> Option<(String, Position)> {
    let parts: Vec<_> = text.splitn(5, ' ').collect();
    let after = match parts[..] {
        [_, _] => None,
        [_, _, namespace, environment, key] => {
            Some(Address::parse(namespace, key, environment).ok()?)
        }
        _ => return None,
    };
    Some((parts[0].to_owned(), Position { revision: parts[1].parse().ok()?, after }))
}
