//! Definitions of query parameters and shared path and header parameters, used for both parsing and
//! the OpenAPI document.
//!
//! Unknown, duplicate and malformed parameters are rejected. Silently ignoring a misspelled
//! `expected_version` could cause a lost update.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Consistency, Inherited, PageOptions, ReadOptions};
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, SchemaFormat, SchemaType, Type};
use utoipa::openapi::{RefOr, Required, Schema};

use super::path::{decode, parse_u64};

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Text,
    Number,
    Flag,
    OneOf(&'static [&'static str]),
    /// A path parameter. Like `Header`, this is only used for the OpenAPI document.
    Segment,
    Header,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Param {
    pub(super) name: &'static str,
    kind: Kind,
    description: &'static str,
}

const fn param(name: &'static str, kind: Kind, description: &'static str) -> Param {
    Param { name, kind, description }
}

pub(super) const ENV: Param = param(
    "env",
    Kind::Text,
    "The environment: `base` (the default), `development` (`dev`), `staging` (`stage`), `production` \
     (`prod`), `edge` or a custom environment.",
);
pub(super) const WATCHED_ENV: Param = param("env", Kind::Text, "Only watch this environment.");
pub(super) const CONSISTENCY: Param = param(
    "consistency",
    Kind::OneOf(&["cached", "linearizable"]),
    "The read consistency. `cached` (the default) reads this node's local state. `linearizable` \
     reflects every acknowledged write and requires a leader.",
);
pub(super) const BACKUP_CONSISTENCY: Param = param(
    "consistency",
    Kind::OneOf(&["linearizable", "cached"]),
    "The read consistency. `linearizable` (the default) includes every acknowledged write. \
     `cached` backs up this node's local state and works without a leader.",
);
pub(super) const MIN_REVISION: Param = param(
    "min_revision",
    Kind::Number,
    "Wait until this node has applied the specified revision. Returns 503 `STALE` on timeout.",
);
pub(super) const MAX_STALENESS: Param = param(
    "max_staleness_ms",
    Kind::Number,
    "Return 503 `STALE` if this node might be missing a write committed more than this many \
     milliseconds ago.",
);
pub(super) const RESOLVE: Param =
    param("resolve", Kind::Flag, "Search the fallback environments if the entry is not found.");
pub(super) const VERSION: Param =
    param("version", Kind::Number, "The version to return. Defaults to the current version.");
pub(super) const REVEAL: Param = param(
    "reveal",
    Kind::Flag,
    "Return secrets in plaintext. Requires the `reveal` permission. The access is recorded in the \
     audit log before any value is returned.",
);
pub(super) const CHANGE: Param = param(
    "change",
    Kind::Text,
    "The ID of a pending proposal. Returns the values as if the proposal had been applied.",
);
pub(super) const AUDIT_TYPE: Param =
    param("type", Kind::Text, "Filter by event type, such as `config.set`.");
pub(super) const ACTOR: Param = param("actor", Kind::Text, "Filter by caller name or token ID.");
pub(super) const AUDIT_NAMESPACE: Param =
    param("namespace", Kind::Text, "Filter by the namespace of the affected entries.");
pub(super) const AUDIT_KEY: Param =
    param("key", Kind::Text, "Filter by the key of the affected entries.");
pub(super) const OVERRIDING_KEY: Param =
    param("key", Kind::Text, "The key to report `overrides` and approvers for.");
pub(super) const SINCE: Param =
    param("from", Kind::Text, "The start of the time range (inclusive), in RFC 3339 format.");
pub(super) const SINCE_POINT: Param =
    param("since", Kind::Text, "Only list the revisions after this revision or RFC 3339 time.");
pub(super) const UNTIL: Param =
    param("to", Kind::Text, "The end of the time range (exclusive), in RFC 3339 format.");
pub(super) const ORDER: Param =
    param("order", Kind::OneOf(&["newest", "oldest"]), "The sort order. Defaults to newest first.");
pub(super) const USER_NAME: Param = param("name", Kind::Text, "Filter by user name or subject.");
pub(super) const PREFIX: Param = param("prefix", Kind::Text, "Filter by name prefix.");
pub(super) const QUERY: Param = param(
    "query",
    Kind::Text,
    "The text to find in keys, non-secret values, descriptions and tags, ignoring case.",
);
pub(super) const SEARCHED_PREFIX: Param =
    param("namespace_prefix", Kind::Text, "Only search namespaces with this prefix.");
