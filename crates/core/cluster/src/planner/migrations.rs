//! Derives from the transfers of slots the steps that can be taken now: new shards, migrations, and moves for merges.
//!
//! A migration needs both shards on the same nodes. Otherwise a source that gives everything moves to the target's nodes, and any
//! other first splits the slots off into a shard that then does so.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::{NodeId, ShardId};

use crate::goal::Step;
use crate::planner::schedule::Blocker;
use crate::planner::shares::{Target, Transfer};
use crate::planner::statistics::{Size, Statistics};
use crate::topology::{MigrationPhase, STREAM_SHARDS_MAX, Shard, Topology};

/// How many migrations run at the same time. Each costs every shard three log entries, which those of one round share.
const MIGRATIONS_MAX: usize = 16;
/// How many new shards are prepared for one source, so that the next is ready when a migration ends.
const PREPARED_MAX: usize = 2;
/// A new shard that has had no leader for this long has lost its founder.
const FORMING_MS_MAX: u64 = 5_000;

pub(super) struct Scheduler<'a> {
    topology: &'a Topology,
    statistics: &'a Statistics,
    /// The unused shards that no transfer has claimed yet.
    spare: Vec<&'a Shard>,
    /// The shards that are in a migration, or begin one now.
    busy: BTreeSet<ShardId>,
    added: u32,
    /// What each node's disk may hold once the splits so far have rewritten their files, if more than now.
    committed: BTreeMap<NodeId, u64>,
    pub(super) steps: Vec<Step>,
    /// The shards that must move, each with the shard whose nodes it needs.
    pub(super) merges: Vec<(ShardId, ShardId)>,
    pub(super) blockers: BTreeSet<Blocker>,
}

impl<'a> Scheduler<'a> {
    /// Also ends the migrations that are done, and drops the new shards that are not needed or cannot form.
    pub(super) fn run(topology: &'a Topology, statistics: &'a Statistics, transfers: &[Transfer]) -> Self {
        let unused = topology.stream_shards().filter(|shard| shard.is_unused() && topology.is_idle(shard));
        let (spare, stuck): (Vec<_>, Vec<_>) = unused.partition(|shard| {
            statistics.shard(shard.id).leaderless_ms < FORMING_MS_MAX
                && shard.replicas.iter().all(|node| statistics.is_up(*node))
        });
        let busy = topology.migrations().iter().flat_map(|migration| migration.shards()).collect();
        let committed =
            if transfers.is_empty() { BTreeMap::new() } else { after_rewrites(topology, statistics) };
        let mut scheduler = Self {
            topology,
            statistics,
            spare,
            busy,
            added: 0,
            committed,
            steps: Default::default(),
            merges: Default::default(),
            blockers: Default::default(),
        };
        scheduler.end_migrations();
        // The fence needs an answer from every shard that may have cross-shard work.
        let needed = topology.stream_shards().filter(|shard| !shard.is_unused() && !transfers.is_empty());
        let leaderless: Vec<_> = needed.filter(|shard| !statistics.shard(shard.id).has_leader).collect();
        scheduler.blockers.extend(leaderless.iter().map(|shard| Blocker::NoLeader(shard.id)));
        // The target of a migration continues from the later of the two shards' times.
        let is_ahead = |shard: &&Shard| statistics.shard(shard.id).is_time_ahead && !transfers.is_empty();
        let ahead: Vec<_> = topology.slot_owners().filter(is_ahead).collect();
        scheduler.blockers.extend(ahead.iter().map(|shard| Blocker::TimeAhead(shard.id)));
        let mut sources = 0;
        for own in transfers.chunk_by(|one, next| one.source == next.source) {
            if sources < 2 * MIGRATIONS_MAX
                && scheduler.schedule(own, leaderless.is_empty() && ahead.is_empty())
            {
                sources += 1;
            }
        }
        let dropped = stuck.into_iter().chain(std::mem::take(&mut scheduler.spare));
        scheduler.steps.extend(dropped.map(|shard| Step::DropShard(shard.id)));
        scheduler
    }

    fn end_migrations(&mut self) {
        for migration in self.topology.migrations() {
            let target = self.statistics.shard(migration.target);
            if migration.phase == MigrationPhase::Switched
                && target.is_settled
                && target.purged_attach >= migration.id
            {
                self.steps.push(Step::EndMigration(migration.id));
            } else {
                self.are_nodes_up(migration.target);
            }
        }
    }

