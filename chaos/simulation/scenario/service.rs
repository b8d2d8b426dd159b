//! Scenarios in which every process runs and sends heartbeats, and yet clients are not served, or only slowly.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_fs::Unsynced;
use rivermark_types::{ShardId, Term};
use tokio::time::{Instant, timeout};

use super::client::{cut_off_the_usual_clients, run_client};
use super::{ScenarioResult, expect, heal, leader_of, leaders, slow_down, wait};
use crate::calls::{retry, send_once};
use crate::clients::connect;
use crate::cluster::latest_topology;
use crate::disk::slow::SlowDisk;
use crate::network::paths::PathFault;
use crate::service;
use crate::trials::hash_tags;
use crate::world::World;

/// Long enough for a witness to give its verdict.
const UNSERVED_FOR: Duration = Duration::from_secs(19);
const FLAPPING_FOR: Duration = Duration::from_secs(120);
const FLAP: Duration = Duration::from_secs(2);
/// The node loses its shard, gets it back, and loses it again.
const ELECTIONS_MAX: u32 = 3;
/// Longer than the balancer waits.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// Longer than any rule waits before a leader steps down.
const OVERLOAD_FOR: Duration = Duration::from_secs(7);
const STEP: Duration = Duration::from_millis(100);

/// A leader has each kind of fault while the usual clients work. The others must take over.
pub(super) fn break_paths_of_leaders(world: &mut World) -> ScenarioResult {
    for fault in PathFault::ALL {
        let machines = world.machines.clone();
        let begins_at_leader = world.random.random();
        run_client(world, "majority", async move {
            service::check_majority(&machines, fault, begins_at_leader).await
        })??;
        heal(world)?;
    }
    Ok(())
}

/// The clients of one node are not served, and nothing can be done about it. Its status must say so.
pub(super) fn leave_clients_unserved(world: &mut World) -> ScenarioResult {
    // They expect no refusal at `maxclients`.
    cut_off_the_usual_clients(world)?;
    world.requests.pauses_witnesses.set(false);
    let leader =
        expect(world, "the shard has a leader", |world| service::leader_of_large_writes(&world.machines))?;
    let index = world.machines.iter().position(|machine| machine.id != leader).ok_or("there is one node")?;
    let node = world.machines[index].id;
    world.log(&format!("{} is at maxclients", world.name(index)));
    let full = run_client(world, "leak", async move {
        let mut connection = connect(node).await?;
        connection.command(&["CONFIG", "SET", "maxclients", "1"]).await?;
        tokio::time::sleep(UNSERVED_FOR).await;
        connection.command(&["CONFIG", "SET", "maxclients", "10000"]).await
    });
    full?.map_err(|error| format!("cannot set maxclients: {error}"))?;
    world.break_paths(index, PathFault::LargePacketsOut, Duration::MAX);
    run_client(world, "writer", async move { drop(timeout(UNSERVED_FOR, service::write_large(node)).await) })
}

/// The node and the term of each shard's latest leader.
fn latest_leaders(world: &World) -> BTreeMap<ShardId, (usize, Term)> {
    let latest = leaders(world).filter_map(|(_, of)| leader_of(world, of.shard));
    latest.map(|(index, of)| (of.shard, (index, of.term))).collect()
}

fn wait_until_leaders_stay(world: &mut World) -> ScenarioResult<BTreeMap<ShardId, (usize, Term)>> {
    for _ in 0..10 {
        let before = latest_leaders(world);
        wait(world, SETTLED_AFTER)?;
        if latest_leaders(world) == before {
            return Ok(before);
        }
    }
    Err("the leaders keep changing without any fault".to_owned())
}

/// A leader's node is cut off or killed at a fixed interval.
pub(super) fn flap(world: &mut World) -> ScenarioResult {
    cut_off_the_usual_clients(world)?;
    let mut known = wait_until_leaders_stay(world)?;
    let (index, _) = *known.get(&ShardId::new(1)).ok_or("shard 1 has no leader")?;
    let interval = Duration::from_secs(*[10, 20, 30].choose(&mut world.random).expect("there are three"));
    let crashes: bool = world.random.random();
    let end = world.now() + FLAPPING_FOR;
    let mut next = world.now();
    let mut elections = BTreeMap::<ShardId, u32>::new();
    while world.now() < end {
        if world.now() >= next {
            next += interval;
            if crashes {
                world.go_down(index, Unsynced::Kept);
                world.start_after(index, FLAP);
            } else {
                world.log(&format!("{} is partitioned", world.name(index)));
                world.cut(world.links_of(index), world.now() + FLAP);
            }
        }
        wait(world, STEP)?;
        for (shard, leader) in latest_leaders(world) {
            if known.get(&shard).is_none_or(|(_, term)| *term < leader.1) {
                known.insert(shard, leader);
                *elections.entry(shard).or_default() += 1;
            }
        }
    }
    match elections.into_iter().find(|(_, count)| *count > ELECTIONS_MAX) {
        Some((shard, count)) => {
            Err(format!("a node that fails every {interval:?} has cost shard {shard} {count} elections"))
        }
        None => Ok(()),
    }
}

/// All links have 20 ms, all disks are slow, and clients write as much as they can. No leader may step down.
pub(super) fn overload_all_nodes(world: &mut World) -> ScenarioResult {
    let before = wait_until_leaders_stay(world)?;
    slow_down(world, Duration::from_millis(20));
    let delay = Duration::from_millis(*[1, 20, 200, 700].choose(&mut world.random).expect("there are four"));
    for index in 0..world.machines.len() {
        let crawling = SlowDisk { directory: "/data/log", operation: None, delay: Some(delay) };
        world.slow_down_disk(index, crawling, world.now() + OVERLOAD_FOR);
    }
    let tags = hash_tags(&latest_topology(&world.machines));
    let nodes = world.machines.len() as u64;
    run_client(world, "flood", async move {
        let end = Instant::now() + OVERLOAD_FOR;
        let writers =
            (1..=nodes).flat_map(|node| tags.iter().map(move |tag| flood(node, format!("{tag}flood"), end)));
        join_all(writers).await;
    })?;
    let after = latest_leaders(world);
    if after == before {
        Ok(())
    } else {
        Err(format!("an overload of all nodes has changed the leaders from {before:?} to {after:?}"))
    }
}

async fn flood(node: u64, key: String, end: Instant) {
    let value = "x".repeat(8 * 1024);
    while Instant::now() < end {
        send_once(node, &["XADD", &key, "MAXLEN", "1", "*", "value", &value]).await;
    }
    retry(node, &["DEL", &key]).await;
}
