//! The `--wait` option, which blocks until clients have applied or rejected a write.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use anyhow::ensure;
use llm_config_api_types::{ClientList, ClientView};
use llm_config_client::v1;
use llm_config_values::rollout::{Rollout, target_key};

use super::base_readers::BaseReaders;
use super::lockouts::LockoutCheck;
use super::overrides::Overrides;
use super::renders::RenderCheck;
use super::reports::{list, rejections, summary};
use super::selection::Filter;
use super::written::{Written, current_entries};
use crate::args::Wait;
use crate::error::WaitFailed;
use crate::output::{self, name, span};
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait before printing a progress message.
const PROGRESS_DELAY: Duration = Duration::from_secs(7);
/// How long it takes the clients of a failed node to report to another node.
const FAILOVER_TIME: Duration = Duration::from_secs(35);
/// A client that disappears after being silent for this long has expired rather than shut down
/// cleanly.
const NEAR_EXPIRY_MS: u64 = 85_000;
const REMOVAL_HINT: &str = "if a node is permanently down, run `llm-config cluster remove ID`";

/// Waits until clients have applied a write. Prints only to stderr, since stdout is reserved for
/// the write's result.
pub(crate) async fn wait(session: &Session, written: Written, wait: Wait) -> anyhow::Result<()> {
    wait_for_parts(session, &[written], &wait).await
}

/// Like [`wait`], for several writes to the same namespace and environment. Clients apply revisions
/// in order, so only the latest one is awaited.
pub(crate) async fn wait_for_parts(
    session: &Session,
    parts: &[Written],
    wait: &Wait,
) -> anyhow::Result<()> {
    let Some(written) = parts.iter().max_by_key(|part| part.revision) else { return Ok(()) };
    let Some(mut condition) = WaitCondition::of(wait, written.revision, Write::Any) else {
        return Ok(());
    };
    condition.renders = RenderCheck::new(parts);
    let request = v1::ListClientsRequest {
        namespace: written.namespace.clone(),
        environment: written.environment.clone(),
        ..Default::default()
    };
    let result = async {
        let last = condition.poll(session, &request).await?;
        // If the write was rolled back, an up-to-date client may never have applied it.
        let keys = parts.iter().flat_map(|part| &part.keys);
        let names = Vec::from_iter(keys.clone().map(|(key, _)| key.as_str()));
        let Written { namespace, environment, .. } = written;
        let current = current_entries(&session.client, namespace, environment, &names).await?;
        for part in parts {
            let replaced = part.replaced_in(&current);
            ensure!(
                replaced.is_empty(),
                "{replaced} was overwritten by a later write; see `llm-config history`"
            );
        }
        let set = keys.filter(|(_, has_value)| *has_value);
        let values = Vec::from_iter(set.filter_map(|(key, _)| current.get(key)));
        condition.write = Write::of(&values);
        match Overrides::find(&session.client, written, &values, &last.items).await {
            Ok(overrides) => condition.overrides = overrides,
            // The result only decides the exit code for a secret with `--expect`.
            Err(error) if condition.expected > 0 && values.iter().any(|entry| entry.secret) => {
                return Err(error.context("cannot check whether clients serve the secret"));
            }
            Err(error) => say!("note: cannot check whether an override hides this write: {error}"),
        }
        condition.verdict(&last, &request)
    };
    let with_revision =
        |error| WaitFailed(format!("revision {} was committed: {error:#}", written.revision));
    Ok(Box::pin(result).await.map_err(with_revision)?)
}

pub(super) enum Write {
    Any,
    /// The write starts or updates the rollouts of these keys.
    Rollouts(Vec<String>),
    /// The write sets no rollout, so a client at its revision has applied it even if the client
    /// rejects something else.
    WithoutRollout,
}

impl Write {
    fn of(values: &[&v1::Entry]) -> Self {
        let rollouts = values.iter().filter_map(|entry| Rollout::of(&entry.key, &entry.value));
        let keys = Vec::from_iter(rollouts.map(|(target, _)| target.to_owned()));
        if keys.is_empty() { Self::WithoutRollout } else { Self::Rollouts(keys) }
    }
}

/// The condition that `--wait` is waiting for.
pub(super) struct WaitCondition {
    revision: u64,
    write: Write,
    limit: Duration,
    expected: usize,
    filter: Filter,
    lockouts: LockoutCheck,
    base_readers: BaseReaders,
    renders: RenderCheck,
    overrides: Overrides,
    /// Clients that were behind in the most recent poll.
    late: Vec<ClientView>,
    /// Clients that were behind and then disappeared without shutting down cleanly.
    lost: Vec<ClientView>,
}

