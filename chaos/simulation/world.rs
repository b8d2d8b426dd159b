//! The simulated machines and their network: advances time, and injects and repairs faults.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::availability::Availability;
use rivermark_fs::{CrashOptions, Unsynced};
use rivermark_output::with_causes;
use rivermark_types::versions::PROTOCOL_VERSION;
use turmoil::{Builder, Sim};

use crate::cluster::{Machine, latest_topology, name};
use crate::disk::slow::SlowDisk;
use crate::features::activity;
use crate::features::pairs::Pairs;
use crate::history::power::{PowerCut, Trigger};
use crate::network::paths::{self, PathFault};
use crate::resharding::progress::MigrationLog;
use crate::{determinism, resharding, upgrade};

/// The time resolution of the network, and of the clocks of all programs.
pub const TICK: Duration = Duration::from_millis(2);
/// The simulated program in which the usual clients run.
pub const CLIENTS: &str = "clients";
/// The simulated program that takes and restores backups, erases, and fills the nodes up to their limits.
pub const TOOLS: &str = "tools";
/// A process that exited by itself is restarted after this time, as a supervisor would do.
pub const RESTART_DELAY: Duration = Duration::from_millis(500);
/// The longest time for which a node that was stopped stays down.
pub const DOWN_MS_MAX: u64 = 1_500;
/// More than a host uses in a run. turmoil panics if a port is used again while a peer has missed the end of its last connection.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 20_000..=u16::MAX;

thread_local! {
    static NOTES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Adds a line to the log of faults, from within a simulated program.
pub fn note(what: String) {
    NOTES.with_borrow_mut(|notes| notes.push(what));
}

/// A link between two programs, by their names.
pub type Link = (String, String);

/// A fault that has to be undone.
pub enum Repair {
    /// Links that are cut.
    Links(Vec<Link>),
    /// A node whose links are slow.
    Latency(usize),
    /// A node that is down.
    Start(usize),
    DiskSpace(usize),
    DiskSpeed(usize),
    /// A node with a [`PathFault`].
    Paths(usize),
}

/// What a scenario asks the clients to do. They clear each request when it is done.
#[derive(Default)]
pub struct Requests {
    /// A single write by a new client through this machine.
    pub probe: Cell<Option<usize>>,
    /// The goal of this many nodes.
    pub scale: Cell<Option<u64>>,
    pub resharding: Cell<Option<resharding::Request>>,
    /// The scenario adds its faults, and the clients what they see.
    pub availability: RefCell<Availability>,
    /// Set once a shard with slots has been recovered, which the follower of a standby must notice.
    pub has_recovered_slots: Cell<bool>,
    /// Set while the standby is to have faults although the source is repaired.
    pub standby_faults: Cell<bool>,
    /// Set while a scenario allows no writes but its own.
    pub pauses_witnesses: Cell<bool>,
}

pub fn new_sim(seed: u64, latency_max: Duration) -> Sim<'static> {
    Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + Duration::from_secs(determinism::EPOCH_S))
        .tick_duration(TICK)
        .simulation_duration(Duration::from_secs(3600))
        .min_message_latency(Duration::ZERO)
        .max_message_latency(latency_max)
        .tcp_capacity(4096)
        .ephemeral_ports(EPHEMERAL_PORTS)
        .build()
}

/// The machines of a second cluster, and their faults.
pub struct Site {
    machines: Vec<Arc<Machine>>,
    repairs: Vec<(Duration, Repair)>,
}

impl Site {
    pub fn new(machines: Vec<Arc<Machine>>) -> Self {
        Self { machines, repairs: Vec::new() }
    }
}

/// Machines are named by their indexes in `machines`.
pub struct World {
    pub sim: Sim<'static>,
    pub machines: Vec<Arc<Machine>>,
    /// The source of randomness for all faults.
    pub random: StdRng,
    pub requests: Rc<Requests>,
    pub has_filled_a_disk: bool,
    pub migration_log: MigrationLog,
    pub pairs: Pairs,
    /// Whether the usual clients are at work, and not cut off by a scenario.
    pub has_clients: bool,
    /// The second cluster, while the run has one.
    pub standby: Option<Site>,
    latency_max: Duration,
    repairs: Vec<(Duration, Repair)>,
    /// Machines that are deliberately kept down.
    held: BTreeSet<u64>,
    /// A human-readable log of the faults and repairs.
    fault_log: Vec<String>,
}

