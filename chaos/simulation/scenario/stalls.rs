//! A scenario in which disks hang or crawl: first one at a time, then those of a majority, and at last all during an election.

use std::time::Duration;

use rivermark_checkers::availability::MinorityFault;
use rivermark_fs::Unsynced;
use rivermark_types::ShardId;

use crate::disk::slow::{HISTORY, LOG, SlowDisk};
use crate::scenario::{ScenarioResult, expect, is_healthy, leader_of, leaders, replicas, wait, wait_for};
use crate::world::World;

const SHARD: ShardId = ShardId::new(1);
/// What the manual promises to writers.
const HUNG_BOUND: Duration = Duration::from_secs(3);
/// A disk that crawls makes progress, so it takes longer to judge it.
const CRAWLING_BOUND: Duration = Duration::from_secs(6);
const MINORITY_FOR: Duration = Duration::from_millis(6_500);
/// Long enough for the status to have to report it.
const MAJORITY_FOR: Duration = Duration::from_secs(9);
/// A single vote then takes longer to store than any election timeout.
const SLOW_VOTE: Duration = Duration::from_millis(800);
/// Several elections fail before the timeout is long enough, so they get this much more time than other things.
const SLOW_ELECTIONS: Duration = Duration::from_secs(15);

pub(super) fn slow_down_disks(world: &mut World, seed: u64) -> ScenarioResult {
    let history = SlowDisk { directory: HISTORY, ..SlowDisk::HUNG };
    let first = SlowDisk::hung(seed);
    let random = SlowDisk::random(&mut world.random);
    for (fault, hits_leader) in [(first, true), (random, seed.is_multiple_of(2)), (history, true)] {
        let (leader, _) = expect(world, "the shard has a leader", |world| leader_of(world, SHARD))?;
        let mut hosts = replicas(world).filter(|(_, replica)| replica.shard == SHARD).map(|(index, _)| index);
        let index =
            hosts.find(|index| (*index == leader) == hits_leader).ok_or("the shard has no follower")?;
        drop(hosts);
        let during = world.now()..world.now() + MINORITY_FOR;
        world.slow_down_disk(index, fault, during.end);
        let bound = if fault.delay.is_some() { CRAWLING_BOUND } else { HUNG_BOUND };
        world.requests.availability.borrow_mut().faults.push(MinorityFault { during, bound });
        wait(world, MINORITY_FOR + Duration::from_secs(1))?;
        expect(world, "every replica has caught up", |world| {
            (is_healthy(world) && replicas(world).all(|(_, replica)| !replica.lags)).then_some(())
        })?;
    }
    // Either nothing is committed, or nothing is applied.
    let (leader, _) = expect(world, "the shard has a leader", |world| leader_of(world, SHARD))?;
    for index in 0..world.machines.len() {
        match seed % 3 {
            0 if index == leader => {}
            0 | 1 => world.slow_down_disk(index, SlowDisk::HUNG, world.now() + MAJORITY_FOR),
            _ => world.slow_down_disk(index, history, world.now() + MAJORITY_FOR),
        }
    }
    wait(world, MAJORITY_FOR)?;
    wait_for(world, Duration::from_secs(1), |world| {
        note_leaders(world);
        None::<()>
    })?;
    elect_on_slow_disks(world)
}

/// Must not be called while a disk hangs, because a stalled leader does not excuse an outage.
fn note_leaders(world: &World) {
    let mut availability = world.requests.availability.borrow_mut();
    for (_, leader) in leaders(world) {
        availability.had_leader.entry(leader.shard.get()).or_default().push(world.now());
    }
}

fn elect_on_slow_disks(world: &mut World) -> ScenarioResult {
    let (index, old) = expect(world, "the shard has recovered", |world| {
        leader_of(world, SHARD).filter(|_| is_healthy(world))
    })?;
    let slow = SlowDisk { directory: LOG, operation: None, delay: Some(SLOW_VOTE) };
    for index in 0..world.machines.len() {
        world.slow_down_disk(index, slow, Duration::MAX);
    }
    world.stop(index, Unsynced::Kept);
    let has_committed = |world: &World| {
        note_leaders(world);
        let (_, new) = leader_of(world, SHARD)?;
        (new.term > old.term && new.committed > old.last_log).then_some(())
    };
    wait_for(world, SLOW_ELECTIONS, has_committed)?;
    expect(world, "a new leader has committed an entry, although all disks are slow", has_committed)
}
