//! The `schema` command, which manages JSON Schemas. Validation happens on the server.

use anyhow::{Context as _, bail};
use llm_config_api_types::Schema;
use llm_config_client::{Client, v1};
use llm_config_values::json::{self, RawValue};
use llm_config_values::schemas;

use crate::args::{Delete, Format, Kind, List, PutSchema, ReadTarget, Schemas};
use crate::formats::document;
use crate::formats::size::Layout;
use crate::output::view::{raw, views};
use crate::output::{self, cell, name, table};
use crate::session::pagination::{self, PAGE_LIMIT};
use crate::session::{Session, permissions};

/// Larger than the server's limit, so that the server reports oversized schemas.
const FILE_BYTES_MAX: u64 = 16 << 20;

pub(crate) async fn run(session: &Session, command: Schemas) -> anyhow::Result<()> {
    match command {
        Schemas::Put(args) => put(session, args).await,
        Schemas::Get(args) => get(session, args).await,
        Schemas::List(args) => list(session, args).await,
        Schemas::Delete(args) => delete(session, args).await,
    }
}

async fn put(session: &Session, args: PutSchema) -> anyhow::Result<()> {
    let schema = match (&args.file, args.kind) {
        (Some(file), _) => document::read(
            file,
            args.format.map(Into::into),
            Layout::Value,
            FILE_BYTES_MAX,
            |json| Ok(serde_json::from_str::<&RawValue>(json)?.get().to_owned()),
        )?,
        (None, Some(Kind::Model)) => schemas::MODEL.to_owned(),
        (None, Some(Kind::Router)) => schemas::ROUTER.to_owned(),
        (None, Some(Kind::Prompt)) => schemas::PROMPT.to_owned(),
        (None, Some(Kind::AnyPrompt)) => schemas::any_prompt(),
        (None, None) => bail!("specify a file or --kind"),
    };
    let request = v1::PutSchemaRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        schema: schema.into(),
        comment: args.write.comment.text,
        expected_version: args.write.expected_version,
        idempotency_key: args.write.idempotency_key,
    };
    let response = session.client.put_schema(request).await?;
    let schema = Schema::from(response.schema.context("the response is missing the schema")?);
    session.output.print(&schema, |schema| schemas_table(std::slice::from_ref(schema)))?;
    if schema.key == "*" {
        say!(
            "warning: this schema only covers the key named `*`; a pattern needs a prefix, such as `prompt/*`"
        );
    }
    output::say_if_terminal(
        "new values must match the schema; run `llm-config check` to validate existing values",
    );
    Ok(())
}

async fn get(session: &Session, args: ReadTarget) -> anyhow::Result<()> {
    let request = v1::GetSchemaRequest {
        namespace: args.target.namespace,
        key: args.target.key,
        read: args.read.options(),
    };
    let response = session.client.get_schema(request).await?;
    let schema = Schema::from(response.schema.context("the response is missing the schema")?);
    session.output.print_text(&schema, |schema| text(schema, json::pretty) + "\n")?;
    if session.output.format == Format::Table {
        let Schema { version, updated_at, updated_by, .. } = &schema;
        output::say_if_terminal(&format!(
            "version {version}, updated {updated_at} by {updated_by}"
        ));
    }
    Ok(())
}

async fn list(session: &Session, args: List) -> anyhow::Result<()> {
    let read = args.read.options();
    let schemas = pagination::all(async |cursor| {
        let request = v1::ListSchemasRequest {
            namespace: args.namespace.clone(),
            prefix: args.prefix.clone(),
            limit: PAGE_LIMIT,
            cursor,
            read,
        };
        let page = session.client.list_schemas(request).await?;
        Ok((page.items, page.next_cursor))
    })
    .await?;
    let schemas: Vec<Schema> = views(schemas);
    for pattern in patterns(&session.client, &args.namespace).await {
        say!("note: more schemas apply; see `llm-config schema list '{pattern}'`");
    }
    session.output.print(&schemas, |schemas| schemas_table(schemas))
}

/// Returns whether the caller can see no schema that covers a namespace.
pub(crate) async fn has_none(client: &Client, namespace: &str) -> bool {
    let request =
        v1::ListSchemasRequest { namespace: namespace.to_owned(), limit: 1, ..Default::default() };
    client.list_schemas(request).await.is_ok_and(|page| page.items.is_empty())
        && patterns(client, namespace).await.is_empty()
}

/// Returns the readable `PARENT/*` patterns whose schemas also cover a namespace.
pub(crate) async fn patterns(client: &Client, namespace: &str) -> Vec<String> {
    let mut patterns = Vec::new();
    for (at, _) in namespace.match_indices('/') {
        let pattern = format!("{}/*", &namespace[..at]);
        let request =
            v1::ListSchemasRequest { namespace: pattern.clone(), limit: 1, ..Default::default() };
        // Without the permission, the lookup would be audited as a denial.
        let can_read = permissions::can_read(client, &namespace[..at], "base").await;
        if pattern != namespace
            && can_read.is_ok_and(|can_read| can_read)
            && client.list_schemas(request).await.is_ok_and(|page| !page.items.is_empty())
        {
            patterns.push(pattern);
        }
    }
    patterns
}

async fn delete(session: &Session, args: Delete) -> anyhow::Result<()> {
    let (namespace, key) = (args.target.namespace, args.target.key);
    let request = v1::DeleteSchemaRequest {
        namespace: namespace.clone(),
        key: key.clone(),
        comment: args.write.comment.text,
        expected_version: args.write.expected_version,
        idempotency_key: args.write.idempotency_key,
    };
    session.client.delete_schema(request).await?;
    say!("deleted the schema for {namespace} {key}");
    Ok(())
}

fn text(schema: &Schema, format_json: fn(&RawValue) -> String) -> String {
    raw(schema.schema.as_str().as_bytes()).map_or_else(|_| String::new(), |json| format_json(&json))
}

fn schemas_table(schemas: &[Schema]) -> comfy_table::Table {
    table(["KEY", "VERSION", "UPDATED", "BY", "SCHEMA"], schemas, |schema| {
        [
            name(&schema.key),
            schema.version.to_string(),
            cell(&schema.updated_at),
            cell(&schema.updated_by),
            cell(&text(schema, json::compact)),
        ]
    })
}
