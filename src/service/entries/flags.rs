//! Evaluates entries as feature flags. During a rollout, a percentage of users receive the
//! candidate value.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use llm_config_domain::{
    Address, Entry, Environment, JsonValue, Key, Layers, Namespace, ResolvedValue,
};
use llm_config_values::rollout::{Rollout, is_rollout, is_selected, key_for};
use serde_json::Number;
use sha2::{Digest as _, Sha256};

use super::requests::{GetRequest, ResolveRequest};
use super::resolve::Resolution;
use super::summaries::Scope;
use crate::error::Result;
use crate::request::{Target, named};
use crate::util::single_flight::Lease;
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

    fn digest(&self) -> [u8; 32] {
        let header = format!("{}\0{}\0{}", self.key, self.variant, self.choice as u8);
        let value = self.value.as_deref().unwrap_or_default();
        Sha256::new().chain_update(header).chain_update(value).finalize().into()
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

pub struct FlagsAnswer {
    /// The flags, or `None` if the client already has them.
    pub flags: Option<Flags>,
    /// A hash that changes if and only if the evaluated flags change.
    pub digest: String,
    pub revision: u64,
}

/// The flags of one user. They are evaluated on demand, because users often share a response.
pub struct Flags {
    service: Service,
    scope: Scope,
    target: Option<String>,
    pub resolution: Lease<Resolution>,
}

impl Flags {
    /// Returns the flags, sorted by key. Secrets are omitted.
    pub fn evaluate(&self) -> Result<Vec<Flag>> {
        let evaluate = |entry| self.flag(entry, &mut selection(self.target.as_deref()));
        self.entries().map(evaluate).collect()
    }

    /// Returns each flag's stable value and rollout.
    fn entries(&self) -> impl Iterator<Item = (FlagValue<'_>, Option<FlagValue<'_>>)> {
        let values = &self.resolution.values;
        let rollout_of = move |key: &Key| {
            let key = rollout_key(key.as_str())?;
            let at = values.binary_search_by(|value| value.key.cmp(&key)).ok()?;
            values.get(at).map(FlagValue::from)
        };
        let entries = values.iter().map(FlagValue::from);
        let entries = entries.filter(|item| item.json.is_some() && !item.is_rollout());
        entries.map(move |item| (item, rollout_of(item.key)))
    }

    fn flag(
        &self,
        (stable, rollout): (FlagValue<'_>, Option<FlagValue<'_>>),
        select: &mut dyn FnMut(&Key, &Audience) -> Choice,
    ) -> Result<Flag> {
        let flag = choose(stable, rollout, &self.scope.layers, self.scope.environment, select);
        self.service.typed(&self.scope.layers, flag.with_layer(&self.scope.layers))
    }

    fn digests(&self, schemas_generation: u64) -> Result<FlagDigests> {
        let mut digests = FlagDigests { schemas_generation, ..FlagDigests::default() };
        for entry in self.entries() {
            let mut audience = None;
            let candidate = self.flag(entry, &mut |_, selected| {
                audience = Some(selected.clone());
                Choice::Candidate
            })?;
            let Some(audience) = audience else {
                xor(&mut digests.common, &candidate.digest());
                continue;
            };
            let digest = |choice| self.flag(entry, &mut |_, _| choice).map(|flag| flag.digest());
            let by_choice =
                [digest(Choice::Everybody)?, digest(Choice::Stable)?, candidate.digest()];
            digests.rollouts.push((candidate.key, audience, by_choice));
        }
        Ok(digests)
    }
}

/// Computes the digest of any user's flags without their values. The digests of single flags are
/// combined with XOR, so the flags without a rollout can be combined in advance.
#[derive(Debug, Default)]
pub(super) struct FlagDigests {
    /// Schemas determine how integers are written.
    schemas_generation: u64,
    common: [u8; 32],
    /// Each rollout's key, audience, and digest for each [`Choice`].
    rollouts: Vec<(Key, Audience, [[u8; 32]; 3])>,
}

impl FlagDigests {
    fn for_user(&self, target: Option<&str>) -> String {
        let mut digest = self.common;
        for (key, audience, by_choice) in &self.rollouts {
            xor(&mut digest, &by_choice[selection(target)(key, audience) as usize]);
        }
        hex::encode(digest)
    }
}

fn xor(digest: &mut [u8; 32], other: &[u8; 32]) {
    digest.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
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
            (Some(_), Some(key)) => {
                let (rollout, revision) =
                    self.resolved_entry(&layers, &Address { key, ..nearest })?;
                // Storage can be ahead of the cache, which the entry may come from.
                self.await_published(context, revision).await?;
                rollout
            }
            _ => None,
        };
        let request = GetRequest { target: entry, resolve: true, ..GetRequest::default() };
        let response = self.get(context, request).await?;
        let item = FlagValue::of(&response.entry);
        let candidate = rollout.as_deref().map(FlagValue::of);
        let flag = choose(item, candidate, &layers, env, &mut selection(target));
        let flag = self.typed(&layers, flag.with_layer(&layers))?;
        let entry = rollout.filter(|_| flag.choice == Choice::Candidate).unwrap_or(response.entry);
        Ok(FlagAnswer { flag, entry, revision: response.revision })
    }

    /// Evaluates all entries in a namespace at a single revision. Omits the flags if `client_has`
    /// returns true for their digest.
    pub async fn flags(
        &self,
        context: &Context,
        request: ResolveRequest,
        target: Option<String>,
        client_has: impl Fn(&str) -> bool,
    ) -> Result<FlagsAnswer> {
        let env_label = named(&request.environment);
        let work = async {
            let lookup = self.look_up(context, request, false).await?;
            let generation = self.inner.guards.schemas.generation();
            if let Some(summary) = &lookup.summary
                && let Some(digests) = &*summary.flags.read().await
                && digests.schemas_generation == generation
                && let digest = digests.for_user(target.as_deref())
                && client_has(&digest)
            {
                self.inner.shared.cache.count(true);
                let revision = lookup.revision(summary);
                self.await_published(context, revision).await?;
                return Ok(FlagsAnswer { flags: None, digest, revision });
            }
            let resolution = self.resolution(context, &lookup).boxed().await?;
            let summary = Arc::clone(&resolution.summary);
            let revision = lookup.revision(&summary);
            let flags = Flags { service: self.clone(), scope: lookup.scope, target, resolution };
            // Concurrent requests wait for this lock instead of hashing the same values.
            let mut cached = summary.flags.write().await;
            let (digests, flags) = match cached.take() {
                Some(digests) if digests.schemas_generation == generation => (digests, flags),
                _ => {
                    self.on_view(context, move |_, _| Ok((flags.digests(generation)?, flags)))
                        .await?
                }
            };
            let digest = cached.insert(digests).for_user(flags.target.as_deref());
            Ok(FlagsAnswer { flags: (!client_has(&digest)).then_some(flags), digest, revision })
        };
        self.counted_in(context, "resolve", env_label, work).await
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
        if !schema.is_some_and(|schema| self.inner.guards.schemas.takes_fractions(&schema)) {
            return Ok(flag);
        }
        Ok(Flag { value: Some([&number[..], b".0"].concat().into()), ..flag })
    }
}

