//! The fault schedule for a run, derived from its seed.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::Class;

const DURATION_MIN_MS: u64 = 2000;
const DURATION_MAX_MS: u64 = 8000;
const GAP_MIN_MS: u64 = 300;
const GAP_MAX_MS: u64 = 2500;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    pub class: Class,
    /// The start time, relative to the end of the warm-up.
    pub at: Duration,
    pub duration: Duration,
    pub seed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan(pub Vec<Planned>);

impl Plan {
    /// Schedules faults sequentially, using each class at least once if time allows. About a third
    /// of the faults overlap the previous one.
    pub fn of(seed: u64, classes: &[Class], time: Duration) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut planned = Vec::new();
        let mut at = Duration::ZERO;
        // Upgrade first, because the cluster starts on the previous release and the other faults
        // should test the current one.
        if classes.contains(&Class::Upgrade) {
            planned.push(Planned { class: Class::Upgrade, at, duration: Duration::ZERO, seed });
            at += Duration::from_millis(GAP_MIN_MS);
        }
        let classes: Vec<_> =
            classes.iter().copied().filter(|class| *class != Class::Upgrade).collect();
        let mut unused = classes.clone();
        while let (true, Some(any)) = (at < time, classes.choose(&mut rng)) {
            let class = if unused.is_empty() {
                *any
            } else {
                unused.swap_remove(rng.random_range(0..unused.len()))
            };
            let duration =
                Duration::from_millis(rng.random_range(DURATION_MIN_MS..DURATION_MAX_MS));
            // A wipe lasts until the node has rejoined, so an overlapping fault starts immediately.
            let duration = if class == Class::Wipe { Duration::ZERO } else { duration };
            planned.push(Planned { class, at, duration, seed: rng.random() });
            let gap = Duration::from_millis(rng.random_range(GAP_MIN_MS..GAP_MAX_MS));
            at += if rng.random_range(0..3) == 0 { duration / 2 } else { duration + gap };
        }
        Self(planned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_deterministic_for_seed() {
        let plan = |seed| Plan::of(seed, &Class::TOLERATED, Duration::from_secs(300));
        assert_eq!(plan(1), plan(1));
        assert_ne!(plan(1), plan(2));
    }

    #[test]
    fn includes_every_class() {
        let plan = Plan::of(3, &Class::TOLERATED, Duration::from_secs(300));
        for class in Class::TOLERATED {
            assert!(plan.0.iter().any(|planned| planned.class == class), "{class:?}");
        }
    }

    #[test]
    fn upgrade_runs_once_before_other_faults() {
        let Plan(planned) = Plan::of(1, &[Class::Kill, Class::Upgrade], Duration::from_secs(60));
        assert_eq!(planned[0].class, Class::Upgrade);
        assert!(planned.len() > 1 && planned[1..].iter().all(|next| next.class == Class::Kill));
    }

    #[test]
    fn is_empty_without_classes() {
        assert!(Plan::of(1, &[], Duration::from_secs(10)).0.is_empty());
    }
}
