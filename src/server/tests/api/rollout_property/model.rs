//! The expected state of the entries, rollouts and clients.

use std::collections::{BTreeMap, BTreeSet};

pub const STEPS: [u64; 2] = [10, 100];
pub const KEYS: [&str; 2] = ["a", "b"];

/// A namespace and environment. `Team` is a layer in front of the application's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Team,
    Production,
    Base,
}

/// The places that each client reads, highest priority first.
pub const CLIENTS: [&[Place]; 3] = [
    &[Place::Production, Place::Base],
    &[Place::Team, Place::Production, Place::Base],
    &[Place::Base],
];

/// An entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Site(pub Place, pub &'static str);

/// Identifies a JSON value. Every new value has a new number.
pub type ValueId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    Requested,
    Client,
    OwnChange,
    InheritedChange,
    Restore,
    /// A direct write repeated a rollout that has ended.
    Repeated,
}

#[derive(Debug, Clone, Copy)]
pub struct Rollout {
    pub id: u64,
    pub candidate: ValueId,
    /// The version of the entry that the rollout started or resumed on.
    pub from: u64,
    pub percent: u64,
    pub pause: Option<Pause>,
}

/// A rollout that a client received and rejected, as its entry and ID.
type Rejection = (Site, u64);

/// The entries of one environment, including the entries of its rollouts.
#[derive(Debug, Clone)]
pub struct Export {
    pub values: Vec<(Site, ValueId)>,
    pub rollouts: Vec<(Site, Rollout)>,
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    pub values: BTreeMap<Site, ValueId>,
    pub rollouts: BTreeMap<Site, Rollout>,
    /// Includes the earlier form of a rollout that was resumed on another version.
    pub ended: Vec<(Site, Rollout)>,
    pub exports: Vec<Export>,
    /// What each client rejected when it last reported. Its report includes only the first.
    pub rejections: [Vec<Rejection>; CLIENTS.len()],
    /// The candidates that each client can't parse.
    pub unparsable: [BTreeSet<ValueId>; CLIENTS.len()],
}

impl Model {
    pub fn has_stable_value(&self, Site(place, key): Site) -> bool {
        [place, Place::Base].iter().any(|place| self.values.contains_key(&Site(*place, key)))
    }

    /// Returns whether `reader` is `site` or inherits from it.
    pub fn reaches(&self, site: Site, reader: Site) -> bool {
        site == reader
            || site.0 == Place::Base
                && reader == Site(Place::Production, site.1)
                && !self.values.contains_key(&reader)
    }

    /// Sets or deletes an entry, and pauses the rollouts that were based on it.
    pub fn write(&mut self, site: Site, value: Option<ValueId>) {
        match value {
            Some(value) => self.values.insert(site, value),
            None => self.values.remove(&site),
        };
        self.pause(site, Pause::OwnChange);
        let heir = Site(Place::Production, site.1);
        if site.0 == Place::Base && !self.values.contains_key(&heir) {
            self.pause(heir, Pause::InheritedChange);
        }
    }

    pub fn pause(&mut self, site: Site, pause: Pause) {
        if let Some(rollout) = self.rollouts.get_mut(&site) {
            rollout.pause.get_or_insert(pause);
        }
    }

    pub fn start(&mut self, site: Site, rollout: Rollout) {
        let is_reused = self.ended.iter().any(|(at, ended)| *at == site && ended.id >= rollout.id);
        assert!(!is_reused, "{rollout:?} reuses an ID");
        assert!(self.rollouts.insert(site, rollout).is_none(), "{site:?} had a rollout");
    }

    pub fn end(&mut self, site: Site) -> Rollout {
        let rollout = self.rollouts.remove(&site).expect("ended a rollout that doesn't exist");
        self.ended.push((site, rollout));
        rollout
    }

    pub fn has_ended(&self, site: Site, candidate: ValueId, from: u64) -> bool {
        let mut ended = self.ended.iter().filter(|(at, _)| *at == site);
        ended.any(|(_, ended)| (ended.candidate, ended.from) == (candidate, from))
    }

    /// Records that the cluster accepted an old version of `rollout/KEY`. That must be a step of the
    /// current rollout.
    pub fn write_back(&mut self, site: Site, candidate: ValueId, from: u64, percent: u64) {
        match self.rollouts.get_mut(&site) {
            Some(rollout) if (rollout.candidate, rollout.from) == (candidate, from) => {
                rollout.percent = percent;
            }
            _ => panic!("the ended rollout of value {candidate} at {site:?} runs again"),
        }
    }

    pub fn export(&mut self, place: Place) {
        let values = self.values.clone().into_iter().filter(|(site, _)| site.0 == place);
        let rollouts = self.rollouts.clone().into_iter().filter(|(site, _)| site.0 == place);
        self.exports.push(Export { values: values.collect(), rollouts: rollouts.collect() });
    }

    /// Turns the model at the time of a backup into the model of the restored cluster.
    pub fn restored(mut self) -> Self {
        for rollout in self.rollouts.values_mut() {
            rollout.pause.get_or_insert(Pause::Restore);
        }
        Self { rejections: Default::default(), ..self }
    }

    /// Returns whether a client receives the candidate of the rollout at `site`.
    fn is_served(&self, client: usize, site: Site) -> bool {
        let mut sites = CLIENTS[client].iter().map(|place| Site(*place, site.1));
        sites.find(|at| self.rollouts.contains_key(at) || self.values.contains_key(at))
            == Some(site)
    }

    /// Makes a client load its configuration, and returns the key that it reports a problem for.
    pub fn load(&mut self, client: usize) -> Option<&'static str> {
        let rejected = self.rollouts.iter().filter(|(site, rollout)| {
            self.is_served(client, **site) && self.unparsable[client].contains(&rollout.candidate)
        });
        self.rejections[client] = rejected.map(|(site, rollout)| (*site, rollout.id)).collect();
        self.rejections[client].first().map(|(site, _)| site.1)
    }

    /// Returns the rejections of each client that receives the rollout at `site`.
    fn audience(&self, site: Site) -> impl Iterator<Item = &Vec<Rejection>> {
        let clients = (0..CLIENTS.len()).filter(move |client| self.is_served(*client, site));
        clients.map(|client| &self.rejections[client])
    }

    /// Returns whether a client rejects the candidate, even if it reports another problem.
    pub fn is_rejected(&self, site: Site) -> bool {
        self.audience(site).any(|rejections| rejections.contains(&(site, self.rollouts[&site].id)))
    }

    /// Returns whether a client has reported that it rejects this candidate.
    pub fn is_reported(&self, site: Site) -> bool {
        let rejection = (site, self.rollouts[&site].id);
        self.audience(site).any(|rejections| rejections.first() == Some(&rejection))
    }

    /// Returns whether a client that receives the candidate has reported any problem.
    pub fn is_in_doubt(&self, site: Site) -> bool {
        self.audience(site).any(|rejections| !rejections.is_empty())
    }

    /// Returns whether a client has reported a problem, and would receive the candidate if a nearer
    /// place didn't override it.
    pub fn hides_problem(&self, site: Site) -> bool {
        (0..CLIENTS.len()).any(|client| {
            CLIENTS[client].contains(&site.0)
                && !self.is_served(client, site)
                && !self.rejections[client].is_empty()
        })
    }

    pub fn running(&self) -> impl Iterator<Item = Site> {
        self.rollouts.iter().filter(|(_, rollout)| rollout.pause.is_none()).map(|(site, _)| *site)
    }
}
