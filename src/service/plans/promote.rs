//! Drafts the writes that make one environment serve the values of another.

use std::collections::BTreeSet;

use llm_config_domain::effects::{self, Point, State};
use llm_config_domain::rollouts::subject;
use llm_config_domain::{Action, Address, Details, Entry, Environment, Key, Need, limits, query};
use llm_config_replica::View;

use super::draft::{Draft, is_same};
use super::requests::NoticeKind::{Conflict, Error, Skipped};
use super::requests::Promotion;
use super::warnings::describe;
use crate::error::{Result, ServiceError};
use crate::request::paging::check_prefix;

impl Promotion {
    pub(super) fn check(&self) -> Result<()> {
        for (field, name) in [("from", &self.from), ("to", &self.to)] {
            Environment::parse(name).map_err(|error| ServiceError::from(error).in_field(field))?;
        }
        if !self.keys.is_empty() && !self.prefix.is_empty() {
            return Err(ServiceError::invalid("prefix", "specify keys or a prefix, not both"));
        }
        check_prefix("prefix", &self.prefix, limits::KEY_BYTES_MAX)
    }
}

/// `to` is any address in the target environment.
pub(super) fn draft(
    view: &View,
    promotion: &Promotion,
    from: Environment,
    to: &Address,
) -> Result<Draft> {
    let named = promotion.keys.iter().map(|key| Key::parse(key));
    let mut keys = named.collect::<Result<BTreeSet<_>, _>>()?;
    for environment in [from, to.environment].into_iter().filter(|_| promotion.keys.is_empty()) {
        keys.append(&mut effects::keys(view, &to.namespace, environment, &promotion.prefix)?);
    }
    let state = State::at(view, Point::NOW);
    let mut draft = Draft { comment: format!("promoted from {from}"), ..Draft::default() };
    for key in keys {
        let address = Address { key, ..to.clone() };
        let exists = compare(view, &state, &mut draft, &address, from, promotion)?;
        if !exists && !promotion.keys.is_empty() {
            let hint = subject(&address).map_or("", |_| "; rollouts are not promoted");
            let what = format!("entry {} not found{hint}", address.in_environment(from));
            return Err(ServiceError::NotFound { what, revision: None });
        }
    }
    Ok(draft)
}

/// Adds the write or the notices for one key. Returns whether either environment has a value.
fn compare(
    view: &View,
    state: &State<'_, View>,
    draft: &mut Draft,
    address: &Address,
    from: Environment,
    promotion: &Promotion,
) -> Result<bool> {
    let (source, target) = (state.served(&address.in_environment(from))?, state.served(address)?);
    let (to, current) = (address.environment, target.entry.as_deref());
    if source != target {
        let entries = [&source.entry, &source.rollout, &target.entry, &target.rollout];
        let reads = entries.into_iter().flatten().map(|at| Need::at(Action::Read, &at.address));
        draft.reads.extend(reads);
    }
    if source.rollout != target.rollout && source.entry.is_some() {
        for rollout in source.rollout.iter().chain(&target.rollout) {
            let message = format!("has {}; only stable values are promoted", describe(rollout));
            draft.note(Skipped, address, message);
        }
    }
    let new = source.entry.as_deref().map(|source| match current {
        Some(current) if source.details == Details::default() => {
            Entry { details: current.details.clone(), ..source.clone() }
        }
        _ => source.clone(),
    });
    if is_same(new.as_ref(), current) {
        draft.unchanged += u64::from(current.is_some());
        return Ok(current.is_some());
    }
    if new.iter().chain(current).any(Entry::is_secret) || query::is_secret(view, address)? {
        let unset = if current.is_none() { format!(", and is not set in {to}") } else { "".into() };
        let kind = if promotion.keys.is_empty() { Skipped } else { Error };
        draft.note(kind, address, format!("is a secret{unset}; secrets are never promoted"));
    } else if new.is_some() {
        draft.copy(Action::Write, address, new.as_ref());
        if current.is_some_and(|current| current.address == *address) {
            draft.note(Conflict, address, format!("overwrites the value that is set in {to}"));
        }
    } else if let Some(inherited) = state.inherited(address)?.entry {
        let source = inherited.address.environment;
        draft.note(Skipped, address, format!("is not in {from}, but {to} inherits from {source}"));
    } else if promotion.prune {
        draft.copy(Action::Delete, address, None);
        draft.note(Conflict, address, format!("deletes the value that is set in {to}"));
        for rollout in target.rollout.iter().filter(|entry| entry.address.environment == to) {
            draft.copy(Action::Delete, &rollout.address, None);
        }
    } else {
        draft.note(Skipped, address, format!("is not in {from}; use `prune` to delete it"));
    }
    Ok(true)
}
