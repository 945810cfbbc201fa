//! Evaluates entries as feature flags. During a rollout, a percentage of users receive the
//! candidate value.

use std::sync::Arc;

use bytes::Bytes;
use llm_config_domain::{
    Address, Entry, Environment, JsonValue, Key, Layers, Namespace, ResolvedValue,
};
use llm_config_values::rollout::{PREFIX, Rollout, in_share, is_rollout};

use super::requests::{GetRequest, ResolveRequest};
use crate::error::Result;
use crate::request::{Target, environment};
use crate::{Context, Service};

#[derive(Debug)]
pub struct Flag {
    pub key: Key,
    /// The value as JSON, or `None` for a secret.
    pub value: Option<Bytes>,
    pub choice: Choice,
    /// The value's source and version, as `ENVIRONMENT@VERSION` or `rollout@ID`.
    pub variant: String,
    namespace: Namespace,
}

impl Flag {
    /// Prefixes the variant with its layer if there are several, since each layer has its own
    /// version numbers.
    fn with_layer(self, layers: &Layers) -> Self {
        if layers.len() == 1 {
            return self;
        }
        Flag { variant: format!("{}:{}", self.namespace, self.variant), ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// No rollout applies, so every user receives the same value.
    Everybody,
    /// A rollout is in progress, but this user still receives the stable value.
    Stable,
    Candidate,
}

#[derive(Debug)]
pub struct FlagAnswer {
    pub flag: Flag,
    /// The entry that provided the value.
    pub entry: Arc<Entry>,
    pub revision: u64,
}

#[derive(Debug)]
pub struct FlagsAnswer {
    /// The flags, sorted by key. Secrets are omitted.
    pub flags: Vec<Flag>,
    pub revision: u64,
}

impl Service {
    /// Evaluates an entry for the user identified by `target`. Rollouts are ignored if `target` is
    /// `None`.
    pub async fn flag(
        &self,
        context: &Context,
        entry: Target,
        target: Option<&str>,
    ) -> Result<FlagAnswer> {
        let (layers, nearest) = entry.parse_layers()?;
        let env = nearest.environment;
        // Read the rollout before the entry. In the opposite order, a concurrent promotion could
        // briefly revert the user to the old value.
        let rollout = match (target, rollout_key(&entry.key)) {
            (Some(_), Some(key)) => self.resolved_entry(&layers, &Address { key, ..nearest })?.0,
            _ => None,
        };
        let request = GetRequest { target: entry, resolve: true, ..GetRequest::default() };
        let response = self.get(context, request).await?;
        let item = FlagValue::of(&response.entry);
        let flag = choose(item, rollout.as_deref().map(FlagValue::of), env, target);
        let flag = self.typed(&layers, flag.with_layer(&layers))?;
        let entry = rollout.filter(|_| flag.choice == Choice::Candidate).unwrap_or(response.entry);
        Ok(FlagAnswer { flag, entry, revision: response.revision })
    }

    /// Evaluates all entries in a namespace at a single revision.
    pub async fn flags(
        &self,
        context: &Context,
        namespace: String,
        environment_name: String,
        target: Option<&str>,
    ) -> Result<FlagsAnswer> {
        let env = environment(&environment_name)?;
        let request = ResolveRequest {
            namespace,
            environment: environment_name,
            ..ResolveRequest::default()
        };
        let response = self.resolve(context, request).await?;
        let rollout_of = |key: &Key| {
            let key = target.and_then(|_| rollout_key(key.as_str()))?;
            let at = response.values.binary_search_by(|value| value.key.cmp(&key)).ok()?;
            response.values.get(at).map(FlagValue::from)
        };
        let entries = response.values.iter().map(FlagValue::from).filter(|item| !item.is_rollout());
        let flags = entries.map(|item| {
            choose(item, rollout_of(item.key), env, target).with_layer(&response.layers)
        });
        let mut flags: Vec<Flag> = flags.filter(|flag| flag.value.is_some()).collect();
        if flags.iter().any(|flag| flag.value.as_ref().is_some_and(is_integer)) {
            let (service, layers) = (self.clone(), response.layers);
            let typed = self.on_view(context, move |_, _| {
                flags.into_iter().map(|flag| service.typed(&layers, flag)).collect()
            });
            flags = typed.await?;
        }
        Ok(FlagsAnswer { flags, revision: response.revision })
    }

    /// Appends `.0` to an integer if the schema allows fractions, because OpenFeature providers
    /// don't accept `1` as a float.
    fn typed(&self, layers: &Layers, flag: Flag) -> Result<Flag> {
        let Some(number) = flag.value.as_ref().filter(|text| is_integer(text)) else {
            return Ok(flag);
        };
        let schema_in = |namespace: &Namespace| {
            let (namespace, key) = (namespace.clone(), flag.key.clone());
            self.schema_of(&Address { namespace, key, environment: Environment::Base }).transpose()
        };
        let schema = layers.iter().find_map(schema_in).transpose()?;
        let contract = schema.map(|schema| self.inner.guards.schemas.contract(&schema));
        if !contract
            .is_some_and(|contract| contract.is_ok_and(|contract| contract.takes_fractions()))
        {
            return Ok(flag);
        }
        Ok(Flag { value: Some([&number[..], b".0"].concat().into()), ..flag })
    }
}

fn is_integer(json: &Bytes) -> bool {
    json.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-'))
}

fn rollout_key(key: &str) -> Option<Key> {
    Key::parse(&format!("{PREFIX}{key}")).ok()
}

/// A resolved value, along with its location and version.
#[derive(Clone, Copy)]
struct FlagValue<'a> {
    namespace: &'a Namespace,
    key: &'a Key,
    json: Option<&'a JsonValue>,
    environment: Environment,
    version: u64,
    rollout_id: Option<u64>,
}

impl<'a> FlagValue<'a> {
    fn of(entry: &'a Entry) -> Self {
        let Address { namespace, key, environment } = &entry.address;
        let json = entry.value.as_ref().and_then(|value| value.json());
        let (version, rollout_id) = (entry.version, entry.rollout_id());
        FlagValue { namespace, key, json, environment: *environment, version, rollout_id }
    }