pub(super) const DELETED: Param =
    param("deleted", Kind::Flag, "Search the keys of deleted entries instead.");
pub(super) const LIMIT: Param = param(
    "limit",
    Kind::Number,
    "The maximum number of items to return, from 1 to 1000. Defaults to 100. Fewer items may be \
     returned if they are large.",
);
pub(super) const CURSOR: Param =
    param("cursor", Kind::Text, "The `next_cursor` value from the previous page.");
pub(super) const EXPECTED_VERSION: Param = param(
    "expected_version",
    Kind::Number,
    "Fail with 409 unless the entry is at this version. Equivalent to `If-Match`.",
);
pub(super) const COMMENT: Param = param("comment", Kind::Text, "The reason for this change.");
pub(super) const FROM: Param = param("from", Kind::Number, "The version to compare from.");
pub(super) const TO: Param =
    param("to", Kind::Number, "The version to compare to. Defaults to the current version.");
pub(super) const ENV_FROM: Param =
    param("env_from", Kind::Text, "The environment whose current value to compare from.");
pub(super) const ENV_TO: Param =
    param("env_to", Kind::Text, "The environment whose current value to compare to.");
pub(super) const NAMESPACE_PREFIX: Param = param(
    "namespace_prefix",
    Kind::Text,
    "Only watch namespaces with this prefix. Cannot be combined with `namespace`.",
);
pub(super) const NAMESPACE: Param =
    param("namespace", Kind::Text, "Only watch this namespace, list of layers or tenant pattern.");
pub(super) const CLIENT_NAMESPACE: Param = param(
    "namespace",
    Kind::Text,
    "Only return clients that read this namespace, directly or as a layer.",
);
pub(super) const CLIENT_ENV: Param = param(
    "env",
    Kind::Text,
    "Only return clients that read this environment, directly or as a fallback.",
);
pub(super) const CLIENT_STATE: Param =
    param("state", Kind::OneOf(&["current", "behind", "refused"]), "Filter by client state.");
pub(super) const NAMESPACE_FILTER: Param =
    param("namespace", Kind::Text, "Filter by namespace. Defaults to all namespaces.");
pub(super) const ENV_FILTER: Param =
    param("env", Kind::Text, "Filter by environment. Defaults to all environments.");
pub(super) const ENDED: Param = param(
    "ended",
    Kind::Flag,
    "List the last ended rollout of each entry, newest first, instead of the running and paused \
     rollouts.",
);
pub(super) const INCLUDE_INHERITED: Param = param(
    "include_inherited",
    Kind::Flag,
    "Also list the items that `env` inherits. Acting on them affects other environments too.",
);
pub(super) const ROLLOUT_ID: Param =
    param("id", Kind::Number, "The rollout ID. Defaults to the entry's most recent rollout.");
pub(super) const FROM_REVISION: Param = param(
    "from_revision",
    Kind::Number,
    "The revision to start from, inclusive. If omitted or 0, the watch starts with the next \
     change.",
);
pub(super) const AFTER_REVISION: Param = param(
    "after_revision",
    Kind::Number,
    "List only the changes after this revision. Ignored if `cursor` is set.",
);
pub(super) const DRY_RUN: Param = param(
    "dry_run",
    Kind::Flag,
    "Validate the transaction without applying it. `results` is empty in the response.",
);
pub(super) const FORCE: Param = param(
    "force",
    Kind::Flag,
    "Override the safety checks that fail with `QUORUM_AT_RISK` or `ACCESS_AT_RISK`.",
);
pub(super) const FLAG_CONFIG_ETAG: Param =
    param("flagConfigEtag", Kind::Text, "Ignored. The response always reflects the current state.");
pub(super) const FLAG_CONFIG_LAST_MODIFIED: Param = param(
    "flagConfigLastModified",
    Kind::Text,
    "Ignored. The response always reflects the current state.",
);
pub(super) const ALL_NODES: Param = param(
    "all_nodes",
    Kind::Flag,
    "Run the operation on every node. Failures are reported in the `others` field of the response.",
);

