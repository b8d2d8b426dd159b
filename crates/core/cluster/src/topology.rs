//! The topology: the description of the cluster that every node uses to route requests and to reconcile its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivermark_commands::policy::DefaultPolicy;
use rivermark_types::limits::SHARDS_MAX;
use rivermark_types::{NodeId, ReplicaId, ShardId, Slot, UnixMillis};

use crate::address;
use crate::colocation::Colocation;
use crate::goal::{ConfiguredGoal, Goal};
use crate::outcome::Rejection;
use crate::recovery::record::Recovery;
use crate::settings::{ClusterSettings, PipelineOrder, Setting};
use crate::slots::{SlotOwners, SlotRanges};
use crate::users::Users;

/// The [version](Topology::version) of a cluster that has never recorded one. Nodes of every release can be its members.
pub const FIRST_VERSION: u32 = rivermark_types::versions::FIRST;

/// The most stream shards that a topology has. A goal asks for at most `SHARDS_MAX`; the others are temporary or retired.
pub const STREAM_SHARDS_MAX: usize = SHARDS_MAX + 256;

/// A member of the cluster: one server process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    /// At least 1.
    pub id: NodeId,
    /// `host:port` for other nodes.
    pub rpc_address: String,
    /// `host:port` for plain-text clients; empty if the node does not accept any.
    pub resp_address: String,
    /// `host:port` for TLS clients; empty if the node does not accept any. This and [`Self::resp_address`]
    /// are never both empty.
    pub resp_tls_address: String,
    /// `host:port` for health checks, metrics and the console; empty if the node does not serve them.
    pub http_address: String,
    pub state: NodeState,
}

impl Node {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        if self.id.get() == 0 {
            return Err(Rejection::NodeIdZero);
        }
        if self.has_valid_addresses() { Ok(()) } else { Err(Rejection::BadAddress { node: self.id }) }
    }

    pub(crate) fn has_valid_addresses(&self) -> bool {
        let is_empty_or_valid = |text: &String| text.is_empty() || address::split(text).is_some();
        address::split(&self.rpc_address).is_some()
            && !(self.resp_address.is_empty() && self.resp_tls_address.is_empty())
            && [&self.resp_address, &self.resp_tls_address, &self.http_address]
                .into_iter()
                .all(is_empty_or_valid)
    }
}

/// Whether a node accepts new work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum NodeState {
    /// The node takes replicas and leadership.
    #[default]
    Active,
    /// The node is about to leave. It gets no new replicas, and leads only shards that no other node can lead.
    Draining,
}

/// A Raft group, with the nodes that should hold its replicas and the slots it owns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    /// [`ShardId::METADATA`], or the id of a stream shard, which is at least 1.
    pub id: ShardId,
    /// Distinct nodes, at least one. The first is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// Empty for the metadata shard.
    pub slots: SlotRanges,
    /// Whether the shard has ever had a leader. From then on, a new replica must get all its data from the others. If
    /// it bootstrapped the shard again instead, there would be an empty shard beside the full one.
    pub is_bootstrapped: bool,
    /// The id of the last migration that changed its slots, or zero. Commands name the slot epoch they were planned for.
    pub slot_epoch: u64,
    /// The one replica that may start a shard that was added after Bootstrap. Every other replica joins it.
    pub founder: Option<ReplicaId>,
}

impl Shard {
    pub(crate) fn new(id: ShardId, replicas: Vec<NodeId>, slots: SlotRanges) -> Self {
        Self { id, replicas, slots, is_bootstrapped: false, slot_epoch: 0, founder: None }
    }

    /// Whether it has given away all its slots. It never gets any again.
    pub fn is_retired(&self) -> bool {
        self.id != ShardId::METADATA && self.slots.is_empty() && self.slot_epoch != 0
    }

    /// Whether it was added after Bootstrap, and has not owned a slot yet.
    pub fn is_unused(&self) -> bool {
        self.id != ShardId::METADATA && self.slots.is_empty() && self.slot_epoch == 0
    }

    /// Whether its replicas are on exactly these distinct nodes, in any order.
    pub(crate) fn is_on(&self, nodes: &[NodeId]) -> bool {
        self.replicas.len() == nodes.len() && nodes.iter().all(|node| self.replicas.contains(node))
    }
}

/// Slots that pass from one shard to another. Both shards are on the same nodes, and move only together, until it ends.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Migration {
    /// The epoch at which it began. It becomes the slot epoch of both shards.
    pub id: u64,
    pub source: ShardId,
    pub target: ShardId,
    /// Never empty.
    pub slots: SlotRanges,
    pub phase: MigrationPhase,
}

