//! Dry runs, which apply a transaction to a temporary copy of the state.

use llm_config_domain::{Action, Need, Operation, Txn};

use crate::core::{failed_comparison, simulate_either_branch};
use crate::error::Result;
use crate::secrets::operations::{Choices, check_plaintexts};
use crate::write::requests::TxnAnswer;
use crate::{Context, Service};

impl Service {
    pub(crate) async fn dry_run(
        &self,
        context: &Context,
        txn: Txn,
        choices: &Choices,
    ) -> Result<TxnAnswer> {
        let operation = Operation::Txn(txn.clone());
        let needs = operation.needs();
        // Users who can only propose may still dry-run a transaction before proposing it.
        let author_needs: Vec<_> = needs.iter().cloned().flat_map(proposal_needs).collect();
        let is_author = context.caller.lacks(&author_needs).is_none();
        self.authorize(context, if is_author { &author_needs } else { &needs }).await?;
        self.catch_up(context.deadline).await?;
        check_plaintexts(&operation, choices, &self.secrets_in(&operation, choices)?)?;
        self.check_write(context, &operation).await?;
        self.valid_command(context, operation, None)?;
        self.on_view(context, move |view, revision| {
            let succeeded = failed_comparison(view, &txn)?.is_none();
            simulate_either_branch(view, txn)?;
            Ok(TxnAnswer { succeeded, revision, results: Vec::new(), replayed: false })
        })
        .await
    }
}

/// Maps a write or delete permission to the permissions needed to propose the same operation.
fn proposal_needs(need: Need) -> Vec<Need> {
    match &need {
        Need::Entry(Action::Write | Action::Delete, address) => {
            vec![Need::at(Action::Read, address), Need::at(Action::Propose, address)]
        }
        _ => vec![need],
    }
}