const PATH_NAMESPACE: Param = param("ns", Kind::Segment, "The namespace. Encode `/` as `%2F`.");
const PATH_KEY: Param = param("key", Kind::Segment, "The key, percent-encoded.");
const PATH_CHANGE: Param = param(
    "id",
    Kind::Segment,
    "The proposal ID. With the namespace `*`, the proposal is found by its ID alone.",
);
const IDEMPOTENCY_KEY: Param = param(
    "Idempotency-Key",
    Kind::Header,
    "A unique key that makes the request safe to retry. At most 64 bytes.",
);
const BYPASS: Param = param(
    "X-Config-Bypass",
    Kind::Header,
    "The reason for bypassing an approval policy, which is recorded in the audit log. Requires \
     the `bypass` permission.",
);
const SECRETS: Param = param(
    "X-Config-Secrets",
    Kind::Header,
    "With `reveal`, the secrets to reveal: `*` or a comma-separated list of percent-encoded keys. \
     The value of any other secret is null.",
);
const WITHHOLD: Param = param(
    "X-Config-Withhold",
    Kind::Header,
    "If `true`, a secret that the caller isn't allowed to reveal is null instead of failing the \
     request.",
);
const IF_MATCH: Param = param("If-Match", Kind::Header, "The expected version, in double quotes.");
const IF_MATCH_OR_EXISTS: Param = param(
    "If-Match",
    Kind::Header,
    "The expected version in double quotes, or `*` to require that the entry exists.",
);

pub(super) trait ParameterSet: Send + Sync {
    const PARAMS: &'static [Param];
}

/// Defines named parameter sets, used by both the query parser and the OpenAPI document.
macro_rules! parameters {
    ($($(#[$doc:meta])* $name:ident: [$($param:ident),* $(,)?])+) => {$(
        $(#[$doc])*
        pub(super) struct $name;

        impl $crate::http::params::ParameterSet for $name {
            const PARAMS: &'static [$crate::http::params::Param] = &[$($crate::http::params::$param),*];
        }

        impl utoipa::IntoParams for $name {
            fn into_params(
                _: impl Fn() -> Option<utoipa::openapi::path::ParameterIn>,
            ) -> Vec<utoipa::openapi::path::Parameter> {
                <Self as $crate::http::params::ParameterSet>::PARAMS.iter().map(|param| param.document()).collect()
            }
        }
    )+};
}
pub(super) use parameters;

// Parameter sets shared by multiple routes.
parameters! {
    NoParameters: []
    EnvOnly: [ENV]
    Forceable: [FORCE]
    EnvPage: [ENV, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    PrefixPage: [PREFIX, LIMIT, CURSOR, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    NamespacePath: [PATH_NAMESPACE]
    KeyPath: [PATH_NAMESPACE, PATH_KEY]
    ChangePath: [PATH_NAMESPACE, PATH_CHANGE]
    IdempotencyKey: [IDEMPOTENCY_KEY]
    Bypass: [BYPASS]
    SecretHeaders: [SECRETS, WITHHOLD]
    IfMatch: [IF_MATCH]
    IfMatchOrExists: [IF_MATCH_OR_EXISTS]
}

impl Param {
    pub(super) fn document(&self) -> Parameter {
        let object = match self.kind {
            Kind::Text | Kind::Segment => ObjectBuilder::new().schema_type(Type::String),
            Kind::Header => {
                ObjectBuilder::new().schema_type(SchemaType::from_iter([Type::String, Type::Null]))
            }
            Kind::Flag => ObjectBuilder::new().schema_type(Type::Boolean),
            Kind::OneOf(values) => ObjectBuilder::new()
                .schema_type(Type::String)
                .enum_values(Some(values.iter().copied())),
            Kind::Number => ObjectBuilder::new()
                .schema_type(Type::Integer)
                .format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)))
                .minimum(Some(0)),
        };
        let (location, required) = match self.kind {
            Kind::Segment => (ParameterIn::Path, Required::True),
            Kind::Header => (ParameterIn::Header, Required::False),
            _ => (ParameterIn::Query, Required::False),
        };
        ParameterBuilder::new()
            .name(self.name)
            .parameter_in(location)
            .required(required)
            .description(Some(self.description))
            .schema(Some(RefOr::T(Schema::Object(object.build()))))
            .build()
    }
}

pub(super) struct Query<A> {
    values: BTreeMap<String, String>,
    allowed: PhantomData<A>,
}

impl<A: ParameterSet> Query<A> {
    pub(super) fn parse(query: &str) -> Result<Self> {
        let mut values = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(&name.replace('+', " "), "query")?;
            if !A::PARAMS.iter().any(|allowed_param| allowed_param.name == name) {
                return Err(unknown::<A>(&name));
            }
            let value = decode(&value.replace('+', " "), &name)?;
            if values.insert(name.clone(), value).is_some() {
                return Err(ServiceError::invalid(name, "is specified more than once"));
            }
        }
        Ok(Query { values, allowed: PhantomData })
    }

    pub(super) fn get(&self, param: Param) -> Option<&str> {
        debug_assert!(
            A::PARAMS.iter().any(|allowed_param| allowed_param.name == param.name),
            "{} is not declared for this route",
            param.name
        );
        self.values.get(param.name).map(String::as_str)
    }

    pub(super) fn text(&self, param: Param) -> String {
        self.get(param).unwrap_or_default().to_owned()
    }

    pub(super) fn number(&self, param: Param) -> Result<Option<u64>> {
        let parse = |text: &str| {
            parse_u64(text).filter(|_| !text.is_empty()).ok_or_else(|| {
                ServiceError::invalid(
                    param.name,
                    format!("must be an integer between 0 and {}", u64::MAX),
                )
            })
        };
        self.get(param).map(parse).transpose()
    }

    pub(super) fn flag(&self, param: Param) -> Result<bool> {
        match self.get(param) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(ServiceError::invalid(param.name, "must be true or false")),
        }
    }

    pub(super) fn inherited(&self) -> Result<Inherited> {
        Ok(if self.flag(INCLUDE_INHERITED)? { Inherited::Included } else { Inherited::Excluded })
    }

    pub(super) fn page(&self) -> Result<PageOptions> {
        let cursor = self.get(CURSOR).map(str::to_owned);
        Ok(PageOptions { limit: self.number(LIMIT)?, cursor, read: self.read_options()? })
    }

    pub(super) fn read_options(&self) -> Result<ReadOptions> {
        Ok(ReadOptions {
            consistency: self
                .get(CONSISTENCY)
                .map(Consistency::parse)
                .transpose()?
                .unwrap_or_default(),
            min_revision: self.number(MIN_REVISION)?,
            max_staleness_ms: self.number(MAX_STALENESS)?,
        })
    }
}