fn is_integer(json: &Bytes) -> bool {
    json.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-'))
}

fn rollout_key(key: &str) -> Option<Key> {
    Key::parse(&key_for(key)).ok()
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
    rollout_users: &'a [String],
}

impl<'a> FlagValue<'a> {
    fn of(entry: &'a Entry) -> Self {
        let Address { namespace, key, environment } = &entry.address;
        let json = entry.value.as_ref().and_then(|value| value.json());
        let (version, rollout_id) = (entry.version, entry.rollout_id());
        FlagValue {
            namespace,
            key,
            json,
            environment: *environment,
            version,
            rollout_id,
            rollout_users: entry.rollout_users(),
        }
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
        let ResolvedValue {
            namespace,
            key,
            value,
            environment,
            version,
            rollout_id,
            rollout_users,
            rollout_guarded: _,
        } = resolved;
        FlagValue {
            namespace,
            key,
            json: value.json(),
            environment: *environment,
            version: *version,
            rollout_id: *rollout_id,
            rollout_users,
        }
    }
}

/// The users who get a rollout's candidate.
#[derive(Debug, Clone)]
struct Audience {
    percentage: Number,
    named: Vec<String>,
}

/// Returns a function that assigns the user `target` to one side of a rollout.
fn selection(target: Option<&str>) -> impl Fn(&Key, &Audience) -> Choice {
    move |key, Audience { percentage, named }| match target {
        None => Choice::Everybody,
        Some(target) if is_selected(percentage, named, key.as_str(), target) => Choice::Candidate,
        Some(_) => Choice::Stable,
    }
}

/// Returns the variant that flag evaluations and SDK traces report for a version of an entry.
#[must_use]
pub fn stable_variant(source: Environment, version: u64) -> String {
    format!("{source}@{version}")
}

/// Returns the variant of a rollout's candidate. A rollout without a stored lifecycle has no ID.
#[must_use]
pub fn candidate_variant(rollout_id: Option<u64>, version: u64) -> String {
    format!("rollout@{}", rollout_id.unwrap_or(version))
}

/// Evaluates one flag. `select` is called only if a rollout applies.
fn choose(
    stable: FlagValue<'_>,
    candidate: Option<FlagValue<'_>>,
    layers: &Layers,
    env: Environment,
    select: &mut dyn FnMut(&Key, &Audience) -> Choice,
) -> Flag {
    let default_flag = Flag {
        key: stable.key.clone(),
        value: stable.json.map(JsonValue::bytes),
        choice: Choice::Everybody,
        variant: stable_variant(stable.environment, stable.version),
        namespace: stable.namespace.clone(),
    };
    let (Some(_), Some(candidate)) = (stable.json, candidate) else {
        return default_flag;
    };
    // A rollout does not apply if a higher-priority layer or environment overrides the value.
    let distance = |item: FlagValue<'_>| {
        let steps = env.lookup_order().iter().position(|other| *other == item.environment);
        (layers.distance(item.namespace), steps)
    };
    let applies = distance(candidate) <= distance(stable);
    let Some(rollout) = candidate.rollout().filter(|_| applies) else { return default_flag };
    match select(
        stable.key,
        &Audience { percentage: rollout.share, named: candidate.rollout_users.to_vec() },
    ) {
        Choice::Candidate => Flag {
            value: Some(Bytes::copy_from_slice(rollout.value.get().as_bytes())),
            choice: Choice::Candidate,
            variant: candidate_variant(candidate.rollout_id, candidate.version),
            namespace: candidate.namespace.clone(),
            ..default_flag
        },
        choice => Flag { choice, ..default_flag },
    }
}
