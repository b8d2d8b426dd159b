//! The feature `recovery`: shards lose their majority, and are recovered from replicas that lag behind.

mod ledger;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use rivermark_cluster::GoalChange;
use rivermark_fs::Unsynced;
use rivermark_raft::{AdminClient, RecoveryRefusal};
use rivermark_types::ShardId;
use tokio::time::sleep;

use self::ledger::{Ledger, Phase};
use super::client::{operator, remove_lost_writes, run_client, set_goal};
use super::deaths::expect_copies;
use super::goal::interrupt_moves;
use super::{SETTLE_TIME, ScenarioResult, heal, random_machines, wait};
use crate::calls::RETRY_PAUSE;
use crate::cluster::latest_topology;
use crate::disk::slow::SlowDisk;
use crate::features::Feature;
use crate::features::activity::Active;
use crate::restarts::Restarts;
use crate::trials::hash_tags;
use crate::world::{CLIENTS, Repair, World};

/// Loses a majority, and recovers from that. One node is cut off, while the others take writes. Then so many of those die that they were a
/// majority of some shards. After the recovery they return, with or without their disks, and perhaps first to each other alone.
///
/// The oracle allows no loss, so the usual clients are cut off until the shards are recovered, and from the old voters until the end.
/// The tools, the archiver and the follower of a standby reach all nodes.
pub(super) fn recover_shards(world: &mut World, restarts: &mut Restarts) -> ScenarioResult {
    let spec = world.machines[0].spec;
    let to_clients = |world: &World, index: usize| vec![(world.name(index), CLIENTS.to_owned())];
    for index in 0..world.machines.len() {
        world.cut(to_clients(world, index), Duration::MAX);
    }
    world.has_clients = false;
    wait(world, SETTLE_TIME * 2)?;
    let ledger = Rc::new(Ledger::new(hash_tags(&latest_topology(&world.machines))));
    let drawn = random_machines(world, spec.minority() + 2);
    let (&lagging, victims) = drawn.split_first().expect("several were drawn");
    let survivor = world.machines[lagging].id;
    let victim = world.machines[victims[0]].id;
    run_client(world, "first-writer", Rc::clone(&ledger).write(victim, Phase::Before))?;
    wait(world, SETTLE_TIME)?;

    if spec.has(Feature::Reshard) {
        let shards = if spec.shards > 1 && world.random.random() { spec.shards - 1 } else { spec.shards + 1 };
        set_goal(world, "resharder", GoalChange::Reshard(shards))?;
        let pause = world.random_duration(1_500);
        wait(world, pause)?;
    }
    let _active = Active::new(Feature::Recovery);
    world.log(&format!("{} is partitioned", world.name(lagging)));
    let links = world.links_of(lagging);
    world.cut(links.clone(), Duration::MAX);
    let writing = Rc::clone(&ledger).write(victim, Phase::AtRisk);
    world.sim.client("writer-at-risk", async move {
        writing.await;
        Ok(())
    });
    let pause = SETTLE_TIME + world.random_duration(2_000);
    wait(world, pause)?;
    ledger.stop_writing();
    for &index in victims {
        world.go_down(index, Unsynced::Random);
        world.repair_at(Duration::MAX, Repair::Start(index));
    }
    world.repair(Repair::Links(links));
    wait(world, SETTLE_TIME * 2)?;

    let recovered = recover_all(world)?;
    // Slots may have moved from a recovered shard to any other.
    let topology = latest_topology(&world.machines);
    ledger.allow_loss(|slot| {
        spec.has(Feature::Reshard) || topology.shard_of(slot).is_none_or(|it| recovered.contains(&it))
    });
    for index in 0..world.machines.len() {
        if !victims.contains(&index) {
            world.repair(Repair::Links(to_clients(world, index)));
        }
    }
    world.has_clients = true;
    interrupt_moves(world, 1)?;
    restarts.restart_next(world);
    if spec.has(Feature::SlowDisks) {
        let fault = SlowDisk::random(&mut world.random);
        world.slow_down_disk(lagging, fault, world.now() + SETTLE_TIME);
    }
    run_client(world, "third-writer", Rc::clone(&ledger).write(survivor, Phase::After))?;
    run_client(world, "first-reader", Rc::clone(&ledger).check(survivor))??;

    if spec.has(Feature::Goals) {
        set_goal(world, "scaler", GoalChange::Scale(spec.nodes))?;
    }
    bring_back(world, victims)?;
    expect_copies(world, spec.replication)?;
    run_client(world, "fourth-writer", Rc::clone(&ledger).write(victim, Phase::After))?;
    run_client(world, "second-reader", ledger.check(victim))??;
    // An old voter saves its lost writes when it learns of the recovery, which may be after the others have replaced it.
    heal(world)?;
    (0..world.machines.len()).try_for_each(|index| remove_lost_writes(world, index))
}

/// Recovers the shards that need it, and returns them. Shard 0 comes first, and its recovery may bring back others that the newest topology
/// lacked.
pub(super) fn recover_all(world: &mut World) -> ScenarioResult<BTreeSet<ShardId>> {
    let mut recovered = BTreeSet::new();
    let mut shard = ShardId::METADATA;
    loop {
        let operator = operator(world);
        if run_client(world, &format!("operator-{shard}"), async move { recover(&operator(), shard).await })?
        {
            world.log(&format!("shard {shard} is recovered"));
            recovered.insert(shard);
            if latest_topology(&world.machines).slot_owners().any(|owner| owner.id == shard) {
                world.requests.has_recovered_slots.set(true);
            }
        }
        match latest_topology(&world.machines).shards().keys().find(|next| **next > shard) {
            Some(next) => shard = *next,
            None => return Ok(recovered),
        }
    }
}

/// Returns whether the shard needed it.
async fn recover(operator: &AdminClient, shard: ShardId) -> bool {
    loop {
        let topology = if shard == ShardId::METADATA {
            operator.topology().await
        } else {
            operator.current_topology().await
        };
        if let Ok(topology) = topology {
            match operator.plan_recovery(&topology, shard).await {
                Ok(plan) if operator.recover(&plan).await.is_ok() => return true,
                // A new shard that has lost its founder is about to be dropped.
                Ok(_) | Err(RecoveryRefusal::NoSurvivor(_)) => {}
                Err(_) => return false,
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn bring_back(world: &mut World, victims: &[usize]) -> ScenarioResult {
    if world.random.random() {
        world.log("the old voters reach only each other at first");
        let names: Vec<String> = victims.iter().map(|index| world.name(*index)).collect();
        let links = victims.iter().flat_map(|index| world.links_of(*index));
        let links = links.filter(|(_, other)| !names.contains(other)).collect();
        world.cut(links, world.now() + SETTLE_TIME * 4);
    }
    for &index in victims {
        if world.random.random_bool(0.3) {
            world.lose_disk(index);
        } else {
            world.stop(index, Unsynced::Kept);
        }
    }
    wait(world, SETTLE_TIME * 4)
}
