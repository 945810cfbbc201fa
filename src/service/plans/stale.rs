//! Tells the reviewers of a proposed promotion that its source no longer serves the proposed values.
//!
//! The proposal can still be approved, because the source may only have moved on to the next release.

use llm_config_domain::effects::{Point, State};
use llm_config_domain::{Entry, Environment, Permissions, Txn, Value};
use llm_config_replica::View;
use llm_config_values::json::same_text;

use super::can_read;
use super::draft::plaintext;
use super::notices::{Notice, NoticeKind};
use crate::error::Result;

pub(super) fn notices(
    view: &View,
    permissions: &Permissions,
    proposed: &Txn,
    from: Environment,
) -> Result<Vec<Notice>> {
    let state = State::at(view, Point::NOW);
    let mut notices = Vec::new();
    let mut is_incomplete = false;
    for (address, value) in proposed.success.iter().filter_map(|op| op.write()) {
        let source = address.in_environment(from);
        let served = state.served(&source)?.entry;
        // A match would disclose the source's current value.
        let is_readable = can_read(permissions, &source)
            && served.as_ref().is_none_or(|entry| can_read(permissions, &entry.address));
        if !is_readable {
            is_incomplete = true;
        } else if !has_value(served.as_deref(), value) {
            let message = format!("has changed in {from} since this promotion was proposed");
            notices.push(NoticeKind::Conflict.at(address, message));
        }
    }
    if is_incomplete {
        notices.push(NoticeKind::Warning.overall(format!(
            "checking that {from} still serves these values requires the `read` permission there \
             and in the environments that it inherits from"
        )));
    }
    Ok(notices)
}

/// `proposed` is `None` for a deletion.
fn has_value(served: Option<&Entry>, proposed: Option<&Value>) -> bool {
    let Some(proposed) = proposed else { return served.is_none() };
    let texts = served.and_then(plaintext).zip(proposed.json());
    texts.is_some_and(|(served, proposed)| same_text(served, proposed.as_str()))
}