impl World {
    pub fn new(sim: Sim<'static>, seed: u64, machines: Vec<Arc<Machine>>, latency_max: Duration) -> Self {
        let random = StdRng::seed_from_u64(seed.rotate_left(17));
        Self {
            sim,
            machines,
            random,
            requests: Default::default(),
            has_filled_a_disk: Default::default(),
            migration_log: Default::default(),
            pairs: Default::default(),
            has_clients: false,
            standby: None,
            latency_max,
            repairs: Default::default(),
            held: Default::default(),
            fault_log: Default::default(),
        }
    }

    /// Applies an action to the machines of the standby, if there is one. It must not advance time.
    pub fn at_standby(&mut self, action: impl FnOnce(&mut Self)) {
        let Some(mut site) = self.standby.take() else { return };
        self.swap(&mut site);
        action(self);
        self.swap(&mut site);
        self.standby = Some(site);
    }

    /// Checks the machines of the standby a last time, and stops them for good.
    pub fn remove_standby(&mut self) {
        let Some(site) = self.standby.take() else { return };
        for machine in site.machines {
            machine.check_invariants("after the promotion");
            if let Some(violation) = machine.violation() {
                self.machines[0].report(violation);
            }
            self.sim.crash(name(machine.id));
        }
    }

    fn swap(&mut self, site: &mut Site) {
        std::mem::swap(&mut self.machines, &mut site.machines);
        std::mem::swap(&mut self.repairs, &mut site.repairs);
    }

    pub fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    pub fn fault_log(&self) -> &[String] {
        &self.fault_log
    }

    pub fn log(&mut self, what: &str) {
        self.fault_log.push(format!("{:>6} ms  {what}", self.now().as_millis()));
    }

    /// The name of a machine in the simulated network.
    pub fn name(&self, index: usize) -> String {
        name(self.machines[index].id)
    }

    /// Returns the first safety violation that was seen on a node of either cluster.
    pub fn violation(&self) -> Option<String> {
        let of_standby = self.standby.iter().flat_map(|site| &site.machines);
        self.machines.iter().chain(of_standby).find_map(|machine| machine.violation())
    }

    /// Advances time by one tick. Returns whether the clients are done.
    ///
    /// # Errors
    /// The clients have failed, or a node has shown a violation.
    pub fn step(&mut self) -> Result<bool, String> {
        if self.machines[0].spec.version < PROTOCOL_VERSION {
            upgrade::check_versions(&self.machines);
        }
        self.violation().map_or(Ok(()), Err)?;
        for change in self.migration_log.observe(latest_topology(&self.machines)) {
            self.log(&change);
        }
        for line in NOTES.take() {
            self.log(&line);
        }
        self.pairs.observe(activity::current(&self.machines, self.has_clients));
        determinism::set_elapsed(self.now());
        self.sim.step().map_err(|error| with_causes(&*error))
    }

