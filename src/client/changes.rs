//! Changes that one caller proposes and others approve.

use std::future::IntoFuture;

use tonic::{Code, Status};

use crate::client::{ANSWER_BYTES_MAX, Client, Effect};
use crate::environment::Environment;
use crate::error::Error;
use crate::link::Link;
use crate::namespace::Namespace;
use crate::pages::Pages;
use crate::reads::Answer;
use crate::v1::change_service_client::ChangeServiceClient;
use crate::v1::txn_op::Op;
use crate::v1::{self, Change};

/// Like `calls!`, with the refusal of an older node in words.
macro_rules! change_calls {
    ($($(#[$doc:meta])* $call:ident($($effect:expr)?) $name:ident($request:ident) -> $response:ident;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// [`Error::Rejected`], with the code `UNIMPLEMENTED` from a node of an older release, or [`Error::NotSent`]; for
        /// writes also [`Error::OutcomeUnknown`].
        pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, Error> {
            let attempt =
                |link, request| async move { changes(link).$name(request).await.map_err(explained) };
            let response = self.$call($(&$effect,)? request, attempt).await?.into_inner();
            self.seen(response.revision);
            Ok(response)
        }
    )*};
}

impl Client {
    change_calls! {
        /// Stores a change, which then waits for approvals.
        write() propose(ProposeRequest) -> Change;
        /// Approves or declines a change. The last missing approval carries it out.
        write() decide(DecideRequest) -> Change;
        /// Reads a change, also for a while after its decision.
        read(Effect::Read) get_change(GetChangeRequest) -> Change;
        /// Reads one page of the changes that wait, sorted by id.
        read(Effect::Read) list_changes(ListChangesRequest) -> ListChangesResponse;
        /// Resolves a namespace as it would be after a change.
        read(Effect::Read) preview(PreviewRequest) -> ResolveResponse;
    }
}

fn changes(link: Link) -> ChangeServiceClient<Link> {
    ChangeServiceClient::new(link).max_decoding_message_size(ANSWER_BYTES_MAX)
}

fn explained(status: Status) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let reason = "the node runs a release without proposed changes; upgrade all nodes";
    Status::with_metadata(Code::Unimplemented, reason, status.metadata().clone())
}

/// A transaction as a change in the place of its first operation. The nodes refuse the others if they are elsewhere.
///
/// # Errors
/// [`Error::InvalidArgument`] without operations, or with some for a failed comparison.
pub fn proposal(txn: v1::TxnRequest, comment: String) -> Result<v1::ProposeRequest, Error> {
    let v1::TxnRequest { mut compare, success: mut operations, failure, idempotency_key } = txn;
    let invalid = |field, reason: &str| Error::InvalidArgument { field, reason: reason.to_owned() };
    if !failure.is_empty() {
        return Err(invalid("failure", "a change has no such operations; leave them out"));
    }
    let of_operations = operations.iter_mut().flat_map(|op| &mut op.op).map(|op| match op {
        Op::Set(set) => (&set.namespace, &mut set.environment),
        Op::Delete(delete) => (&delete.namespace, &mut delete.environment),
        Op::Get(get) => (&get.namespace, &mut get.environment),
    });
    let mut place = None;
    // An empty environment is base in a transaction, but that of the change in a proposal.
    let name = |environment: &mut String| {
        if environment.is_empty() {
            *environment = Environment::Base.to_string();
        }
    };
    for (namespace, environment) in of_operations {
        name(environment);
        place.get_or_insert_with(|| (namespace.clone(), environment.clone()));
    }
    compare.iter_mut().for_each(|compare| name(&mut compare.environment));
    let (namespace, environment) =
        place.ok_or_else(|| invalid("success", "a change needs a set or a delete"))?;
    Ok(v1::ProposeRequest { namespace, environment, comment, operations, compare, idempotency_key })
}

/// A decision on a change; see [`Namespace::approve`] and [`Namespace::decline`]. Awaited, it is the [`Change`] after it.
#[derive(Debug)]
#[must_use = "nothing is sent before it is awaited"]
pub struct Decide {
    client: Client,
    request: v1::DecideRequest,
}

impl Namespace {
    /// Reads a change, also for a while after its decision.
    ///
    /// # Errors
    /// As [`Client::get_change`].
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

    /// The changes that wait, sorted by id. The stream ends after the first error.
    pub fn changes(&self) -> Pages<Change, Change> {
        let namespace = self.clone();
        let read = move |cursor| -> Answer<_> {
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

    /// Approves a change. The last missing approval carries it out. `NOT_FOUND` when it is decided already,
    /// `VERSION_CONFLICT` when it is outdated.
    pub fn approve(&self, id: impl Into<String>) -> Decide {
        self.decide(id.into(), "approve")
    }

    /// Declines a change. Its author may do that, too.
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
    /// The reason of the decision.
    pub fn comment(mut self, comment: impl Into<String>) -> Self {
        self.request.comment = comment.into();
        self
    }

    /// The idempotency key; see [`Set::idempotency_key`](crate::Set::idempotency_key).
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.request.idempotency_key = key.into();
        self
    }
}

impl IntoFuture for Decide {
    type Output = Result<Change, Error>;
    type IntoFuture = Answer<Change>;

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
    fn base_does_not_become_the_environment_of_the_change() {
        let (success, compare) = (vec![delete("edge"), delete("")], vec![v1::Compare::default()]);
        let txn = v1::TxnRequest { success, compare, ..Default::default() };
        let request = proposal(txn, "why".into()).unwrap();
        assert_eq!((&*request.namespace, &*request.environment), ("n", "edge"));
        assert_eq!(request.operations, [delete("edge"), delete("base")]);
        assert_eq!(request.compare[0].environment, "base");
    }

    #[test]
    fn a_change_has_one_list_of_operations() {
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
