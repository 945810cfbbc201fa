//! Renders a page of a plan, with one card for each key.

use std::collections::BTreeMap;

use llm_config_domain::effects::Effect;
use llm_config_domain::rollouts::subject;
use llm_config_domain::{Address, Key, Namespace};
use llm_config_service::{Notice, NoticeKind, Plan, Target, Topic};
use maud::{Markup, html};

use super::effect;
use crate::links::entry_link;
use crate::request::ConsoleCall;
use crate::ui::widgets::{hidden, key_name, next_page, text};

const KEYS_MAX: usize = 50;
/// A page ends after the key whose values exceed this total.
const PAGE_BYTES_MAX: usize = 512 << 10;
/// A key can change in 100 environments. After values of this total, its changes are only summarized.
const CARD_BYTES_MAX: usize = 4 << 20;

pub(crate) struct PlanView<'a> {
    pub(crate) plan: &'a Plan,
    /// Whether the change is history, and therefore needs no advice.
    pub(crate) is_past: bool,
    /// Renders the page's own controls for a key that changes.
    pub(crate) controls: &'a (dyn Fn(&Target) -> Markup + Sync),
}

struct Card<'a> {
    address: Address,
    effects: Vec<&'a Effect>,
    notices: Vec<&'a Notice>,
}

impl<'a> PlanView<'a> {
    pub(crate) fn new(plan: &'a Plan) -> Self {
        Self { plan, is_past: false, controls: &|_| html! {} }
    }

    pub(crate) async fn render(self, call: &ConsoleCall) -> Markup {
        let cards = cards(self.plan);
        let start = call.query.text("start").parse().ok().filter(|start| *start < cards.len());
        let start = start.unwrap_or(0);
        let (mut end, mut bytes) = (start, 0);
        while end < cards.len().min(start + KEYS_MAX) && bytes <= PAGE_BYTES_MAX {
            bytes += cards[end].effects.iter().copied().map(effect::size).sum::<usize>();
            end += 1;
        }
        html! {
            @for overall in &self.plan.notices { @if overall.address.is_none() { (notice(overall)) } }
            @if end - start < cards.len() { p.notice { "Showing keys " (start + 1) " to " (end) " of the " (cards.len()) " in this change." } }
            @for card in &cards[start..end] { (self.card(call, card).await) }
            @if start == 0 { (later_notices(&cards[end..])) }
            @match (end < cards.len()).then(|| call.url_with("start", &end.to_string())) {
                // The plan comes from the submitted form.
                Some(url) if !call.form.0.is_empty() => form method="post" action=(url) { (hidden(call.form.pairs())) button { "Next page" } },
                url => (next_page("Next page", url)),
            }
        }
    }

    async fn card(&self, call: &ConsoleCall, card: &Card<'_>) -> Markup {
        let target = Target::of(&card.address);
        // Advice would repeat an outage as a possible problem, and distract from it.
        let has_outage = card.notices.iter().any(|notice| is_outage(notice));
        let mut bytes = 0;
        let effects = card.effects.iter().map(|change| {
            let has_room = bytes <= CARD_BYTES_MAX;
            bytes += effect::size(change);
            let render = if has_room { effect::render } else { effect::render_summary };
            render(change, &self.plan.unused_environments)
        });
        let effects = Vec::from_iter(effects);
        html! {
            div.card.plan {
                div.heading {
                    h2 { a href=(entry_link("e", &target, &[])) { (key_name(&target.key)) } }
                    span.hint { (text(&target.namespace)) }
                    @if !card.effects.is_empty() { ((self.controls)(&target)) }
                }
                @for found in &card.notices { (notice(found)) }
                @if !self.is_past && !has_outage { @if let Some(first) = card.effects.first() { (effect::advice(call, &target, first).await) } }
                @for change in effects { (change) }
            }
        }
    }
}

/// Lists the notices of the keys on later pages, because the first page can already apply the plan.
fn later_notices(cards: &[Card<'_>]) -> Markup {
    let notices = cards.iter().flat_map(|card| &card.notices);
    let notices = Vec::from_iter(notices.filter(|notice| notice.kind != NoticeKind::Skipped));
    html! {
        @if !notices.is_empty() {
            div.card {
                h2 { "Notices on later pages" }
                ul { @for notice in notices { li { strong { (notice.kind.as_str()) ": " } (text(notice)) } } }
            }
        }
    }
}

/// Groups a plan by key. Keys with notices come first, so that a long plan doesn't bury them.
fn cards(plan: &Plan) -> Vec<Card<'_>> {
    let mut cards = BTreeMap::<(Namespace, Key), Card<'_>>::new();
    let name = |at: &Address| (at.namespace.clone(), at.key.clone());
    let empty = |address| Card { address, effects: Vec::new(), notices: Vec::new() };
    for effect in &plan.effects {
        let (namespace, key) = (effect.namespace.clone(), effect.key.clone());
        let at = Address { namespace, key, environment: effect.environments[0] };
        cards.entry(name(&at)).or_insert_with(|| empty(at)).effects.push(effect);
    }
    for notice in plan.notices.iter().filter(|notice| !is_expected(notice)) {
        let Some(at) = notice.address.clone() else { continue };
        let at = subject(&at).filter(|stable| cards.contains_key(&name(stable))).unwrap_or(at);
        cards.entry(name(&at)).or_insert_with(|| empty(at)).notices.push(notice);
    }
    let mut cards: Vec<_> = cards.into_values().collect();
    for card in &mut cards {
        card.notices.sort_by_key(|notice| !is_outage(notice));
    }
    cards.sort_by_key(|card| {
        [NoticeKind::Error, NoticeKind::Conflict, NoticeKind::Skipped, NoticeKind::Warning]
            .map(|kind| card.notices.iter().all(|notice| notice.kind != kind))
    });
    cards
}

pub(super) fn is_outage(notice: &Notice) -> bool {
    notice.topic == Some(Topic::Unrenderable)
}

fn is_expected(notice: &Notice) -> bool {
    notice.topic == Some(Topic::Expected)
}

pub(crate) fn notice(notice: &Notice) -> Markup {
    // `effect::advice` shows a prompt's problems together with the warnings about models.
    if notice.topic == Some(Topic::Prompt) || is_expected(notice) {
        return html! {};
    }
    if !notice.new_variables.is_empty() {
        return new_variables(&notice.new_variables);
    }
    let (tone, label) = match notice.kind {
        NoticeKind::Warning => ("warn", "Warning"),
        NoticeKind::Skipped => ("", "Skipped"),
        NoticeKind::Conflict => ("warn", "Conflict"),
        NoticeKind::Error => ("bad", "Error"),
    };
    let tone = if is_outage(notice) { "bad" } else { tone };
    html! {
        p class={ "notice " (tone) } {
            strong { (label) ": " }
            @if !notice.path.is_empty() { code { (text(&notice.path)) } " " }
            (text(&notice.message))
        }
    }
}

fn new_variables(names: &[String]) -> Markup {
    let (title, pronoun) =
        if names.len() == 1 { ("New variable", "it") } else { ("New variables", "them") };
    html! {
        p.notice.warn {
            strong { (title) ": " } @for name in names { var { (text(name)) } " " } br;
            "Applications that don't supply " (pronoun) " can't render this prompt."
        }
    }
}
