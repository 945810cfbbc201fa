//! Renders a plan for dry runs, comparisons and reviews. Secret values are never shown.

use std::collections::{BTreeMap, HashMap};

use llm_config_api_types::{Effect, Notice};
use llm_config_client::v1;
use llm_config_values::comments::{self, Fields};
use llm_config_values::credentials::mask_credentials;
use llm_config_values::json::{self, RawValue, to_raw_value};
use llm_config_values::rollout::{Rollout, is_rollout};
use llm_config_values::summary::{self, Summary};
use serde::Serialize;

use crate::args::Format;
use crate::error::at_path;
use crate::output::notices::{is_expected, is_risk};
use crate::output::view::raw;
use crate::output::{Output, Paint, cell, diff, effects, name, one_line, with_option_names};

/// The number of edits that a summary lists for one value.
const EDITS_SHOWN: usize = 5;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Preview {
    pub(crate) changes: Vec<Change>,
    pub(crate) unchanged: u64,
    effects: Vec<Effect>,
    notices: Vec<Notice>,
    /// The revision after the plan was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
    /// The notices that don't belong to one of the `changes`.
    #[serde(skip)]
    notes: Vec<String>,
    #[serde(skip)]
    unused_environments: Vec<String>,
    #[serde(skip)]
    purpose: Purpose,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    #[default]
    Write,
    /// A reviewer sees every write exactly as proposed, so credentials aren't masked.
    Review,
    /// A comparison lists every difference, even one that a promotion is expected to skip.
    Comparison,
    /// A routine promotion asks for no decision, so one line for each key is usually enough.
    Routine,
}

/// The change to a stored entry.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Change {
    pub(crate) action: &'static str,
    namespace: String,
    pub(crate) key: String,
    environment: String,
    /// The stored version, or 0 if the entry does not exist.
    pub(crate) version: u64,
    pub(crate) secret: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Box<RawValue>>,
    #[serde(skip)]
    old: Option<v1::Entry>,
    #[serde(skip)]
    new: v1::Entry,
    /// The effects of this write, in all environments.
    #[serde(skip)]
    effects: Vec<v1::Effect>,
    #[serde(skip)]
    warnings: Vec<v1::Notice>,
}

fn address(entry: &v1::Entry) -> [&str; 3] {
    [&entry.namespace, &entry.key, &entry.environment]
}

impl Preview {
    pub(crate) fn of(plan: &v1::Plan) -> Self {
        Self::default().with(plan)
    }

    pub(crate) fn review(plan: &v1::Plan) -> Self {
        Self { purpose: Purpose::Review, ..Self::default() }.with(plan)
    }

    pub(crate) fn comparison(plan: &v1::Plan) -> Self {
        Self { purpose: Purpose::Comparison, ..Self::default() }.with(plan)
    }

    /// For a promotion whose conflicts, if any, are routine and already accepted.
    pub(crate) fn routine(plan: &v1::Plan) -> Self {
        Self { purpose: Purpose::Routine, ..Self::default() }.with(plan)
    }

    fn with(mut self, plan: &v1::Plan) -> Self {
        // A transaction can write an entry several times.
        let mut writes = BTreeMap::new();
        for v1::PlannedWrite { before, after } in &plan.writes {
            if let Some(after) = after {
                writes.entry(address(after)).or_insert((before, after)).1 = after;
            }
        }
        self.unchanged = plan.unchanged;
        for (before, after) in writes.into_values() {
            self.add(before.as_ref(), after.clone());
        }
        self.explain(plan);
        self
    }

    /// Adds a write, and returns whether it changes the entry. Secrets cannot be compared, so they
    /// always count as changed.
    pub(crate) fn add(&mut self, old: Option<&v1::Entry>, new: v1::Entry) -> bool {
        let secret = new.secret || old.is_some_and(|old| old.secret);
        let [before, after] = [old, Some(&new)].map(value);
        let is_same = before.as_ref().zip(after.as_ref()).is_some_and(|(a, b)| json::same(a, b));
        let is_review = self.purpose == Purpose::Review;
        let action = match old {
            None if new.deleted => return false,
            None => "add",
            Some(_) if new.deleted => "delete",
            Some(old) if is_same && !is_review && details(old, &new).is_empty() => {
                self.unchanged += 1;
                return false;
            }
            Some(_) => "change",
        };
        let [before, after] = mask_credentials(&new.key, [before.as_deref(), after.as_deref()]);
        let [namespace, key, environment] = address(&new).map(str::to_owned);
        let (version, old) = (old.map_or(0, |old| old.version), old.cloned());
        let change = Change { action, namespace, key, environment, version, ..Change::default() };
        self.changes.push(Change { secret, before, after, old, new, ..change });
        true
    }

