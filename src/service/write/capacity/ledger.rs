//! Tracks how much each environment of one namespace serves, including inherited entries.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use llm_config_domain::{Environment, limits};

/// A near limit is closer than this many times the growth that a node has in flight. The nodes of a
/// cluster therefore can't cross a limit together, except with one write each.
const NEAR_FACTOR: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    Entries,
    Bytes,
}

impl Limit {
    pub(super) fn value(self) -> u64 {
        match self {
            Self::Entries => limits::SERVED_ENTRIES_MAX as u64,
            Self::Bytes => limits::SERVED_BYTES_MAX as u64,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

impl Size {
    fn of(self, limit: Limit) -> u64 {
        match limit {
            Limit::Entries => self.entries,
            Limit::Bytes => self.bytes,
        }
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { entries: self.entries.max(other.entries), bytes: self.bytes.max(other.bytes) }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { entries: self.entries + other.entries, bytes: self.bytes + other.bytes }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self {
            entries: self.entries.saturating_sub(other.entries),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    fn of_entry(bytes: Option<u32>) -> Self {
        bytes.map_or_else(Self::default, |bytes| Self { entries: 1, bytes: bytes.into() })
    }
}

/// The effect of a write on the size of one entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) environment: Environment,
    pub(super) key_hash: u64,
    /// `None` if the write deletes the entry.
    pub(super) bytes: Option<u32>,
}

/// What a list of writes would do to a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Forecast {
    /// The most that any environment grows.
    pub(super) growth: Size,
    /// Whether a growing environment is so close to a limit that concurrent writes could cross it.
    pub(super) is_near_limit: bool,
    pub(super) exceeded: Option<Limit>,
}

impl Forecast {
    /// Combines the forecasts for two alternatives.
    pub(super) fn worst(self, other: Self) -> Self {
        Self {
            growth: self.growth.max(other.growth),
            is_near_limit: self.is_near_limit || other.is_near_limit,
            exceeded: self.exceeded.or(other.exceeded),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The environments that have been written. The others serve the same as their parent.
    environments: BTreeMap<Environment, Account>,
}

#[derive(Debug, Default)]
struct Account {
    /// The size of each of the environment's own entries, by key hash.
    own: HashMap<u64, u32>,
    served: Size,
}

impl Ledger {
    /// Records writes in order. Recording a write again has no effect.
    pub(super) fn record(&mut self, mut writes: Vec<Write>) {
        for (environment, served) in self.served_after(&mut writes) {
            self.environments.entry(environment).or_default().served = served;
        }
        for Write { environment, key_hash, bytes } in writes {
            let own = &mut self.environments.entry(environment).or_default().own;
            match bytes {
                Some(bytes) => own.insert(key_hash, bytes),
                None => own.remove(&key_hash),
            };
        }
    }

    /// Judges writes, given the growth of the writes that this node already has in flight.
    pub(super) fn forecast(&self, writes: &mut [Write], in_flight: Size) -> Forecast {
        let only_deletes = writes.iter().all(|write| write.bytes.is_none());
        let mut forecast = Forecast::default();
        for (environment, after) in self.served_after(writes) {
            let before = self.served(environment);
            let growth = after.minus(before);
            forecast.growth = forecast.growth.max(growth);
            for limit in [Limit::Entries, Limit::Bytes] {
                // Deleting an override can uncover a larger value. That must not stop a user from
                // emptying a namespace that is already too large.
                let is_cleanup = only_deletes && before.of(limit) > limit.value();
                if growth.of(limit) == 0 || is_cleanup {
                    continue;
                }
                let room = limit.value().saturating_sub(before.of(limit));
                if growth.of(limit) > room {
                    forecast.exceeded = Some(limit);
                }
                if growth.plus(in_flight).of(limit) * NEAR_FACTOR > room {
                    forecast.is_near_limit = true;
                }
            }
        }
        forecast
    }

    /// Estimates the ledger's memory usage.
    pub(super) fn memory_bytes(&self) -> usize {
        let slots: usize = self.environments.values().map(|account| account.own.capacity()).sum();
        slots * size_of::<(u64, u32)>()
    }

    fn served(&self, environment: Environment) -> Size {
        let mut sources = environment.lookup_order().into_iter();
        let account = sources.find_map(|source| self.environments.get(&source));
        account.map(|account| account.served).unwrap_or_default()
    }

    /// Returns what each affected environment would serve after the writes, which it sorts by key.
    fn served_after(&self, writes: &mut [Write]) -> Vec<(Environment, Size)> {
        // The sort is stable, so the last write of an entry still wins.
        writes.sort_by_key(|write| write.key_hash);
        let written: BTreeSet<Environment> = writes.iter().map(|write| write.environment).collect();
        let others = self.environments.keys().filter(|environment| !written.contains(environment));
        let heirs = others.filter(|heir| written.iter().any(|source| heir.reads(*source)));

        let mut sizes = Vec::new();
        for &environment in written.iter().chain(heirs) {
            let mut served = self.served(environment);
            for of_key in writes.chunk_by(|one, other| one.key_hash == other.key_hash) {
                let key_hash = of_key[0].key_hash;
                let before = self.served_entry(environment, key_hash, &[]);
                let after = self.served_entry(environment, key_hash, of_key);
                served = served.plus(after).minus(before);
            }
            sizes.push((environment, served));
        }
        sizes
    }

    /// Returns the size of the entry that `environment` serves for a key, after the writes of that key.
    fn served_entry(&self, environment: Environment, key_hash: u64, writes: &[Write]) -> Size {
        let own_bytes = |source| match writes.iter().rfind(|write| write.environment == source) {
            Some(write) => write.bytes,
            None => self.environments.get(&source)?.own.get(&key_hash).copied(),
        };
        Size::of_entry(environment.lookup_order().into_iter().find_map(own_bytes))
    }
}

#[cfg(test)]
mod tests {
    use Environment::{Base, Edge, Production, Staging};
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const MIB: u32 = 1 << 20;

    fn set(environment: Environment, key_hash: u64, bytes: u32) -> Write {
        Write { environment, key_hash, bytes: Some(bytes) }
    }

    fn delete(environment: Environment, key_hash: u64) -> Write {
        Write { environment, key_hash, bytes: None }
    }

    fn filled(environment: Environment, keys: u64, bytes: u32) -> Ledger {
        let mut ledger = Ledger::default();
        ledger.record((0..keys).map(|key| set(environment, key, bytes)).collect());
        ledger
    }

    fn exceeded(ledger: &Ledger, writes: &[Write]) -> Option<Limit> {
        ledger.forecast(&mut writes.to_vec(), Size::default()).exceeded
    }

    #[test]
    fn matches_a_recount_after_random_writes() {
        let mut random = StdRng::seed_from_u64(1);
        let environments = [Base, Staging, Production, Edge];
        for _ in 0..100 {
            let mut ledger = Ledger::default();
            let mut stored = HashMap::new();
            for _ in 0..20 {
                let writes = Vec::from_iter((0..random.random_range(1..5)).map(|_| Write {
                    environment: environments[random.random_range(0..4)],
                    key_hash: random.random_range(0..4),
                    bytes: random.random_bool(0.7).then(|| random.random_range(1..100)),
                }));
                stored.extend(writes.iter().map(|w| ((w.environment, w.key_hash), w.bytes)));
                ledger.record(writes);
                for environment in Environment::BUILT_IN {
                    let served = (0..4).map(|key| {
                        let mut sources = environment.lookup_order().into_iter();
                        Size::of_entry(sources.find_map(|source| *stored.get(&(source, key))?))
                    });
                    assert_eq!(
                        ledger.served(environment),
                        served.fold(Size::default(), Size::plus)
                    );
                }
            }
        }
    }

    #[test]
    fn the_limit_itself_is_allowed() {
        let ledger = filled(Base, 99_999, 1);
        let [last, extra] = [100_000, 100_001].map(|key| set(Base, key, 1));
        assert_eq!(exceeded(&ledger, &[last]), None);
        assert_eq!(exceeded(&ledger, &[last, extra]), Some(Limit::Entries));
        assert_eq!(exceeded(&ledger, &[last, extra, delete(Base, 0)]), None);
    }

    #[test]
    fn counts_what_each_environment_serves() {
        let mut ledger = filled(Production, 64, MIB);
        assert_eq!(exceeded(&ledger, &[set(Base, 64, 1)]), Some(Limit::Bytes));
        assert_eq!(exceeded(&ledger, &[set(Edge, 64, 1)]), Some(Limit::Bytes));
        for unseen in [set(Staging, 64, MIB), set(Base, 0, MIB), set(Edge, 0, MIB)] {
            assert_eq!(exceeded(&ledger, &[unseen]), None);
        }
        ledger.record(vec![set(Edge, 0, 1), set(Edge, 64, 2)]);
        assert_eq!(exceeded(&ledger, &[delete(Edge, 0)]), Some(Limit::Bytes));
    }

    #[test]
    fn an_oversized_namespace_can_be_replaced_and_deleted() {
        let mut ledger = filled(Base, 80, MIB);
        ledger.record(vec![set(Production, 0, 1)]);
        for write in [set(Base, 1, MIB), set(Base, 1, 1), delete(Base, 1), delete(Production, 0)] {
            assert_eq!(exceeded(&ledger, &[write]), None);
        }
        assert_eq!(exceeded(&ledger, &[set(Production, 0, 2)]), Some(Limit::Bytes));
    }

    #[test]
    fn writes_in_flight_bring_the_limit_near() {
        let ledger = filled(Base, 32, MIB);
        let is_near = |write, mib: u64| {
            ledger.forecast(&mut [write], Size { entries: 0, bytes: mib << 20 }).is_near_limit
        };
        assert!(!is_near(set(Base, 32, MIB), 3));
        assert!(is_near(set(Base, 32, MIB), 4));
        assert!(!is_near(set(Base, 0, MIB), 60));
    }
}
