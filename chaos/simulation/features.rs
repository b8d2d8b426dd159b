//! What a run has beside the usual clients and random faults. A run is written as `SEED:NAME+NAME`, with the names of its features
//! and of at most one scenario. For a bare `SEED`, they are drawn at random.

pub mod activity;
pub mod exclusions;
pub mod pairs;

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::scenario::Scenario;

/// The name for no feature and no scenario.
const PLAIN: &str = "plain";

/// Something that a user can have switched on. Any features run together, except those in [`exclusions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub enum Feature {
    /// Workers on streams with policies.
    Queues,
    /// Clients that compare a group's account with their own records.
    Audits,
    /// Values, locks and pub/sub.
    Values,
    Backups,
    /// Shards come and go, and slots move between them.
    Reshard,
    /// The operator scales, drains and replaces nodes.
    Goals,
    /// Disks also hang and crawl.
    SlowDisks,
    /// `pipeline-order relaxed`, unless the run draws `strict`.
    Relaxed,
    /// A stream of several chunks is renamed, which costs a lot of CPU time.
    LargeMove,
    /// The run ends with the checks of `queues/routing.rs` and `queues/trimming.rs`.
    QueueChecks,
    /// Removed entries are erased, during the faults and at the end.
    Erasure,
    /// At the end, a stream of many files is renamed and copied while nodes stop.
    SharedFiles,
    /// At the end, entries are damaged on every replica.
    LostEntries,
    /// Scripts, pops, and the other writes that values have from version 10 on. Implies `values`.
    Scripts,
    /// An archiver stores points.
    Archiver,
    /// A follower copies the cluster to a second one, which is promoted at the end.
    Standby,
    /// The nodes start at the version of the previous release, and are replaced one by one.
    Upgrade,
    /// Shards lose their majority, and are recovered.
    Recovery,
    /// Nodes reach `maxdisk`.
    TightDisk,
    /// Nodes reach `maxmemory`, and their machines run low on memory.
    TightMemory,
    /// Backups are restored beside the clients. Implies `backups`.
    Restores,
    /// Nodes stop gracefully, as on SIGTERM, and start again.
    Restarts,
    /// The cluster begins with one shard of streams. Some seeds have that anyway.
    OneShard,
}

impl Feature {
    /// The features that only add a check to the end of a run.
    const FINAL_CHECKS: [Self; 3] = [Self::QueueChecks, Self::SharedFiles, Self::LostEntries];

    fn implies(self) -> Option<Self> {
        match self {
            Self::Scripts => Some(Self::Values),
            Self::Restores => Some(Self::Backups),
            _ => None,
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&name_of(*self))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    pub scenario: Option<Scenario>,
    /// One for each [`Feature`].
    bits: u32,
}

impl Features {
    pub fn has(self, feature: Feature) -> bool {
        self.bits & (1 << feature as u32) != 0
    }

    fn insert(&mut self, feature: Feature) {
        self.bits |= 1 << feature as u32;
    }

    /// Inserts a feature, and the one that it implies.
    fn add(&mut self, feature: Feature) {
        self.insert(feature);
        if let Some(implied) = feature.implies() {
            self.add(implied);
        }
    }

    fn set_scenario(&mut self, scenario: Scenario) {
        self.scenario = Some(scenario);
        if let Some(required) = scenario.requires() {
            self.add(required);
        }
    }

    /// Draws few features for most seeds, whose failures are easier to understand, and many for the others.
    fn draw(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed.rotate_left(23));
        let mut features = Self::default();
        if random.random_ratio(2, 5) {
            features
                .set_scenario(*Scenario::value_variants().choose(&mut random).expect("there are scenarios"));
        } else if random.random_ratio(1, 3) {
            features.add(*Feature::FINAL_CHECKS.choose(&mut random).expect("there are three"));
        }
        let one_in = *[2, 4, 4, 8].choose(&mut random).expect("there are four");
        let mut candidates = Feature::value_variants().to_vec();
        candidates.retain(|feature| !Feature::FINAL_CHECKS.contains(feature));
        // Of two features that exclude each other, the first stays.
        candidates.shuffle(&mut random);
        for feature in candidates {
            let mut extended = features;
            extended.add(feature);
            if random.random_ratio(1, one_in) && exclusions::check(extended).is_ok() {
                features = extended;
            }
        }
        features
    }

    fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::value_variants().iter().copied().filter(move |feature| self.has(*feature))
    }
}

fn name_of(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}

fn all_names<T: ValueEnum>() -> String {
    T::value_variants().iter().cloned().map(name_of).collect::<Vec<_>>().join(", ")
}

impl FromStr for Features {
    type Err = String;

    fn from_str(names: &str) -> Result<Self, String> {
        let mut features = Self::default();
        for name in names.split(['+', ',']).filter(|name| *name != PLAIN) {
            match (Feature::from_str(name, true), Scenario::from_str(name, true)) {
                (Ok(feature), _) => features.add(feature),
                (_, Ok(scenario)) if features.scenario.is_none() => features.set_scenario(scenario),
                (_, Ok(_)) => return Err(format!("`{name}` is a second scenario, and a run has only one")),
                _ => {
                    return Err(format!(
                        "`{name}` is unknown. Features: {}. Scenarios: {}",
                        all_names::<Feature>(),
                        all_names::<Scenario>()
                    ));
                }
            }
        }
        exclusions::check(features)?;
        Ok(features)
    }
}

impl fmt::Display for Features {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.scenario.into_iter().map(name_of).chain(self.iter().map(name_of)).collect();
        if names.is_empty() { out.write_str(PLAIN) } else { out.write_str(&names.join("+")) }
    }
}

/// Everything that determines a run.
#[derive(Clone, Copy, Debug)]
pub struct RunId {
    pub seed: u64,
    pub features: Features,
}

impl RunId {
    pub fn new(seed: u64, features: Option<Features>) -> Self {
        Self { seed, features: features.unwrap_or_else(|| Features::draw(seed)) }
    }
}

impl FromStr for RunId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (seed, features) = match text.split_once(':') {
            Some((seed, names)) => (seed, Some(names.parse()?)),
            None => (text, None),
        };
        Ok(Self::new(
            seed.parse().map_err(|_| format!("`{seed}` is no number: write 7 or 7:queues+reshard"))?,
            features,
        ))
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.seed, self.features)
    }
}