    /// Attaches a plan's effects and notices to the changes.
    pub(crate) fn explain(&mut self, plan: &v1::Plan) {
        self.unused_environments.clone_from(&plan.unused_environments);
        // The effects and warnings of a rollout are listed under its target key.
        let mut by_key: HashMap<_, Vec<usize>> = HashMap::new();
        for (index, change) in self.changes.iter().enumerate() {
            for key in [change.key.as_str()].into_iter().chain(change.rollout_target()) {
                by_key.entry((change.namespace.clone(), key.to_owned())).or_default().push(index);
            }
        }
        let changes_of = |namespace: &str, key: &str| {
            by_key.get(&(namespace.to_owned(), key.to_owned())).map_or(&[][..], Vec::as_slice)
        };
        for effect in &plan.effects {
            for index in changes_of(&effect.namespace, &effect.key) {
                self.changes[*index].attach(effect);
            }
            self.effects.push(effects::view(effect));
        }
        for notice in &plan.notices {
            self.notices.push(notice.clone().into());
            if !self.shows(notice) {
                continue;
            }
            match changes_of(&notice.namespace, &notice.key) {
                [index, ..] if notice.kind == "warning" => {
                    self.changes[*index].warnings.push(notice.clone());
                }
                _ => self.notes.push(note(notice)),
            }
        }
    }

    fn shows(&self, notice: &v1::Notice) -> bool {
        match self.purpose {
            Purpose::Comparison => true,
            Purpose::Routine => !is_expected(notice) && notice.topic != "routine",
            Purpose::Write | Purpose::Review => !is_expected(notice),
        }
    }

    pub(crate) fn print_dry_run(&self, output: Output) -> anyhow::Result<()> {
        output.print_text(self, |preview| preview.text(output.paint))?;
        if output.format == Format::Table {
            say!("dry run: nothing was written");
        }
        Ok(())
    }

    pub(crate) fn text(&self, paint: Paint) -> String {
        self.excerpt(paint, usize::MAX)
    }

    /// Renders the first `limit` changes, and all notices.
    pub(crate) fn excerpt(&self, paint: Paint, limit: usize) -> String {
        let more = self.changes.len().saturating_sub(limit);
        let more = (more > 0).then(|| format!("… and {more} more; --dry-run lists all changes\n"));
        let has_counts = match self.purpose {
            Purpose::Review => false,
            Purpose::Routine => more.is_some(),
            Purpose::Write | Purpose::Comparison => true,
        };
        let changes = self.changes.iter().take(limit);
        let changes = changes.map(|change| change.text(self, paint)).chain(more);
        let omitted = self.changes.iter().skip(limit).flat_map(|change| &change.warnings);
        let notes = omitted.map(note).chain(self.notes.iter().cloned());
        let notes = notes.map(|note| paint.warn(&one_line(&note)) + "\n");
        changes.chain(notes).chain(has_counts.then(|| self.counts() + "\n")).collect()
    }

    pub(crate) fn counts(&self) -> String {
        let count = |action| self.changes.iter().filter(|change| change.action == action).count();
        let [added, changed, deleted] = ["add", "change", "delete"].map(count);
        format!("{added} added, {changed} changed, {deleted} deleted, {} unchanged", self.unchanged)
    }
}

/// Formats a notice that stands on its own line.
fn note(v1::Notice { kind, key, path, message, .. }: &v1::Notice) -> String {
    let message = with_option_names(message);
    if key.is_empty() {
        return format!("{kind}: {message}");
    }
    format!("{kind}: {}{}: {message}", name(key), at_path(path))
}

impl Change {
    /// Returns the target key if the entry is a rollout before or after the change.
    fn rollout_target(&self) -> Option<&str> {
        let mut versions = self.old.iter().chain([&self.new]);
        versions.find_map(|entry| Some(Rollout::of(&self.key, &entry.value)?.0))
    }

    /// Records an effect on the same key, if this write causes it.
    fn attach(&mut self, effect: &v1::Effect) {
        if !effects::changed_entries(effect).any(|entry| address(entry) == address(&self.new)) {
            return;
        }
        if effect.secret && !self.secret {
            (self.secret, self.before, self.after) = (true, None, None);
        }
        self.effects.push(effect.clone());
    }

