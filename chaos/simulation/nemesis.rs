//! Faults, drawn from the seed. Each one begins, lasts for a while and is repaired, and several may overlap.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_fs::Unsynced;

use crate::cluster::can_lose_disk;
use crate::copies::DiskCopy;
use crate::disk::slow::SlowDisk;
use crate::features::Feature;
use crate::history::power::Trigger;
use crate::network::paths::PathFault;
use crate::world::{DOWN_MS_MAX, Link, RESTART_DELAY, Repair, World};

const PAUSE_MS_MAX: u64 = 1_500;
const DURATION_MS_MAX: u64 = 2_500;
/// Long enough for the other nodes to elect a leader, if they may.
const WITNESSES_DOWN_FOR: Duration = Duration::from_millis(2_500);
const SKEW_MS_MAX: i64 = 5_000;
const LATENCY_MS_MAX: u64 = 150;
/// The maximum free space on a disk that is filled.
const FREE_BYTES_MAX: u64 = 64 * 1024;
/// The probability that a run's first fault is a directory copy. Later on, the cluster is seldom quiet enough for one.
const COPY_FIRST: f64 = 0.25;
/// The share of faults that are slow disks, in the seeds that have them.
const SLOW_DISK: f64 = 0.35;

#[derive(Default)]
pub struct Nemesis {
    next: Duration,
    /// The directory copy that is waiting to be restored.
    copy: Option<DiskCopy>,
}

impl Nemesis {
    /// Makes a nemesis that copies no directory. Only the first fault of a run may do that.
    pub fn without_copies(world: &World) -> Self {
        Self { next: world.now(), copy: None }
    }

    /// Whether a directory copy is waiting to be restored, so that no node may be disturbed.
    pub fn holds_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// Injects a fault, if it is time for one. Must be called at every tick.
    pub fn inject(&mut self, world: &mut World) {
        let now = world.now();
        if let Some(copy) = &mut self.copy {
            copy.observe(&world.machines[copy.machine], now);
        }
        if now < self.next {
            return;
        }
        if self.next.is_zero() && world.random.random_bool(COPY_FIRST) {
            return self.copy_directory(world);
        }
        match self.copy.take() {
            Some(copy) if now < copy.restore_at() => return self.leave_one_behind(world, copy),
            Some(copy) if copy.behind.is_some() => {
                self.next = now + WITNESSES_DOWN_FOR;
                return restore(world, copy);
            }
            Some(copy) => restore(world, copy),
            None => {}
        }
        self.next = now + world.random_duration(PAUSE_MS_MAX);
        let until = now + world.random_duration(DURATION_MS_MAX);
        if world.machines[0].spec.has(Feature::SlowDisks) && world.random.random_bool(SLOW_DISK) {
            let index = world.random_machine();
            let fault = SlowDisk::random(&mut world.random);
            // Longer than other faults, so that most lead to a handover.
            return world.slow_down_disk(index, fault, until + Duration::from_secs(1));
        }
        match world.random.random_range(0..19) {
            0 | 1 => isolate(world, until),
            2 => partition_one_way(world, until),
            3 => partition_with_bridge(world, until),
            4 => lose_segments(world),
            5 => slow_down(world, until),
            6 | 7 => stop_one(world, Unsynced::Random),
            8 => stop_one(world, Unsynced::Kept),
            9 => stop_all(world),
            10 => fail_disk(world),
            11 => fill_disk(world, until),
            12 => lose_disk(world, false),
            13 => lose_disk(world, true),
            14 => interrupt_membership_change(world),
            15 => cut_power_in_history(world),
            16 | 17 => break_paths(world, until),
            _ => skew_clock(world),
        }
    }

    /// Copies the data directory of a random node. No other fault is injected until the copy is restored, except that one of the other
    /// nodes may be partitioned just before.
    fn copy_directory(&mut self, world: &mut World) {
        let index = world.random_machine();
        let copy = DiskCopy::make(index, &world.machines[index], world.now());
        self.next =
            if world.random.random_bool(0.5) { copy.watermarks_saved_at() } else { copy.restore_at() };
        self.copy = Some(copy);
        world.log(&format!("the data directory of {} is copied", world.name(index)));
    }

    /// The lagging node and the rolled-back one are a majority of three, and neither has the last acknowledged writes.
    fn leave_one_behind(&mut self, world: &mut World, mut copy: DiskCopy) {
        let last = world.machines.len() - 1;
        let behind = (copy.machine + world.random.random_range(1..=last)) % (last + 1);
        world.log(&format!("{} is partitioned until the restore", world.name(behind)));
        self.next = copy.restore_at();
        world.cut(world.links_of(behind), self.next);
        copy.behind = Some(behind);
        self.copy = Some(copy);
    }
}

/// The links of a random node to the other nodes and, now and then, to the clients.
fn random_links(world: &mut World) -> Vec<Link> {
    let index = world.random_machine();
    let mut links = world.links_of(index);
    if world.random.random_bool(0.3) {
        links.extend(world.client_links_of(index));
    }
    links
}

/// Logs a fault on the links between a node and its peers.
fn log_links(world: &mut World, links: &[Link], what: &str) {
    let others: Vec<&str> = links.iter().map(|(_, other)| other.as_str()).collect();
    world.log(&format!("{} {what} {}", links[0].0, others.join(", ")));
}

