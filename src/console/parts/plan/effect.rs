//! Renders what some environments serve for a key before and after a change.

use llm_config_domain::effects::{Effect, Served};
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Entry, Environment};
use llm_config_service::Target;
use llm_config_values::json::Tree;
use llm_config_values::summary;
use maud::{Markup, html};

use crate::links::rollout_link;
use crate::parts::rollouts;
use crate::request::ConsoleCall;
use crate::ui::advice::schema_warnings;
use crate::ui::difference::DiffView;
use crate::ui::prompt::likely_mistakes;
use crate::ui::widgets::{badge, text};
use crate::ui::{change, details, value};

/// A value of up to this size fits on one line with its replacement.
const SHORT_BYTES: usize = 40;

fn entries(effect: &Effect) -> [Option<&Entry>; 2] {
    [effect.before.entry.as_deref(), effect.after.entry.as_deref()]
}

fn candidate(served: &Served) -> Option<Tree> {
    Tree::of(rollout(served.rollout.as_deref()?)?.value)
}

pub(super) fn size(effect: &Effect) -> usize {
    let rollouts = [effect.before.rollout.as_deref(), effect.after.rollout.as_deref()];
    entries(effect).into_iter().chain(rollouts).flatten().map(Entry::size).sum()
}

/// Renders the change of the stable value as `100 → 0`, unless it needs a diff.
fn inline_change(effect: &Effect, values: &[Option<Tree>; 2]) -> Option<Markup> {
    if effect.is_secret {
        return Some(change::summary(effect));
    }
    let [before, after] = entries(effect).map(|entry| entry.and_then(value::json));
    let is_short = |value: &Tree| matches!(value, Tree::Plain(json) if json.len() <= SHORT_BYTES);
    if before == after || !values.iter().flatten().all(is_short) {
        return None;
    }
    // A reviewer sees the exact values, so nothing is masked or truncated.
    Some(html! { (change::side(before)) " → " (change::side(after)) })
}

/// Renders an effect, labeled with its environments except the `unused` ones.
pub(super) fn render(effect: &Effect, unused: &[Environment]) -> Markup {
    html! {
        (labels(effect, unused))
        @if effect.before.entry != effect.after.entry { (stable_change(effect)) }
        @if effect.before.rollout != effect.after.rollout { (rollout_change(effect)) }
    }
}

/// Like [`render`], but without a diff.
pub(super) fn render_summary(effect: &Effect, unused: &[Environment]) -> Markup {
    html! {
        (labels(effect, unused))
        p.notice.warn { "This key's changes are too large to show in full. " (change::summary(effect)) }
    }
}

fn labels(effect: &Effect, unused: &[Environment]) -> Markup {
    let labels = effect.environments.iter().filter(|environment| !unused.contains(environment));
    html! {
        p {
            @for environment in labels { (badge(environment.as_str(), environment)) " " }
            @if effect.before.entry.is_some() && effect.after.entry.is_none() { (badge("bad", "deleted")) }
        }
    }
}

fn stable_change(effect: &Effect) -> Markup {
    let [before, after] = entries(effect);
    let name = |when: &str, entry: Option<&Entry>| match entry {
        None => format!("{when}: no value"),
        Some(entry) if effect.environments.contains(&entry.address.environment) => {
            format!("{when}: version {}", entry.version)
        }
        Some(entry) => format!("{when}: inherited from {}", entry.address.environment),
    };
    let names = [name("Before", before), name("After", after)];
    let diff_view = DiffView([&names[0], &names[1]], false);
    let values = [before, after].map(|entry| entry.and_then(value::tree));
    let texts = [before, after].map(|entry| entry.and_then(value::json));
    html! {
        @match inline_change(effect, &values) {
            Some(change) => p.change { (change) small { (names.join(". ")) "." } },
            None => {
                @if summary::accompanies_diff(texts) { p { (change::summary(effect)) } }
                (diff_view.values(values.each_ref().map(Option::as_ref)))
            }
        }
        @if let Some(after) = after {
            (details::render_diff(diff_view, [&before.map(|entry| entry.details.clone()).unwrap_or_default(), &after.details]))
        }
    }
}

fn rollout_change(effect: &Effect) -> Markup {
    let steps = [effect.before.rollout.as_deref(), effect.after.rollout.as_deref()];
    let [before, after] = steps.map(|step| step.and_then(rollout));
    let stored = steps.into_iter().flatten().rfind(|step| step.revision > 0);
    let name = html! {
        @if let Some(step) = stored { a href=(rollout_link(&step.address, step.rollout_id())) { "rollout" } } @else { "rollout" }
    };
    let paused = stored.and_then(|step| step.rollout.as_ref()).map_or("", |state| &state.paused);
    let stable = effect.after.entry.as_deref().and_then(value::tree);
    let [old, new] = [&effect.before, &effect.after].map(candidate);
    let is_promoted = old.as_ref().zip(stable.as_ref()).is_some_and(|(old, new)| old.same(new));
    html! {
        p {
            @match (&before, &after) {
                (Some(old), Some(new)) if old.share != new.share => { "The " (name) " moves from " (old.share) "% to " (new.share) "% of users." }
                (_, Some(new)) => { "The " (name) " serves the candidate value to " (new.share) "% of users." }
                (Some(old), None) if is_promoted => { "The " (name) " ends, and its candidate value goes from " (old.share) "% to 100% of users." }
                (Some(old), None) => { "The " (name) " no longer applies, so " (old.share) "% of users stop receiving its candidate value." }
                (None, None) => {}
            }
            @if !paused.is_empty() { " " (badge("bad", "Paused")) " " (text(paused)) }
        }
        @if let Some(step) = steps[1].filter(|step| !step.rollout_users().is_empty()) { p { "These users get it first: " (rollouts::named_users(step)) } }
        @if let Some(after) = &after { (rollouts::schedule(after, steps[1].is_some_and(|step| step.rollout_guarded()))) }
        @if effect.is_secret { p { "Diffs are not available for secrets." } }
        @else if new.is_some() { (DiffView(["Stable value", "Candidate value"], false).values([stable.as_ref(), new.as_ref()])) }
        @else if !is_promoted { (DiffView(["Candidate value", "Stable value"], false).values([old.as_ref(), stable.as_ref()])) }
    }
}

/// Renders warnings about the prompt or model that applications will start to receive.
pub(super) async fn advice(call: &ConsoleCall, target: &Target, effect: &Effect) -> Markup {
    if effect.is_secret {
        return html! {};
    }
    let is_step = effect.before.entry == effect.after.entry;
    let after = if is_step {
        candidate(&effect.after)
    } else {
        effect.after.entry.as_deref().and_then(value::tree)
    };
    html! {
        @if let Some(after) = after {
            (schema_warnings(call, target, &after).await)
            (likely_mistakes(&target.key, &after))
        }
    }
}
