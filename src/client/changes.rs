//! Proposals: writes that must be approved by other users before they are applied.

use std::future::IntoFuture;

use crate::client::{Client, Effect, calls};
use crate::environment::Environment;
use crate::error::Error;
use crate::namespace::Namespace;
use crate::pages::Pages;
use crate::reads::CallFuture;
use crate::services::changes;
use crate::v1::txn_op::Op;
use crate::v1::{self, Change};

impl Client {
    calls! {
        write() changes, revision;
        /// Creates a proposal, which stays pending until it is approved or rejected.
        propose(ProposeRequest) -> Change;
        /// Approves or rejects a proposal. The proposal is applied once it has enough approvals.
        decide(DecideRequest) -> Change;
    }

    calls! {
        read(Effect::Read) changes, revision;
        /// Fetches a proposal. Closed proposals remain available for a limited time.
        get_change(GetChangeRequest) -> Change;
        /// Fetches a page of pending proposals, sorted by namespace and ID. An empty namespace
        /// matches all namespaces.
        list_changes(ListChangesRequest) -> ListChangesResponse;
        /// Resolves a namespace as if a proposal had been applied.
        preview(PreviewRequest) -> ResolveResponse;
        /// Like [`Client::list_changes`], but includes the proposals in the environments that the
        /// requested environment inherits from.
        list_changes_with_inherited(ListChangesRequest) -> ListChangesResponse;
    }
}

/// Converts a transaction into a proposal, scoped to the namespace and environment of the first
/// operation. The server rejects operations outside that scope.
///
/// # Errors
/// Returns [`Error::InvalidArgument`] if the transaction has no success operations or has any
/// failure operations.
pub fn proposal(txn: v1::TxnRequest, comment: String) -> Result<v1::ProposeRequest, Error> {
    let v1::TxnRequest { mut compare, success: mut operations, failure, idempotency_key } = txn;
    let invalid = |field, reason: &str| Error::InvalidArgument { field, reason: reason.to_owned() };
    if !failure.is_empty() {
        return Err(invalid("failure", "not supported in a proposal; remove these operations"));
    }
    let scopes = operations.iter_mut().flat_map(|op| &mut op.op).map(|op| match op {
        Op::Set(set) => (&set.namespace, &mut set.environment),
        Op::Delete(delete) => (&delete.namespace, &mut delete.environment),
        Op::Get(get) => (&get.namespace, &mut get.environment),
    });
    let mut scope = None;
    // An empty environment means base in a transaction, but in a proposal it means the proposal's
    // environment, so set it explicitly.
    let default_to_base = |environment: &mut String| {
        if environment.is_empty() {
            *environment = Environment::Base.to_string();
        }
    };
    for (namespace, environment) in scopes {
        default_to_base(environment);
        scope.get_or_insert_with(|| (namespace.clone(), environment.clone()));
    }
    compare.iter_mut().for_each(|compare| default_to_base(&mut compare.environment));
    let (namespace, environment) = scope
        .ok_or_else(|| invalid("success", "a proposal requires at least one set or delete"))?;
    Ok(v1::ProposeRequest { namespace, environment, comment, operations, compare, idempotency_key })
}

/// A request to approve or reject a proposal, created by [`Namespace::approve`] or
/// [`Namespace::decline`]. Resolves to the updated proposal ([`Change`]).
#[derive(Debug)]
#[must_use = "requests are not sent unless you `.await` them"]
pub struct Decide {
    client: Client,
    request: v1::DecideRequest,
}

impl Namespace {
    /// Fetches a proposal. Closed proposals remain available for a limited time.
    ///
    /// # Errors
    /// See [`Client::get_change`].
    pub async fn change(&self, id: impl Into<String>) -> Result<Option<Change>, Error> {
        let request = v1::GetChangeRequest {
            namespace: self.name().to_owned(),
            environment: self.environment_name(),
            id: id.into(),
            read: self.freshness.options(),
        };
        match self.client.get_change(request).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns a stream of pending proposals, sorted by ID. The stream ends after the first error.
    pub fn changes(&self) -> Pages<Change, Change> {
        let namespace = self.clone();
        let read = move |cursor| -> CallFuture<_> {
            let client = namespace.client.clone();
            let request = v1::ListChangesRequest {
                namespace: namespace.name().to_owned(),
                environment: namespace.environment_name(),
                cursor,
                read: namespace.freshness.options(),
                ..Default::default()
            };
            Box::pin(async move {
                let page = client.list_changes(request).await?;
                Ok((page.items, page.next_cursor))
            })
        };
        Pages::new(read, Ok)
    }

    /// Approves a proposal, applying it if this is the last required approval. Fails with
    /// `NOT_FOUND` if the proposal is already closed, or `VERSION_CONFLICT` if it is outdated.
    pub fn approve(&self, id: impl Into<String>) -> Decide {
        self.decide(id.into(), "approve")
    }

    /// Rejects a proposal. Authors can reject their own proposals.
    pub fn decline(&self, id: impl Into<String>) -> Decide {
        self.decide(id.into(), "decline")
    }

    fn decide(&self, id: String, decision: &str) -> Decide {
        let request = v1::DecideRequest {
            namespace: self.name().to_owned(),
            environment: self.environment_name(),
            id,
            decision: decision.to_owned(),
            ..Default::default()
        };
        Decide { client: self.client.clone(), request }
    }
}

impl Decide {
    /// Sets a comment explaining the decision.
    pub fn comment(mut self, comment: impl Into<String>) -> Self {
        self.request.comment = comment.into();
        self
    }

    /// Sets the idempotency key. See [`Set::idempotency_key`](crate::Set::idempotency_key).
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.request.idempotency_key = key.into();
        self
    }
}

impl IntoFuture for Decide {
    type Output = Result<Change, Error>;
    type IntoFuture = CallFuture<Change>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.decide(self.request).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete(environment: &str) -> v1::TxnOp {
        let (namespace, environment) = ("n".to_owned(), environment.to_owned());
        let delete = v1::txn_op::Delete { namespace, environment, ..Default::default() };
        v1::TxnOp { op: Some(Op::Delete(delete)) }
    }

    #[test]
    fn empty_environment_defaults_to_base() {
        let (success, compare) = (vec![delete("edge"), delete("")], vec![v1::Compare::default()]);
        let txn = v1::TxnRequest { success, compare, ..Default::default() };
        let request = proposal(txn, "why".into()).unwrap();
        assert_eq!((&*request.namespace, &*request.environment), ("n", "edge"));
        assert_eq!(request.operations, [delete("edge"), delete("base")]);
        assert_eq!(request.compare[0].environment, "base");
    }

    #[test]
    fn rejects_failure_operations_and_empty_transaction() {
        let both = v1::TxnRequest {
            success: vec![delete("")],
            failure: vec![delete("")],
            ..Default::default()
        };
        for (txn, field) in [(both, "failure: "), (v1::TxnRequest::default(), "success: ")] {
            assert!(proposal(txn, "why".into()).unwrap_err().to_string().starts_with(field));
        }
    }
}
