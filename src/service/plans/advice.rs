//! Warns about writes that are valid, but probably not what the user meant.

use std::collections::BTreeSet;

use llm_config_domain::Address;
use llm_config_domain::effects::Write;
use llm_config_domain::rollouts::{rollout, subject};
use llm_config_values::credentials::{has_credential, mentions_credential};
use llm_config_values::variables;

use super::draft::plaintext;
use super::notices::{Notice, NoticeKind, Topic};
use super::requests::Plan;
use crate::Service;
use crate::error::Violation;
use crate::schemas::BuiltInSchema;

/// Validating prompts is slow, so a plan stops after this many problems, and says so.
const PROMPT_PROBLEMS_SHOWN: usize = 100;

impl Service {
    pub(super) fn advise(&self, plan: &Plan) -> Vec<Notice> {
        let secrets: BTreeSet<_> = plan
            .effects
            .iter()
            .filter(|effect| effect.is_secret)
            .map(|effect| &effect.key)
            .collect();
        // Other problems with these prompts would distract from the one that matters.
        let outages =
            plan.notices.iter().filter(|notice| notice.topic == Some(Topic::Unrenderable));
        let failing: BTreeSet<_> =
            outages.flat_map(|notice| &notice.address).map(|at| (&at.namespace, &at.key)).collect();
        let mut notices = Vec::new();
        let mut prompt_problems = 0;
        let mut checks_prompts = true;
        for write @ Write { before, after } in &plan.writes {
            let candidate = rollout(after).map(|rollout| rollout.value.get());
            let is_step = candidate.is_some() && before.as_deref().and_then(rollout).is_some();
            if is_step || after.deleted() {
                continue;
            }
            let stable = subject(&after.address).filter(|_| candidate.is_some());
            let address = stable.as_ref().unwrap_or(&after.address);
            let notice = |(topic, message): (Topic, String)| {
                NoticeKind::Warning.at(address, message).about(topic)
            };
            let json = candidate.or(plaintext(after)).unwrap_or_default();
            let mut found = about_entry(write);
            let is_failing = failing.contains(&(&address.namespace, &address.key));
            if checks_prompts
                && is_prompt(address)
                && !secrets.contains(&address.key)
                && !is_failing
            {
                if prompt_problems < PROMPT_PROBLEMS_SHOWN {
                    let problems = Vec::from_iter(self.about_prompt(address, json));
                    prompt_problems += problems.len();
                    found.extend(problems);
                } else {
                    let message = "more prompts might have problems; to check them, add the prompt schema and run `llm-config check`";
                    found.push((Topic::Prompt, message.into()));
                    checks_prompts = false;
                }
            }
            if has_credential(address.key.as_str(), json) {
                let message = "looks like a credential, but is stored in plaintext; rotate it if it is real, and store the new one as a secret";
                found.push((Topic::Credential, message.into()));
            } else if mentions_credential(address.key.as_str(), json) {
                let message = "mentions a key or a URL with a password in plaintext; if it is real, remove it and rotate it";
                found.push((Topic::Credential, message.into()));
            }
            notices.extend(found.into_iter().map(notice));
        }
        notices
    }

    /// Lists the fields of a prompt that applications would ignore, or that look misspelled.
    fn about_prompt(&self, address: &Address, json: &str) -> impl Iterator<Item = (Topic, String)> {
        let is_checked = json.starts_with(['{', '"']);
        let found = is_checked.then(|| self.advice(address, BuiltInSchema::Prompt, json));
        found.flatten().into_iter().flatten().map(|Violation { path, message, .. }| {
            let location = if path.is_empty() { String::new() } else { format!("{path}: ") };
            (Topic::Prompt, format!("is not a valid prompt: {location}{message}"))
        })
    }
}

fn is_prompt(address: &Address) -> bool {
    address.key.as_str().starts_with(variables::PREFIX)
}

fn about_entry(Write { before, after }: &Write) -> Vec<(Topic, String)> {
    let before = before.as_deref().filter(|entry| !entry.deleted());
    let key = after.address.key.as_str();
    let has_padding = before.is_none() && key.split('/').any(|part| part.trim() != part);
    let loses_metadata = before.is_some_and(|before| {
        let (old, new) = (&before.details, &after.details);
        new.description.is_empty() && !old.description.is_empty()
            || new.tags.is_empty() && !old.tags.is_empty()
    });
    let trusts_alerts = rollout(after).is_some_and(|rollout| {
        !rollout.abort_on.is_empty() && rollout.every.or(rollout.bake).is_some()
    });
    let all = [
        (has_padding, Topic::Key, "has a leading or trailing space, which is part of the key"),
        (
            loses_metadata,
            Topic::Metadata,
            "loses its description or tags, because the write doesn't include them",
        ),
        (
            trusts_alerts,
            Topic::Alerts,
            "has a timed rollout, which also advances while Alertmanager is down; to require a check, advance it from a job instead",
        ),
    ];
    all.into_iter().filter(|found| found.0).map(|(_, topic, text)| (topic, text.into())).collect()
}