    fn text(&self, preview: &Preview, paint: Paint) -> String {
        let is_review = preview.purpose == Purpose::Review;
        let is_routine = preview.purpose == Purpose::Routine;
        let own =
            self.effects.iter().find(|effect| effect.environments.contains(&self.environment));
        let [served_before, served_after] = own.map(effects::stable).unwrap_or_default();
        let (mut old, mut new) = (self.old.as_ref(), Some(&self.new).filter(|new| !new.deleted));
        if own.is_some_and(|effect| effect.key == self.key) {
            (old, new) = (old.or(served_before), new.or(served_after));
        }
        let stable = served_after.filter(|_| is_rollout(&self.key, &self.new.value));
        let label = self.label(old.is_some(), paint);
        let header = format!("{label} {}", self.description(old.is_some()));
        let edits = if is_routine { self.edits([old, new]) } else { None };
        let (header, mut body) = match edits.as_deref() {
            Some([edit]) => (format!("{label}: {edit}"), String::new()),
            Some(edits) => (label + ":", edits.iter().map(|edit| format!("{edit}\n")).collect()),
            None if self.secret => (header, "(secret)\n".to_owned()),
            None => (header, self.values([old, new], stable, paint, is_review)),
        };
        for notice in &self.warnings {
            let message = one_line(&with_option_names(&notice.message));
            if is_risk(notice) {
                body.push_str(&(paint.warn(&format!("warning: {message}")) + "\n"));
            } else {
                body.push_str(&format!("({message})\n"));
            }
        }
        let mut notes = Vec::new();
        // The promotion writes a rollout's description and tags to the stable entry.
        let has_details = !self.new.description.is_empty() || !self.new.tags.is_empty();
        let replaced = stable.filter(|_| has_details).or(old);
        notes.extend(details(replaced.unwrap_or(&v1::Entry::default()), &self.new));
        if !self.new.rollout_users.is_empty() {
            notes
                .push(format!("these users get the new value first: {:?}", self.new.rollout_users));
        }
        if self.new.rollout_guarded {
            notes.push("guarded: it is aborted if applications fail or crash".to_owned());
        }
        let comment = self.typed_comment();
        if is_review && !comment.is_empty() {
            notes.push(format!("comment: {comment}"));
        }
        let unused = &preview.unused_environments;
        let mut affected = self.effects.iter().flat_map(|effect| &effect.environments);
        let affects_others =
            affected.any(|name| *name != self.environment && !unused.contains(name));
        if affects_others || !is_routine && !self.effects.is_empty() {
            notes.push(format!("affects {}", effects::environments(&self.effects, unused)));
        }
        body.extend(notes.iter().map(|note| one_line(note) + "\n"));
        let body: String = body.lines().map(|line| format!("    {line}\n")).collect();
        format!("{header}\n{body}")
    }

    fn typed_comment(&self) -> String {
        // A planned step has no rollout ID yet, so the rollout that it replaces provides it.
        let rollouts = self.effects.iter().filter_map(|effect| effects::rollouts(effect)[0]);
        let rollout_id = rollouts.chain([&self.new]).map(|entry| entry.rollout_id).max();
        comments::typed(&self.new.comment, Fields { proposal: None, rollout_id })
    }

    fn label(&self, has_value: bool, paint: Paint) -> String {
        let Self { namespace, key, environment, .. } = self;
        let label =
            |sign| format!("{sign} {} {} ({})", name(namespace), name(key), cell(environment));
        match self.action {
            "add" if has_value => paint.warn(&label('+')),
            "add" => paint.good(&label('+')),
            "delete" => paint.bad(&label('-')),
            _ => paint.warn(&label('~')),
        }
    }

    fn description(&self, has_value: bool) -> String {
        match self.action {
            "add" if has_value => "override".to_owned(),
            "add" => "new".to_owned(),
            "delete" => format!("deletes version {}", self.version),
            _ => format!("changes version {}", self.version),
        }
    }

    /// Returns the edits to the value, or `None` if only a diff can show all of the change.
    fn edits(&self, entries: [Option<&v1::Entry>; 2]) -> Option<Vec<Summary>> {
        let values = entries.map(value);
        let values = values.each_ref().map(|value| value.as_deref().map(RawValue::get));
        if self.secret || values[0] == values[1] {
            return None;
        }
        let edits = Summary::list(&self.key, values, EDITS_SHOWN)?;
        if edits.iter().any(Summary::is_partial) {
            return None;
        }
        Some(edits)
    }

    /// Renders the diff of the values. A rollout's candidate is compared with the `stable` value.
    fn values(
        &self,
        entries: [Option<&v1::Entry>; 2],
        stable: Option<&v1::Entry>,
        paint: Paint,
        is_review: bool,
    ) -> String {
        let lines = |key: &str, mut values: [Option<Box<RawValue>>; 2]| {
            let summary = summary_lines(key, &values).unwrap_or_default();
            if !is_review {
                values = mask_credentials(key, values.each_ref().map(Option::as_deref));
            }
            diff::values(values[0].as_deref(), values[1].as_deref(), paint) + &summary
        };
        let [old, new] = entries.map(value);
        let Some((stable, rollout)) = stable.zip(Rollout::read(&self.new.value)) else {
            return lines(&self.key, [old, new]);
        };
        let new = if old.is_none() { new.as_deref().and_then(without_candidate) } else { new };
        let candidate = lines(&stable.key, [value(Some(stable)), Some(rollout.value.to_owned())]);
        format!(
            "{}changes to {} for users in the rollout:\n{}",
            lines(&self.key, [old, new]),
            name(&stable.key),
            if candidate.is_empty() { "(no changes)\n" } else { &candidate }
        )
    }
}

