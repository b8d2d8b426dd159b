//! A scenario in which one shard has a long outage while another serves.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::IndexedRandom;
use rivermark_fs::Unsynced;
use rivermark_types::ShardId;

use super::{ScenarioResult, replicas, wait};
use crate::cluster::RETRY_MS_MAX;
use crate::world::{Repair, World};

/// Long enough for a client to run into the nodes' timeout twice.
const OUTAGE: Duration = Duration::from_millis(2 * RETRY_MS_MAX + 2_000);

/// Stops two nodes that are a majority of some stream shards, but not of all. Commands over several shards then fail
/// halfway, and outbox messages pile up.
pub(super) fn stop_one_shard(world: &mut World) -> ScenarioResult {
    let held: Vec<(usize, ShardId)> =
        replicas(world).map(|(index, replica)| (index, replica.shard)).collect();
    let shards: BTreeSet<ShardId> = held.iter().map(|(_, shard)| *shard).collect();
    let stops_some = |pair: &[usize; 2]| {
        let is_down = |shard: &&ShardId| pair.iter().all(|index| held.contains(&(*index, **shard)));
        let down: Vec<&ShardId> = shards.iter().filter(is_down).collect();
        !down.contains(&&ShardId::METADATA) && (1..shards.len() - 1).contains(&down.len())
    };
    let pairs = (0..world.machines.len()).flat_map(|second| (0..second).map(move |first| [first, second]));
    let pairs: Vec<[usize; 2]> = pairs.filter(stops_some).collect();
    let pair = *pairs.choose(&mut world.random).ok_or("no two nodes are a majority of some shards only")?;
    for index in pair {
        world.go_down(index, Unsynced::Kept);
        world.repair_at(Duration::MAX, Repair::Start(index));
        // Connecting to a stopped host hangs, which leaves every write in doubt. Over a cut link it fails at once, as it
        // does for a killed process, so that nodes can also refuse writes with CLUSTERDOWN.
        world.cut(world.links_of(index), Duration::MAX);
    }
    wait(world, OUTAGE)
}