fn isolate(world: &mut World, until: Duration) {
    let links = random_links(world);
    log_links(world, &links, "is partitioned from");
    world.cut(links, until);
}

fn partition_one_way(world: &mut World, until: Duration) {
    let links = random_links(world);
    let outward = world.random.random_bool(0.5);
    log_links(world, &links, if outward { "cannot send to" } else { "cannot receive from" });
    for (own, other) in &links {
        let (from, to) = if outward { (own, other) } else { (other, own) };
        world.sim.partition_oneway(from.as_str(), to.as_str());
    }
    world.repair_at(until, Repair::Links(links));
}

/// Separates two halves of the nodes, except for one node that both halves can reach.
fn partition_with_bridge(world: &mut World, until: Duration) {
    let bridge = world.random_machine();
    let names: Vec<String> = world.links_of(bridge).into_iter().map(|(_, other)| other).collect();
    let (left, right) = names.split_at(names.len() / 2);
    let links = left.iter().flat_map(|a| right.iter().map(|b| (a.clone(), b.clone()))).collect();
    world.log(&format!("the network is split, and only {} reaches both halves", world.name(bridge)));
    world.cut(links, until);
}

/// Loses everything in transit between one node and others, and with it their connections.
fn lose_segments(world: &mut World) {
    let links = random_links(world);
    log_links(world, &links, "loses connections to");
    world.cut(links, world.now());
}

/// Longer than other faults, so that many lead to a handover.
fn break_paths(world: &mut World, until: Duration) {
    let index = world.random_machine();
    let fault = *PathFault::ALL.choose(&mut world.random).expect("there are three");
    world.break_paths(index, fault, until + Duration::from_secs(3));
}

fn slow_down(world: &mut World, until: Duration) {
    let index = world.random_machine();
    let latency = world.random_duration(LATENCY_MS_MAX);
    world.log(&format!("{} has a latency of up to {} ms", world.name(index), latency.as_millis()));
    world.set_latency(index, Duration::ZERO, latency);
    world.repair_at(until, Repair::Latency(index));
}

fn stop_one(world: &mut World, unsynced: Unsynced) {
    let index = world.random_machine();
    if !world.is_down(index) {
        world.stop(index, unsynced);
    }
}

fn stop_all(world: &mut World) {
    for index in 0..world.machines.len() {
        if !world.is_down(index) {
            world.stop(index, Unsynced::Random);
        }
    }
}

/// Starts a node again with an empty disk, unless a majority of a shard would then be lost.
fn lose_disk(world: &mut World, interrupts_filling: bool) {
    let index = world.random_machine();
    if !world.is_down(index) && can_lose_disk(&world.machines, index) {
        world.lose_disk(index);
        if interrupts_filling {
            world.arm_power_cut(index, Trigger::Fill);
        }
    }
}

fn cut_power_in_history(world: &mut World) {
    let index = world.random_machine();
    let trigger = if world.random.random() { Trigger::Create } else { Trigger::Remove };
    world.arm_power_cut(index, trigger);
}

fn restore(world: &mut World, copy: DiskCopy) {
    let index = copy.machine;
    let behind = copy.behind;
    if !copy.restore(world) {
        return;
    }
    let down_for = if behind.is_some() { RESTART_DELAY } else { world.random_duration(DOWN_MS_MAX) };
    world.start_after(index, down_for);
    for other in 0..world.machines.len() {
        if behind.is_some_and(|behind| behind != other) && !world.is_down(other) {
            world.go_down(other, Unsynced::Kept);
            world.start_after(other, WITNESSES_DOWN_FOR);
        }
    }
}

/// Kills the leader of a shard during a membership change.
fn interrupt_membership_change(world: &mut World) {
    if let Some(index) = world.machines.iter().position(|machine| machine.leads_membership_change()) {
        world.log(&format!("{} is leading a membership change", world.name(index)));
        world.stop(index, Unsynced::Kept);
    }
}

fn fail_disk(world: &mut World) {
    let index = world.random_machine();
    let disk = world.machines[index].files();
    let what = if world.random.random_bool(0.7) {
        disk.fail_next_syncs(1);
        "sync"
    } else {
        disk.fail_next_writes(1);
        "write"
    };
    world.log(&format!("the next {what} of {} fails", world.name(index)));
}

fn fill_disk(world: &mut World, until: Duration) {
    let index = world.random_machine();
    let left = world.random.random_range(0..FREE_BYTES_MAX);
    let disk = world.machines[index].files();
    disk.set_capacity_bytes(Some(disk.used_bytes() + left));
    world.has_filled_a_disk = true;
    world.log(&format!("{} has {left} bytes of free disk space", world.name(index)));
    world.repair_at(until, Repair::DiskSpace(index));
}

fn skew_clock(world: &mut World) {
    let index = world.random_machine();
    let skew_ms = world.random.random_range(-SKEW_MS_MAX..=SKEW_MS_MAX);
    world.machines[index].set_skew(skew_ms);
    world.log(&format!("the clock of {} jumps to {skew_ms:+} ms", world.name(index)));
}