    /// Schedules the restart of processes that have exited, and repairs faults that have lasted long enough.
    pub fn supervise(&mut self) {
        let now = self.now();
        self.stop_machines_without_power();
        for index in 0..self.machines.len() {
            if let Some(reason) = self.machines[index].exit_reason() {
                self.log(&format!("{} exited: {reason}", self.name(index)));
                self.kill_process(index, Unsynced::Kept);
                self.start_after(index, RESTART_DELAY);
            }
        }
        let due: Vec<_> = self.repairs.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, repair) in due {
            self.repair(repair);
        }
        self.at_standby(Self::supervise);
    }

    /// Repairs everything in the cluster at once. Returns once every process runs.
    pub fn heal(&mut self) {
        self.stop_machines_without_power();
        let repairs = std::mem::take(&mut self.repairs);
        for (_, repair) in repairs {
            self.repair(repair);
        }
        for machine in &self.machines {
            machine.set_skew(0);
            machine.cancel_power_cut();
            machine.files().fail_next_syncs(0);
            machine.files().fail_next_writes(0);
        }
        self.log("all faults are repaired");
    }

    /// A random duration of at most `max` milliseconds.
    pub fn random_duration(&mut self, max: u64) -> Duration {
        Duration::from_millis(self.random.random_range(1..=max))
    }

    /// A random machine.
    pub fn random_machine(&mut self) -> usize {
        self.random.random_range(0..self.machines.len())
    }

    /// The links between a machine and all other machines.
    pub fn links_of(&self, index: usize) -> Vec<Link> {
        let others = (0..self.machines.len()).filter(|other| *other != index);
        others.map(|other| (self.name(index), self.name(other))).collect()
    }

    /// The links between a machine and the programs of the usual clients and of the tools.
    pub fn client_links_of(&self, index: usize) -> [Link; 2] {
        [CLIENTS, TOOLS].map(|program| (self.name(index), program.to_owned()))
    }

    /// Cuts links, and drops the data in flight on them.
    pub fn cut(&mut self, links: Vec<Link>, until: Duration) {
        for (a, b) in &links {
            self.sim.partition(a.as_str(), b.as_str());
        }
        self.repair_at(until, Repair::Links(links));
    }

    /// Sets the latency range between a machine and all others.
    pub fn set_latency(&self, index: usize, min: Duration, max: Duration) {
        for (a, b) in self.links_of(index) {
            self.sim.set_link_latency(a.as_str(), b.as_str(), min);
            self.sim.set_link_max_message_latency(a.as_str(), b.as_str(), max);
        }
    }

    pub fn slow_down_disk(&mut self, index: usize, fault: SlowDisk, until: Duration) {
        self.log(&format!("on {}, {fault}", self.name(index)));
        self.machines[index].disk_speed.set(Some(fault));
        self.repair_at(until, Repair::DiskSpeed(index));
    }

    pub fn break_paths(&mut self, index: usize, fault: PathFault, until: Duration) {
        self.log(&format!("{} {fault}", self.name(index)));
        paths::set(self.machines[index].id, Some(fault));
        self.repair_at(until, Repair::Paths(index));
    }

    pub fn is_down(&self, index: usize) -> bool {
        self.repairs.iter().any(|(_, repair)| matches!(repair, Repair::Start(down) if *down == index))
    }

    /// Kills a process, and restarts it after a random time.
    pub fn stop(&mut self, index: usize, unsynced: Unsynced) {
        self.go_down(index, unsynced);
        let down_for = self.random_duration(DOWN_MS_MAX);
        self.start_after(index, down_for);
    }

    /// Kills a process, and cancels any scheduled restart. The caller decides when it starts again.
    pub fn go_down(&mut self, index: usize, unsynced: Unsynced) {
        let how = if unsynced == Unsynced::Kept { "is killed" } else { "loses power" };
        self.log(&format!("{} {how}", self.name(index)));
        self.repairs.retain(|(_, repair)| !matches!(repair, Repair::Start(down) if *down == index));
        self.kill_process(index, unsynced);
    }

    /// Makes the power of a machine fail during one of its next operations on history files, even after a restart. An earlier
    /// cut that has not happened yet stays.
    pub fn arm_power_cut(&mut self, index: usize, trigger: Trigger) {
        if *self.machines[index].power_cut.lock() == PowerCut::None {
            let cut = PowerCut::random(trigger, &mut self.random);
            self.log(&format!("the power of {} will fail: {cut:?}", self.name(index)));
            *self.machines[index].power_cut.lock() = cut;
        }
    }

    pub fn start_after(&mut self, index: usize, pause: Duration) {
        self.repair_at(self.now() + pause, Repair::Start(index));
    }

    /// Stops a machine, and starts it again with an empty disk.
    pub fn lose_disk(&mut self, index: usize) {
        self.stop(index, Unsynced::Lost);
        self.machines[index].disk.lock().lose();
        self.log(&format!("{} has lost its disk", self.name(index)));
    }

    /// Keeps exactly these nodes down, once everything is repaired.
    pub fn hold_down(&mut self, wanted: &BTreeSet<u64>) {
        for index in 0..self.machines.len() {
            let id = self.machines[index].id;
            match (wanted.contains(&id), self.held.contains(&id)) {
                (true, false) => self.kill_process(index, Unsynced::Kept),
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
                self.log(&format!("{} starts", self.name(index)));
                self.sim.bounce(self.name(index));
            }
            Repair::Paths(index) => paths::set(self.machines[index].id, None),
            Repair::DiskSpace(index) => self.machines[index].files().set_capacity_bytes(None),
            Repair::DiskSpeed(index) => {
                self.log(&format!("the disk of {} works again", self.name(index)));
                self.machines[index].disk_speed.set(None);
            }
        }
    }

    fn stop_machines_without_power(&mut self) {
        for index in 0..self.machines.len() {
            if self.machines[index].has_lost_power() {
                self.go_down(index, Unsynced::Random);
                let down_for = self.random_duration(RESTART_DELAY.as_millis() as u64);
                self.start_after(index, down_for);
            }
        }
    }

    fn kill_process(&mut self, index: usize, unsynced: Unsynced) {
        // The disk comes first, because dropping the node's parts must not clean anything up.
        self.machines[index].crash(CrashOptions { seed: self.random.random(), unsynced });
        self.sim.crash(self.name(index));
    }
}
