//! Lists all steps to a goal, by playing them through on a copy of the topology in which nothing fails.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::room::Room;
use rivermark_types::{NodeId, ShardId, versions};

use crate::command::Command;
use crate::goal::Step;
use crate::machine::Machine;
use crate::planner::{Blocker, NodeStatistics, ShardStatistics, Size, Statistics, plan};
use crate::slots::SlotRanges;
use crate::topology::Topology;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// See [`crate::planner::Move`].
    Move {
        shard: ShardId,
        from: Option<NodeId>,
        to: Option<NodeId>,
        bytes: u64,
    },
    AddShard {
        shard: ShardId,
        replicas: Vec<NodeId>,
    },
    /// A migration's bytes stay on their nodes.
    Migrate {
        source: ShardId,
        target: ShardId,
        slots: SlotRanges,
        bytes: u64,
    },
    RemoveNode(NodeId),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    pub actions: Vec<Action>,
    /// What the moves copy.
    pub bytes: u64,
    pub seconds: u64,
    /// The blockers of the first steps.
    pub blockers: BTreeSet<Blocker>,
}

pub fn preview(topology: &Topology, statistics: &Statistics) -> Preview {
    let first = plan(topology, statistics);
    let mut preview = Preview {
        actions: Vec::new(),
        bytes: first.bytes_left,
        seconds: first.seconds_left,
        blockers: first.blockers,
    };
    if first.migrations.is_empty() {
        preview.actions.extend(first.moves.iter().map(|next| {
            let bytes = next.to.map_or(0, |_| statistics.shard(next.shard).size.disk);
            Action::Move { shard: next.shard, from: next.from, to: next.to, bytes }
        }));
        preview.actions.extend(first.removals.into_iter().map(Action::RemoveNode));
        return preview;
    }
    let sizes = statistics.shards.iter().map(|(id, shard)| (*id, shard.size)).collect();
    let machine = Machine::at(Topology { version: versions::PROTOCOL_VERSION, ..topology.clone() });
    let mut rehearsal = Rehearsal { machine, sizes, actions: Vec::new() };
    while rehearsal.round() {}
    let copied = |action: &Action| if let Action::Move { bytes, .. } = action { *bytes } else { 0 };
    let bytes: u64 = rehearsal.actions.iter().map(copied).sum();
    let rates = statistics.nodes.values().map(|node| node.bytes_per_second).sum::<Option<u64>>();
    preview.seconds +=
        rates.and_then(|rate| bytes.saturating_sub(preview.bytes).checked_div(rate)).unwrap_or(0);
    Preview { actions: rehearsal.actions, bytes, ..preview }
}

struct Rehearsal {
    machine: Machine,
    sizes: BTreeMap<ShardId, Size>,
    actions: Vec<Action>,
}

impl Rehearsal {
    /// Returns whether anything has changed.
    fn round(&mut self) -> bool {
        let before = self.machine.topology();
        let steps = plan(&before, &self.statistics(&before)).steps;
        for step in &steps {
            self.record(&before, step);
        }
        if !steps.is_empty() {
            self.machine.apply(&Command::TakeSteps { epoch: before.epoch(), steps });
        }
        let topology = self.machine.topology();
        for id in topology.migrations().iter().map(|migration| migration.id) {
            self.machine.apply(&Command::CommitMigration(id));
            self.machine.apply(&Command::SwitchSlots(id));
        }
        for shard in topology.stream_shards().filter(|shard| shard.is_retired() && topology.is_idle(shard)) {
            self.machine.apply(&Command::RemoveShard(shard.id));
        }
        let forming = topology.stream_shards().filter(|shard| !shard.is_bootstrapped);
        self.machine.apply(&Command::MarkBootstrapped(forming.map(|shard| shard.id).collect()));
        self.machine.topology().epoch() != before.epoch()
    }

    fn statistics(&self, topology: &Topology) -> Statistics {
        let alive = topology.nodes().keys().filter(|node| !topology.is_dead(**node));
        let node = NodeStatistics {
            used: Size::default(),
            limit: Size::UNLIMITED,
            room: Room::UNLIMITED,
            bytes_per_second: None,
        };
        let shard = |id: &ShardId| ShardStatistics {
            size: self.sizes.get(id).copied().unwrap_or_default(),
            has_leader: true,
            is_settled: true,
            outgoing: Some(BTreeSet::new()),
            purged_attach: u64::MAX,
            ..ShardStatistics::default()
        };
        Statistics {
            nodes: alive.map(|id| (*id, node)).collect(),
            shards: topology.shards().keys().map(|id| (*id, shard(id))).collect(),
        }
    }

    fn record(&mut self, topology: &Topology, step: &Step) {
        let size = |shard: &ShardId| self.sizes.get(shard).copied().unwrap_or_default();
        match step {
            Step::Move { shard, replicas } => {
                let before = topology.replicas(*shard);
                let from = before.iter().copied().find(|node| !replicas.contains(node));
                let to = replicas.iter().copied().find(|node| !before.contains(node));
                self.actions.push(Action::Move {
                    shard: *shard,
                    from,
                    to,
                    bytes: to.map_or(0, |_| size(shard).disk),
                });
            }
            Step::AddShard { shard, replicas } => {
                self.actions.push(Action::AddShard { shard: *shard, replicas: replicas.clone() });
            }
            Step::BeginMigration { source, target, slots } => {
                let owned = topology.shard(*source).map_or(0, |shard| shard.slots.count());
                let moved = size(source).part(slots.count(), owned);
                let kept = size(source).part(owned - slots.count(), owned);
                self.sizes.extend([(*source, kept), (*target, size(target) + moved)]);
                self.actions.push(Action::Migrate {
                    source: *source,
                    target: *target,
                    slots: slots.clone(),
                    bytes: moved.disk,
                });
            }
            Step::Remove(node) => self.actions.push(Action::RemoveNode(*node)),
            Step::DropShard(dropped) => {
                self.actions
                    .retain(|action| !matches!(action, Action::AddShard { shard, .. } if shard == dropped));
            }
            Step::FinishDrain(_)
            | Step::FinishRebalance
            | Step::EndMigration(_)
            | Step::FinishIsolation(_)
            | Step::FinishReplication
            | Step::MarkDead(_)
            | Step::MarkAlive(_) => {}
        }
    }
}
