//! Decides what locked-out applications mean for `--wait`.

use std::collections::HashSet;
use std::time::Duration;

use llm_config_api_types::{ClientList, ClientView};

use crate::args::Wait;
use crate::output::{self, name, one_line};

/// The time within which every locked-out SDK repeats its request.
const RETRY_TIME: Duration = Duration::from_secs(75);
/// The time that a client needs to switch to a token that it already has.
const SWITCH_TIME: Duration = Duration::from_secs(3);

pub(super) struct LockoutCheck {
    is_fatal: bool,
    ignored_tokens: Vec<Box<str>>,
    /// Whether the last list has every locked-out client.
    is_complete: bool,
}

impl LockoutCheck {
    pub(super) fn new(wait: &Wait) -> Self {
        Self {
            is_fatal: wait.fail_on_locked_out,
            ignored_tokens: wait.ignored_tokens.clone(),
            is_complete: false,
        }
    }

    /// Returns whether `--ignore-token` names a client's token.
    pub(super) fn ignores_client(&self, client: &ClientView) -> bool {
        self.ignores(&client.principal, client.token_id.as_deref())
    }

    fn ignores(&self, name: &str, token_id: Option<&str>) -> bool {
        self.ignored_tokens.iter().any(|token| **token == *name || Some(&**token) == token_id)
    }

    /// Examines the list that a poll returned after `waited`, and removes the ignored clients.
    pub(super) fn apply(&mut self, list: &mut ClientList, waited: Duration) {
        let ignored = list
            .locked_out
            .extract_if(.., |client| self.ignores(&client.principal, Some(&client.token_id)));
        let ids: HashSet<_> = ignored.filter_map(|client| client.id).collect();
        list.items.retain(|client| !ids.contains(&client.id));

        // A node that restarted or is down has lost its list, until the clients try again.
        let window = list.locked_out_window_ms.map(Duration::from_millis);
        self.is_complete =
            window >= Some(RETRY_TIME) && (list.unanswered.is_empty() || waited >= RETRY_TIME);
    }

    /// Returns whether the wait fails, whatever the other clients do.
    pub(super) fn has_failed(&self, list: &ClientList, waited: Duration) -> bool {
        let has_lockouts = !list.locked_out.is_empty() && waited >= SWITCH_TIME;
        self.is_fatal && (has_lockouts || list.locked_out_window_ms.is_none())
    }

    pub(super) fn is_satisfied(&self, list: &ClientList) -> bool {
        !self.is_fatal || self.is_complete && list.locked_out.is_empty()
    }

    /// Prints a warning, or returns the reason why the wait fails.
    pub(super) fn verdict(&self, list: &ClientList) -> Result<(), String> {
        if !list.locked_out.is_empty() {
            let problem =
                format!("locked-out clients still use their old values: {}", describe(list));
            if self.is_fatal {
                return Err(format!(
                    "{problem}; restore their access and allow two minutes for the list to clear, or pass \
                     --ignore-token to leave them locked out"
                ));
            }
            say!("warning: {problem}; pass --fail-on-locked-out to make this an error");
        }
        if self.is_satisfied(list) {
            return Ok(());
        }
        let advice = match list.locked_out_window_ms {
            None => "specify a namespace",
            Some(_) => "a node is down or has just restarted, so pass --wait=2m or longer",
        };
        Err(format!("cannot rule out locked-out clients; {advice}"))
    }
}

/// Lists each token with its clients. The server sorts the clients by token.
fn describe(list: &ClientList) -> String {
    let tokens = list.locked_out.chunk_by(|one, other| one.token_id == other.token_id);
    output::list(tokens.map(|clients| {
        let mut names: Vec<_> = clients.iter().map(|client| name(&client.label())).collect();
        names.dedup();
        format!("{} (used by {})", one_line(&clients[0].problem()), output::list(names.into_iter()))
    }))
}

#[cfg(test)]
mod tests {
    use llm_config_client::v1;

    use super::*;

    #[test]
    fn empty_list_passes_only_if_it_is_complete() {
        for (window_ms, is_node_down, waited_seconds, passes) in [
            (Some(120_000), false, 0, true),
            (None, false, 120, false),
            (Some(40_000), false, 0, false),
            (Some(120_000), true, 40, false),
            (Some(120_000), true, 75, true),
        ] {
            let mut list = ClientList::from(v1::ListClientsResponse {
                locked_out_window_ms: window_ms,
                unanswered: Vec::from_iter(is_node_down.then(v1::Unanswered::default)),
                ..Default::default()
            });
            for fail_on_locked_out in [true, false] {
                let mut check = LockoutCheck::new(&Wait { fail_on_locked_out, ..Wait::default() });
                check.apply(&mut list, Duration::from_secs(waited_seconds));
                assert_eq!(check.verdict(&list).is_ok(), passes || !fail_on_locked_out, "{list:?}");
            }
        }
    }
}
