//! Stores, reads and deletes schemas, and validates values against them.

use std::sync::Arc;

use llm_config_domain::{
    Action, Address, AuditKind, DeleteSchema, Environment, JsonValue, Key, Namespace, Operation,
    Outcome, PutSchema, Schema, limits, schemas,
};
use serde_json::Value as Json;
use zeroize::Zeroize as _;

use super::requests::{
    DeleteSchemaAnswer, DeleteSchemaRequest, GetSchemaRequest, ListSchemasRequest, PutSchemaAnswer,
    PutSchemaRequest, SchemaAnswer,
};
use super::{Contract, Name, unusable};
use crate::error::{Result, ServiceError, Violation, unexpected};
use crate::request::cursor::Listing;
use crate::request::paging::{check_prefix, collect, page_limit};
use crate::request::{Listed, ReadOptions, Target};
use crate::{Context, Service};

/// Maximum number of concurrent compilations and expensive validations. Each one occupies a CPU core.
pub(crate) const CONCURRENT_CHECKS_MAX: usize = 2;

impl Service {
    /// Returns the schema that applies to an entry, based on this node's applied state.
    pub(crate) fn schema_of(&self, address: &Address) -> Result<Option<Schema>> {
        if !self.inner.guards.schemas.may_govern(&address.namespace, &address.key)? {
            return Ok(None);
        }
        let view = self.replica().view();
        Ok(schemas::governing(&view, &address.namespace, &address.key)?)
    }

    /// Returns the schema that applies to an entry, after checking that the caller can read the
    /// namespace.
    pub async fn schema_for(&self, context: &Context, target: &Target) -> Result<Option<Schema>> {
        let address = target.parse()?;
        self.authorize_schema_read(context, &ReadOptions::default(), &address.namespace).await?;
        self.schema_of(&address)
    }

    /// Validates a value and returns its violations and the entries it references. A schema that
    /// fails to compile rejects every value.
    pub(crate) async fn check(
        &self,
        context: &Context,
        schema: &Schema,
        value: Json,
    ) -> Result<(Vec<Violation>, Vec<Name>)> {
        let schemas = &self.inner.guards.schemas;
        if let Some(contract) = schemas.inline_contract(schema, &value) {
            return Ok(judge_and_zeroize(value, |value| schemas.judge(schema, &contract, value)));
        }
        let guards = Arc::clone(&self.inner.guards);
        let schema = schema.clone();
        let judge = move |value: &Json| match guards.schemas.contract(&schema) {
            Ok(contract) => guards.schemas.judge(&schema, &contract, value),
            Err(reason) => (vec![Violation::new("", unusable(&schema, &reason))], Vec::new()),
        };
        self.on_schema_thread(context, move || judge_and_zeroize(value, judge)).await
    }

