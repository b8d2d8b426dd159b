//! Injects faults one at a time, each followed by its repair and a quiet period.
//!
//! The seed determines the faults, the nodes that they hit and how long they last, but not what the cluster is doing at
//! that moment. All nodes are running at the end.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_chaos::FaultSpan;
use rivermark_workload::Recorder;

use crate::cluster::{Containers, KINDS};
use crate::faults::FaultKind;

/// A fault and how long it is left unrepaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Plan {
    quiet: Duration,
    kind: FaultKind,
    node: u16,
    held: Duration,
}

pub struct Nemesis {
    random: StdRng,
    nodes: u16,
    /// Kinds that have not been injected yet, in the order of the list. They come first, so that a short run
    /// covers them all.
    untried: Vec<FaultKind>,
    faults: Vec<FaultSpan>,
}

impl Nemesis {
    pub fn new(seed: u64, nodes: u16, kinds: &[(FaultKind, u32)]) -> Self {
        let untried = kinds.iter().rev().map(|(kind, _)| *kind).collect();
        Self { random: StdRng::seed_from_u64(seed), nodes, untried, faults: Vec::new() }
    }

    /// Injects faults until the deadline. The repair of the last one may end after it.
    ///
    /// # Errors
    /// If a fault cannot be injected, or a node does not recover.
    pub fn run(&mut self, cluster: &mut Containers, recorder: &Recorder, deadline: Instant) -> Result<()> {
        loop {
            let plan = self.plan(KINDS);
            if Instant::now() + plan.quiet >= deadline {
                sleep(deadline.saturating_duration_since(Instant::now()));
                return Ok(());
            }
            sleep(plan.quiet);
            self.inject(plan, cluster, recorder)?;
        }
    }

    pub fn faults(&self) -> &[FaultSpan] {
        &self.faults
    }

    fn plan(&mut self, kinds: &[(FaultKind, u32)]) -> Plan {
        let quiet = self.millis(1500, 5000);
        let node = self.random.random_range(0..self.nodes);
        let kind = self.untried.pop().unwrap_or_else(|| {
            let mut at = self.random.random_range(0..kinds.iter().map(|(_, weight)| weight).sum());
            let hit = kinds.iter().find(|(_, weight)| {
                let is_hit = at < *weight;
                at = at.saturating_sub(*weight);
                is_hit
            });
            hit.expect("weights cover the range").0
        });
        let held = match kind {
            FaultKind::Kill | FaultKind::Disconnect => self.millis(200, 6000),
            FaultKind::Pause | FaultKind::OneWay | FaultKind::Lossy | FaultKind::Slow => {
                self.millis(500, 6000)
            }
            FaultKind::Terminate
            | FaultKind::Corruption
            | FaultKind::DiskFull
            | FaultKind::DiskLost
            | FaultKind::DirectoryRestored => self.millis(0, 4000),
            FaultKind::RebuildInterrupted => self.millis(200, 2000),
            FaultKind::ClockSkew => self.millis(2000, 8000),
            FaultKind::KillAll => self.millis(0, 2000),
            FaultKind::RollingRestart | FaultKind::AddNode => Duration::ZERO,
        };
        Plan { quiet, kind, node, held }
    }

    fn millis(&mut self, min: u64, max: u64) -> Duration {
        Duration::from_millis(self.random.random_range(min..=max))
    }

    fn inject(&mut self, plan: Plan, cluster: &mut Containers, recorder: &Recorder) -> Result<()> {
        let Plan { kind, node, held, .. } = plan;
        let injected_ns = recorder.now_ns();
        let injected = cluster.inject(kind, node);
        if injected.is_ok() {
            sleep(held);
        }
        let healed = injected.and_then(|()| cluster.heal(kind, node));
        let healed_ns = recorder.now_ns();
        let node = (!kind.is_cluster_wide()).then_some(node + 1);
        println!(
            "{:>7.1} s  {kind:?} {node:?} for {:.1} s",
            seconds(injected_ns),
            seconds(healed_ns - injected_ns)
        );
        let name = kind.name();
        let description = String::new();
        self.faults.push(FaultSpan {
            name,
            description,
            node,
            injected_ns,
            node_down_until_ns: None,
            healed_ns,
        });
        healed
    }
}

/// Nanoseconds as seconds, for display.
fn seconds(ns: u64) -> f64 {
    Duration::from_nanos(ns).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_determines_the_faults() {
        let kinds = [(FaultKind::Kill, 3), (FaultKind::Pause, 1), (FaultKind::KillAll, 1)];
        let plans = |seed| {
            let mut nemesis = Nemesis::new(seed, 3, &kinds);
            (0..100).map(|_| nemesis.plan(&kinds)).collect::<Vec<_>>()
        };
        assert_eq!(plans(7), plans(7));
        assert_ne!(plans(7), plans(8));
        let first: Vec<FaultKind> = plans(7).iter().take(3).map(|plan| plan.kind).collect();
        assert_eq!(first, kinds.map(|(kind, _)| kind), "every kind is injected once first");
        for (kind, _) in kinds {
            assert!(plans(7)[3..].iter().any(|plan| plan.kind == kind), "{kind:?}");
        }
    }
}
