//! Counts the pairs of features that were [at work](super::activity) at the same time.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::AddAssign;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::{Feature, Features, exclusions};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Pairs {
    /// The lesser feature of each pair comes first.
    met: BTreeSet<(Feature, Feature)>,
    /// Saves work, because the features seldom change from one tick to the next.
    #[serde(skip)]
    last: Features,
}

impl Pairs {
    /// Records that these features are at work now.
    pub fn observe(&mut self, active: Features) {
        if active != self.last {
            self.last = active;
            self.met.extend(pairs_of(&Vec::from_iter(active.iter())));
        }
    }

    /// Lists the pairs that may meet, and have not.
    pub fn missing(&self) -> Vec<String> {
        let missing = allowed().into_iter().filter(|pair| !self.met.contains(pair));
        missing.map(|(one, other)| format!("{one}+{other}")).collect()
    }
}

/// Lists the pairs that a search must cover. The final checks have no part in them, because each runs alone in the repaired cluster.
/// Nor has the large move, which is one of the usual clients' trials.
fn allowed() -> Vec<(Feature, Feature)> {
    let mut features = Feature::value_variants().to_vec();
    features.retain(|feature| !Feature::FINAL_CHECKS.contains(feature) && *feature != Feature::LargeMove);
    let mut pairs = pairs_of(&features);
    pairs.retain(|(one, other)| exclusions::between(*one, *other).is_none());
    pairs
}

fn pairs_of(features: &[Feature]) -> Vec<(Feature, Feature)> {
    let mut pairs = Vec::new();
    for (index, one) in features.iter().enumerate() {
        pairs.extend(features[index + 1..].iter().map(|other| (*one, *other)));
    }
    pairs
}

impl AddAssign for Pairs {
    fn add_assign(&mut self, other: Self) {
        self.met.extend(other.met);
    }
}

impl fmt::Display for Pairs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = allowed().len();
        let met = all - self.missing().len();
        write!(out, "{met} of {all} pairs of features were active at the same time")
    }
}