    /// Runs work that can't be interrupted. It keeps its slot even if the client disconnects.
    async fn on_schema_thread<T: Send + 'static>(
        &self,
        context: &Context,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let timed_out = |_| ServiceError::overloaded("schema validation timed out");
        let deadline = context.deadline.into();
        let slot = Arc::clone(&self.inner.checks).acquire_owned();
        let slot = tokio::time::timeout_at(deadline, slot).await.map_err(timed_out)?;
        let working = tokio::task::spawn_blocking(move || {
            let result = work();
            drop(slot);
            result
        });
        let result = tokio::time::timeout_at(deadline, working).await.map_err(timed_out)?;
        result.map_err(|error| ServiceError::internal(format!("schema validation failed: {error}")))
    }

    pub async fn put_schema(
        &self,
        context: &Context,
        request: PutSchemaRequest,
    ) -> Result<PutSchemaAnswer> {
        let work = async {
            let too_large = || ServiceError::too_large("schema", limits::SCHEMA_BYTES_MAX);
            let schema = JsonValue::parse(&request.schema).map_err(|error| match error {
                llm_config_domain::ValueError::TooLarge { .. } => too_large(),
                llm_config_domain::ValueError::Invalid(invalid) => {
                    ServiceError::invalid("schema", invalid.reason)
                }
            })?;
            if schema.as_bytes().len() > limits::SCHEMA_BYTES_MAX {
                return Err(too_large());
            }
            let put = PutSchema {
                namespace: Namespace::parse_schema_scope(&request.namespace)?,
                key: Key::parse(&request.key)?,
                schema,
                expected_version: request.expected_version,
                comment: request.comment,
            };
            let (namespace, key) = (put.namespace.clone(), put.key.clone());
            let operation = Operation::PutSchema(put.clone());
            self.authorize(context, &operation.needs()).await?;
            let is_shared = schemas::is_shared(&key);
            let text = put.schema.bytes();
            let compiled = self.on_schema_thread(context, move || Contract::read(&text).map(drop));
            compiled.await?.map_err(|reason| ServiceError::invalid("schema", reason))?;
            let what = format!("schema for {key} not found in {namespace}");
            let commit = self.execute(context, operation, request.idempotency_key, what).await?;
            self.changed(AuditKind::SchemaPut, &commit);
            let Outcome::SchemaPut { version, created } = commit.outcome else {
                return Err(unexpected(&commit.outcome));
            };
            // A follower may not have applied the write yet. It is already committed, so ignore
            // errors from the wait.
            drop(self.catch_up(context.deadline).await);
            let (view, revision) = self.view()?;
            let current = schemas::get(&view, &namespace, &key)?;
            // If the schema has been replaced since, this version's metadata is only available in
            // the audit log.
            let schema =
                current.filter(|current| current.version == version).unwrap_or_else(|| Schema {
                    namespace,
                    key,
                    schema: put.schema,
                    shared: is_shared,
                    version,
                    created_at_ms: 0,
                    created_by: String::new(),
                    updated_at_ms: 0,
                    updated_by: context.caller.name.to_string(),
                    comment: put.comment,
                });
            Ok(PutSchemaAnswer { schema, created, revision, replayed: commit.replayed })
        };
        self.counted(context, "schema_put", work).await
    }

    pub async fn schema(
        &self,
        context: &Context,
        request: GetSchemaRequest,
    ) -> Result<SchemaAnswer> {
        let work = async {
            let (namespace, key) =
                (Namespace::parse_schema_scope(&request.namespace)?, Key::parse(&request.key)?);
            self.authorize_schema_read(context, &request.read, &namespace).await?;
            self.on_view(context, move |view, revision| {
                let record = schemas::get(view, &namespace, &key)?;
                let schema = record.ok_or_else(|| ServiceError::NotFound {
                    what: format!("schema for {key} not found in {namespace}"),
                    revision: Some(revision),
                })?;
                Ok(SchemaAnswer { schema, revision })
            })
            .await
        };
        self.counted(context, "schema_get", work).await
    }

    /// Checks that the caller can read schemas. Schemas are shared by all environments, so `read`
    /// in any one of them is enough.
    async fn authorize_schema_read(
        &self,
        context: &Context,
        read: &ReadOptions,
        namespace: &Namespace,
    ) -> Result<()> {
        self.fresh(context, read, &[]).await?;
        let namespace = &namespace.without_wildcard();
        if self.rights(context)?.allow_in_some(Action::Read, namespace) {
            return Ok(());
        }
        let (need, address) =
            (format!("read in {namespace}"), namespace.any_key(Environment::Base));
        Err(self.deny_at(&context.caller, Some(Action::Read), need, Some(address)).await)
    }

    pub async fn schemas(
        &self,
        context: &Context,
        request: ListSchemasRequest,
    ) -> Result<Listed<Schema>> {
        let work = async {
            let namespace = Namespace::parse_schema_scope(&request.namespace)?;
            check_prefix("prefix", &request.prefix, limits::KEY_BYTES_MAX)?;
            let limit = page_limit(request.page.limit)?;
            let prefix = request.prefix;
            let listing = Listing::of(&["schemas", namespace.as_str(), &prefix]);
            let cursor = request.page.cursor.as_deref();
            let after = listing.position(cursor, |text| Key::parse(text).ok())?;
            self.authorize_schema_read(context, &request.page.read, &namespace).await?;
            self.on_view(context, move |view, revision| {
                let size = |schema: &Schema| schema.schema.as_bytes().len();
                let key = |schema: &Schema| schema.key.clone();
                let page = collect(limit, after, size, key, |after, limit| {
                    Ok(schemas::list(view, &namespace, &prefix, after.as_ref(), limit)?)
                })?;
                Ok(listing.listed(page, revision, key))
            })
            .await
        };
        self.counted(context, "schemas", work).await
    }

    pub async fn delete_schema(
        &self,
        context: &Context,
        request: DeleteSchemaRequest,
    ) -> Result<DeleteSchemaAnswer> {
        let work = async {
            let delete = DeleteSchema {
                namespace: Namespace::parse_schema_scope(&request.namespace)?,
                key: Key::parse(&request.key)?,
                expected_version: request.expected_version,
                comment: request.comment,
            };
            let what = format!("schema for {} not found in {}", delete.key, delete.namespace);
            let operation = Operation::DeleteSchema(delete);
            let commit = self.execute(context, operation, request.idempotency_key, what).await?;
            self.changed(AuditKind::SchemaDelete, &commit);
            match commit.outcome {
                Outcome::SchemaDeleted { version } => {
                    Ok(DeleteSchemaAnswer { version, replayed: commit.replayed })
                }
                other => Err(unexpected(&other)),
            }
        };
        self.counted(context, "schema_delete", work).await
    }
}

/// Validates a value and then zeroizes it, since it may be a secret.
fn judge_and_zeroize<T>(mut value: Json, judge: impl FnOnce(&Json) -> T) -> T {
    let result = judge(&value);
    if let Json::String(text) = &mut value {
        text.zeroize();
    }
    result
}
