//! The scenario in which replicas are dropped while those that stay have damage that nobody has read. No entry may be lost.

use std::time::Duration;

use rivermark_cluster::GoalChange;
use rivermark_fs::Unsynced;

use super::client::{cut_off_the_usual_clients, remove_lost_writes, set_goal};
use super::deaths::expect_copies;
use super::history::flip_frames;
use super::recovery::recover_all;
use super::{SETTLE_TIME, ScenarioResult, random_machines, wait};
use crate::world::{Repair, World};

pub(super) fn lower_replication(world: &mut World) -> ScenarioResult {
    // The clients' reads would find the damage, and a recovery could lose their last writes.
    cut_off_the_usual_clients(world)?;
    flip_frames(world, &[0, 1, 2])?;
    for replication in [1, 3] {
        set_goal(world, &format!("operator-{replication}"), GoalChange::Replicate(replication))?;
        expect_copies(world, replication)?;
        // The nodes delete the history files a little later.
        wait(world, SETTLE_TIME * 3)?;
    }
    Ok(())
}

pub(super) fn recover_from_damaged_replicas(world: &mut World) -> ScenarioResult {
    // The clients' reads would find the damage, and a recovery could lose their last writes.
    cut_off_the_usual_clients(world)?;
    let order = random_machines(world, 3);
    let (survivor, lost) = order.split_at(1);
    for &index in lost {
        world.go_down(index, Unsynced::Kept);
        world.repair_at(Duration::MAX, Repair::Start(index));
    }
    wait(world, SETTLE_TIME * 2)?;
    recover_all(world)?;
    wait(world, SETTLE_TIME)?;
    flip_frames(world, survivor)?;
    for &index in lost {
        world.stop(index, Unsynced::Kept);
    }
    wait(world, SETTLE_TIME * 2)?;
    expect_copies(world, 3)?;
    lost.iter().try_for_each(|index| remove_lost_writes(world, *index))
}
