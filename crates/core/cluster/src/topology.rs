//! The topology: the description of the cluster that every node uses to route requests and to reconcile its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crc::{CRC_64_XZ, Crc};
use rivermark_commands::command::{ClusterInfo, MigrationCommand, OutboxCommand, Resume, SlotMap};
use rivermark_commands::limit::{Limits, Owner};
use rivermark_commands::policy::DefaultPolicy;
use rivermark_commands::script::FunctionInfo;
use rivermark_types::limits::{NODES_MAX, SHARD_REPLICAS_MAX, SHARDS_MAX};
use rivermark_types::{NodeId, ReplicaId, ShardId, Slot, UnixMillis, versions};

use crate::address;
use crate::colocation::Colocation;
use crate::goal::{ConfiguredGoal, Departure, Goal, GoalChange, GoalRequest};
use crate::logins::NamedLogin;
use crate::outcome::{Rejection, Risk};
use crate::planner::splits;
use crate::recovery::SHARD_IDS_SKIPPED;
use crate::recovery::record::{Recovery, TAG_MASK};
use crate::scripts::Library;
use crate::settings::{ClusterSettings, PipelineOrder, Setting};
use crate::slots::{SlotOwners, SlotRanges};
use crate::standby::{KnownStandby, Standby};
use crate::users::Users;

/// The [version](Topology::version) of a cluster that has never recorded one. Nodes of every release can be its members.
pub const FIRST_VERSION: u32 = rivermark_types::versions::FIRST;

