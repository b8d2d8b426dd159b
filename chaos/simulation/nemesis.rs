//! Faults, drawn from the seed. Each one begins, lasts for a while and is repaired, and several may overlap.

use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use rivermark_fs::Unsynced;

use crate::cluster::can_spare;
use crate::copies::Copy;
use crate::world::{CLIENTS, DOWN_MS_MAX, Link, Repair, SUPERVISED, World};

const PAUSE_MS_MAX: u64 = 1_500;
const LASTS_MS_MAX: u64 = 2_500;
/// Long enough for the other nodes to elect a leader, if they may.
const WITNESSES_DOWN_FOR: Duration = Duration::from_millis(2_500);
const SKEW_MS_MAX: i64 = 5_000;
const LATENCY_MS_MAX: u64 = 150;
/// The most space that is left on a disk that runs full.
const LEFT_BYTES_MAX: u64 = 64 * 1024;
/// How often a run's faults begin with the copy of a folder: later on, there is seldom the calm that this
/// needs.
const COPY_FIRST: f64 = 0.25;

#[derive(Default)]
pub struct Nemesis {
    next: Duration,
    /// The copy of a folder that is to be put back.
    copy: Option<Copy>,
}

impl Nemesis {
    /// Injects a fault, if it is time for one. Must be called at every tick.
    pub fn harm(&mut self, world: &mut World) {
        let now = world.now();
        if let Some(copy) = &mut self.copy {
            copy.look_at(&world.machines[copy.machine], now);
        }
        if now < self.next {
            return;
        }
        if self.next.is_zero() && world.random.random_bool(COPY_FIRST) {
            return self.copy_a_folder(world);
        }
        match self.copy.take() {
            Some(copy) if now < copy.returns_at() => return self.leave_one_behind(world, copy),
            Some(copy) if copy.behind.is_some() => {
                self.next = now + WITNESSES_DOWN_FOR;
                return put_back(world, copy);
            }
            Some(copy) => put_back(world, copy),
            None => {}
        }
        self.next = now + world.ms(PAUSE_MS_MAX);
        let until = now + world.ms(LASTS_MS_MAX);
        match world.random.random_range(0..17) {
            0 | 1 => isolate(world, until),
            2 => cut_one_way(world, until),
            3 => leave_a_bridge(world, until),
            4 => lose_segments(world),
            5 => slow_down(world, until),
            6 | 7 => stop_one(world, Unsynced::Random),
            8 => stop_one(world, Unsynced::Kept),
            9 => stop_all(world),
            10 => fail_disk(world),
            11 => fill_disk(world, until),
            12 | 13 => lose_disk(world),
            14 => interrupt_a_change(world),
            _ => move_clock(world),
        }
    }

    /// Nothing else happens until the copy is put back, except that one of the other nodes may miss the last
    /// moment.
    fn copy_a_folder(&mut self, world: &mut World) {
        let index = world.any();
        let copy = Copy::make(index, &world.machines[index], world.now());
        self.next =
            if world.random.random_bool(0.5) { copy.others_have_heard_at() } else { copy.returns_at() };
        self.copy = Some(copy);
        world.tell(&format!("the folder of {} is copied", world.name(index)));
    }

    /// The node that is behind and the one that forgets are a majority of three, and neither has the last
    /// acknowledged writes.
    fn leave_one_behind(&mut self, world: &mut World, mut copy: Copy) {
        let last = world.machines.len() - 1;
        let behind = (copy.machine + world.random.random_range(1..=last)) % (last + 1);
        world.tell(&format!("{} misses what happens", world.name(behind)));
        self.next = copy.returns_at();
        world.cut(world.links_of(behind), self.next);
        copy.behind = Some(behind);
        self.copy = Some(copy);
    }
}

/// The links of a random node to the other nodes and, now and then, to the clients.
fn any_links(world: &mut World) -> Vec<Link> {
    let index = world.any();
    let mut links = world.links_of(index);
    if world.random.random_bool(0.3) {
        links.push((world.name(index), CLIENTS.to_owned()));
    }
    links
}

/// Tells what happens between a node and the other ends of its links.
fn tell_links(world: &mut World, links: &[Link], what: &str) {
    let others: Vec<&str> = links.iter().map(|(_, other)| other.as_str()).collect();
    world.tell(&format!("{} {what} {}", links[0].0, others.join(", ")));
}

