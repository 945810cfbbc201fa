//! Connects the [`LivePrompt`] fields of an application's type to their entries.
//!
//! Serde can't pass state to a field, so the values that a thread is deserializing are stored in a
//! thread-local variable. A field belongs to the entry that is being read, if it has that entry's whole
//! value. Serde reads flattened fields from a buffer instead, so only their values identify them.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use llm_config_values::json::{self, Any};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::entries::Entries;
use super::recorder::{Offer, Subject};
use super::state::Resolution;
use super::template::Template;
use super::{Context, LivePrompt};
use crate::Prompt;
use crate::error::Error;
use crate::object;
use crate::v1::ResolvedValue;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Parse>>> = const { RefCell::new(None) };
}

/// One deserialization of a live config's values.
pub(super) struct Parse {
    pub(super) context: Arc<Context>,
    pub(super) resolution: Arc<Resolution>,
    /// The values, with the candidates applied.
    pub(super) values: Entries,
    /// Each applied candidate, with the stable entry that it replaces.
    pub(super) candidates: Vec<(Arc<ResolvedValue>, Offer)>,
    pub(super) has_user: bool,
    /// The decoded `values`, which only flattened fields need.
    pub(super) decoded: OnceCell<Vec<Option<Value>>>,
}

/// Returns whether the application's `Deserialize` implementation is running on this thread.
pub(super) fn is_parsing() -> bool {
    CURRENT.try_with(|current| current.borrow().is_some()).unwrap_or(false)
}

impl Parse {
    /// Makes these values available to the fields that `deserialize` reads. It must not panic.
    pub(super) fn run<R>(self, deserialize: impl FnOnce() -> R) -> R {
        // A config in another thread-local variable can be dropped after this one is destroyed.
        let replace = |parse| CURRENT.try_with(|current| current.replace(parse)).ok().flatten();
        let outer = replace(Some(Rc::new(self)));
        let result = deserialize();
        replace(outer);
        result
    }

    /// Returns the entry that has the value of a field.
    fn entry_of(&self, field: &Value) -> Option<&Arc<ResolvedValue>> {
        let decode = |entry: &Arc<ResolvedValue>| json::parse(&entry.value).ok();
        if let Some(index) = object::current_index() {
            return self.values.get(index).filter(|entry| decode(entry).as_ref() == Some(field));
        }
        let decoded = self.decoded.get_or_init(|| self.values.iter().map(decode).collect());
        let pairs = self.values.iter().zip(decoded);
        let mut equal = pairs.filter(|(_, value)| value.as_ref() == Some(field));
        let (entry, _) = equal.next()?;
        if let Some((other, _)) = equal.next() {
            tracing::warn!(keys = ?[&entry.key, &other.key], "a flattened prompt can't fall back, because two entries have its value; use a field that isn't flattened");
            return None;
        }
        Some(entry)
    }

    fn prompt(&self, entry: &Arc<ResolvedValue>) -> Result<LivePrompt, Error> {
        self.context.has_prompt_fields.store(true, Ordering::Release);
        let applied = self.candidates.iter().find(|(stable, _)| stable.key == entry.key);
        let stable = applied.map_or(entry, |(stable, _)| stable);
        let Resolution { resolved, revealed, .. } = &*self.resolution;
        let subject = Subject::new(&self.context, resolved, stable, self.has_user);
        subject.prompt(applied.map(|(_, candidate)| candidate), *revealed)
    }
}

/// Reads a chat prompt or a string. As a field of a live config's type, the prompt behaves like the
/// result of [`Config::prompt`](crate::Config::prompt). Anywhere else, or as only a part of an entry, it
/// has no name, variant or fallback.
impl<'de> Deserialize<'de> for LivePrompt {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Any(value) = Any::deserialize(deserializer)?;
        let template = match &value {
            Value::String(text) => Template::Text(text.clone()),
            chat => Template::Chat(Prompt::deserialize(chat).map_err(D::Error::custom)?),
        };
        let parse = CURRENT.try_with(|current| current.borrow().clone()).ok().flatten();
        if let Some(parse) = parse
            && let Some(entry) = parse.entry_of(&value)
        {
            return parse.prompt(entry).map_err(D::Error::custom);
        }
        Ok(Self::detached(template))
    }
}
