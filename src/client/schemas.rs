//! Schema management.

use crate::client::{Client, Effect, calls, linearizable};
use crate::error::Error;
use crate::services::schemas;
use crate::v1::{self, Consistency, ReadOptions};

impl Client {
    calls! {
        write() schemas;
        /// Creates or replaces a key's schema.
        put_schema(PutSchemaRequest) -> PutSchemaResponse;
        /// Deletes a key's schema.
        delete_schema(DeleteSchemaRequest) -> DeleteSchemaResponse;
    }

    /// Fetches a key's schema. Fails with `NOT_FOUND` if it has none (see [`Error::is_not_found`]).
    /// Schemas have no revision, so the read defaults to linearizable when sessions are enabled.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] or [`Error::NotSent`].
    pub async fn get_schema(
        &self,
        mut request: v1::GetSchemaRequest,
    ) -> Result<v1::GetSchemaResponse, Error> {
        request.read = self.newest_in_session(request.read);
        let attempt = |channel, request| async move { schemas(channel).get_schema(request).await };
        Ok(self.read(&Effect::Read, request, attempt).await?.into_inner())
    }

    /// Fetches a page of a namespace's schemas, sorted by key. Consistency is the same as for
    /// [`Client::get_schema`].
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] or [`Error::NotSent`].
    pub async fn list_schemas(
        &self,
        mut request: v1::ListSchemasRequest,
    ) -> Result<v1::ListSchemasResponse, Error> {
        request.read = self.newest_in_session(request.read);
        let attempt =
            |channel, request| async move { schemas(channel).list_schemas(request).await };
        Ok(self.read(&Effect::Read, request, attempt).await?.into_inner())
    }

    fn newest_in_session(&self, read: Option<ReadOptions>) -> Option<ReadOptions> {
        let has_consistency =
            read.is_some_and(|read| read.consistency() != Consistency::Unspecified);
        if has_consistency || !self.has_session() { read } else { Some(linearizable(read)) }
    }
}