fn isolate(world: &mut World, until: Duration) {
    let links = any_links(world);
    tell_links(world, &links, "is cut off from");
    world.cut(links, until);
}

fn cut_one_way(world: &mut World, until: Duration) {
    let (links, outward) = (any_links(world), world.random.random_bool(0.5));
    tell_links(world, &links, if outward { "is not heard by" } else { "does not hear" });
    for (own, other) in &links {
        let (from, to) = if outward { (own, other) } else { (other, own) };
        world.sim.partition_oneway(from.as_str(), to.as_str());
    }
    world.repair_at(until, Repair::Links(links));
}

/// Separates two halves of the nodes, except for one node that both halves can reach.
fn leave_a_bridge(world: &mut World, until: Duration) {
    let bridge = world.any();
    let names: Vec<String> = world.links_of(bridge).into_iter().map(|(_, other)| other).collect();
    let (left, right) = names.split_at(names.len() / 2);
    let links = left.iter().flat_map(|a| right.iter().map(|b| (a.clone(), b.clone()))).collect();
    world.tell(&format!("only {} hears all", world.name(bridge)));
    world.cut(links, until);
}

/// Loses everything in transit between one node and others, and with it their connections.
fn lose_segments(world: &mut World) {
    let links = any_links(world);
    tell_links(world, &links, "loses connections to");
    world.cut(links, world.now());
}

fn slow_down(world: &mut World, until: Duration) {
    let (index, latency) = (world.any(), world.ms(LATENCY_MS_MAX));
    world.tell(&format!("{} is up to {} ms away", world.name(index), latency.as_millis()));
    world.set_latency(index, Duration::ZERO, latency);
    world.repair_at(until, Repair::Latency(index));
}

fn stop_one(world: &mut World, unsynced: Unsynced) {
    let index = world.any();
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
fn lose_disk(world: &mut World) {
    let index = world.any();
    if !world.is_down(index) && can_spare(&world.machines, index) {
        world.lose_disk(index);
    }
}

fn put_back(world: &mut World, copy: Copy) {
    let (index, machine) = (copy.machine, Arc::clone(&world.machines[copy.machine]));
    let Some(forgetful) = copy.would_forget(&machine.replicas()) else { return };
    if world.is_down(index) || !can_spare(&world.machines, index) {
        return;
    }
    world.go_down(index, Unsynced::Lost);
    let down_for = if copy.behind.is_some() { SUPERVISED } else { world.ms(DOWN_MS_MAX) };
    world.start_after(index, down_for);
    let forget = forgetful.len();
    machine.disk.lock().put_back(copy.disk, forgetful);
    world.tell(&format!("{} has its old folder back, {forget} replicas forget something", world.name(index)));
    for other in 0..world.machines.len() {
        if copy.behind.is_some_and(|behind| behind != other) && !world.is_down(other) {
            world.go_down(other, Unsynced::Kept);
            world.start_after(other, WITNESSES_DOWN_FOR);
        }
    }
}

/// Kills the leader of a shard whose members are changing.
fn interrupt_a_change(world: &mut World) {
    if let Some(index) = world.machines.iter().position(|machine| machine.leads_a_change()) {
        world.tell(&format!("{} is changing members", world.name(index)));
        world.stop(index, Unsynced::Kept);
    }
}

fn fail_disk(world: &mut World) {
    let index = world.any();
    let disk = world.machines[index].files();
    let what = if world.random.random_bool(0.7) {
        disk.fail_next_syncs(1);
        "sync"
    } else {
        disk.fail_next_writes(1);
        "write"
    };
    world.tell(&format!("the next {what} of {} fails", world.name(index)));
}

fn fill_disk(world: &mut World, until: Duration) {
    let index = world.any();
    let left = world.random.random_range(0..LEFT_BYTES_MAX);
    let disk = world.machines[index].files();
    disk.set_capacity_bytes(Some(disk.used_bytes() + left));
    world.tell(&format!("{} has {left} bytes of disk left", world.name(index)));
    world.repair_at(until, Repair::DiskSpace(index));
}

fn move_clock(world: &mut World) {
    let (index, skew_ms) = (world.any(), world.random.random_range(-SKEW_MS_MAX..=SKEW_MS_MAX));
    world.machines[index].set_skew(skew_ms);
    world.tell(&format!("the clock of {} jumps to {skew_ms:+} ms", world.name(index)));
}
