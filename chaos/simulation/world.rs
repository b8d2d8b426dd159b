//! The simulated machines and their network: how time passes there, what can be done to them, and how it is repaired.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rivermark_fs::{CrashOptions, Unsynced};
use turmoil::Sim;

use crate::cluster::{Machine, name};
use crate::determinism;

/// The simulated program in which all clients run.
pub const CLIENTS: &str = "clients";
/// A process that ended itself is started again after this time, as a supervisor would.
pub const SUPERVISED: Duration = Duration::from_millis(500);
/// The longest time for which a node that was stopped stays down.
pub const DOWN_MS_MAX: u64 = 1_500;

/// A link between two programs, by their names.
pub type Link = (String, String);

/// What has to be undone.
pub enum Repair {
    /// Links that are cut.
    Links(Vec<Link>),
    /// A node whose links are slow.
    Latency(usize),
    /// A node that is down.
    Start(usize),
    DiskSpace(usize),
}

/// Machines are named by their indexes in `machines`.
pub struct World {
    pub sim: Sim<'static>,
    pub machines: Vec<Arc<Machine>>,
    /// Decides everything about the faults.
    pub random: StdRng,
    /// The machine through which a new client is to write a single entry. The clients clear it when that is done.
    pub visit: Rc<Cell<Option<usize>>>,
    latency_max: Duration,
    repairs: Vec<(Duration, Repair)>,
    /// Machines that are deliberately kept down.
    held: BTreeSet<u64>,
    /// A report of what happened, for people.
    told: Vec<String>,
}

impl World {
    pub fn new(sim: Sim<'static>, seed: u64, machines: Vec<Arc<Machine>>, latency_max: Duration) -> Self {
        let random = StdRng::seed_from_u64(seed.rotate_left(17));
        let (visit, repairs, held, told) = Default::default();
        Self { sim, machines, random, visit, latency_max, repairs, held, told }
    }

    pub fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    pub fn told(&self) -> &[String] {
        &self.told
    }

    pub fn tell(&mut self, what: &str) {
        self.told.push(format!("{:>6} ms  {what}", self.now().as_millis()));
    }

    /// The name of a machine in the simulated network.
    pub fn name(&self, index: usize) -> String {
        name(self.machines[index].id)
    }

    /// Lets one tick pass. Returns whether the clients are done.
    ///
    /// # Errors
    /// The clients have failed.
    pub fn step(&mut self) -> Result<bool, String> {
        determinism::set_elapsed(self.now());
        self.sim.step().map_err(|error| error.to_string())
    }

    /// Deals with processes that ended themselves, and repairs faults that have lasted long enough.
    pub fn tend(&mut self) {
        let now = self.now();
        for index in 0..self.machines.len() {
            if let Some(reason) = self.machines[index].ended() {
                self.tell(&format!("{} ended: {reason}", self.name(index)));
                self.end_process(index, Unsynced::Kept);
                self.start_after(index, SUPERVISED);
            }
        }
        let due: Vec<_> = self.repairs.extract_if(.., |(at, _)| *at <= now).collect();
        due.into_iter().for_each(|(_, repair)| self.repair(repair));
    }

    /// Repairs everything at once. Returns once every process runs.
    pub fn heal(&mut self) {
        let repairs = std::mem::take(&mut self.repairs);
        repairs.into_iter().for_each(|(_, repair)| self.repair(repair));
        for machine in &self.machines {
            machine.set_skew(0);
            machine.files().fail_next_syncs(0);
            machine.files().fail_next_writes(0);
        }
        self.tell("all is repaired");
    }

    /// A random time of at most so many milliseconds.
    pub fn ms(&mut self, max: u64) -> Duration {
        Duration::from_millis(self.random.random_range(1..=max))
    }

    /// A random machine.
    pub fn any(&mut self) -> usize {
        self.random.random_range(0..self.machines.len())
    }

    /// The links between a machine and all other machines.
    pub fn links_of(&self, index: usize) -> Vec<Link> {
        let others = (0..self.machines.len()).filter(|other| *other != index);
        others.map(|other| (self.name(index), self.name(other))).collect()
    }

    /// Cuts links, and loses what is in transit on them.
    pub fn cut(&mut self, links: Vec<Link>, until: Duration) {
        for (a, b) in &links {
            self.sim.partition(a.as_str(), b.as_str());
        }
        self.repair_at(until, Repair::Links(links));
    }

    /// Makes everything between a machine and the others take between these two times.
    pub fn set_latency(&self, index: usize, least: Duration, most: Duration) {
        for (a, b) in self.links_of(index) {
            self.sim.set_link_latency(a.as_str(), b.as_str(), least);
            self.sim.set_link_max_message_latency(a.as_str(), b.as_str(), most);
        }
    }

    pub fn is_down(&self, index: usize) -> bool {
        self.repairs.iter().any(|(_, repair)| matches!(repair, Repair::Start(down) if *down == index))
    }

    /// Ends a process, and starts it again after a random time.
    pub fn stop(&mut self, index: usize, unsynced: Unsynced) {
        self.go_down(index, unsynced);
        let down_for = self.ms(DOWN_MS_MAX);
        self.start_after(index, down_for);
    }

    /// Ends a process. The caller decides when it starts again, even if it was about to.
    pub fn go_down(&mut self, index: usize, unsynced: Unsynced) {
        let how = if unsynced == Unsynced::Kept { "is killed" } else { "loses power" };
        self.tell(&format!("{} {how}", self.name(index)));
        self.repairs.retain(|(_, repair)| !matches!(repair, Repair::Start(down) if *down == index));
        self.end_process(index, unsynced);
    }

    pub fn start_after(&mut self, index: usize, pause: Duration) {
        self.repair_at(self.now() + pause, Repair::Start(index));
    }

    /// Stops a machine, and starts it again with an empty disk.
    pub fn lose_disk(&mut self, index: usize) {
        self.stop(index, Unsynced::Lost);
        self.machines[index].disk.lock().lose();
        self.tell(&format!("{} has lost its disk", self.name(index)));
    }

    /// Keeps exactly these nodes down, once everything is repaired.
    pub fn hold_down(&mut self, wanted: &BTreeSet<u64>) {
        for index in 0..self.machines.len() {
            let id = self.machines[index].id;
            match (wanted.contains(&id), self.held.contains(&id)) {
                (true, false) => self.end_process(index, Unsynced::Kept),
                (false, true) => self.sim.bounce(name(id)),
                _ => {}
            }
        }
        self.held.clone_from(wanted);
    }

    pub fn repair_at(&mut self, at: Duration, repair: Repair) {
        self.repairs.push((at, repair));
    }

    pub fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Links(links) => {
                for (a, b) in links {
                    self.sim.repair(a.as_str(), b.as_str());
                }
            }
            Repair::Latency(index) => self.set_latency(index, Duration::ZERO, self.latency_max),
            Repair::Start(index) => {
                self.tell(&format!("{} starts", self.name(index)));
                self.sim.bounce(self.name(index));
            }
            Repair::DiskSpace(index) => self.machines[index].files().set_capacity_bytes(None),
        }
    }

    fn end_process(&mut self, index: usize, unsynced: Unsynced) {
        // The disk comes first, because dropping the node's parts must not clean anything up.
        self.machines[index].cut_off(CrashOptions { seed: self.random.random(), unsynced });
        self.sim.crash(self.name(index));
    }
}
