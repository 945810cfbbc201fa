//! The `client.METHOD` commands that send one request.

use bytes::Bytes;
use llm_config_client::{Client, Error, v1};
use serde_json::{Value, json};

use super::responses::{decoded, entry, page, resolved, rollout, schema};
use super::syntax::Arguments;

/// Builds a request from positional arguments, named arguments and explicit fields, in that order.
macro_rules! request {
    ($args:ident, $type:ident($($position:ident),*) [$($name:ident),*] $(, $field:ident: $value:expr)*) => {{
        let mut request = v1::$type::default();
        $(request.$position = $args.take::<Option<_>>().unwrap_or_default();)*
        $(request.$name = $args.option(option_name(stringify!($name))).unwrap_or_default();)*
        $(request.$field = $value;)*
        request
    }};
}

fn option_name(field: &str) -> &str {
    match field {
        "environment" => "env",
        "from" => "from_version",
        "to" => "to_version",
        _ => field,
    }
}

pub(super) async fn call(
    client: &Client,
    method: &str,
    args: &mut Arguments,
) -> Result<Value, Error> {
    Ok(match method {
        "get" => {
            let request = request!(args, GetRequest(namespace, key) [environment, resolve, version],
                read: read_options(args));
            entry(&client.get(request).await?)
        }
        "set" => {
            let request = request!(args, SetRequest(namespace, key)
                [environment, description, tags, comment, expected_version, idempotency_key, secret],
                value: encoded(args));
            entry(&client.set(request).await?.entry.unwrap())
        }
        "delete" => {
            let request = request!(args, DeleteRequest(namespace, key)
                [environment, comment, expected_version]);
            json!({"revision": client.delete(request).await?.revision})
        }
        "rollback" => {
            let request = request!(args, RollbackRequest(namespace, key, version)
                [environment, comment, expected_version]);
            entry(&client.rollback(request).await?)
        }
        "resolve" => {
            let request = request!(args, ResolveRequest(namespace) [environment],
                read: read_options(args));
            resolved(&client.resolve(request).await?)
        }
        "history" => {
            let request =
                request!(args, HistoryRequest(namespace, key) [environment, limit, cursor]);
            let response = client.history(request).await?;
            page(&response.items, &response.next_cursor, entry)
        }
        "diff" => {
            let request = request!(args, DiffRequest(namespace, key) [environment, from, to]);
            json!({"patch": decoded(&client.diff(request).await?.patch)})
        }
        "list" => {
            let response = client.list(request!(args, ListRequest(namespace)[limit])).await?;
            page(&response.items, &response.next_cursor, entry)
        }
        "namespaces" => {
            let request = request!(args, ListNamespacesRequest()[prefix]);
            let response = client.list_namespaces(request).await?;
            page(
                &response.items,
                &response.next_cursor,
                |item| json!({"namespace": item.namespace, "entries": item.entries}),
            )
        }
        "changes" => {
            let request = request!(args, ListChangesRequest(namespace)[environment]);
            let response = if args.flag("include_inherited") {
                client.list_changes_with_inherited(request).await?
            } else {
                client.list_changes(request).await?
            };
            page(&response.items, &response.next_cursor, |item| json!({"comment": item.comment}))
        }
        _ if method.contains("schema") => Box::pin(schema_call(client, method, args)).await?,
        _ => Box::pin(rollout_call(client, method, args)).await?,
    })
}

async fn schema_call(client: &Client, method: &str, args: &mut Arguments) -> Result<Value, Error> {
    Ok(match method {
        "put_schema" => {
            let request = request!(args, PutSchemaRequest(namespace, key) [comment],
                schema: encoded(args));
            schema(&client.put_schema(request).await?.schema.unwrap())
        }
        "get_schema" => {
            let request = request!(args, GetSchemaRequest(namespace, key) []);
            schema(&client.get_schema(request).await?.schema.unwrap())
        }
        "list_schemas" => {
            let request = request!(args, ListSchemasRequest(namespace) [prefix, limit, cursor]);
            let response = client.list_schemas(request).await?;
            page(&response.items, &response.next_cursor, schema)
        }
        "delete_schema" => {
            let request = request!(args, DeleteSchemaRequest(namespace, key)[expected_version]);
            client.delete_schema(request).await?.version.into()
        }
        _ => panic!("unknown command: client.{method}"),
    })
}

async fn rollout_call(client: &Client, method: &str, args: &mut Arguments) -> Result<Value, Error> {
    let update = |args: &mut Arguments| {
        request!(args, UpdateRolloutRequest(namespace, key)
            [environment, id, expected_version, percent, force, comment, ignored_tokens])
    };
    let response = match method {
        "get_rollout" => {
            let request = request!(args, GetRolloutRequest(namespace, key) [environment, id]);
            return Ok(rollout(&client.get_rollout(request).await?));
        }
        "list_rollouts" => {
            let request = request!(args, ListRolloutsRequest(namespace)
                [environment, ended, limit, cursor]);
            let response = if args.option("include_inherited").unwrap_or(false) {
                client.list_rollouts_with_inherited(request).await?
            } else {
                client.list_rollouts(request).await?
            };
            return Ok(page(&response.items, &response.next_cursor, rollout));
        }
        "start_rollout" => {
            let alerts: Vec<_> = args.option("abort_on").unwrap_or_default();
            let request = request!(args, StartRolloutRequest(namespace, key)
                [environment, steps, every_seconds, bake_seconds, comment, idempotency_key, propose,
                    users, guarded],
                value: encoded(args),
                abort_on: alerts.into_iter().map(|labels| v1::AlertLabels { labels }).collect());
            client.start_rollout(request).await?
        }
        "advance_rollout" => client.advance_rollout(update(args)).await?,
        "pause_rollout" => client.pause_rollout(update(args)).await?,
        "resume_rollout" => client.resume_rollout(update(args)).await?,
        "promote_rollout" => client.promote_rollout(update(args)).await?,
        "abort_rollout" => client.abort_rollout(update(args)).await?,
        _ => panic!("unknown command: client.{method}"),
    };
    Ok(json!({"rollout": response.rollout.as_ref().map(rollout), "revision": response.revision}))
}

pub(super) fn watch_request(args: &mut Arguments) -> v1::WatchRequest {
    request!(args, WatchRequest(namespace) [namespace_prefix, prefix, environment, from_revision])
}

fn encoded(args: &mut Arguments) -> Bytes {
    args.take::<Value>().to_string().into()
}

fn read_options(args: &mut Arguments) -> Option<v1::ReadOptions> {
    let mut options = request!(args, ReadOptions() [min_revision, max_staleness_ms]);
    if let Some(name) = args.option::<String>("consistency") {
        let name = format!("CONSISTENCY_{}", name.to_uppercase());
        options.set_consistency(v1::Consistency::from_str_name(&name).unwrap());
    }
    (options != v1::ReadOptions::default()).then_some(options)
}