fn value(entry: Option<&v1::Entry>) -> Option<Box<RawValue>> {
    raw(&entry.filter(|entry| !entry.secret && !entry.deleted)?.value).ok()
}

fn summary_lines(key: &str, values: &[Option<Box<RawValue>>; 2]) -> Option<String> {
    let values = values.each_ref().map(|value| value.as_deref().map(RawValue::get));
    if !summary::accompanies_diff(values) {
        return None;
    }
    let edits = Summary::list(key, values, EDITS_SHOWN)?;
    let edits = Vec::from_iter(edits.iter().map(Summary::to_string));
    Some(format!("summary: {}\n", edits.join("\n         ")))
}

/// Describes the changes to the description and tags.
fn details(old: &v1::Entry, new: &v1::Entry) -> Vec<String> {
    let mut lines = Vec::new();
    if !new.deleted && old.description != new.description {
        lines.push(format!("description: {:?} -> {:?}", old.description, new.description));
    }
    if !new.deleted && old.tags != new.tags {
        lines.push(format!("tags: {:?} -> {:?}", old.tags, new.tags));
    }
    lines
}

fn without_candidate(rollout: &RawValue) -> Option<Box<RawValue>> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(rollout.get()).ok()?;
    fields.remove("value");
    to_raw_value(&fields).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, value: &'static str, description: &str) -> Option<v1::Entry> {
        let (key, value, description) = (key.into(), value.into(), description.into());
        Some(v1::Entry {
            key,
            value,
            description,
            environment: "base".into(),
            ..Default::default()
        })
    }

    #[test]
    fn merges_writes_to_one_entry_and_shows_its_details() {
        let write = |before, after| v1::PlannedWrite { before, after };
        let writes = vec![
            write(entry("k", "1", "limit"), entry("k", "2", "")),
            write(entry("k", "2", ""), entry("k", "3", "")),
        ];
        let text = Preview::of(&v1::Plan { writes, ..Default::default() }).text(Paint(false));
        let expected = "- 1\n    + 3\n    description: \"limit\" -> \"\"\n0 added, 1 changed";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn only_a_comparison_and_json_have_expected_notices() {
        let notice = v1::Notice {
            kind: "skipped".into(),
            key: "api-key".into(),
            topic: "expected".into(),
            ..Default::default()
        };
        let plan = v1::Plan { notices: vec![notice], ..Default::default() };
        for preview in [Preview::of(&plan), Preview::review(&plan), Preview::routine(&plan)] {
            assert!(!preview.text(Paint(false)).contains("api-key"));
            assert!(serde_json::to_string(&preview).unwrap().contains("api-key"));
        }
        assert!(Preview::comparison(&plan).text(Paint(false)).contains("skipped: api-key"));
    }

    #[test]
    fn regular_entry_under_the_rollout_prefix_keeps_its_own_warning() {
        let writes = ["k", "rollout/k"]
            .map(|key| v1::PlannedWrite { before: None, after: entry(key, "1", "") });
        let notice = v1::Notice {
            kind: "warning".into(),
            key: "rollout/k".into(),
            message: "mine".into(),
            ..Default::default()
        };
        let plan = v1::Plan { writes: writes.into(), notices: vec![notice], ..Default::default() };
        let text = Preview::of(&plan).text(Paint(false));
        assert!(text.contains("rollout/k (base) new\n    + 1\n    (mine)"), "{text}");
    }

    #[test]
    fn rollout_shows_the_details_that_it_replaces_and_masks_credentials() {
        let rollout = entry("rollout/api-key", r#"{"value":"sk-2","from":1,"share":10}"#, "new");
        let served =
            |rollout| Some(v1::Served { entry: entry("api-key", "\"sk-1\"", "old"), rollout });
        let effects = vec![v1::Effect {
            key: "api-key".into(),
            environments: vec!["base".into()],
            before: served(None),
            after: served(rollout.clone()),
            ..Default::default()
        }];
        let writes = vec![v1::PlannedWrite { before: None, after: rollout }];
        let preview = Preview::of(&v1::Plan { writes, effects, ..Default::default() });
        let text = preview.text(Paint(false)) + &serde_json::to_string(&preview).unwrap();
        assert!(text.contains("\"old\" -> \"new\"") && !text.contains("sk-"), "{text}");
    }
}
