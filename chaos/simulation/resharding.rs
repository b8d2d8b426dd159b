//! Resharding under faults: random goals while faults are injected, and the check that the last one leaves nothing behind.

pub mod pipelines;
pub mod progress;
pub mod scans;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rivermark_cluster::{Command, GoalChange, Step, Topology};
use rivermark_fs::FileSystem;
use rivermark_raft::{AdminClient, AdminError};
use rivermark_types::{SLOT_COUNT, ShardId, Slot};
use tokio::time::{Instant, sleep};

use crate::clients::{STREAMS, connect};
use crate::cluster::{ClusterSpec, DATA_DIRECTORY, Machine, name};
use crate::features::Feature;
use crate::final_checks::ask;
use crate::operator::{cluster_id, operator};
use crate::trials::{CHANGING_TAGS, hash_tag, hash_tag_where};
use crate::world::TICK;

const SHARDS: RangeInclusive<u32> = 1..=4;
/// Short enough that many goals replace one that is not reached yet.
const PAUSE_MS: Range<u64> = 100..2_000;
const ISOLATED_MAX: usize = 2;
/// How long a healed cluster may take to reach a goal, and to remove its retired shards.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether this many shards have the slots, and no goal or migration is left.
pub fn is_reached(topology: &Topology, shards: u32) -> bool {
    topology.goal().is_empty()
        && topology.migrations().is_empty()
        && topology.slot_owners().count() == shards as usize
}

/// What a scenario asks of the [`Resharder`].
#[derive(Clone, Copy, Debug)]
pub enum Request {
    /// The goal of this many shards.
    Reshard(u32),
    /// Ends a migration, whichever replicas still need its slot image.
    EndMigration(u64),
    /// A write to a slot through a node, which must succeed.
    Write { node: u64, slot: Slot },
}

pub struct Resharder {
    operator: AdminClient,
    random: StdRng,
    /// The numbers of nodes that it may scale to.
    nodes: RangeInclusive<u64>,
    /// The slots whose isolation it has asked for, and not undone.
    isolated: BTreeSet<Slot>,
    failed_write: Option<String>,
}

