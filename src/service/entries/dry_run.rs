//! Dry runs, which apply a transaction to a temporary copy of the state.

use llm_config_domain::{Action, Command, Need, Operation, Outcome, Overlay, Rejection, apply};

use super::write::missing;
use crate::error::{Result, ServiceError, unexpected};
use crate::secrets::operations::{Choices, check_plaintexts, sets_mut};
use crate::write::requests::TxnAnswer;
use crate::{Context, Service};

impl Service {
    pub(crate) async fn dry_run(
        &self,
        context: &Context,
        mut operation: Operation,
        choices: &Choices,
    ) -> Result<TxnAnswer> {
        let needs = operation.needs();
        // Users who can only propose may still dry-run a transaction before proposing it.
        let author_needs: Vec<_> = needs.iter().cloned().flat_map(proposal_needs).collect();
        let is_author = context.caller.lacks(&author_needs).is_none();
        self.authorize(context, if is_author { &author_needs } else { &needs }).await?;
        self.catch_up(context.deadline).await?;
        check_plaintexts(&operation, choices, &self.secrets_in(&operation, choices)?)?;
        let check = self.check_values(context, &operation).await?;
        check.reject_or_defer(false)?;
        // Nothing is stored, so nothing needs to be encrypted.
        sets_mut(&mut operation).into_iter().for_each(|set| set.declassify = true);
        let not_found = missing(&operation);
        let command = self.command(context, operation, None)?.checked_by(check.schemas());
        let command = Command { origin: None, ..command };
        command.validate()?;
        let work = self.on_view(context, move |view, _| {
            let mut copy = Overlay::new(view);
            Ok(apply(&mut copy, 0, &command)?.0)
        });
        let reply = work.await?;
        match reply.result {
            Ok(Outcome::Txn { succeeded, .. }) => Ok(TxnAnswer {
                succeeded,
                revision: self.view()?.1,
                results: Vec::new(),
                replayed: false,
            }),
            Ok(other) => Err(unexpected(&other)),
            Err(Rejection::SchemaChanged { .. }) => {
                let reason = "the schema was modified concurrently".into();
                Err(ServiceError::Overloaded { reason })
            }
            Err(rejection) => Err(self.rejected(context, rejection, not_found).await),
        }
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
