//! Generates random operations, with a bias toward those that affect a rollout.

use llm_config_service::RolloutAction;

use super::model::{CLIENTS, KEYS, Model, Place, Site, ValueId};

#[derive(Debug, Clone, Copy)]
pub enum Operation {
    /// Starts a rollout of a new value, or of one that has ended.
    Start {
        site: Site,
        repeat: Option<ValueId>,
        via: Via,
    },
    Update {
        site: Site,
        action: RolloutAction,
        force: bool,
    },
    /// Advances, promotes or aborts a rollout by writing its entry.
    Write {
        site: Site,
        action: RolloutAction,
    },
    Alert(Site),
    Set(Site),
    Delete(Site),
    /// Rolls the entry back by this number of versions.
    RollBack(Site, u64),
    /// Rolls `rollout/KEY` back by this number of versions.
    RollBackRollout(Site, u64),
    Export(Place),
    Import {
        export: usize,
        reformat: bool,
    },
    Compact,
    Backup,
    Restore,
    /// Reports from a client that can't parse the candidate at `breaks_on`, if that is set.
    Report {
        client: usize,
        breaks_on: Option<Site>,
    },
    /// Reports from a client that can now parse every value.
    Fix {
        client: usize,
    },
    ChangeLeader,
    /// Runs a scheduler round in which either all steps or no steps are due.
    Round {
        is_due: bool,
    },
    /// Runs rounds until every rollout that nothing obstructs has been promoted.
    Settle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Via {
    Api,
    DirectWrite,
}

/// The SplitMix64 generator. A library's sequence could change with its version.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items = Vec::from_iter(items);
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len())))
    }
}

pub fn generate(random: &mut Random, model: &Model) -> Operation {
    loop {
        if let Some(operation) = try_generate(random, model) {
            return operation;
        }
    }
}

/// Returns `None` if the chosen kind of operation has nothing to act on.
fn try_generate(random: &mut Random, model: &Model) -> Option<Operation> {
    use RolloutAction::{Abort, Advance, Pause, Promote, Resume};
    let site = Site(random.pick([Place::Production, Place::Base])?, random.pick(KEYS)?);
    let active = random.pick(model.rollouts.keys().copied());
    let running = random.pick(model.running());
    let paused = active.filter(|site| model.rollouts[site].pause.is_some());
    let ended = random.pick(model.ended.iter().rev().take(2));
    let overrides = model.values.keys().copied().filter(|site| site.0 != Place::Base);
    let (client, versions) = (random.below(CLIENTS.len()), 1 + random.below(2) as u64);
    let via = random.pick([Via::Api, Via::DirectWrite])?;
    let idle = |site: Site| Some(site).filter(|site| !model.rollouts.contains_key(site));
    Some(match random.below(100) {
        0..14 if model.has_stable_value(site) => {
            Operation::Start { site: idle(site)?, repeat: None, via }
        }
        0..14 => Operation::Set(Site(Place::Base, site.1)),
        14..18 => {
            let (site, ended) = ended?;
            Operation::Start { site: idle(*site)?, repeat: Some(ended.candidate), via }
        }
        18..24 => Operation::Update { site: paused?, action: Resume, force: false },
        24..33 => {
            let action = random.pick([Advance, Advance, Pause, Resume, Promote, Promote, Abort])?;
            let force = matches!(action, Advance | Promote) && random.one_in(2);
            // Occasionally act on a rollout that has ended.
            Operation::Update { site: if random.one_in(8) { site } else { active? }, action, force }
        }
        33..36 => {
            Operation::Write { site: active?, action: random.pick([Advance, Promote, Abort])? }
        }
        36..39 => Operation::Alert(active.unwrap_or(site)),
        39..42 => Operation::Set(site),
        42..44 => Operation::Set(Site(Place::Base, running?.1)),
        44..46 => Operation::Set(Site(Place::Team, site.1)),
        46..50 => Operation::Delete(random.pick(overrides)?),
        50 => Operation::Delete(random.pick(model.values.keys().copied())?),
        51..53 => Operation::RollBack(site, versions),
        53..56 => Operation::RollBackRollout(ended.map_or(site, |(site, _)| *site), versions),
        56..62 => Operation::Export(active?.0),
        62..70 => {
            let export = random.pick((0..model.exports.len()).rev().take(3))?;
            Operation::Import { export, reformat: random.one_in(2) }
        }
        70 => Operation::Compact,
        71 => running.map(|_| Operation::Backup)?,
        72 => Operation::Restore,
        73..80 => Operation::Report { client, breaks_on: Some(running?) },
        80..82 => Operation::Report { client, breaks_on: None },
        82..85 => Operation::Fix { client },
        85..88 => running.map(|_| Operation::ChangeLeader)?,
        88..90 => Operation::Round { is_due: false },
        _ => active.map(|_| Operation::Round { is_due: true })?,
    })
}
