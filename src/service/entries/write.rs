//! Set, delete and transaction requests.
//!
//! Permissions are checked twice. The check here keeps unauthorized requests out of the Raft log.
//! The state machine checks again when it applies the command, because the policy may have changed
//! in between.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use llm_config_domain::{
    AuditKind, Basis, CheckedCommand, Compare, Delete, Operation, Outcome, Set, Txn, TxnOp,
    TxnResult, limits,
};

use crate::approvals::advisory;
use crate::core::Commit;
use crate::error::{Result, ServiceError, unexpected};
use crate::request::named;
use crate::secrets::operations::{Choices, check_plaintexts};
use crate::write::requests::{
    DeleteAnswer, DeleteRequest, SetAnswer, SetRequest, TxnAnswer, TxnRequest, choices, delete_of,
    each, set_of, txn_op,
};
use crate::{Context, Service};

impl Service {
    pub async fn set(&self, context: &Context, request: SetRequest) -> Result<SetAnswer> {
        let env_label = named(&request.target.environment);
        let work = async {
            let (secret, key) = (request.secret, request.idempotency_key.clone());
            let expected_version = request.expected_version;
            let operation = Operation::Set(set_of(request)?);
            let commit = self
                .write(context, operation, vec![secret], key)
                .await
                .map_err(|error| error.expecting(expected_version))?;
            self.changed(AuditKind::ConfigSet, &commit);
            set_response(commit)
        };
        // Passing the future by value would double the size of this one, which every write copies.
        self.counted_in(context, "set", env_label, pin!(work)).await
    }

    pub async fn delete(&self, context: &Context, request: DeleteRequest) -> Result<DeleteAnswer> {
        let env_label = named(&request.target.environment);
        let work = async {
            let key = request.idempotency_key.clone();
            let expected_version = request.expected_version;
            let operation = Operation::Delete(delete_of(request)?);
            let commit = self
                .write(context, operation, Vec::new(), key)
                .await
                .map_err(|error| error.expecting(expected_version))?;
            self.changed(AuditKind::ConfigDelete, &commit);
            let Commit { outcome, revision, replayed, .. } = commit;
            let Outcome::Deleted { entry } = outcome else { return Err(unexpected(&outcome)) };
            Ok(DeleteAnswer { version: entry.version, revision, replayed })
        };
        self.counted_in(context, "delete", env_label, work).await
    }

    pub async fn txn(&self, context: &Context, request: TxnRequest) -> Result<TxnAnswer> {
        let work = async {
            let counts = [
                ("compare", request.compare.len(), limits::TXN_COMPARES_MAX),
                ("success", request.success.len(), limits::TXN_OPS_MAX),
                ("failure", request.failure.len(), limits::TXN_OPS_MAX),
            ];
            // Check the limits before parsing, so that huge transactions are cheap to reject.
            for (field, count, max) in counts {
                if count > max {
                    return Err(ServiceError::invalid(
                        field,
                        format!("has {count} elements; the maximum is {max}"),
                    ));
                }
            }
            let choices = choices(request.success.iter().chain(&request.failure));
            let txn = Txn {
                compare: each("compare", request.compare, |compare| {
                    Ok(Compare { address: compare.target.parse()?, version: compare.version })
                })?,
                success: each("success", request.success, txn_op)?,
                failure: each("failure", request.failure, txn_op)?,
                ..Txn::default()
            };
            self.check_txn_environments(context, &txn).await?;
            // A small request can read megabytes, which every node that relays the response must
            // buffer.
            let _response_permit = self.admission().expect(self.bytes_read(&txn)?)?;
            if request.dry_run {
                return self.dry_run(context, txn, &choices).await;
            }
            let operation = Operation::Txn(txn);
            let commit = self.write(context, operation, choices, request.idempotency_key).await?;
            if matches!(&commit.outcome, Outcome::Txn { results, .. } if has_writes(results)) {
                self.changed(AuditKind::ConfigTxn, &commit);
            }
            let Commit { outcome, revision, replayed, .. } = commit;
            let Outcome::Txn { succeeded, results } = outcome else {
                return Err(unexpected(&outcome));
            };
            Ok(TxnAnswer { succeeded, revision, results, replayed })
        };
        self.counted(context, "txn", work).await
    }

