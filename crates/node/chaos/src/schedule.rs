//! Chooses faults from a seed.
//!
//! Faults come in rounds that hold each kind once, so a short run covers as many kinds as it can. The first round hits
//! node 1, which `REDIS_URL` names, and begins with `lost-reply`, which finds the most bugs in clients. The seed determines the
//! faults and their lengths, but not what the program is doing at that moment.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::fault::{Fault, FaultKind};

const QUIET_MS: std::ops::RangeInclusive<u64> = 1500..=3000;
/// Longer than an election, so that a client which waits for its node can be told from one which fails over.
const HELD_MS: std::ops::RangeInclusive<u64> = 3000..=5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedFault {
    /// The time without faults before it.
    pub quiet: Duration,
    pub fault: Fault,
    /// The time until it is healed.
    pub held: Duration,
}

pub struct Schedule {
    random: StdRng,
    kinds: Vec<FaultKind>,
    nodes: u16,
    /// The rest of the round; the last comes next.
    round: Vec<FaultKind>,
    rounds: u64,
}

impl Schedule {
    pub fn new(seed: u64, kinds: &[FaultKind], nodes: u16) -> Self {
        let (random, kinds) = (StdRng::seed_from_u64(seed), kinds.to_vec());
        Self { random, kinds, nodes, round: Vec::new(), rounds: 0 }
    }
}

impl Iterator for Schedule {
    type Item = PlannedFault;

    fn next(&mut self) -> Option<PlannedFault> {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
            self.round.shuffle(&mut self.random);
            self.rounds += 1;
            if self.rounds == 1 {
                self.round.sort_by_key(|kind| *kind == FaultKind::LostReply);
            }
        }
        let kind = self.round.pop()?;
        let node = if self.rounds == 1 { 1 } else { self.random.random_range(1..=self.nodes) };
        let mut millis = |range| Duration::from_millis(self.random.random_range(range));
        let fault = Fault { kind, node: (!kind.is_cluster_wide()).then_some(node) };
        Some(PlannedFault { quiet: millis(QUIET_MS), fault, held: millis(HELD_MS) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn faults(seed: u64) -> Vec<PlannedFault> {
        Schedule::new(seed, &FaultKind::DEFAULT, 3).take(90).collect()
    }

    #[test]
    fn the_seed_determines_the_faults() {
        assert_eq!(faults(7), faults(7));
        assert_ne!(faults(7), faults(8));
        assert_eq!(Schedule::new(7, &[], 3).next(), None);
    }

    #[test]
    fn each_round_has_every_kind_and_the_first_hits_node_1() {
        for seed in 0..20 {
            let faults: Vec<Fault> = faults(seed).iter().map(|planned| planned.fault).collect();
            for round in faults.chunks(9) {
                assert_eq!(round.iter().map(|fault| fault.kind).collect::<BTreeSet<_>>().len(), 9);
            }
            assert_eq!(faults[0].kind, FaultKind::LostReply);
            assert!(faults[..9].iter().all(|fault| fault.hits(1)));
            assert_eq!(faults.iter().filter_map(|fault| fault.node).collect::<BTreeSet<_>>().len(), 3);
        }
    }
}