impl Migration {
    /// The source and the target.
    pub fn shards(&self) -> [ShardId; 2] {
        [self.source, self.target]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MigrationPhase {
    /// Cross-shard work that involves the two shards is fenced off and drains. The migration can still be aborted.
    Fencing,
    /// The source detaches the slots and the target attaches them. The topology still lists them at the source.
    Committed,
    /// The target owns the slots. The source keeps their image until no replica of the target can need it.
    Switched,
}

/// The cluster at one epoch.
///
/// Invariants ([`crate::invariants::check`]): before Bootstrap, everything is empty and the epoch is zero.
/// Afterwards, exactly one stream shard owns each slot, every replica is on a known node, and no known node
/// has the id of a removed one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    pub(crate) epoch: u64,
    pub(crate) cluster_id: Option<u128>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) removed_nodes: BTreeSet<NodeId>,
    pub(crate) shards: BTreeMap<ShardId, Shard>,
    pub(crate) settings: ClusterSettings,
    /// Shared between topologies with the same users.
    pub(crate) users: Arc<Users>,
    pub(crate) owners: SlotOwners,
    pub(crate) version: u32,
    pub(crate) last_backup: Option<UnixMillis>,
    pub(crate) restores: BTreeSet<u64>,
    /// In the order of their patterns.
    pub(crate) default_policies: Vec<DefaultPolicy>,
    /// Only of members, and never empty strings.
    pub(crate) zones: BTreeMap<NodeId, String>,
    pub(crate) goal: Goal,
    pub(crate) cancelled_at: u64,
    pub(crate) migrations: Vec<Migration>,
    /// The id of the last migration that began, or zero.
    pub(crate) last_migration: u64,
    pub(crate) slot_map_epoch: u64,
    /// The highest shard id there has ever been. Zero until a shard is added or removed.
    pub(crate) last_shard: u32,
    /// Each is the only slot of its shard.
    pub(crate) isolated: BTreeSet<Slot>,
    /// The number of replicas of each shard, from when it first changes.
    pub(crate) replication: Option<u32>,
    /// Only members.
    pub(crate) dead: BTreeSet<NodeId>,
    pub(crate) recoveries: BTreeMap<ShardId, Recovery>,
    /// What was last adopted.
    pub(crate) configured_goal: ConfiguredGoal,
    pub(crate) colocation: Option<Colocation>,
    /// The number of nodes that was last asked for, from `versions::ACCOUNTS` on.
    pub(crate) requested_nodes: Option<u64>,
}

impl Default for Topology {
    /// The topology of a cluster that is not bootstrapped.
    fn default() -> Self {
        Self {
            epoch: 0,
            cluster_id: None,
            nodes: BTreeMap::new(),
            removed_nodes: BTreeSet::new(),
            shards: BTreeMap::new(),
            settings: ClusterSettings::default(),
            users: Arc::default(),
            owners: SlotOwners::none(),
            version: FIRST_VERSION,
            last_backup: None,
            restores: BTreeSet::new(),
            default_policies: Vec::new(),
            zones: BTreeMap::new(),
            goal: Goal::default(),
            cancelled_at: 0,
            migrations: Vec::new(),
            last_migration: 0,
            slot_map_epoch: 0,
            last_shard: 0,
            isolated: BTreeSet::new(),
            replication: None,
            dead: BTreeSet::new(),
            recoveries: BTreeMap::new(),
            configured_goal: ConfiguredGoal::default(),
            colocation: None,
            requested_nodes: None,
        }
    }
}

impl Topology {
    /// Increases with every change to the topology: by one, or by the number of migrations that it begins. Zero before Bootstrap.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Chosen at Bootstrap and never changed. `None` before that.
    pub fn cluster_id(&self) -> Option<u128> {
        self.cluster_id
    }

    /// The protocol version that every node supports, including those that are down. A command of a later version must
    /// not enter any log. It never decreases.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether a node that supports this version can be a member. Nodes of the first release report none, which counts
    /// as zero.
    pub fn admits(&self, supported: u32) -> bool {
        supported.max(FIRST_VERSION) >= self.version
    }

    /// The point in time that the latest complete backup captured.
    pub fn last_backup(&self) -> Option<UnixMillis> {
        self.last_backup
    }

    /// Whether the restore with this id has begun and not ended.
    pub fn is_restoring(&self, id: u64) -> bool {
        self.restores.contains(&id)
    }