impl WaitCondition {
    pub(super) fn of(wait: &Wait, revision: u64, write: Write) -> Option<Self> {
        let (limit, filter) = (wait.limit?, Filter::new(wait.selection.clone()));
        // A misspelled pattern must not let the wait succeed.
        let expected = wait.expect.unwrap_or(usize::from(filter.is_active()));
        Some(Self {
            revision,
            write,
            limit,
            expected,
            filter,
            lockouts: LockoutCheck::new(wait),
            base_readers: BaseReaders::new(wait),
            renders: RenderCheck::default(),
            overrides: Overrides::default(),
            late: Vec::new(),
            lost: Vec::new(),
        })
    }

    /// Polls until every selected client has applied or rejected the revision, or until the
    /// timeout. Returns the last list of selected clients.
    pub(super) async fn poll(
        &mut self,
        session: &Session,
        request: &v1::ListClientsRequest,
    ) -> anyhow::Result<ClientList> {
        let read =
            Some(v1::ReadOptions { min_revision: Some(self.revision), ..Default::default() });
        let request = v1::ListClientsRequest { read, ..request.clone() };
        let (started, mut printed_progress) = (Instant::now(), false);
        loop {
            let poll_started = Instant::now();
            let mut list = self.filter.apply(list(&session.client, &request).await?);
            self.lockouts.apply(&mut list, started.elapsed());
            self.record(&list);
            let is_complete = list.unanswered.is_empty() || started.elapsed() >= FAILOVER_TIME;
            let has_all = is_complete && list.items.len() >= self.expected;
            let is_done = self.late.is_empty() && has_all && self.lockouts.is_satisfied(&list);
            if is_done && self.renders.is_settled(&list, &self.lockouts)
                || self.lockouts.has_failed(&list, started.elapsed())
                || started.elapsed() >= self.limit
            {
                self.base_readers.load(&session.client, &request).await?;
                return Ok(list);
            }
            if !printed_progress && !is_done && started.elapsed() > PROGRESS_DELAY {
                let others = if list.items.is_empty() && self.filter.is_active() {
                    format!("a client that matches {}", self.filter.options())
                } else if self.late.is_empty() && !list.unanswered.is_empty() {
                    let nodes = list.unanswered.iter().map(|gap| format!("node {}", gap.node));
                    format!(
                        "the clients of {} to report again; {REMOVAL_HINT}",
                        output::list(nodes)
                    )
                } else if self.late.is_empty() {
                    "more clients to report".to_owned()
                } else {
                    names(&self.late)
                };
                say!("waiting for {others}");
                printed_progress = true;
            }
            // Poll less often when the request is slow, as it is with many clients.
            tokio::time::sleep(POLL_INTERVAL + poll_started.elapsed()).await;
        }
    }

    fn record(&mut self, list: &ClientList) {
        let late = list.items.iter().filter(|client| self.is_late(list, client)).cloned().collect();
        let before = std::mem::replace(&mut self.late, late);
        self.lost.extend(before.into_iter().filter(|client| {
            client.silent_ms > NEAR_EXPIRY_MS
                || list.unanswered.iter().any(|gap| gap.node == client.node)
        }));
        let ids: HashSet<&str> = list.items.iter().map(|client| &*client.id).collect();
        self.lost.retain(|client| !ids.contains(&*client.id));
    }

    /// Returns true if the client has neither applied nor rejected the revision. Rejections of
    /// earlier revisions are ignored, since this revision may fix the problem.
    fn is_late(&self, list: &ClientList, client: &ClientView) -> bool {
        let seen_revision = client.revision.max(client.refused_revision.unwrap_or(0));
        list.is_from_other_cluster(client)
            || seen_revision < self.revision.min(client.wanted_revision)
    }