impl Resharder {
    /// `None` if the seed does not reshard.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn new(spec: ClusterSpec, seed: u64) -> Result<Option<Self>> {
        if !spec.has(Feature::Reshard) {
            return Ok(None);
        }
        let operator = operator(cluster_id().await?, spec.nodes);
        let nodes = spec.nodes - u64::from(spec.has(Feature::Goals))..=spec.nodes;
        let random = StdRng::seed_from_u64(seed.rotate_left(47));
        Ok(Some(Self { operator, random, nodes, isolated: BTreeSet::new(), failed_write: None }))
    }

    /// Changes the goal, and waits for a while. Refusals and timeouts are ignored.
    pub async fn step(&mut self) {
        let change = self.choose();
        if let (Ok(_), GoalChange::Unisolate(slot)) = (self.set_goal(change).await, change) {
            self.isolated.remove(&slot);
        }
        sleep(Duration::from_millis(self.random.random_range(PAUSE_MS))).await;
    }

    /// Does what a scenario requests, if anything, and sends no other command.
    pub async fn serve(&mut self, request: &Cell<Option<Request>>) {
        sleep(TICK).await;
        let is_done = match request.get() {
            None => return,
            Some(Request::Reshard(shards)) => self.set_goal(GoalChange::Reshard(shards)).await.is_ok(),
            Some(Request::EndMigration(id)) => {
                self.end_migration(id).await.is_ok_and(|has_changed| has_changed)
            }
            Some(Request::Write { node, slot }) => {
                let key = format!("{}requested", hash_tag_where(|other| other == slot));
                let write = async { ask(&mut connect(node).await?, &["XADD", &key, "*", "f", "v"]).await };
                self.failed_write = write
                    .await
                    .err()
                    .map(|error| format!("a write through {} failed: {error:#}", name(node)));
                true
            }
        };
        if is_done {
            request.set(None);
        } else {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn end_migration(&self, id: u64) -> Result<bool, AdminError> {
        let epoch = self.operator.change(&Command::noop()).await?;
        self.operator.propose(&Command::TakeSteps { epoch, steps: vec![Step::EndMigration(id)] }).await
    }

    /// Sets a last goal, whatever the earlier ones have left.
    ///
    /// # Errors
    /// The cluster does not get there, or keeps something that it needed only on the way.
    pub async fn finish(mut self, machines: &[Arc<Machine>]) -> Result<(), String> {
        self.failed_write.take().map_or(Ok(()), Err)?;
        let shards = self.random.random_range(SHARDS);
        let deadline = Instant::now() + FINISH_TIMEOUT;
        let undoing = busy_slots().map(GoalChange::Unisolate);
        for change in undoing.chain([GoalChange::Reshard(shards)]) {
            match self.set_goal(change).await {
                Ok(_) => {}
                // Most of these slots are not isolated.
                Err(AdminError::Rejected(_)) if matches!(change, GoalChange::Unisolate(_)) => {}
                Err(error) => return Err(format!("cannot set the goal {change:?}: {error}")),
            }
        }
        loop {
            let topology = self.operator.current_topology().await.unwrap_or_default();
            let Some(left) = unfinished(&topology, shards, machines) else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(format!(
                    "{FINISH_TIMEOUT:?} after the goal of {shards} shards was set, {left}: {:?}, {:?}, {:?}",
                    topology.goal(),
                    topology.migrations(),
                    topology.shards()
                ));
            }
            sleep(5 * POLL_INTERVAL).await;
        }
    }

    async fn set_goal(&self, change: GoalChange) -> Result<bool, AdminError> {
        self.operator.propose(&Command::SetGoal(change)).await
    }

    fn choose(&mut self) -> GoalChange {
        let random = &mut self.random;
        let shards = random.random_range(SHARDS);
        let isolated = self.isolated.iter().copied().choose(random);
        match (random.random_range(0..12), isolated) {
            (0, _) => GoalChange::Cancel,
            (1, _) => GoalChange::ScaleWithShards { nodes: random.random_range(self.nodes.clone()), shards },
            (2 | 3, _) if self.isolated.len() < ISOLATED_MAX => {
                let slot = busy_slots().choose(random).expect("there are keys");
                self.isolated.insert(slot);
                GoalChange::Isolate(slot)
            }
            (2..=5, Some(slot)) => GoalChange::Unisolate(slot),
            _ => GoalChange::Reshard(shards),
        }
    }
}

/// The slots of the long-lived streams and of the trials.
fn busy_slots() -> impl Iterator<Item = Slot> {
    let tags = (0..CHANGING_TAGS).map(|number| hash_tag(number, CHANGING_TAGS));
    tags.chain(STREAMS.iter().map(ToString::to_string)).map(|key| Slot::of(key.as_bytes()))
}

/// Says what is still to be done, if anything is.
fn unfinished(topology: &Topology, shards: u32, machines: &[Arc<Machine>]) -> Option<String> {
    if !is_reached(topology, shards) {
        return Some("it is not reached".to_owned());
    }
    let share = usize::from(SLOT_COUNT) / shards as usize;
    if let Some(shard) =
        topology.stream_shards().find(|shard| shard.slots.count().abs_diff(share) > share / 10)
    {
        return Some(format!("shard {} has {} slots", shard.id, shard.slots.count()));
    }
    machines
        .iter()
        .find_map(|machine| Some(format!("{} still has {}", name(machine.id), leftover(machine, topology)?)))
}

fn leftover(machine: &Machine, topology: &Topology) -> Option<String> {
    if let Some(replica) = machine.replicas().iter().find(|replica| topology.shard(replica.shard).is_none()) {
        return Some(format!("a replica of shard {}", replica.shard));
    }
    if let Some((shard, _)) = machine.slot_states.lock().iter().find(|(_, state)| state.has_image) {
        return Some(format!("a slot image in shard {shard}"));
    }
    let list = |directory: &Path| machine.files().list(directory).unwrap_or_default();
    let directories =
        ["snapshots", "entries"].map(|kind| list(&Path::new(DATA_DIRECTORY).join(kind))).concat();
    let is_removed = |directory: &Path| {
        let shard = directory.file_name().and_then(|name| name.to_str()?.parse().ok());
        shard.is_some_and(|shard| topology.shard(ShardId::new(shard)).is_none())
    };
    let mut files =
        directories.iter().filter(|directory| is_removed(directory)).flat_map(|directory| list(directory));
    files.next().map(|file| file.display().to_string())
}