    /// The ids of the restores that have begun and not ended, whether they are running or were interrupted.
    pub fn unfinished_restores(&self) -> &BTreeSet<u64> {
        &self.restores
    }

    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// The members that take replicas and leadership.
    pub fn active_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.values().filter(|node| node.state == NodeState::Active).map(|node| node.id)
    }

    /// Empty if the node has none.
    pub fn zone(&self, node: NodeId) -> &str {
        self.zones.get(&node).map_or("", String::as_str)
    }

    pub fn goal(&self) -> &Goal {
        &self.goal
    }

    /// The epoch at which a goal was last cancelled, or zero. It tells a command that waits why its goal is gone.
    pub fn cancelled_at(&self) -> u64 {
        self.cancelled_at
    }

    /// Whether the id belonged to a node that was removed, and has not returned.
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.removed_nodes.contains(&id)
    }

    /// All shards, including the metadata shard.
    pub fn shards(&self) -> &BTreeMap<ShardId, Shard> {
        &self.shards
    }

    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.shards.get(&id)
    }

    /// All shards but the metadata shard, ordered by id. Unused and retired ones are among them.
    pub fn stream_shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.values().filter(|shard| shard.id != ShardId::METADATA)
    }

    /// The shards that own slots, ordered by id.
    pub fn slot_owners(&self) -> impl Iterator<Item = &Shard> {
        self.shards.values().filter(|shard| !shard.slots.is_empty())
    }

    /// The slots that have a shard of their own, which a change of the number of shards neither counts nor touches.
    pub fn isolated_slots(&self) -> &BTreeSet<Slot> {
        &self.isolated
    }

    /// The number of shards as a goal counts them: those that own slots, other than an isolated one.
    pub fn shard_count(&self) -> u32 {
        (self.slot_owners().count() - self.isolated.len()) as u32
    }

    /// The id for the next shard that is added. Ids are never reused.
    pub fn next_shard_id(&self) -> ShardId {
        let highest = self.shards.keys().next_back().map_or(0, |id| id.get());
        ShardId::new(highest.max(self.last_shard).saturating_add(1))
    }

    /// Whether the shard is gone for good. A shard that is unknown and not removed may have been added at a later epoch.
    pub fn is_shard_removed(&self, id: ShardId) -> bool {
        self.last_shard != 0 && id.get() <= self.last_shard && !self.shards.contains_key(&id)
    }

    /// Whether it is a stream shard without slots and without a migration. Such a shard is not moved, but removed.
    pub(crate) fn is_idle(&self, shard: &Shard) -> bool {
        shard.id != ShardId::METADATA && shard.slots.is_empty() && self.partner_of(shard.id).is_none()
    }

    /// The other shard of this shard's migration.
    pub(crate) fn partner_of(&self, shard: ShardId) -> Option<ShardId> {
        self.migrations.iter().find_map(|migration| match migration.shards() {
            [own, other] | [other, own] if own == shard => Some(other),
            _ => None,
        })
    }

    /// Whether a slot is the only one of its shard.
    pub(crate) fn is_alone(&self, slot: Slot) -> bool {
        self.shard_of(slot).and_then(|id| self.shard(id)).is_some_and(|shard| shard.slots.count() == 1)
    }

    /// The nodes that hold a shard's replicas, preferred leader first. Empty for an unknown shard.
    pub fn replicas(&self, id: ShardId) -> &[NodeId] {
        self.shards.get(&id).map_or(&[], |shard| &shard.replicas)
    }

    /// The shards with a replica on this node, ordered by id.
    pub fn shards_on(&self, node: NodeId) -> impl Iterator<Item = &Shard> {
        self.shards.values().filter(move |shard| shard.replicas.contains(&node))
    }

    /// The shard that owns a slot. `None` only before Bootstrap.
    pub fn shard_of(&self, slot: Slot) -> Option<ShardId> {
        self.owners.get(slot)
    }

    /// The recorded command, while it is recent.
    pub fn colocation(&self, now: UnixMillis) -> Option<&Colocation> {
        self.colocation.as_ref().filter(|it| it.is_recent(now))
    }

    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    pub fn default_policies(&self) -> &[DefaultPolicy] {
        &self.default_policies
    }

    pub fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// A form that every release can decode. A router that failed to decode the topology would keep its old users
    /// forever, instead of learning from the version that it must stop.
    pub fn for_earlier_releases(&self) -> Self {
        let mut settings = self.settings.clone();
        if settings.pipeline_order() == PipelineOrder::Relaxed {
            settings.set(Setting::PipelineOrder, PipelineOrder::Default as u64);
        }
        Self { users: Arc::new(self.users.without_newer_rules()), settings, ..self.clone() }
    }
}
