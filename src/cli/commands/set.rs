//! The `set` command.
//!
//! The API replaces an entry's description and tags on every write. To keep them, the command reads
//! the entry and makes its write conditional on the version that it read.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use llm_config_client::v1;
use llm_config_values::json;

use crate::args::{Consistency, Details, Set, Wait};
use crate::commands::clients::{self, Written};
use crate::commands::plans::{self, report, secrets};
use crate::commands::{changes, entries, value};
use crate::error::rejection;
use crate::output::view::{EntryView, raw};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, permissions, plaintext_history};

/// How long the cluster remembers an idempotency key, with a margin.
const IDEMPOTENCY_WINDOW_SECONDS: i64 = 11 * 60;
const KEY_REUSED: &str = "IDEMPOTENCY_KEY_REUSED";

/// The version that a write replaces, and the metadata to keep. The default is a missing entry.
#[derive(Default)]
struct Base {
    version: u64,
    description: String,
    tags: Vec<String>,
}

impl From<v1::Entry> for Base {
    fn from(entry: v1::Entry) -> Self {
        Self { version: entry.version, description: entry.description, tags: entry.tags }
    }
}

struct Write<'a> {
    session: &'a Session,
    /// The request without its description and tags.
    request: v1::SetRequest,
    details: Details,
    proposal_reason: Option<String>,
    dry_run: bool,
    wait: Wait,
}

pub(crate) async fn run(session: &Session, args: Set) -> anyhow::Result<()> {
    let argument = value::Argument {
        value: args.value.as_ref(),
        key: &args.target.key,
        format: args.format,
        is_string: args.string,
        is_secret: args.secret == Some(true),
    };
    let json = argument.read()?;
    let address = (args.target.namespace, args.target.key, session.global.environment());
    if !args.allow_empty {
        secrets::reject_empty(&session.client, &address, &json, args.secret).await?;
        if args.string && args.value == "-" {
            value::warn_if_blank(&json);
        }
    }
    let mut secret = args.secret;
    if secret.is_none()
        && !args.dry_run
        && secrets::offer_encryption(session, &address, &json).await?
    {
        secret = Some(true);
    }
    let (namespace, key, environment) = address;
    let request = v1::SetRequest {
        namespace,
        key,
        environment,
        value: json.into(),
        comment: args.write.comment.text,
        expected_version: args.write.expected_version,
        idempotency_key: args.write.idempotency_key,
        secret,
        ..Default::default()
    };
    let Set { details, dry_run, wait, .. } = args;
    Write { session, request, details, proposal_reason: args.propose.why, dry_run, wait }
        .run()
        .await
}