    /// Returns the client's reason for rejecting the write, if any.
    fn rejection<'c>(&self, list: &ClientList, client: &'c ClientView) -> Option<&'c str> {
        let has_revision = client.cluster == list.cluster
            && client.revision >= self.revision.min(client.wanted_revision);
        let is_listed = !client.rejected_rollouts.is_empty() && !client.may_reject_others;
        let is_ignored = self.lockouts.ignores_client(client);
        match &self.write {
            // An ignored client must still apply the write, because a token's replacement often has the
            // same name.
            _ if has_revision && is_ignored => None,
            Write::WithoutRollout if has_revision => None,
            Write::Rollouts(keys) if has_revision && is_listed => {
                let own =
                    client.rejected_rollouts.iter().find(|rollout| keys.contains(&rollout.key))?;
                Some(&*own.problem)
                    .filter(|problem| !problem.is_empty())
                    .or(client.problem.as_deref())
            }
            _ => client.problem.as_deref(),
        }
    }

    pub(super) fn verdict(
        &self,
        list: &ClientList,
        request: &v1::ListClientsRequest,
    ) -> anyhow::Result<()> {
        say!("{}", summary(list, request, &self.filter));
        self.overrides.warn();
        self.lockouts.verdict(list).map_err(WaitFailed)?;
        self.base_readers.verdict(&request.environment).map_err(WaitFailed)?;
        let responded = list.items.iter().filter(|client| !self.is_late(list, client));
        let mut rejecting = Vec::new();
        let mut applied = 0;
        let mut without_secret = 0;
        for client in responded {
            match self.rejection(list, client) {
                Some(problem) => rejecting.push((client, problem)),
                None if self.overrides.misses_secret(client) => without_secret += 1,
                None => applied += 1,
            }
        }
        // A custom client may report only the problem's text, which starts with the rejected key.
        let may_be_rollout = !matches!(self.write, Write::WithoutRollout);
        if rejecting.iter().any(|(client, problem)| {
            !client.rejected_rollouts.is_empty() || may_be_rollout && target_key(problem).is_some()
        }) {
            say!(
                "a rollout is paused when a client rejects it; see why with `llm-config rollout get`, or run `llm-config rollout abort` to end it"
            );
        } else if rejecting.is_empty()
            && list.items.iter().any(|client| client.problem.is_some())
            && self.late.is_empty()
        {
            say!("all clients applied this write; the reported rejections are unrelated");
        }
        if list.items.is_empty() && self.expected == 0 {
            say!(
                "warning: no client confirmed the change; pass `--expect 1` to make this an error"
            );
        }
        let withheld = list.items.iter().flat_map(|client| &client.withheld_secrets);
        let secrets = BTreeSet::from_iter(withheld.map(|secret| name(&secret.key)));
        if !secrets.is_empty() {
            let secrets = output::list(secrets.into_iter());
            say!(
                "warning: some clients are not allowed to reveal {secrets}; see `llm-config clients`"
            );
        }
        self.renders.warn(list, &self.lockouts);
        let fallbacks = self.renders.failures(list, &self.lockouts);
        if !fallbacks.is_empty() {
            say!(
                "a process that starts now has no previous version, and fails these requests; run `llm-config rollback`, or update the application"
            );
        }
        let missing = if self.limit < FAILOVER_TIME { list.unanswered.as_slice() } else { &[] };
        if !missing.is_empty() {
            let time = span(FAILOVER_TIME.as_secs());
            say!(
                "pass --wait={time} or longer, so that missing clients can report again; {REMOVAL_HINT}"
            );
        }
        if applied < self.expected && without_secret > 0 {
            say!(
                "a client that doesn't serve a written secret doesn't count toward --expect; write the secret where it is overridden, for example with --env"
            );
        }
        let too_few = if list.items.is_empty() && self.filter.is_active() {
            ("no clients match", self.filter.options())
        } else {
            ("applied by only", format!("{applied} of the {} expected clients", self.expected))
        };
        let (label, too_few) = if applied < self.expected { too_few } else { Default::default() };
        let failures = [
            ("rejected by".to_owned(), rejections(rejecting.into_iter())),
            ("failed to render, so the previous version is still used by".to_owned(), fallbacks),
            (format!("not applied within {} by", span(self.limit.as_secs())), names(&self.late)),
            ("not applied by clients that stopped responding:".to_owned(), names(&self.lost)),
            (
                "status unknown for clients connected to".to_owned(),
                output::list(missing.iter().map(|gap| format!("node {}", gap.node))),
            ),
            (label.to_owned(), too_few),
        ];
        let failures = failures.iter().filter(|(_, clients)| !clients.is_empty());
        let failures: Vec<_> =
            failures.map(|(label, clients)| format!("{label} {clients}")).collect();
        if failures.is_empty() { Ok(()) } else { Err(WaitFailed(failures.join("; ")).into()) }
    }
}

