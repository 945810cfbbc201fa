//! The `keys` command, which lists and rotates encryption keys. Key material never leaves the
//! server.

use std::time::Duration;

use llm_config_api_types::{KeyStatusView, KeysView, RotateView};
use llm_config_client::v1;

use crate::args::{Keys, RotateKeys, RotationTarget};
use crate::output::{cell, name, table, yes_or_no};
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(session: &Session, command: Keys) -> anyhow::Result<()> {
    match command {
        Keys::List => list(session).await,
        Keys::Rotate(args) => rotate(session, args).await,
        Keys::Status { wait } => status(session, wait).await,
    }
}

async fn list(session: &Session) -> anyhow::Result<()> {
    let view = KeysView::from(session.client.list_keys(v1::ListKeysRequest {}).await?);
    session.output.print(&view, |view| {
        // Usability is per node, since nodes can have different master keys.
        let usable = format!("USABLE ON NODE {}", view.node_id);
        let header = ["NAMESPACE", "VERSION", "MASTER KEY", "CREATED", "NEWEST", &usable];
        table(header, &view.data_keys, |key| {
            let digests = key.namespace.is_empty();
            [
                if digests { "(digests)".to_owned() } else { name(&key.namespace) },
                key.version.to_string(),
                cell(&key.master_key),
                cell(&key.created_at),
                yes_or_no(key.newest),
                yes_or_no(key.usable),
            ]
        })
    })?;
    let node = view.node_id;
    match view.master_keys.split_first() {
        None => say!("node {node} has no master key, so it cannot write or reveal secrets"),
        Some((current, others)) => {
            say!(
                "node {node} uses master key {current} ({} other master keys loaded)",
                others.len()
            );
        }
    }
    Ok(())
}

async fn rotate(session: &Session, args: RotateKeys) -> anyhow::Result<()> {
    let (target, hint) = match args.target {
        RotationTarget::Data => (
            v1::RotationTarget::Data,
            "new secrets use the new keys; existing secrets are being re-encrypted in the background; check the progress with `llm-config keys status`",
        ),
        RotationTarget::Master => (
            v1::RotationTarget::Master,
            "leave the old master key in the key file until the backups that need it have expired",
        ),
    };
    let request = v1::RotateKeysRequest {
        target: target.into(),
        namespace: args.namespace.name().to_owned(),
        force: args.force,
    };
    let rotation = RotateView::from(session.client.rotate_keys(request).await?);
    session.output.print(&rotation, |rotation| {
        table(["KEYS CHANGED"], [rotation.keys], |keys| [keys.to_string()])
    })?;
    if args.wait {
        fetch_status(session, true).await?;
    }
    if target == v1::RotationTarget::Master && rotation.keys == 0 {
        say!(
            "all data keys already use the current master key; if you just updated the key file, retry in a few seconds"
        );
    } else if args.wait && target == v1::RotationTarget::Data {
        say!("the rotation is complete");
    } else {
        say!("{hint}");
    }
    Ok(())
}

async fn status(session: &Session, wait: bool) -> anyhow::Result<()> {
    session.output.print(&fetch_status(session, wait).await?, |status| {
        let header = ["ROTATING", "NAMESPACES", "KEYS TO ROTATE", "KEYS TO REWRAP", "UNREADABLE"];
        table(header, [status], |status| {
            [
                yes_or_no(status.rotating),
                status.namespaces.to_string(),
                status.keys_to_rotate.to_string(),
                status.keys_to_rewrap.to_string(),
                status.unreadable_keys.to_string(),
            ]
        })
    })
}

/// Fetches the status. With `wait`, reports the progress until the rotation is complete.
async fn fetch_status(session: &Session, wait: bool) -> anyhow::Result<KeyStatusView> {
    let (mut remaining, mut has_warned) = (0, false);
    loop {
        let status = session.client.get_key_status(v1::GetKeyStatusRequest {}).await?;
        if status.unreadable_keys > 0 && !std::mem::replace(&mut has_warned, true) {
            let node = status.node_id;
            say!(
                "node {node} is missing a master key, so it cannot re-encrypt some secrets; see `llm-config keys list`"
            );
        }
        if !wait || !status.rotating {
            return Ok(status.into());
        }
        if remaining != status.keys_to_rotate {
            remaining = status.keys_to_rotate;
            say!("data keys left to rotate: {remaining}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