impl Write<'_> {
    fn keeps_metadata(&self) -> bool {
        self.request.expected_version != Some(0)
            && (self.details.description.is_none() || self.details.tags().is_none())
    }

    async fn run(&self) -> anyhow::Result<()> {
        let v1::SetRequest { namespace, environment, expected_version, .. } = &self.request;
        if !self.keeps_metadata()
            || !permissions::can_read(&self.session.client, namespace, environment).await?
        {
            return self.send(None).await;
        }
        let (start, mut backoff_ms) = (Instant::now(), 10);
        loop {
            let result = self.send(self.read_base().await?).await;
            if failed_with(&result, KEY_REUSED) {
                return self.replay().await.unwrap_or(result);
            }
            if !failed_with(&result, "VERSION_CONFLICT") || expected_version.is_some() {
                return result;
            }
            if start.elapsed() >= self.session.options.timeout {
                return result.context("the entry keeps changing; retry with a longer --timeout");
            }
            let jitter_ms = RandomState::new().hash_one(start) % backoff_ms;
            tokio::time::sleep(Duration::from_millis(jitter_ms)).await;
            backoff_ms = (backoff_ms * 2).min(500);
        }
    }

    /// Returns `None` if the caller is not allowed to read the entry.
    async fn read_base(&self) -> anyhow::Result<Option<Base>> {
        let v1::SetRequest { namespace, key, environment, .. } = self.request.clone();
        let read = Some(Consistency::Linearizable.options());
        let request = v1::GetRequest { namespace, key, environment, read, ..Default::default() };
        match self.session.client.get(request).await.map_err(anyhow::Error::new) {
            result if failed_with(&result, "NOT_FOUND") => Ok(Some(Base::default())),
            result if failed_with(&result, "PERMISSION_DENIED") => Ok(None),
            result => Ok(Some(result?.into())),
        }
    }

    /// Previews, proposes or writes the value, and prints the result.
    async fn send(&self, base: Option<Base>) -> anyhow::Result<()> {
        let Self { session, details, .. } = self;
        let base_version = base.as_ref().map(|base| base.version);
        let base = base.unwrap_or_default();
        // A create-only write would restart an ended rollout, which the user didn't request.
        let is_rollout =
            llm_config_values::rollout::is_rollout(&self.request.key, &self.request.value);
        let condition = base_version.filter(|version| *version > 0 || !is_rollout);
        let request = v1::SetRequest {
            description: details.description.clone().unwrap_or(base.description),
            tags: details.tags().map_or(base.tags, <[String]>::to_vec),
            expected_version: self.request.expected_version.or(condition),
            ..self.request.clone()
        };
        if self.dry_run {
            return plans::dry_run_txn(session, changes::txn_from_set(request)).await;
        }
        if let Some(reason) = self.proposal_reason.clone() {
            return changes::propose(session, changes::txn_from_set(request), reason).await;
        }
        let response = session.client.set(request).await?;
        let entry = response.entry.context("the response is missing the entry")?;
        if self.keeps_metadata() && base_version.is_none() && !response.created {
            say!(
                "warning: replaced the description and tags, because keeping them requires the `read` permission"
            );
        }
        let written = Written::from(&entry);
        let plan = report::revision_with_secrets(session, &written, entry.secret).await;
        if self.request.secret.is_none() && response.created && entry.secret {
            report::implicit_secret(&plan, &entry.key);
        }
        if self.request.secret.is_none() {
            report::advice(&plan, &["credential"]);
        }
        if self.request.secret == Some(true) {
            plaintext_history::warn(&session.client, &entry).await;
        }
        entries::print_entry(EntryView::new(entry)?, session.output)?;
        Box::pin(clients::wait(session, written, self.wait.clone())).await
    }

    /// Repeats the request of an earlier run with the same `--idempotency-key`. The server returns
    /// the original result only for an identical request, and that request had an older base.
    ///
    /// Returns `None` if the key was used for a different write.
    async fn replay(&self) -> Option<anyhow::Result<()>> {
        let bases = match self.earlier_bases().await {
            Ok(bases) => bases,
            Err(error) => return Some(Err(error)),
        };
        for base in bases {
            if self.request.expected_version.is_none_or(|version| version == base.version) {
                let result = self.send(Some(base)).await;
                if !failed_with(&result, KEY_REUSED) {
                    return Some(result);
                }
            }
        }
        None
    }

    /// Returns the bases that an earlier run could have used, newest first.
    async fn earlier_bases(&self) -> anyhow::Result<Vec<Base>> {
        let fetch = async |cursor| {
            let v1::SetRequest { namespace, key, environment, .. } = self.request.clone();
            let read = Some(Consistency::Linearizable.options());
            let request =
                v1::HistoryRequest { namespace, key, environment, limit: PAGE_LIMIT, cursor, read };
            match self.session.client.history(request).await {
                Err(error) if error.is_not_found() => Ok(Default::default()),
                page => page.map(|page| (page.items, page.next_cursor)),
            }
        };
        let value = raw(&self.request.value)?;
        let (mut bases, mut newest_seconds, mut is_base) = (Vec::<Base>::new(), None, false);
        pagination::each(fetch, |versions: Vec<v1::Entry>| {
            for entry in versions {
                // After a restore, the previous version can have a much lower number.
                if let Some(base) = bases.last_mut().filter(|_| std::mem::take(&mut is_base)) {
                    base.version = entry.version;
                }
                if entry.deleted {
                    continue;
                }
                let seconds = entry.updated_at.map_or(0, |time| time.seconds);
                if self.proposal_reason.is_some() {
                    bases.push(entry.into());
                } else if entry.secret || json::same(&raw(&entry.value)?, &value) {
                    // The written version has the kept metadata, even if its base was compacted.
                    bases.push(Base { version: entry.version.saturating_sub(1), ..entry.into() });
                    is_base = true;
                }
                if *newest_seconds.get_or_insert(seconds) - seconds > IDEMPOTENCY_WINDOW_SECONDS {
                    return Ok(false);
                }
            }
            Ok(true)
        })
        .await?;
        bases.push(Base::default());
        Ok(bases)
    }
}

fn failed_with<T>(result: &anyhow::Result<T>, code: &str) -> bool {
    result.as_ref().err().and_then(rejection).is_some_and(|rejection| rejection.code == code)
}