fn names(clients: &[ClientView]) -> String {
    output::list(clients.iter().map(|client| name(&client.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(write: Write) -> WaitCondition {
        let wait = Wait { limit: Some(FAILOVER_TIME), ..Wait::default() };
        WaitCondition::of(&wait, 10, write).unwrap()
    }

    /// Returns a list with a single client connected to node 1.
    fn list(
        cluster: &str,
        revision: u64,
        refused_revision: u64,
        wanted_revision: u64,
    ) -> ClientList {
        let problem = if refused_revision > 0 { "not a number" } else { "" }.to_owned();
        let (name, cluster) = ("app".to_owned(), cluster.to_owned());
        let report = v1::ReportRequest {
            name,
            cluster,
            revision,
            refused_revision,
            problem,
            ..Default::default()
        };
        let client = v1::ReportedClient {
            report: Some(report),
            wanted_revision,
            node: 1,
            ..Default::default()
        };
        v1::ListClientsResponse { items: vec![client], cluster: "one".into(), ..Default::default() }
            .into()
    }

    /// Returns the error message after polling `lists`, or an empty string on success.
    fn verdict(mut condition: WaitCondition, lists: &[&ClientList]) -> String {
        lists.iter().for_each(|list| condition.record(list));
        let result = condition.verdict(lists[lists.len() - 1], &v1::ListClientsRequest::default());
        result.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn waits_until_applied_or_rejected() {
        let (late, rejected) = ("not applied within 35s by app", "rejected by app (not a number)");
        for (list, expected) in [
            (list("one", 9, 0, 10), late),
            (list("one", 10, 0, 10), ""),
            // The revision does not affect this client.
            (list("one", 4, 0, 4), ""),
            // Later writes are ignored.
            (list("one", 10, 0, 12), ""),
            (list("one", 4, 9, 10), late),
            (list("one", 4, 10, 10), rejected),
            // The client rejected an unrelated rollout.
            (list("one", 10, 10, 10), ""),
            (list("restored", 50, 0, 10), late),
        ] {
            assert_eq!(verdict(condition(Write::WithoutRollout), &[&list]), expected, "{list:?}");
        }
        assert_eq!(verdict(condition(Write::Any), &[&list("one", 10, 10, 10)]), rejected);
    }

    #[test]
    fn ignores_the_rejection_of_another_rollout() {
        let mut list = list("one", 10, 10, 10);
        let rollout = v1::RejectedRollout { key: "a".into(), ..Default::default() };
        list.items[0].rejected_rollouts.push(rollout.into());
        let passes = |key: &str, list: &ClientList| {
            verdict(condition(Write::Rollouts(vec![key.into()])), &[list]).is_empty()
        };
        assert!(!passes("a", &list) && passes("b", &list));
        list.items[0].may_reject_others = true;
        assert!(!passes("b", &list));
    }

    #[test]
    fn ignored_token_excuses_a_prompt_that_falls_back() {
        let mut list = list("one", 10, 0, 10);
        let failure = v1::RenderFailure { key: "prompt/a".into(), ..Default::default() };
        list.items[0].principal = "notebook".into();
        list.items[0].fallback_renders.push(failure.into());
        let passes = |token: &str| {
            let ignored_tokens = vec![token.into()];
            let wait = Wait { limit: Some(FAILOVER_TIME), ignored_tokens, ..Wait::default() };
            verdict(WaitCondition::of(&wait, 10, Write::Any).unwrap(), &[&list]).is_empty()
        };
        assert!(passes("notebook") && !passes("other"));
    }

    #[test]
    fn fails_when_lagging_client_disappears() {
        let (behind, current) = (list("one", 9, 0, 10), list("one", 10, 0, 10));
        let mut silent = behind.clone();
        silent.items[0].silent_ms = 89_500;
        let empty = ClientList { items: Vec::new(), ..behind.clone() };
        let gap = v1::Unanswered { node: 1, reason: "timed out".into() };
        let without_node = ClientList { unanswered: vec![gap.into()], ..empty.clone() };
        let is_lost = |lists: &[&ClientList]| {
            verdict(condition(Write::Any), lists).ends_with("stopped responding: app")
        };
        assert!(is_lost(&[&silent, &empty, &empty]) && is_lost(&[&behind, &without_node]));
        assert!(!is_lost(&[&behind, &empty]) && !is_lost(&[&behind, &without_node, &current]));
    }
}
