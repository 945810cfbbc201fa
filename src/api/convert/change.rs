//! Protobuf conversions for proposals.

use llm_config_proto::v1;
use llm_config_proto::v1::txn_op::{self, Op};
use llm_config_service::{Change, Edit};

use super::timestamp;

pub(crate) fn change(change: Change) -> v1::Change {
    let (namespace, environment) = (change.namespace.to_string(), change.environment().to_string());
    let (id, state, decision) = (change.id().to_owned(), change.state(), change.decision());
    let operation = |edit: Edit| {
        let secret = edit.is_secret().then_some(true);
        let Edit { key, value, description, tags, comment, expected_version, .. } = edit;
        let (namespace, environment) = (namespace.clone(), environment.clone());
        let expected_version = Some(expected_version);
        let op = match value {
            Some(value) => Op::Set(txn_op::Set {
                namespace,
                key,
                environment,
                value: value.get().to_owned().into(),
                description,
                tags,
                comment,
                expected_version,
                secret,
            }),
            None => Op::Delete(txn_op::Delete {
                namespace,
                key,
                environment,
                expected_version,
                comment,
            }),
        };
        v1::TxnOp { op: Some(op) }
    };
    let proposal = change.proposal;
    let compare = proposal.compare.into_iter().map(|condition| v1::Compare {
        namespace: namespace.clone(),
        key: condition.key,
        environment: environment.clone(),
        version: condition.version,
    });
    let approvals = proposal.approvals.into_iter().map(|approval| v1::Approval {
        name: approval.by.name,
        comment: approval.comment,
        time: Some(timestamp(approval.time_ms)),
        lapsed: approval.lapsed,
        warning: approval.warning.unwrap_or_default(),
    });
    v1::Change {
        id,
        rollout_users: proposal
            .operations
            .iter()
            .flat_map(|edit| edit.rollout_users.clone())
            .collect(),
        rollout_guarded: proposal.operations.iter().any(|edit| edit.rollout_guarded),
        state: state.as_str().to_owned(),
        comment: proposal.comment,
        proposed_by: proposal.by.name,
        proposed_at: Some(timestamp(change.entry.created_at_ms)),
        operations: proposal.operations.into_iter().map(operation).collect(),
        compare: compare.collect(),
        approvals: approvals.collect(),
        waits_for: change.waits_for,
        outdated: change.outdated.into_iter().map(|(key, _)| key).collect(),
        decision: decision.unwrap_or_default(),
        revision: change.entry.revision,
        namespace,
        environment,
    }
}
