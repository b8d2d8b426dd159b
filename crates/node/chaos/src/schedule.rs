//! Chooses faults from a seed.
//!
//! Faults come in rounds that hold each kind once, so a short run covers as many kinds as it can. The first round begins
//! with `lost-reply`, which finds the most bugs in clients. The seed determines the faults and their lengths, but not what the
//! program is doing at that moment, nor which nodes it uses.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::fault::{Fault, FaultKind, FaultSpan};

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
        let random = StdRng::seed_from_u64(seed);
        let kinds = kinds.to_vec();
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

/// The nodes on which a program depends.
#[derive(Debug, Default)]
pub struct Usage {
    pub connected: BTreeSet<u16>,
    /// The nodes that lead the shards of its streams.
    pub leaders: BTreeSet<u16>,
}

impl Usage {
    /// Moves a fault to the node in use that has had the fewest. The first fault of a kind goes where that kind matters most.
    pub fn aim(&self, fault: Fault, earlier: &[FaultSpan]) -> Fault {
        let name = fault.kind.to_string();
        let candidates = match earlier.iter().all(|span| span.name != name) {
            true if fault.kind.is_for_leader() => self.leaders.clone(),
            true => self.connected.clone(),
            false => &self.connected | &self.leaders,
        };
        let hits = |node: &u16| {
            let own = || earlier.iter().filter(|span| span.node == Some(*node));
            (own().filter(|span| span.name == name).count(), own().count())
        };
        Fault {
            node: fault.node.map(|planned| candidates.into_iter().min_by_key(hits).unwrap_or(planned)),
            ..fault
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_go_to_the_nodes_in_use_in_turn() {
        let usage = Usage { connected: [2, 3].into(), leaders: [4].into() };
        let mut spans = Vec::new();
        use FaultKind::*;
        for (kind, expected) in [(Pause, 2), (Partition, 3), (LostDisk, 4), (Pause, 3), (Pause, 4)] {
            let node = usage.aim(Fault { kind, node: Some(1) }, &spans).node;
            assert_eq!(node, Some(expected), "{kind}");
            spans.push(FaultSpan { name: kind.to_string(), node, ..FaultSpan::default() });
        }
        assert_eq!(Usage::default().aim(Fault { kind: Kill, node: Some(1) }, &[]).node, Some(1));
    }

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
