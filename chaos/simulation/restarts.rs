//! The restarts that an operator makes: to upgrade one node after another, and with `restarts` also for no reason.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use rivermark_fs::Unsynced;
use rivermark_types::versions::{PREVIOUS, PROTOCOL_VERSION};

use crate::cluster::ClusterSpec;
use crate::features::Feature;
use crate::ranges;
use crate::world::World;

/// The longest pause between two restarts. With the least, several nodes stop at once.
const PAUSE_MS_MAX: RangeInclusive<u64> = 500..=5_000;

pub struct Restarts {
    spec: ClusterSpec,
    /// The machines that are still to be replaced, each with its new version.
    upgrades: VecDeque<(usize, u32)>,
    pause_ms_max: u64,
    next: Duration,
}

impl Restarts {
    pub fn plan(world: &mut World) -> Self {
        let spec = world.machines[0].spec;
        let mut upgrades = VecDeque::new();
        if spec.version == PREVIOUS {
            let mut order = Vec::from_iter(0..world.machines.len());
            order.shuffle(&mut world.random);
            upgrades.extend(order.iter().map(|index| (*index, PROTOCOL_VERSION)));
            // With goals, the upgrade can finish without a node that has left, and then no node may go back.
            if world.random.random() && !spec.has(Feature::Goals) {
                // The first node goes back, and is the last to be upgraded. What it has reported before must not count.
                upgrades.insert(1, (order[0], PREVIOUS));
                upgrades.push_back((order[0], PROTOCOL_VERSION));
            }
        }
        Self { spec, upgrades, pause_ms_max: ranges::draw(PAUSE_MS_MAX), next: Duration::ZERO }
    }

    /// Whether a node is still to be replaced.
    pub fn is_upgrading(&self) -> bool {
        !self.upgrades.is_empty()
    }

    /// Restarts a node, if it is time for that.
    pub fn inject(&mut self, world: &mut World) {
        if world.now() >= self.next {
            self.restart_next(world);
        }
    }

    /// Restarts a node now, if the run has a reason for that.
    pub fn restart_next(&mut self, world: &mut World) {
        self.next = world.now() + world.random_duration(self.pause_ms_max);
        if let Some((index, version)) = self.upgrades.pop_front() {
            world.machines[index].set_protocol_version(version);
            world.log(&format!("{} supports version {version} from its next start on", world.name(index)));
            self.restart(world, index);
        } else if self.spec.has(Feature::Restarts) {
            let index = world.random_machine();
            self.restart(world, index);
        }
    }

    fn restart(&self, world: &mut World, index: usize) {
        if world.is_down(index) {
            return;
        }
        if self.spec.has(Feature::Restarts) {
            world.log(&format!("{} is asked to stop", world.name(index)));
            world.machines[index].request_stop();
        } else {
            world.stop(index, Unsynced::Kept);
        }
    }
}