    /// Submits a set, delete or transaction, encrypting any secret values first.
    async fn write(
        &self,
        context: &Context,
        plain: Operation,
        choices: Choices,
        idempotency_key: Option<String>,
    ) -> Result<Commit> {
        self.authorize(context, &advisory::needs(&plain)).await?;
        let has_secrets = AtomicBool::new(false);
        let build = || async {
            // Recheck on every attempt, since an entry may have become a secret in the meantime.
            let secret = self.secrets_in(&plain, &choices)?;
            check_plaintexts(&plain, &choices, &secret)?;
            let is_sealed = secret.contains(&true);
            has_secrets.store(is_sealed, Ordering::Relaxed);
            let key = idempotency_key.clone().filter(|_| !is_sealed);
            let command = CheckedCommand::new(self.command(context, plain.clone(), key)?)?;
            let check = self.check_values(context, &plain).await?;
            if !is_sealed {
                return Ok((command, check));
            }
            // Use a keyed digest, because anyone who can read the log could brute-force a plain
            // hash of the secret.
            let flags: Vec<_> = choices.iter().map(|choice| choice.map_or(2, u8::from)).collect();
            let parts: [&[u8]; 2] = [&command.content(), &flags];
            let request = self.secret_request_id(context, idempotency_key.clone(), &parts).await?;
            let operation = self.sealed(context, plain.clone(), &secret).await?;
            let context = &context.based_on(Basis::default().with_secrets(&secret, &choices));
            Ok((self.valid_command(context, operation, request)?, check))
        };
        let commit = self.submit_with_retries(context, || missing(&plain), build).await?;
        if has_secrets.load(Ordering::Relaxed) && !commit.replayed {
            self.metrics.secret_access("write");
        }
        Ok(commit)
    }

    /// Returns the total size of the entries that a transaction reads, taking the larger of its two
    /// branches.
    fn bytes_read(&self, txn: &Txn) -> Result<usize> {
        let mut max_bytes = 0;
        for branch in [&txn.success, &txn.failure] {
            let mut bytes = 0;
            for op in branch {
                let TxnOp::Get(address) = op else { continue };
                let (entry, _) = self.first_of(std::slice::from_ref(address))?;
                bytes += entry.map_or(0, |entry| entry.size());
                if bytes > limits::TXN_RESULT_BYTES_MAX {
                    // The state machine will reject this branch anyway.
                    break;
                }
            }
            max_bytes = bytes.max(max_bytes);
        }
        Ok(max_bytes.min(limits::TXN_RESULT_BYTES_MAX))
    }
}

/// Returns the `NOT_FOUND` message for an operation.
fn missing(operation: &Operation) -> String {
    match operation {
        Operation::Set(Set { address, .. }) | Operation::Delete(Delete { address, .. }) => {
            format!("entry {address} not found")
        }
        _ => "the transaction deletes an entry that does not exist".to_owned(),
    }
}

fn has_writes(results: &[TxnResult]) -> bool {
    results.iter().any(|result| !matches!(result, TxnResult::Get(_)))
}

fn set_response(Commit { outcome, revision, replayed, .. }: Commit) -> Result<SetAnswer> {
    match outcome {
        Outcome::Set { entry, created } => Ok(SetAnswer { entry, created, revision, replayed }),
        // The write restarted a rollout.
        Outcome::Txn { ref results, .. } if let [TxnResult::Set(entry)] = &results[..] => {
            Ok(SetAnswer { entry: entry.clone(), created: true, revision, replayed })
        }
        other => Err(unexpected(&other)),
    }
}
