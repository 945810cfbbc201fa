//! The `erase` command.

use anyhow::ensure;
use llm_config_api_types::Erasure;
use llm_config_client::v1;

use crate::args::Erase;
use crate::output::{self, count, name};
use crate::session::Session;

const REMAINING: &str = "\
The erased values remain in:
  - backups that were created before now, until you or their retention delete them
  - each node's Raft log and data files, for about 60,000 more writes, however long they take;
    to remove them sooner, restore a new backup onto empty disks
  - exported files, and the cache files of applications that are not running
If a value was a credential, revoke it.";

pub(crate) async fn run(session: &Session, args: Erase) -> anyhow::Result<()> {
    let mut request = v1::EraseRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        environment: session.global.environment(),
        reason: args.reason,
        expected_version: None,
        dry_run: true,
    };
    let entry = format!(
        "{} in {} ({})",
        name(&request.key),
        request.namespace,
        session.global.environment_name()
    );
    let mut erasure = session.client.erase(request.clone()).await?;
    let describe = |erasure: &v1::Erasure| {
        let versions =
            count(usize::try_from(erasure.versions).unwrap_or(usize::MAX), "old version");
        format!("{versions} and {} of {entry}", count(erasure.proposals.len(), "closed proposal"))
    };
    let is_empty = erasure.versions == 0 && erasure.proposals.is_empty();
    if !(args.dry_run || is_empty) {
        let action = format!("permanently erase the values in {}", describe(&erasure));
        ensure!(
            args.yes || output::confirm(&format!("{action}?"))?,
            "this would {action}; nothing was erased. Use --yes to confirm"
        );
        (request.expected_version, request.dry_run) = (Some(erasure.current_version), false);
        erasure = session.client.erase(request.clone()).await?;
    }
    let verb = if args.dry_run { "would erase" } else { "erased" };
    let summary = format!("{verb} the values in {}\n", describe(&erasure));
    session.output.print_text(&Erasure::from(erasure.clone()), |_| summary)?;
    match (erasure.current_version, erasure.versions) {
        (0, _) => {}
        (version, 0) => say!(
            "warning: the current version {version} is still served; to erase it, first replace or delete the entry"
        ),
        (version, _) => say!("the current version {version} keeps its value"),
    }
    if !erasure.other_environments.is_empty() {
        let others = erasure.other_environments.join(", ");
        say!("warning: this key also has a history in {others}; use --env to erase it there");
    }
    if !request.dry_run {
        REMAINING.lines().for_each(|line| say!("{line}"));
    }
    Ok(())
}
