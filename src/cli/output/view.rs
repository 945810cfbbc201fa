//! Printable views of entries. They match the HTTP API's format and preserve values exactly as
//! stored.

use std::ops::Deref;

use anyhow::Context as _;
use comfy_table::{Cell, ColumnConstraint, Row, Table};
use llm_config_api_types::{Entry, Json};
use llm_config_client::v1;
use llm_config_values::json::RawValue;
use serde::Serialize;

use crate::output::{cell, name, table};

/// Converts protobuf messages to their printable views.
pub(crate) fn views<M, V: From<M>>(messages: Vec<M>) -> Vec<V> {
    messages.into_iter().map(V::from).collect()
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct EntryView {
    entry: Entry,
}

impl Deref for EntryView {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        &self.entry
    }
}

impl EntryView {
    pub(crate) fn new(entry: v1::Entry) -> anyhow::Result<Self> {
        if !entry.deleted {
            raw(&entry.value).with_context(|| format!("invalid value for {:?}", entry.key))?;
        }
        let deleted = Some(entry.deleted);
        Ok(Self { entry: Entry { deleted, ..entry.into() } })
    }

    /// Returns the value as JSON text, or an empty string for a deleted version.
    pub(crate) fn value_text(&self) -> &str {
        self.value.as_ref().map_or("", Json::as_str)
    }

    pub(crate) fn raw(&self) -> Option<Box<RawValue>> {
        raw(self.value_text().as_bytes()).ok()
    }

    pub(crate) fn all(entries: Vec<v1::Entry>) -> anyhow::Result<Vec<Self>> {
        entries.into_iter().map(Self::new).collect()
    }
}

pub(crate) fn raw(value: &[u8]) -> anyhow::Result<Box<RawValue>> {
    serde_json::from_slice(value).context("the server returned invalid JSON")
}

pub(crate) fn entries_table(entries: &[EntryView]) -> Table {
    table(["KEY", "VALUE", "VERSION", "REVISION", "UPDATED"], entries, |entry| {
        [
            name(&entry.key),
            cell(entry.value_text()),
            entry.version.to_string(),
            entry.revision.to_string(),
            cell(&entry.updated_at),
        ]
    })
}

/// Hides each of these columns if it contains only dashes.
pub(crate) fn hide_unused(mut table: Table, columns: &[&str]) -> Table {
    let header = table.header().into_iter().flat_map(Row::cell_iter).map(Cell::content);
    for (index, title) in Vec::from_iter(header).into_iter().enumerate() {
        if columns.contains(&title.as_str())
            && table.column_cells_iter(index).flatten().all(|cell| cell.content() == "-")
            && let Some(column) = table.column_mut(index)
        {
            column.set_constraint(ColumnConstraint::Hidden);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::history::{Inherited, Sources, versions_table};

    fn history_table(versions: &[EntryView]) -> Table {
        versions_table(versions, &Inherited::new(), &Sources::new())
    }

    fn entry(value: &str) -> v1::Entry {
        v1::Entry {
            key: "price".into(),
            value: value.to_owned().into(),
            version: 2,
            ..Default::default()
        }
    }

    #[test]
    fn json_preserves_stored_value() {
        let view = EntryView::new(entry("{\"usd\":0.10,\"big\":12345678901234567890123}")).unwrap();
        let text = serde_json::to_string(&view).unwrap();
        assert!(text.contains("{\"usd\":0.10,\"big\":12345678901234567890123}"), "{text}");
    }

    #[test]
    fn deleted_version_has_no_value() {
        let tombstone = v1::Entry { deleted: true, ..entry("") };
        let view = EntryView::new(tombstone).unwrap();
        assert!(!serde_json::to_string(&view).unwrap().contains("\"value\""));
        assert!(history_table(&[view]).to_string().contains("(deleted)"));
    }

    #[test]
    fn history_shows_rollout_id_if_there_is_one() {
        let history = |rollout_id| {
            let view = EntryView::new(v1::Entry { rollout_id, ..entry("1") }).unwrap();
            history_table(&[view]).to_string()
        };
        assert!(history(77).contains("ROLLOUT") && history(77).contains("77"));
        assert!(history(0).contains("COMMENT") && !history(0).contains("ROLLOUT"));
    }

    #[test]
    fn invalid_json_error_includes_key() {
        let error = EntryView::new(entry("{")).unwrap_err();
        assert!(format!("{error:#}").contains("price"));
    }
}