/// The most stream shards that a topology has. A goal asks for at most `SHARDS_MAX`; the others are temporary or retired.
pub const STREAM_SHARDS_MAX: usize = SHARDS_MAX + 256;
const LOW_HALF: u128 = u64::MAX as u128;
/// The lowest 24 bits of every fork's id. A bootstrap sets the lowest bit.
const MARK: u64 = 0xf0_f0f0;
const MARK_BITS: u32 = 24;
/// With fewer replicas, a shard does not survive the loss of a node.
const SAFE_REPLICATION: usize = 3;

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
    /// In the order of their names.
    pub(crate) libraries: Vec<Library>,
    pub(crate) script_flushes: u64,
    pub(crate) standby: Standby,
    pub(crate) known_standbys: Vec<KnownStandby>,
    pub(crate) expects_archive: bool,
    /// In the order of their owners. Each has a limit.
    pub(crate) limits: Vec<Limits>,
    /// In the order of their names.
    pub(crate) logins: Vec<NamedLogin>,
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
            libraries: Vec::new(),
            script_flushes: 0,
            standby: Standby::default(),
            known_standbys: Vec::new(),
            expects_archive: false,
            limits: Vec::new(),
            logins: Vec::new(),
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

    pub fn libraries(&self) -> &[Library] {
        &self.libraries
    }

    /// Ignores case.
    pub fn function(&self, name: &[u8]) -> Option<(&Library, &FunctionInfo)> {
        let spelled_alike = self.libraries.iter().find_map(|library| {
            let index = library.functions.binary_search_by(|it| it.name[..].cmp(name)).ok()?;
            Some((library, &library.functions[index]))
        });
        spelled_alike.or_else(|| {
            self.libraries.iter().find_map(|library| {
                Some((library, library.functions.iter().find(|it| it.name.eq_ignore_ascii_case(name))?))
            })
        })
    }

    /// Increases with every SCRIPT FLUSH, so that nodes empty their own caches.
    pub fn script_flushes(&self) -> u64 {
        self.script_flushes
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

    /// Whether the data may be that of half a restore, into this cluster or into the source of this standby.
    pub fn has_unfinished_restore(&self) -> bool {
        !self.restores.is_empty() || (self.standby.is_read_only() && self.standby.has_unfinished_restore)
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

    /// For a caller that must not get the hashes of the passwords.
    pub fn without_users(&self) -> Self {
        Self { users: Arc::default(), ..self.clone() }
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

/// The goal that the nodes' configuration states. Each number is adopted once, when it changes, so that operators can still cancel
/// it or set another one.
impl Topology {
    /// The last two arguments are those of a [`GoalRequest`].
    pub fn adopt(&self, configured: ConfiguredGoal, is_forced: bool, colocation: Option<&str>) -> Adoption {
        let mut wanted = self.clone();
        let mut record = self.configured_goal;
        let mut adoption = Adoption::default();
        // A number that returns after it was removed is a change. An empty file removes nothing, because it may be half written.
        if configured.shards.is_none() && configured != ConfiguredGoal::default() {
            record.shards = None;
        }
        let nodes = configured.nodes.filter(|it| Some(*it) != record.nodes).map(GoalChange::Scale);
        let shards = configured.shards.filter(|it| Some(*it) != record.shards).map(GoalChange::Reshard);
        let replication = configured.replication.filter(|it| Some(*it) != record.replication);
        for change in self.in_order(nodes, replication).into_iter().chain(shards) {
            let request = GoalRequest { change, is_forced, colocation: colocation.map(str::to_owned) };
            match wanted.try_configured(&request) {
                Ok(changed) => {
                    if let Some(changed) = changed {
                        adoption.changes.push(request);
                        wanted = changed;
                    }
                    match change {
                        GoalChange::Scale(_) => record.nodes = configured.nodes,
                        GoalChange::Reshard(_) => record.shards = configured.shards,
                        _ => record.replication = configured.replication,
                    }
                }
                Err(reason) => adoption.refusals.push(reason),
            }
        }
        Adoption { record: Some(record).filter(|record| *record != self.configured_goal), ..adoption }
    }

    /// `None` if the cluster has or pursues that number already.
    fn try_configured(&self, request: &GoalRequest) -> Result<Option<Self>, String> {
        let highest = self.nodes.keys().next_back().map_or(0, |node| node.get());
        let members = (highest == self.nodes.len() as u64).then_some(highest);
        match request.change {
            GoalChange::Scale(count) if self.goal.nodes.or(members) == Some(count) => return Ok(None),
            // Only an operator can stop the nodes once they are removed.
            GoalChange::Scale(count) if highest > count => {
                return Err(format!("it removes no nodes: run `rivermark cluster scale --nodes {count}`"));
            }
            GoalChange::Reshard(count) if self.goal.shards.unwrap_or(self.shard_count()) == count => {
                return Ok(None);
            }
            GoalChange::Replicate(count) if self.replication() == count as usize => return Ok(None),
            _ => {}
        }
        self.with_request(request).map(Some).map_err(|rejection| rejection.to_string())
    }
}

/// The id of a fork: a copy of a cluster's data directories that runs as a separate cluster.
///
/// A fork keeps the high half of its parent's id and replaces the low half, which is the half that messages between nodes carry.
/// Its metadata log still has the parent's id, and the shared high half shows that the log is the fork's own.
impl Topology {
    /// Returns this topology under the id `cluster`, if that is the id of a fork of its cluster.
    pub fn forked_as(&self, cluster: u128) -> Option<Self> {
        let is_parent =
            self.cluster_id.is_some_and(|own| own != cluster && own | LOW_HALF == cluster | LOW_HALF);
        is_parent.then(|| Self { cluster_id: Some(cluster), ..self.clone() })
    }
}

/// The standing goal: every shard has the cluster's number of replicas, on members that are alive.
impl Topology {
    /// The number of replicas that each shard is to have.
    pub fn replication(&self) -> usize {
        self.goal.replication.map_or_else(|| self.standing_replication(), |count| count as usize)
    }

    /// The number that a `cancel` returns to. Until it is recorded, all shards have that of the bootstrap.
    pub(crate) fn standing_replication(&self) -> usize {
        self.replication.map_or_else(|| self.replicas(ShardId::METADATA).len(), |count| count as usize)
    }

    /// Must be called before any shard gets another number of replicas.
    pub(crate) fn record_replication(&mut self) {
        self.replication = Some(self.standing_replication() as u32);
    }

    /// How long a member may be unreachable before its replicas are rebuilt on others; `None` if they never are.
    pub fn rebuild_after_ms(&self) -> Option<u64> {
        let seconds = self.settings.get(Setting::RebuildAfterSeconds);
        (seconds > 0 && self.version >= Setting::RebuildAfterSeconds.version(seconds))
            .then_some(seconds * 1000)
    }

    /// The members whose replicas belong on other nodes, because they have been unreachable for too long.
    pub fn dead_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.dead.iter().copied().filter(|_| self.rebuild_after_ms().is_some())
    }

    pub fn is_dead(&self, node: NodeId) -> bool {
        self.dead.contains(&node) && self.rebuild_after_ms().is_some()
    }

    /// The shards whose number of replicas is not the cluster's.
    pub(crate) fn shards_to_resize(&self) -> impl Iterator<Item = &Shard> {
        let wanted = self.replication();
        let is_resized = move |shard: &&Shard| shard.replicas.len() != wanted && !self.is_idle(shard);
        // Without a record, there is no standing number to differ from.
        self.shards.values().filter(|_| self.replication.is_some()).filter(is_resized)
    }

    /// Whether the planner has anything to do.
    pub fn needs_coordinator(&self) -> bool {
        !self.goal.is_empty() || !self.migrations.is_empty() || self.stream_shards().any(Shard::is_unused)
    }

    /// Whether it may have work that no operator has asked for. Only a plan can tell, because that depends on which nodes are up.
    pub fn may_need_repair(&self) -> bool {
        self.dead_nodes().next().is_some() || self.shards_to_resize().next().is_some()
    }
}

/// Migrations: slots on their way from one shard to another on the same nodes, and what the shards are told about them.
impl Topology {
    /// The migrations that have begun and not ended, ordered by id. No shard is in two.
    pub fn migrations(&self) -> &[Migration] {
        &self.migrations
    }

    /// The migration of which a shard is the source or the target.
    pub fn migration_of(&self, shard: ShardId) -> Option<&Migration> {
        self.migrations.iter().find(|migration| migration.shards().contains(&shard))
    }

    /// Whether a migration has ever begun, even one that was aborted. From then on, shards need a slot map.
    pub fn has_migrated(&self) -> bool {
        self.last_migration != 0
    }

    /// See [`crate::Shard::slot_epoch`]. Zero for an unknown shard.
    pub fn slot_epoch(&self, shard: ShardId) -> u64 {
        self.shard(shard).map_or(0, |shard| shard.slot_epoch)
    }

    /// The epoch at which slots last changed their owner, or zero.
    pub fn slot_map_epoch(&self) -> u64 {
        self.slot_map_epoch
    }

    /// The first slot of each range with its owner, in order.
    pub fn range_owners(&self) -> Vec<(Slot, ShardId)> {
        let mut owners: Vec<(Slot, ShardId)> = self
            .slot_owners()
            .flat_map(|shard| shard.slots.as_slice().iter().map(|range| (range.first(), shard.id)))
            .collect();
        owners.sort_unstable();
        owners
    }

    pub fn standby(&self) -> &Standby {
        &self.standby
    }

    /// The standbys that have copied this cluster, the latest first.
    pub fn known_standbys(&self) -> &[KnownStandby] {
        &self.known_standbys
    }

    /// Whether the cluster is archived, or has its data from one that was.
    pub fn expects_archive(&self) -> bool {
        self.expects_archive
    }

    /// Of the databases, and then of the users.
    pub fn limits(&self) -> &[Limits] {
        &self.limits
    }

    pub fn logins(&self) -> &[NamedLogin] {
        &self.logins
    }

    pub fn limits_of(&self, owner: &Owner) -> Option<&Limits> {
        self.limits.binary_search_by(|limits| limits.owner.cmp(owner)).ok().map(|index| &self.limits[index])
    }

    /// What a shard needs to know to apply policies.
    pub fn cluster_info(&self) -> ClusterInfo {
        ClusterInfo {
            epoch: self.epoch,
            owners: self.range_owners(),
            defaults: self.default_policies.clone(),
        }
    }

    /// What a shard needs to know about the others at this epoch.
    pub fn slot_map(&self, shard: ShardId) -> SlotMap {
        let migrated = self.stream_shards().filter(|shard| shard.slot_epoch != 0);
        let unswitched =
            self.migrations.iter().filter(|migration| migration.phase != MigrationPhase::Switched);
        let mut fenced: Vec<ShardId> = unswitched.flat_map(Migration::shards).collect();
        fenced.sort_unstable();
        SlotMap {
            shard,
            epoch: self.epoch,
            owners: self.range_owners(),
            slot_epochs: migrated.map(|shard| (shard.id, shard.slot_epoch)).collect(),
            fenced,
            migrations: self.migrations.iter().map(|migration| migration.id).collect(),
        }
    }

    /// The command for the source of one of this topology's migrations. It is the same in every phase.
    pub fn detach_command(&self, migration: &Migration) -> MigrationCommand {
        let kept = self.slots_of(migration.source).without(&migration.slots);
        MigrationCommand::Detach { id: migration.id, kept: kept.bounds() }
    }

    /// The command for the target of one of this topology's migrations. It is the same in every phase.
    pub fn attach_command(&self, migration: &Migration) -> MigrationCommand {
        let owned = self.slots_of(migration.target).union(&migration.slots);
        MigrationCommand::Attach { id: migration.id, source: migration.source, owned: owned.bounds() }
    }

    fn slots_of(&self, shard: ShardId) -> SlotRanges {
        self.shard(shard).map(|shard| shard.slots.clone()).unwrap_or_default()
    }
}

/// Checks what an operator asks for, and records it in the topology.
impl Topology {
    /// The change for `scale`. Without a number of shards, shards are only added, up to one for each node, and only if the
    /// cluster's version allows. An only shard is not split, because its clients may rely on having all keys in it.
    pub fn scale_change(&self, nodes: u64, shards: Option<u32>) -> GoalChange {
        let current = self.goal.shards.unwrap_or_else(|| self.shard_count());
        let added = u32::try_from(nodes)
            .ok()
            .filter(|count| current > 1 && *count > current && self.version >= versions::RESHARDING);
        shards
            .or(added)
            .map_or(GoalChange::Scale(nodes), |shards| GoalChange::ScaleWithShards { nodes, shards })
    }

    /// A change of the number of nodes and one of the number of replicas, in the order in which each is possible.
    pub fn in_order(&self, scale: Option<GoalChange>, replication: Option<u32>) -> Vec<GoalChange> {
        let mut changes: Vec<_> = scale.into_iter().chain(replication.map(GoalChange::Replicate)).collect();
        if replication.is_some_and(|count| (count as usize) < self.replication()) {
            changes.reverse();
        }
        changes
    }

    /// The number of nodes that was last asked for. It tells a command that waits whether its number was replaced.
    pub fn requested_nodes(&self) -> Option<u64> {
        self.requested_nodes
    }

    /// Returns the topology with the changed goal, in which the nodes that are to leave are draining.
    ///
    /// # Errors
    /// The goal cannot be reached, or contradicts the current one.
    pub fn with_goal(&self, change: GoalChange) -> Result<Self, Rejection> {
        let mut goal = self.goal.clone();
        match change {
            GoalChange::Scale(count) => self.scale(&mut goal, count)?,
            GoalChange::ScaleWithShards { nodes, shards } => {
                self.scale(&mut goal, nodes)?;
                goal.shards = Some(shards);
            }
            GoalChange::Reshard(count) => {
                goal.shards = Some(count);
                goal.rebalance = true;
            }
            GoalChange::Isolate(slot) => {
                // The merge of a cancelled undo still finishes.
                let is_migrating = self.migrations.iter().any(|migration| migration.slots.contains(slot));
                if goal.unisolate.remove(&slot) || !self.isolated.contains(&slot) || is_migrating {
                    goal.isolate.insert(slot);
                }
            }
            GoalChange::Unisolate(slot) => {
                if goal.isolate.remove(&slot) || self.isolated.contains(&slot) {
                    goal.unisolate.insert(slot);
                }
            }
            GoalChange::Rebalance => goal.rebalance = true,
            GoalChange::Replicate(count) => goal.replication = Some(self.check_replication(count)?),
            GoalChange::Depart(node, departure) => {
                self.check_departure(node, departure)?;
                if departure != Departure::Drain && goal.includes(node) {
                    self.exempt(&mut goal, node)?;
                }
                // The node's replicas are on the others by now, so its successor would get none.
                goal.rebalance |= matches!(departure, Departure::ReplaceWith(_)) && self.dead.contains(&node);
                // A drain is the first half of a removal.
                if departure != Departure::Drain || !goal.departures.contains_key(&node) {
                    goal.departures.insert(node, departure);
                }
            }
            GoalChange::Cancel => goal = Goal::default(),
        }
        if change.version() == versions::RESHARDING && !matches!(change, GoalChange::Unisolate(_)) {
            self.check_shard_count(&goal)?;
        }
        let mut changed = self.clone();
        if goal.replication.is_some() {
            changed.record_replication();
        }
        changed.set_goal(goal);
        if change == GoalChange::Cancel && !self.goal.is_empty() {
            changed.cancelled_at = self.epoch + 1;
        }
        changed.check_replicas_can_move().map(|()| changed)
    }

    fn set_goal(&mut self, goal: Goal) {
        let before = std::mem::replace(&mut self.goal, goal);
        for node in self.nodes.values_mut() {
            if self.goal.departure(node.id).is_some() {
                node.state = NodeState::Draining;
            } else if before.departure(node.id).is_some() {
                node.state = NodeState::Active;
            }
        }
        if self.version >= versions::ACCOUNTS {
            self.requested_nodes = self.goal.nodes.or(self.requested_nodes);
        }
    }

    /// Makes room in the goal for a node that joins, or that an operator puts back into service.
    pub(crate) fn let_stay(&mut self, node: NodeId) -> Result<(), Rejection> {
        let mut goal = self.goal.clone();
        if goal.excludes(node) {
            self.exempt(&mut goal, node)?;
        } else if goal.includes(node) && goal.gaps.remove(&node) {
            while let Some(highest) = goal.highest_id() {
                if !goal.gaps.remove(&NodeId::new(highest)) {
                    break;
                }
            }
        }
        self.set_goal(goal);
        Ok(())
    }

    fn exempt(&self, goal: &mut Goal, node: NodeId) -> Result<(), Rejection> {
        if self.version < versions::ACCOUNTS {
            return Err(Rejection::ConflictsWithGoal { node });
        }
        goal.exempt.insert(node);
        Ok(())
    }

    /// The nodes that the goal includes, and that are not members yet.
    pub fn missing_nodes(&self) -> impl Iterator<Item = NodeId> {
        let is_awaited = |node: &NodeId| self.goal.includes(*node) && !self.goal.gaps.contains(node);
        let ids = (1..=self.goal.highest_id().unwrap_or(0)).map(NodeId::new);
        ids.filter(is_awaited).filter(|node| !self.nodes.contains_key(node))
    }

    /// The topology as it would be if the missing nodes joined, each in the zone that has the fewest nodes. It is for
    /// previews: their addresses are made up.
    pub fn with_missing_nodes(&self) -> Self {
        let mut joined = self.clone();
        for id in self.missing_nodes() {
            let size =
                |zone: &&String| joined.active_nodes().filter(|node| joined.zone(*node) == *zone).count();
            let zone = self.zones.values().min_by_key(size).cloned();
            joined.zones.extend(zone.map(|zone| (id, zone)));
            joined.nodes.extend(
                self.nodes
                    .values()
                    .next()
                    .map(|like| (id, Node { id, state: NodeState::Active, ..like.clone() })),
            );
        }
        joined
    }

    fn scale(&self, goal: &mut Goal, count: u64) -> Result<(), Rejection> {
        self.check_node_count(count)?;
        // A command that is repeated only resumes its wait.
        if self.version >= versions::ACCOUNTS && goal.nodes == Some(count) {
            return Ok(());
        }
        goal.nodes = Some(count);
        goal.rebalance = true;
        if self.version >= versions::ACCOUNTS {
            self.skip_gaps(goal);
        }
        // The newer request wins.
        let asked = goal.clone();
        goal.departures.retain(|node, departure| !asked.includes(*node) || *departure == Departure::Drain);
        Ok(())
    }

    /// A node that is being replaced is a gap already. Its process may still run, and must not join again.
    fn skip_gaps(&self, goal: &mut Goal) {
        let is_replaced =
            |id: &NodeId| matches!(self.goal.departures.get(id), Some(Departure::ReplaceWith(_)));
        let last_member = self.nodes.keys().next_back().map_or(0, |node| node.get());
        (goal.gaps, goal.exempt) = Default::default();
        for id in (1..=last_member).map(NodeId::new).filter(|id| self.is_removed(*id) || is_replaced(id)) {
            if !goal.includes(id) {
                break;
            }
            goal.gaps.insert(id);
            if is_replaced(&id) {
                goal.exempt.insert(id);
            }
        }
    }

    fn check_replication(&self, count: u32) -> Result<u32, Rejection> {
        let nodes = self.active_nodes().chain(self.missing_nodes()).count();
        match count as usize {
            replicas if !(1..=SHARD_REPLICAS_MAX).contains(&replicas) => Err(Rejection::ReplicaCount),
            replicas if replicas > nodes => Err(Rejection::ReplicationAboveNodes { nodes: nodes as u64 }),
            _ => Ok(count),
        }
    }

    /// The limit includes the shards of isolated slots.
    fn check_shard_count(&self, goal: &Goal) -> Result<(), Rejection> {
        let shared = goal.shards.unwrap_or_else(|| self.shard_count()) as usize;
        let total = shared + self.isolated.union(&goal.isolate).count();
        if shared == 0 || total > SHARDS_MAX { Err(Rejection::ShardCount) } else { Ok(()) }
    }

    fn check_node_count(&self, count: u64) -> Result<(), Rejection> {
        let most = self.shards.values().map(|shard| shard.replicas.len()).max().unwrap_or(1);
        let replicas = self.replication.map_or(most, |_| self.replication()) as u64;
        match count {
            _ if !(1..=NODES_MAX as u64).contains(&count) => Err(Rejection::NodeCount),
            _ if count < replicas => Err(Rejection::TooFewNodes { replicas }),
            _ => Ok(()),
        }
    }

    fn check_departure(&self, node: NodeId, departure: Departure) -> Result<(), Rejection> {
        let state = |node| self.node(node).map(|known| known.state).ok_or(Rejection::NodeUnknown { node });
        state(node)?;
        if let Departure::ReplaceWith(successor) = departure {
            if successor == node {
                return Err(Rejection::SameNode { node });
            }
            if state(successor)? == NodeState::Draining {
                return Err(Rejection::NodeDraining { node: successor });
            }
        }
        Ok(())
    }

    fn check_replicas_can_move(&self) -> Result<(), Rejection> {
        let joining = self.missing_nodes().count();
        if let Some(count) =
            self.goal.replication.filter(|it| *it as usize > self.active_nodes().count() + joining)
        {
            return Err(Rejection::TooFewNodes { replicas: count.into() });
        }
        for shard in self.shards.values().filter(|shard| !self.is_idle(shard)) {
            let surplus =
                self.replication.map_or(0, |_| shard.replicas.len().saturating_sub(self.replication()));
            let spare =
                self.active_nodes().filter(|node| !shard.replicas.contains(node)).count() + joining + surplus;
            let mut leaving = shard.replicas.iter().filter(|node| self.goal.departure(**node).is_some());
            if let Some(&node) = leaving.nth(spare) {
                return Err(Rejection::NoEligibleNode { shard: shard.id, node });
            }
        }
        Ok(())
    }
}

/// The goals that are possible but risky, and so must be forced. Whoever sets a goal gets these refusals.
impl Topology {
    /// Like [`Self::with_goal`], with the guards.
    ///
    /// # Errors
    /// Also if the goal is risky and not forced.
    pub fn with_request(&self, request: &GoalRequest) -> Result<Self, Rejection> {
        let wanted = self.with_goal(request.change)?;
        match self.risk_of(request, &wanted) {
            Some(risk) if !request.is_forced => Err(Rejection::NeedsForce(risk)),
            _ => Ok(wanted),
        }
    }

    /// Whether lowering the replication could leave a shard whose other replicas cannot outvote the clocks of these nodes.
    pub fn may_follow_clocks_of(&self, nodes: &BTreeSet<NodeId>, replication: u32) -> bool {
        let wrong = |shard: &Shard| shard.replicas.iter().filter(|node| nodes.contains(node)).count();
        let replication = replication as usize;
        replication < self.replication() && self.stream_shards().any(|shard| 2 * wrong(shard) >= replication)
    }

    /// Whether the goal of `wanted` separates slots. One that only repeats the pending goal does not begin that.
    pub fn begins_split(&self, wanted: &Self) -> bool {
        let old = self.goal();
        let new = wanted.goal();
        (old.shards != new.shards || !new.isolate.is_subset(&old.isolate)) && splits(wanted)
    }

    fn risk_of(&self, request: &GoalRequest, wanted: &Self) -> Option<Risk> {
        let split = || request.colocation.clone().filter(|_| self.begins_split(wanted)).map(Risk::Split);
        match request.change {
            GoalChange::Replicate(count) => ((count as usize) < self.replication().min(SAFE_REPLICATION))
                .then_some(Risk::FewReplicas(count)),
            GoalChange::Scale(_) | GoalChange::ScaleWithShards { .. } => {
                self.lost_zones(wanted).or_else(split)
            }
            GoalChange::Reshard(_) | GoalChange::Isolate(_) | GoalChange::Unisolate(_) => split(),
            // An operator who names a node has chosen it.
            GoalChange::Depart(..) | GoalChange::Rebalance | GoalChange::Cancel => None,
        }
    }

    /// Nodes that have yet to join may be in any zone, and do not count.
    fn lost_zones(&self, wanted: &Self) -> Option<Risk> {
        let mut zones = BTreeMap::<&str, Vec<NodeId>>::new();
        for node in self.active_nodes().filter(|node| !self.is_dead(*node)) {
            zones.entry(self.zone(node)).or_default().push(node);
        }
        let kept: BTreeSet<&str> = wanted.active_nodes().map(|node| wanted.zone(node)).collect();
        let lost: Vec<&str> =
            zones.keys().copied().filter(|zone| !zone.is_empty() && !kept.contains(zone)).collect();
        if lost.is_empty() {
            return None;
        }
        let surplus = self.active_nodes().count().saturating_sub(wanted.active_nodes().count());
        let take_from_largest =
            || zones.values_mut().filter(|nodes| nodes.len() > 1).max_by_key(|nodes| nodes.len())?.pop();
        let instead: Vec<String> =
            std::iter::from_fn(take_from_largest).take(surplus).map(|node| node.to_string()).collect();
        let advice = if instead.len() == surplus {
            format!("Remove nodes {} with `rivermark cluster remove-node` instead", instead.join(", "))
        } else {
            "Keep more nodes".to_owned()
        };
        Some(Risk::LostZones(format!("{}. {advice}", lost.join(" and of zone "))))
    }
}

impl Topology {
    /// The latest one of each shard that has had any.
    pub fn recoveries(&self) -> impl Iterator<Item = &Recovery> {
        self.recoveries.values()
    }

    pub fn recovery(&self, shard: ShardId) -> Option<&Recovery> {
        self.recoveries.get(&shard)
    }

    pub fn next_recovery_number(&self) -> u64 {
        self.recoveries().map(|recovery| recovery.number).max().unwrap_or(0) + 1
    }

    /// Whether a shard can only have been added by log entries that the metadata shard has lost.
    pub fn is_shard_forgotten(&self, shard: ShardId) -> bool {
        let known = self.recovery(ShardId::METADATA).and_then(|it| shard.get().checked_sub(it.last_shard));
        known.is_some_and(|beyond| (1..=SHARD_IDS_SKIPPED).contains(&beyond))
    }

    /// Whether a replica may be a member of its shard. None from before a recovery may.
    pub fn admits_replica(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.recovery(shard).is_none_or(|recovery| Recovery::share_tag(recovery.survivor, replica))
    }

    /// Makes a random number that of a replica which its shard admits.
    pub fn tag_number(&self, shard: ShardId, drawn: u64) -> u64 {
        self.recovery(shard).map_or(drawn, |it| drawn & !TAG_MASK | it.survivor.number() & TAG_MASK)
    }

    /// The first commands of a recovered stream shard. Its survivor may have missed any change of the topology.
    pub fn commands_after(&self, recovery: &Recovery, now: UnixMillis) -> Vec<rivermark_commands::Command> {
        let shard = recovery.shard;
        let settled = self.shard(shard).filter(|_| self.migration_of(shard).is_none());
        let peers = self.stream_shards().filter(|peer| peer.id != shard && !peer.is_unused());
        let resume = Resume {
            shard,
            recovery: recovery.number,
            now,
            peers: peers.map(|peer| peer.id).collect(),
            slot_epoch: settled.map_or(0, |shard| shard.slot_epoch),
            slots: settled.map(|shard| shard.slots.bounds()).unwrap_or_default(),
        };
        let map = self.has_migrated().then(|| MigrationCommand::SetMap(self.slot_map(shard)).into());
        let info = rivermark_commands::Command::ClusterInfo(Box::new(self.cluster_info()));
        let role = (self.standby.assigned.epoch > 0).then(|| self.standby.role_command());
        [rivermark_commands::Command::Version(self.version), OutboxCommand::Resume(resume).into(), info]
            .into_iter()
            .chain(role)
            .chain(map)
            .collect()
    }
}

/// What follows from a configured goal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// To be proposed in this order.
    pub changes: Vec<GoalRequest>,
    /// To be recorded afterwards; `None` if it is recorded already.
    pub record: Option<ConfiguredGoal>,
    /// Why the other numbers are not adopted, and how to fix that.
    pub refusals: Vec<String>,
}

/// Deterministic and idempotent, so that each node can be forked without contacting the others.
pub fn fork_id(parent: u128, name: &str) -> u128 {
    let high = parent & !LOW_HALF;
    let low = Crc::<u64>::new(&CRC_64_XZ).checksum(&[&high.to_be_bytes(), name.as_bytes()].concat());
    high | u128::from(low << MARK_BITS | MARK)
}

pub fn is_fork(cluster: u128) -> bool {
    cluster % (1 << MARK_BITS) == u128::from(MARK)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: u128 = 0x0123_4567_89ab_cdef_0000_0000_0000_0007;

    #[test]
    fn the_name_alone_distinguishes_forks() {
        let staging = fork_id(PARENT, "staging");
        assert_eq!(fork_id(staging, "staging"), staging);
        assert!(is_fork(staging) && !is_fork(PARENT));
        assert!(
            ![PARENT, fork_id(PARENT, "drill")].iter().any(|other| other & LOW_HALF == staging & LOW_HALF)
        );
    }

    #[test]
    fn only_a_fork_renames_a_topology() {
        let topology = Topology { cluster_id: Some(PARENT), ..Topology::default() };
        let renamed = |cluster| topology.forked_as(cluster).and_then(|topology| topology.cluster_id());
        let fork = fork_id(PARENT, "staging");
        assert_eq!([fork, PARENT, fork_id(!PARENT, "staging")].map(renamed), [Some(fork), None, None]);
    }
}