    fn rollout(&self) -> Option<Rollout<'a>> {
        Rollout::read(self.json?.as_bytes())
    }

    fn is_rollout(&self) -> bool {
        self.json.is_some_and(|json| is_rollout(self.key.as_str(), json.as_bytes()))
    }
}

impl<'a> From<&'a ResolvedValue> for FlagValue<'a> {
    fn from(resolved: &'a ResolvedValue) -> Self {
        let ResolvedValue { namespace, key, value, environment, version, rollout_id } = resolved;
        FlagValue {
            namespace,
            key,
            json: value.json(),
            environment: *environment,
            version: *version,
            rollout_id: *rollout_id,
        }
    }
}

fn choose(
    stable: FlagValue<'_>,
    candidate: Option<FlagValue<'_>>,
    env: Environment,
    target: Option<&str>,
) -> Flag {
    let default_flag = Flag {
        key: stable.key.clone(),
        value: stable.json.map(JsonValue::bytes),
        choice: Choice::Everybody,
        variant: format!("{}@{}", stable.environment.as_str(), stable.version),
        namespace: stable.namespace.clone(),
    };
    let (Some(target), Some(_), Some(candidate)) = (target, stable.json, candidate) else {
        return default_flag;
    };
    // A rollout does not apply if a higher-priority environment overrides the value.
    let distance = |from| env.lookup_order().iter().position(|other| *other == from);
    let applies = distance(candidate.environment) <= distance(stable.environment);
    match candidate.rollout().filter(|_| applies) {
        None => default_flag,
        Some(rollout) if in_share(&rollout.share, stable.key.as_str(), target) => Flag {
            value: Some(Bytes::copy_from_slice(rollout.value.get().as_bytes())),
            choice: Choice::Candidate,
            variant: format!("rollout@{}", candidate.rollout_id.unwrap_or(candidate.version)),
            namespace: candidate.namespace.clone(),
            ..default_flag
        },
        Some(_) => Flag { choice: Choice::Stable, ..default_flag },
    }
}