/// Parses an RFC 3339 timestamp as milliseconds since the Unix epoch.
pub(super) fn parse_time(field: &'static str, text: &str) -> Result<u64> {
    let time = text.parse::<jiff::Timestamp>().map_err(|_| {
        ServiceError::invalid(field, "must be an RFC 3339 timestamp, such as 2026-01-31T12:00:00Z")
    })?;
    Ok(u64::try_from(time.as_millisecond()).unwrap_or_default())
}

fn unknown<A: ParameterSet>(name: &str) -> ServiceError {
    let short_name: String = name.chars().take(64).collect();
    let names: Vec<_> = A::PARAMS.iter().map(|param| param.name).collect();
    let reason = match names.as_slice() {
        [] => "is not a query parameter of this endpoint, which accepts no parameters".to_owned(),
        names => format!(
            "is not a query parameter of this endpoint; expected one of: {}",
            names.join(", ")
        ),
    };
    ServiceError::invalid(short_name, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    parameters! {
        Sample: [ENV, LIMIT, RESOLVE, CONSISTENCY, MIN_REVISION, MAX_STALENESS]
    }

    fn parse(query: &str) -> Query<Sample> {
        Query::parse(query).unwrap()
    }

    #[test]
    fn decodes_parameters() {
        let query = parse("env=pr%6fd&limit=7&&resolve=true");
        assert_eq!(query.text(ENV), "prod");
        assert_eq!(query.number(LIMIT).unwrap(), Some(7));
        assert!(query.flag(RESOLVE).unwrap());
        assert_eq!(parse("env=a+b%2Bc").text(ENV), "a b+c");
        assert_eq!(parse("").number(LIMIT).unwrap(), None);
    }

    #[test]
    fn rejects_unknown_and_duplicate_parameters() {
        for (query, field) in [
            ("limt=7", "limt: "),
            ("env=a&env=b", "env: "),
            ("en%76=a&env=b", "env: "),
            ("env=%ff", "env: "),
        ] {
            let error = Query::<Sample>::parse(query).err().unwrap();
            assert!(error.to_string().starts_with(field), "{query}: {error}");
        }
        let error = Query::<NoParameters>::parse("x").err().unwrap();
        assert!(error.to_string().contains("accepts no parameters"));
    }

    #[test]
    fn rejects_malformed_values() {
        assert!(parse("limit=").number(LIMIT).is_err());
        assert!(parse("limit=-1").number(LIMIT).is_err());
        assert!(parse("resolve=1").flag(RESOLVE).is_err());
        let error = parse("consistency=strong").read_options().unwrap_err();
        assert_eq!(error.to_string(), "consistency: must be cached or linearizable");
    }
}