    /// Takes the transfers of one source. Returns whether any of them can make progress.
    fn schedule(&mut self, transfers: &[Transfer], may_begin: bool) -> bool {
        let Some(source) = self.topology.shard(transfers[0].source) else { return false };
        let is_whole = |transfer: &Transfer| transfer.slots == source.slots;
        if !self.are_nodes_up(source.id) || !(is_whole(&transfers[0]) || self.has_room_to_split(source)) {
            return false;
        }
        let ready = transfers.iter().filter(|transfer| transfer.target != Target::Later).take(PREPARED_MAX);
        for (index, transfer) in ready.clone().enumerate() {
            let target = match transfer.target {
                Target::Shard(target) if source.is_on(self.topology.replicas(target)) => Some(target),
                Target::Shard(target) if is_whole(transfer) => {
                    self.merges.push((source.id, target));
                    None
                }
                // A shard gives its last slots as a whole.
                Target::Shard(_) if index > 0 => None,
                _ => self.claim_shard_beside(source),
            };
            if let Some(target) =
                target.filter(|target| may_begin && self.is_free(source.id) && self.is_free(*target))
                && self.busy.len() < 2 * MIGRATIONS_MAX
                && self.has_room_to_merge(source, transfer, target)
            {
                self.busy.extend([source.id, target]);
                self.steps.push(Step::BeginMigration {
                    source: source.id,
                    target,
                    slots: transfer.slots.clone(),
                });
            }
        }
        ready.count() > 0
    }

    /// Returns an unused shard on the source's nodes, or adds one for a later round.
    fn claim_shard_beside(&mut self, source: &Shard) -> Option<ShardId> {
        if let Some(index) = self.spare.iter().position(|shard| shard.is_on(&source.replicas)) {
            return Some(self.spare.remove(index).id);
        }
        if self.statistics.shard(source.id).is_settled
            && self.topology.shards().len() + (self.added as usize) <= STREAM_SHARDS_MAX
        {
            let shard = ShardId::new(self.topology.next_shard_id().get().saturating_add(self.added));
            // The first node founds and leads it, so new shards rotate through the nodes.
            let mut replicas = source.replicas.clone();
            replicas.sort_unstable();
            replicas.rotate_left(shard.get() as usize % source.replicas.len());
            self.added += 1;
            self.steps.push(Step::AddShard { shard, replicas });
        }
        None
    }

    fn is_free(&self, shard: ShardId) -> bool {
        !self.busy.contains(&shard)
            && self.statistics.shard(shard).is_settled
            && self.topology.shard(shard).is_some_and(|shard| shard.is_bootstrapped)
    }

    /// A migration cannot end before every replica has taken part.
    fn are_nodes_up(&mut self, shard: ShardId) -> bool {
        let mut down =
            self.topology.replicas(shard).iter().filter(|node| !self.statistics.is_up(**node)).peekable();
        let are_up = down.peek().is_none();
        self.blockers.extend(down.copied().map(Blocker::Unreachable));
        are_up
    }

    /// The migration ends only when the target has a snapshot with the new slots, which is written beside the two old ones.
    fn has_room_to_merge(&mut self, source: &Shard, transfer: &Transfer, target: ShardId) -> bool {
        let [given, kept] = [source.id, target].map(|id| self.statistics.shard(id).snapshot);
        let given =
            Size { disk: given, ..Size::default() }.part(transfer.slots.count(), source.slots.count());
        let blocker = source.replicas.iter().find_map(|node| {
            let room = self.statistics.nodes.get(node)?.room;
            let missing = room.missing_for_planned_snapshot(kept.saturating_add(given.disk));
            (missing > 0).then(|| Blocker::NoRoomToMerge(target, *node, missing.div_ceil(1 << 20)))
        });
        self.blockers.extend(blocker);
        blocker.is_none()
    }

    /// Both shards rewrite the files that they share. The space is reserved for this source if it has room.
    fn has_room_to_split(&mut self, source: &Shard) -> bool {
        let shard = self.statistics.shard(source.id);
        // The log is not copied, and under a steady load it takes much of the room that is left.
        let more = shard.size.disk.saturating_sub(shard.log).max(shard.snapshot);
        let blocker = source.replicas.iter().find_map(|node| {
            let known = self.statistics.nodes.get(node)?;
            let is_short = |needed: u64| !known.room.can_hold(needed.saturating_add(more));
            let committed = self.committed.get(node).copied().unwrap_or_default();
            let is_rewriting = committed > known.used.disk && is_short(committed);
            is_short(known.used.disk)
                .then_some(Blocker::NoRoomToSplit(source.id, *node))
                .or(is_rewriting.then_some(Blocker::Rewriting(*node)))
        });
        self.blockers.extend(blocker);
        if blocker.is_none() && !self.busy.contains(&source.id) {
            for node in &source.replicas {
                let used = self.statistics.nodes.get(node).map_or(0, |known| known.used.disk);
                let committed = self.committed.entry(*node).or_default();
                *committed = used.max(*committed).saturating_add(more);
            }
        }
        blocker.is_none()
    }
}

/// Each shard counts the files that it shares with another one, so the sum of their sizes bounds what the rewrites will take.
fn after_rewrites(topology: &Topology, statistics: &Statistics) -> BTreeMap<NodeId, u64> {
    let mut bytes = BTreeMap::<NodeId, u64>::new();
    for shard in topology.shards().values() {
        let size = |id| statistics.shard(id).size.disk;
        let unattached = topology
            .migration_of(shard.id)
            .filter(|it| it.target == shard.id)
            .map_or(0, |it| size(it.source));
        for node in &shard.replicas {
            let sum = bytes.entry(*node).or_default();
            *sum = sum.saturating_add(size(shard.id).max(unattached));
        }
    }
    bytes
}
