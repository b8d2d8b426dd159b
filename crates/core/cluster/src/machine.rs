//! The metadata shard's state and its transitions.
//!
//! [`Machine::apply`] never fails: it changes the topology and raises the epoch, or finds nothing to change,
//! or rejects the command, and does the same on every replica. A command is checked completely before
//! anything changes. Readers hold an [`Arc`] of a topology that never changes.
//!
//! The machine does not know which nodes are alive or which ones lead: it holds decisions, not observations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::limit::{Limits, Owner};
use rivermark_commands::policy::DefaultPolicy;
use rivermark_types::limits::{DEFAULT_POLICIES_MAX, NODES_MAX, SHARD_REPLICAS_MAX, ZONE_BYTES_MAX};
use rivermark_types::{NodeId, ReplicaId, ShardId, Slot, UnixMillis, versions};

use crate::archive::ArchiveProgress;
use crate::assignment::initial_topology;
use crate::codec::DecodeError;
use crate::colocation::Colocation;
use crate::command::{Bootstrap, Command, Recover, SetUser, UpdateNode};
use crate::encoding;
use crate::goal::{Departure, GoalChange, GoalRequest, Step};
use crate::logins::{LOGINS_MAX, NamedLogin};
use crate::outcome::{Outcome, Rejection};
use crate::recovery::SHARD_IDS_SKIPPED;
use crate::recovery::record::Recovery;
use crate::scripts::{Library, ScriptCache};
use crate::settings::Setting;
use crate::slots::SlotRanges;
use crate::standby::{CopyProgress, StandbyChange, StandbyRefusal};
use crate::topology::{
    FIRST_VERSION, Migration, MigrationPhase, Node, NodeState, STREAM_SHARDS_MAX, Shard, Topology,
};
use crate::users::{DEFAULT_USER, UserRecord};

const DIGEST: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_XZ);
/// Nodes adopt the topology with the greatest epoch, and the old voters of the metadata shard may return with later ones.
const EPOCHS_SKIPPED: u64 = 1 << 20;

/// Whether a command found something to change.
enum Change {
    Made,
    None,
}

impl Change {
    fn made_if(has_changed: bool) -> Self {
        if has_changed { Self::Made } else { Self::None }
    }
}

/// The replicated machine of the metadata shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    topology: Arc<Topology>,
    scripts: Arc<ScriptCache>,
    progress: CopyProgress,
    archive: Option<ArchiveProgress>,
}

impl Machine {
    pub(crate) fn at(topology: Topology) -> Self {
        Self { topology: Arc::new(topology), ..Self::default() }
    }

    /// The machine of a cluster that is not bootstrapped.
    pub fn new() -> Self {
        Self::default()
    }

    /// The topology after the last command applied.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology)
    }

    pub fn scripts(&self) -> &ScriptCache {
        &self.scripts
    }

    pub fn copy_progress(&self) -> &CopyProgress {
        &self.progress
    }

    pub fn archive(&self) -> Option<&ArchiveProgress> {
        self.archive.as_ref()
    }

    /// The outcome of a command that clients repeat often, if it would change nothing. It then need not enter the log.
    pub fn outcome_if_done(&self, command: &Command) -> Option<Outcome> {
        let is_done = matches!(command, Command::CacheScript(it) if self.scripts.is_loaded(&it.script.hash));
        is_done.then_some(Outcome::Unchanged { epoch: self.topology.epoch })
    }

    /// Applies a committed command.
    pub fn apply(&mut self, command: &Command) -> Outcome {
        if let Command::FindScript(hash) = command
            && let Some(script) = self.scripts.get(hash)
        {
            return Outcome::Found { epoch: self.topology.epoch, script };
        }
        match self.transition(command) {
            Ok(Change::Made) => {
                let topology = Arc::make_mut(&mut self.topology);
                topology.epoch += 1;
                Outcome::Changed { epoch: topology.epoch }
            }
            Ok(Change::None) if *command == Command::Standby(StandbyChange::Read) => {
                Outcome::Progress { epoch: self.topology.epoch, progress: self.progress.clone() }
            }
            Ok(Change::None) => Outcome::Unchanged { epoch: self.topology.epoch },
            Err(rejection) => Outcome::Rejected(rejection),
        }
    }

    /// Encodes the whole state. Equal machines give equal bytes.
    pub fn snapshot(&self) -> Bytes {
        encoding::encode_snapshot(&self.topology, &self.scripts, &self.progress, &self.archive)
    }

    /// Restores the machine from a snapshot.
    ///
    /// # Errors
    /// The bytes are not a snapshot, have a newer format, or describe a state that no machine can reach.
    pub fn restore(snapshot: &[u8]) -> Result<Self, DecodeError> {
        let (topology, scripts, progress, archive) = encoding::decode_snapshot(snapshot)?;
        Ok(Self { topology: Arc::new(topology), scripts: Arc::new(scripts), progress, archive })
    }

    /// A checksum of the whole state. It is equal on all replicas that applied the same log.
    pub fn digest(&self) -> u64 {
        Self::digest_of(&self.snapshot())
    }

    /// The [`Self::digest`] of the machine that this snapshot was taken from.
    pub fn digest_of(snapshot: &[u8]) -> u64 {
        DIGEST.checksum(snapshot)
    }

    fn transition(&mut self, command: &Command) -> Result<Change, Rejection> {
        match command {
            Command::Bootstrap(bootstrap) => self.bootstrap(bootstrap, FIRST_VERSION),
            Command::BootstrapAt { bootstrap, version } => self.bootstrap(bootstrap, *version),
            // The topology that it brings has the version.
            Command::Recover(recover) => self.all_or_nothing(|machine| machine.recover(recover)),
            _ if self.topology.cluster_id.is_none() => Err(Rejection::NotBootstrapped),
            _ if self.topology.version < command.enforced_version() => {
                Err(Rejection::VersionTooLow { needed: command.enforced_version() })
            }
            Command::RecordConfiguredGoal(goal) => {
                Ok(Change::made_if(std::mem::replace(&mut self.change().configured_goal, *goal) != *goal))
            }
            Command::RecordColocation(colocation) => Ok(self.record_colocation(colocation)),
            Command::ResetTime(now) => Ok(self.reset_time(*now)),
            Command::CacheScript(script) => {
                let bytes_max = self.topology.settings.script_cache_bytes();
                let has_room = Arc::make_mut(&mut self.scripts).insert(script.clone(), bytes_max);
                if has_room { Ok(Change::None) } else { Err(Rejection::ScriptCacheFull) }
            }
            Command::Standby(change) => self.change_standby(change),
            Command::NoteStandby(standby) if standby.is_news(&self.topology.known_standbys) => {
                standby.add_to(&mut self.change().known_standbys);
                Ok(Change::Made)
            }
            Command::FindScript(_) | Command::NoteStandby(_) => Ok(Change::None),
            Command::Archive(change) => {
                self.archive = change.apply(self.archive.as_ref())?;
                let is_changed = self.topology.version >= versions::ARCHIVE_INVENTORY
                    && change.expectation().is_some_and(|expects| expects != self.topology.expects_archive);
                if is_changed {
                    self.change().expects_archive = !self.topology.expects_archive;
                }
                Ok(Change::made_if(is_changed))
            }
            Command::FlushScripts => Ok(self.flush_scripts()),
            Command::AddLibraries(change) => {
                let libraries = change.apply_to(&self.topology.libraries);
                Ok(self.set_libraries(libraries.map_err(|reason| Rejection::LibraryRefused { reason })?))
            }
            Command::RemoveLibrary(name) => {
                let others = self.topology.libraries.iter().filter(|library| library.name != *name);
                Ok(self.set_libraries(others.cloned().collect()))
            }
            Command::AddNode(node) => self.add_node(node),
            Command::UpdateNode(update) => self.update_node(update),
            Command::SetNodeState { node, state } => self.set_node_state(*node, *state),
            Command::RemoveNode(node) => self.remove_node(*node),
            Command::SetReplicas { shard, replicas } => self.set_replicas(*shard, replicas),
            Command::MarkBootstrapped(shards) => self.mark_bootstrapped(shards),
            Command::SetSettings(values) => self.set_settings(values),
            Command::SetUser(set) => self.set_user(set),
            Command::RemoveUsers(names) => self.remove_users(names),
            Command::RaiseVersion { version, supported_by } => self.raise_version(*version, supported_by),
            Command::RecordBackup(time) => Ok(self.record_backup(*time)),
            Command::BeginRestore(_) if self.topology.standby.is_read_only() => {
                Err(Rejection::Standby(StandbyRefusal::ReadOnly))
            }
            Command::BeginRestore(id) => Ok(Change::made_if(self.change().restores.insert(*id))),
            Command::EndRestore(id) => Ok(Change::made_if(self.change().restores.remove(id))),
            Command::SetDefaultPolicy(policy) => self.set_default_policy(&policy.pattern, Some(policy)),
            Command::RemoveDefaultPolicy(pattern) => self.set_default_policy(pattern, None),
            Command::SetLimits(limits) => self.set_limits(limits),
            Command::SetLogin(login) => self.set_login(&login.name, Some(login)),
            Command::RemoveLogin(name) => self.set_login(name, None),
            Command::SetZone { node, zone } => self.set_zone(*node, zone),
            Command::SetGoal(change) => {
                self.set_goal(&GoalRequest { change: *change, is_forced: true, colocation: None })
            }
            Command::RequestGoal(request) => self.set_goal(request),
            Command::Join { node, zone } => self.all_or_nothing(|machine| machine.join(node, zone)),
            Command::CommitMigration(id) => self.commit_migration(*id),
            Command::AbortMigration(id) => self.abort_migration(*id),
            Command::SwitchSlots(id) => self.switch_slots(*id),
            Command::RemoveShard(shard) => self.remove_shard(*shard),
            Command::FoundShard { shard, replica } => self.found_shard(*shard, *replica),
            Command::TakeSteps { epoch, .. } if *epoch != self.topology.epoch => {
                Err(Rejection::TopologyChanged)
            }
            Command::TakeSteps { steps, .. } => {
                self.all_or_nothing(|machine| steps.iter().try_for_each(|step| machine.take_step(step)))
            }
        }
    }

    fn change_standby(&mut self, change: &StandbyChange) -> Result<Change, Rejection> {
        let mut standby = self.topology.standby.clone();
        standby.apply(change, &mut self.progress, self.topology.epoch + 1).map_err(Rejection::Standby)?;
        if standby == self.topology.standby {
            return Ok(Change::None);
        }
        self.change().standby = standby;
        Ok(Change::Made)
    }

    fn flush_scripts(&mut self) -> Change {
        if std::mem::take(&mut self.scripts).count() == 0 {
            return Change::None;
        }
        self.change().script_flushes += 1;
        Change::Made
    }

    fn set_libraries(&mut self, libraries: Vec<Library>) -> Change {
        if libraries == self.topology.libraries {
            return Change::None;
        }
        self.change().libraries = libraries;
        Change::Made
    }

    fn bootstrap(&mut self, bootstrap: &Bootstrap, version: u32) -> Result<Change, Rejection> {
        match self.topology.cluster_id {
            Some(cluster_id) if cluster_id == bootstrap.cluster_id => return Ok(Change::None),
            Some(cluster_id) => return Err(Rejection::AlreadyBootstrapped { cluster_id }),
            None => {}
        }
        self.topology = Arc::new(initial_topology(bootstrap, version.max(FIRST_VERSION))?);
        Ok(Change::Made)
    }

    fn set_goal(&mut self, request: &GoalRequest) -> Result<Change, Rejection> {
        // A retry may arrive after the node is gone.
        if matches!(request.change, GoalChange::Depart(node, departure) if departure != Departure::Drain && self.topology.is_removed(node))
        {
            return Ok(Change::None);
        }
        let changed = Arc::new(self.topology.with_request(request)?);
        Ok(Change::made_if(std::mem::replace(&mut self.topology, changed) != self.topology))
    }

    fn take_step(&mut self, step: &Step) -> Result<(), Rejection> {
        match step {
            Step::Move { shard, replicas } => _ = self.set_replicas(*shard, replicas)?,
            Step::Remove(node) => _ = self.remove_node(*node)?,
            Step::FinishDrain(node) => _ = self.change().goal.departures.remove(node),
            Step::FinishRebalance => {
                let goal = &mut self.change().goal;
                (goal.nodes, goal.shards, goal.rebalance, goal.gaps, goal.exempt) = Default::default();
            }
            Step::AddShard { shard, replicas } => self.add_shard(*shard, replicas)?,
            Step::BeginMigration { source, target, slots } => {
                self.begin_migration(*source, *target, slots)?
            }
            Step::EndMigration(id) => _ = self.end_migration(*id)?,
            Step::DropShard(shard) => self.drop_shard(*shard)?,
            Step::FinishIsolation(slot) => self.finish_isolation(*slot),
            Step::FinishReplication => {
                let topology = self.change();
                topology.replication = topology.goal.replication.take().or(topology.replication);
            }
            Step::MarkDead(node) => self.mark_dead(*node)?,
            Step::MarkAlive(node) => self.mark_alive(*node),
        }
        Ok(())
    }

    fn all_or_nothing(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Rejection>,
    ) -> Result<Change, Rejection> {
        let mut changed = self.clone();
        work(&mut changed)?;
        Ok(Change::made_if(std::mem::replace(self, changed) != *self))
    }

    fn set_replicas(&mut self, shard: ShardId, replicas: &[NodeId]) -> Result<Change, Rejection> {
        let known = self.known_shard(shard)?;
        self.check_replicas(replicas, &known.replicas)?;
        if known.replicas == replicas {
            return Ok(Change::None);
        }
        self.place(shard, replicas);
        Ok(Change::Made)
    }

    fn place(&mut self, shard: ShardId, replicas: &[NodeId]) {
        let is_resized = self.topology.replicas(shard).len() != replicas.len();
        let disowns_founder = is_resized && self.topology.version >= versions::ACCOUNTS;
        let placed = self.change_shard(shard);
        placed.replicas = replicas.to_vec();
        // A founder that is the only voter passes for a restored copy unless its shard has always had one replica. No added shard
        // has a replica with the number 0.
        placed.founder =
            placed.founder.map(|it| if disowns_founder { ReplicaId::new(it.node(), 0) } else { it });
        self.move_partner(shard, replicas);
    }

    fn check_replicas(&self, replicas: &[NodeId], may_be_draining: &[NodeId]) -> Result<(), Rejection> {
        if !(1..=SHARD_REPLICAS_MAX).contains(&replicas.len()) {
            return Err(Rejection::ReplicaCount);
        }
        let mut seen = BTreeSet::new();
        for &node in replicas {
            let state = self.known_node(node)?.state;
            if !seen.insert(node) {
                return Err(Rejection::DuplicateReplica { node });
            }
            if state == NodeState::Draining && !may_be_draining.contains(&node) {
                return Err(Rejection::NodeDraining { node });
            }
        }
        Ok(())
    }

    fn mark_bootstrapped(&mut self, shards: &BTreeSet<ShardId>) -> Result<Change, Rejection> {
        if let Some(&shard) = shards.iter().find(|shard| self.topology.shard(**shard).is_none()) {
            return Err(Rejection::ShardUnknown { shard });
        }
        if shards.iter().all(|shard| self.topology.shard(*shard).is_some_and(|shard| shard.is_bootstrapped)) {
            return Ok(Change::None);
        }
        let topology = self.change();
        for shard in topology.shards.values_mut().filter(|shard| shards.contains(&shard.id)) {
            shard.is_bootstrapped = true;
        }
        Ok(Change::Made)
    }

    fn set_settings(&mut self, values: &BTreeMap<Setting, u64>) -> Result<Change, Rejection> {
        let mut settings = self.topology.settings.clone();
        for (&setting, &value) in values {
            if setting.check(value).is_err() {
                return Err(Rejection::SettingOutOfBounds { name: setting.spec().name.to_owned(), value });
            }
            settings.set(setting, value);
        }
        if settings == self.topology.settings {
            return Ok(Change::None);
        }
        self.change().settings = settings;
        Ok(Change::Made)
    }

    fn set_default_policy(
        &mut self,
        pattern: &Bytes,
        policy: Option<&DefaultPolicy>,
    ) -> Result<Change, Rejection> {
        let mut all = self.topology.default_policies.clone();
        all.retain(|known| known.pattern != *pattern);
        all.extend(policy.map(DefaultPolicy::detached));
        all.sort_by(|one, other| one.pattern.cmp(&other.pattern));
        if all.len() > DEFAULT_POLICIES_MAX {
            return Err(Rejection::TooManyDefaultPolicies);
        }
        Ok(Change::made_if(
            std::mem::replace(&mut self.change().default_policies, all) != self.topology.default_policies,
        ))
    }

    fn set_limits(&mut self, change: &Limits) -> Result<Change, Rejection> {
        if matches!(&change.owner, Owner::User(name) if name != DEFAULT_USER && self.topology.users.get(name).is_none())
        {
            return Err(Rejection::UserUnknown);
        }
        let changed = change.replacing(self.topology.limits_of(&change.owner));
        let mut all = self.topology.limits.clone();
        all.retain(|known| known.owner != change.owner);
        all.extend(Some(changed).filter(|changed| !changed.values.is_empty()));
        all.sort_by(|one, other| one.owner.cmp(&other.owner));
        Ok(Change::made_if(std::mem::replace(&mut self.change().limits, all) != self.topology.limits))
    }

    fn set_login(&mut self, name: &str, login: Option<&NamedLogin>) -> Result<Change, Rejection> {
        let others = self.topology.logins.iter().filter(|known| known.name != name);
        let mut all = Vec::from_iter(others.chain(login).cloned());
        if all.len() > LOGINS_MAX {
            return Err(Rejection::TooManyLogins);
        }
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Change::made_if(std::mem::replace(&mut self.change().logins, all) != self.topology.logins))
    }

    fn raise_version(&mut self, version: u32, supported_by: &BTreeSet<NodeId>) -> Result<Change, Rejection> {
        if version <= self.topology.version {
            return Ok(Change::None);
        }
        if let Some(&node) = self.topology.nodes.keys().find(|node| !supported_by.contains(node)) {
            return Err(Rejection::VersionUnknown { node });
        }
        self.change().version = version;
        Ok(Change::Made)
    }

    fn record_backup(&mut self, time: UnixMillis) -> Change {
        if self.topology.last_backup >= Some(time) {
            return Change::None;
        }
        self.change().last_backup = Some(time);
        Change::Made
    }

    fn record_colocation(&mut self, colocation: &Colocation) -> Change {
        let is_later = self.topology.colocation.as_ref().is_none_or(|known| known.at < colocation.at);
        if is_later {
            self.change().colocation = Some(colocation.clone());
        }
        Change::made_if(is_later)
    }

    fn reset_time(&mut self, now: UnixMillis) -> Change {
        let topology = self.change();
        let colocated_at = topology.colocation.as_mut().map(|colocation| &mut colocation.at);
        let mut change = Change::None;
        for time in topology.last_backup.iter_mut().chain(colocated_at).filter(|time| **time > now) {
            *time = now;
            change = Change::Made;
        }
        change
    }

    fn known_node(&self, node: NodeId) -> Result<&Node, Rejection> {
        match self.topology.node(node) {
            Some(known) => Ok(known),
            None if self.topology.is_removed(node) => Err(Rejection::NodeRemoved { node }),
            None => Err(Rejection::NodeUnknown { node }),
        }
    }

    fn known_shard(&self, shard: ShardId) -> Result<&Shard, Rejection> {
        self.topology.shard(shard).ok_or(Rejection::ShardUnknown { shard })
    }

    fn change_shard(&mut self, shard: ShardId) -> &mut Shard {
        self.change().shards.get_mut(&shard).expect("the command was checked")
    }

    /// The topology for writing. It is copied first if a reader holds it.
    fn change(&mut self) -> &mut Topology {
        Arc::make_mut(&mut self.topology)
    }
}

/// The transitions that add, change and remove members.
impl Machine {
    fn add_node(&mut self, node: &Node) -> Result<Change, Rejection> {
        node.check()?;
        if self.topology.is_removed(node.id) && self.topology.version < versions::GOALS {
            return Err(Rejection::NodeRemoved { node: node.id });
        }
        let mut changed = (*self.topology).clone();
        changed.let_stay(node.id)?;
        match self.topology.node(node.id) {
            Some(known) if known == node => return Ok(Change::None),
            Some(_) => return Err(Rejection::NodeExists { node: node.id }),
            None if self.topology.nodes.len() >= NODES_MAX => return Err(Rejection::NodeCount),
            None => {}
        }
        changed.removed_nodes.remove(&node.id);
        changed.nodes.insert(node.id, node.clone());
        self.topology = changed.into();
        Ok(Change::Made)
    }

    fn join(&mut self, node: &Node, zone: &str) -> Result<(), Rejection> {
        if self.topology.node(node.id).is_none() && !self.topology.goal.includes(node.id) {
            return Err(Rejection::NodeUnknown { node: node.id });
        }
        self.add_node(node)?;
        self.set_zone(node.id, zone).map(drop)
    }

    fn set_zone(&mut self, node: NodeId, zone: &str) -> Result<Change, Rejection> {
        self.known_node(node)?;
        if zone.len() > ZONE_BYTES_MAX {
            return Err(Rejection::ZoneTooLong { node });
        }
        let change = Change::made_if(self.topology.zone(node) != zone);
        let zones = &mut self.change().zones;
        zones.remove(&node);
        if !zone.is_empty() {
            zones.insert(node, zone.to_owned());
        }
        Ok(change)
    }

    fn update_node(&mut self, update: &UpdateNode) -> Result<Change, Rejection> {
        let known = self.known_node(update.node)?;
        let updated = Node {
            id: known.id,
            rpc_address: update.rpc_address.clone(),
            resp_address: update.resp_address.clone(),
            resp_tls_address: update.resp_tls_address.clone(),
            http_address: update.http_address.clone(),
            state: known.state,
        };
        updated.check()?;
        self.replace_node(updated)
    }

    fn set_node_state(&mut self, node: NodeId, state: NodeState) -> Result<Change, Rejection> {
        let updated = Node { state, ..self.known_node(node)?.clone() };
        self.all_or_nothing(|machine| {
            if state == NodeState::Active {
                machine.change().let_stay(node)?;
                machine.change().goal.departures.remove(&node);
            }
            machine.replace_node(updated).map(drop)
        })
    }

    fn remove_node(&mut self, node: NodeId) -> Result<Change, Rejection> {
        if self.topology.is_removed(node) {
            return Ok(Change::None);
        }
        self.known_node(node)?;
        if let Some(shard) = self.topology.shards_on(node).next() {
            return Err(Rejection::NodeHoldsReplica { node, shard: shard.id });
        }
        let topology = self.change();
        topology.nodes.remove(&node);
        topology.zones.remove(&node);
        topology.dead.remove(&node);
        topology.goal.departures.remove(&node);
        topology.removed_nodes.insert(node);
        Ok(Change::Made)
    }

    fn replace_node(&mut self, node: Node) -> Result<Change, Rejection> {
        if self.topology.node(node.id) == Some(&node) {
            return Ok(Change::None);
        }
        self.change().nodes.insert(node.id, node);
        Ok(Change::Made)
    }

    fn mark_dead(&mut self, node: NodeId) -> Result<(), Rejection> {
        self.known_node(node)?;
        self.change().dead.insert(node);
        Ok(())
    }

    fn mark_alive(&mut self, node: NodeId) {
        let topology = self.change();
        topology.goal.rebalance |=
            topology.dead.remove(&node) && topology.active_nodes().any(|it| it == node);
    }
}

/// The transitions that change users.
impl Machine {
    fn set_user(&mut self, set: &SetUser) -> Result<Change, Rejection> {
        let known = self.topology.users.get(&set.name);
        if known.is_some_and(|known| known.user == set.user) {
            return Ok(Change::None);
        }
        if known.map_or(0, |known| known.revision) != set.replaces {
            return Err(Rejection::UserChanged);
        }
        let epoch = self.topology.epoch + 1;
        let created = known.map_or(epoch, |known| known.created);
        if !set.user.fits(&set.name) {
            return Err(Rejection::UserTooLarge);
        }
        let record = UserRecord { user: set.user.clone(), created, revision: epoch };
        let mut users = (*self.topology.users).clone();
        users.records.insert(Bytes::copy_from_slice(&set.name), Arc::new(record));
        if !users.fit() {
            return Err(Rejection::UsersTooLarge);
        }
        users.version = epoch;
        self.change().users = Arc::new(users);
        Ok(Change::Made)
    }

    fn remove_users(&mut self, names: &BTreeSet<Bytes>) -> Result<Change, Rejection> {
        if names.contains(DEFAULT_USER) {
            return Err(Rejection::CannotRemoveDefaultUser);
        }
        let mut users = (*self.topology.users).clone();
        users.records.retain(|name, _| !names.contains(name));
        if users.records.len() == self.topology.users.records.len() {
            return Ok(Change::None);
        }
        users.version = self.topology.epoch + 1;
        self.change().users = Arc::new(users);
        self.change()
            .limits
            .retain(|limits| !matches!(&limits.owner, Owner::User(name) if names.contains(name)));
        Ok(Change::Made)
    }
}

/// The transitions that add and remove shards, and that take a migration through its phases.
impl Machine {
    fn add_shard(&mut self, shard: ShardId, replicas: &[NodeId]) -> Result<(), Rejection> {
        if shard < self.topology.next_shard_id() {
            return Err(Rejection::ShardIdTaken { shard });
        }
        if self.topology.shards.len() > STREAM_SHARDS_MAX || shard.get() == u32::MAX {
            return Err(Rejection::ShardCount);
        }
        // A new shard has to be beside its source, even on a draining node.
        self.check_replicas(replicas, replicas)?;
        let topology = self.change();
        topology.last_shard = shard.get();
        topology.shards.insert(shard, Shard::new(shard, replicas.to_vec(), SlotRanges::default()));
        Ok(())
    }

    fn found_shard(&mut self, shard: ShardId, replica: ReplicaId) -> Result<Change, Rejection> {
        let known = self.known_shard(shard)?;
        if known.founder == Some(replica) {
            return Ok(Change::None);
        }
        if known.founder.is_some() || known.is_bootstrapped || !known.is_unused() {
            return Err(Rejection::ShardFounded { shard });
        }
        if !known.replicas.contains(&replica.node()) {
            return Err(Rejection::NotAReplica { shard, node: replica.node() });
        }
        self.change_shard(shard).founder = Some(replica);
        Ok(Change::Made)
    }

    fn remove_shard(&mut self, shard: ShardId) -> Result<Change, Rejection> {
        if self.topology.is_shard_removed(shard) {
            return Ok(Change::None);
        }
        if !self.topology.is_idle(self.known_shard(shard)?) {
            return Err(Rejection::ShardInUse { shard });
        }
        let topology = self.change();
        topology.last_shard = topology.next_shard_id().get() - 1;
        topology.shards.remove(&shard);
        Ok(Change::Made)
    }

    /// Unlike a retired shard, an unused one has nothing that a router could still ask for.
    fn drop_shard(&mut self, shard: ShardId) -> Result<(), Rejection> {
        if self.topology.shard(shard).is_some_and(|known| !known.is_unused()) {
            return Err(Rejection::ShardInUse { shard });
        }
        self.remove_shard(shard).map(drop)
    }

    fn begin_migration(
        &mut self,
        source: ShardId,
        target: ShardId,
        slots: &SlotRanges,
    ) -> Result<(), Rejection> {
        let from = self.known_shard(source)?;
        let to = self.known_shard(target)?;
        if let Some(shard) = [source, target].into_iter().find(|id| self.topology.migration_of(*id).is_some())
        {
            return Err(Rejection::ShardInUse { shard });
        }
        let can_give = !slots.is_empty() && slots.without(&from.slots).is_empty();
        let can_take = target != source && target != ShardId::METADATA && !to.is_retired();
        if !(can_give && can_take && from.is_on(&to.replicas)) {
            return Err(Rejection::BadMigration { from: source, to: target });
        }
        let topology = self.change();
        // Each migration that one command begins takes an epoch, so that its id is unique.
        topology.epoch = topology.epoch.max(topology.last_migration);
        let id = topology.epoch + 1;
        topology.last_migration = id;
        let phase = MigrationPhase::Fencing;
        topology.migrations.push(Migration { id, source, target, slots: slots.clone(), phase });
        // Both have a leader by now, and a shard that may hold keys must never be started again.
        for shard in [source, target] {
            self.change_shard(shard).is_bootstrapped = true;
        }
        Ok(())
    }

    fn commit_migration(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id)? {
            MigrationPhase::Fencing => Ok(self.set_phase(id, MigrationPhase::Committed)),
            MigrationPhase::Committed | MigrationPhase::Switched => Ok(Change::None),
        }
    }

    fn abort_migration(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id) {
            Ok(MigrationPhase::Fencing) => Ok(self.forget_migration(id)),
            Ok(_) => Err(Rejection::MigrationPhase { id }),
            Err(_) => Ok(Change::None),
        }
    }

    fn switch_slots(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id)? {
            MigrationPhase::Fencing => return Err(Rejection::MigrationPhase { id }),
            MigrationPhase::Switched => return Ok(Change::None),
            MigrationPhase::Committed => {}
        }
        let Migration { source, target, slots, .. } = self.migration(id).expect("it is committed").clone();
        let from = self.change_shard(source);
        from.slots = from.slots.without(&slots);
        from.slot_epoch = id;
        let to = self.change_shard(target);
        to.slots = to.slots.union(&slots);
        to.slot_epoch = id;
        let topology = self.change();
        topology.owners.set(&slots, target);
        topology.isolated.retain(|slot| topology.owners.get(*slot) != Some(target));
        topology.slot_map_epoch = topology.epoch + 1;
        Ok(self.set_phase(id, MigrationPhase::Switched))
    }

    fn end_migration(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id)? {
            MigrationPhase::Switched => Ok(self.forget_migration(id)),
            MigrationPhase::Fencing | MigrationPhase::Committed => Err(Rejection::MigrationPhase { id }),
        }
    }

    fn finish_isolation(&mut self, slot: Slot) {
        let topology = self.change();
        topology.goal.unisolate.remove(&slot);
        if topology.goal.isolate.remove(&slot) && topology.is_alone(slot) {
            topology.isolated.insert(slot);
        }
    }

    /// Puts the other shard of a migration on the nodes to which this one has moved. It keeps its order, and so its preferred
    /// leader unless that node is replaced.
    fn move_partner(&mut self, moved: ShardId, nodes: &[NodeId]) {
        let Some(partner) = self.topology.partner_of(moved) else { return };
        let partner = self.change_shard(partner);
        let mut added = nodes.iter().copied().filter(|node| !partner.replicas.contains(node));
        let stays_or_is_replaced =
            |node: &NodeId| if nodes.contains(node) { Some(*node) } else { added.next() };
        let mut replicas: Vec<NodeId> = partner.replicas.iter().filter_map(stays_or_is_replaced).collect();
        replicas.extend(added);
        partner.replicas = replicas;
    }

    fn migration(&self, id: u64) -> Option<&Migration> {
        self.topology.migrations.iter().find(|migration| migration.id == id)
    }

    /// A migration that has ended counts as switched for as long as a shard has its id as the slot epoch.
    fn phase(&self, id: u64) -> Result<MigrationPhase, Rejection> {
        let has_ended = || id != 0 && self.topology.stream_shards().any(|shard| shard.slot_epoch == id);
        match self.migration(id) {
            Some(migration) => Ok(migration.phase),
            None if has_ended() => Ok(MigrationPhase::Switched),
            None => Err(Rejection::MigrationUnknown { id }),
        }
    }

    fn set_phase(&mut self, id: u64, phase: MigrationPhase) -> Change {
        let migrations = self.change().migrations.iter_mut();
        for migration in migrations.filter(|migration| migration.id == id) {
            migration.phase = phase;
        }
        Change::Made
    }

    fn forget_migration(&mut self, id: u64) -> Change {
        let change = Change::made_if(self.migration(id).is_some());
        self.change().migrations.retain(|migration| migration.id != id);
        change
    }
}

/// The transition that records the recovery of a shard.
impl Machine {
    fn recover(&mut self, Recover { recovery, replicas, latest }: &Recover) -> Result<(), Rejection> {
        let shard = recovery.shard;
        if self.topology.recovery(shard).is_some_and(|known| known.survivor == recovery.survivor) {
            return Ok(());
        }
        if let Some(latest) = latest.as_ref().filter(|latest| latest.epoch >= self.topology.epoch) {
            // The log of a fork has its parent's id.
            let cluster_id = self.topology.cluster_id.or(latest.cluster_id);
            self.topology = Topology { cluster_id, ..latest.clone() }.into();
        }
        if self.topology.version < versions::ACCOUNTS {
            return Err(Rejection::VersionTooLow { needed: versions::ACCOUNTS });
        }
        self.known_shard(shard)?;
        self.check_replicas(replicas, replicas)?;
        let number = self.topology.next_recovery_number();
        // The survivor of the metadata shard leads by now, whatever the outcome.
        if shard != ShardId::METADATA && recovery.number != number {
            return Err(Rejection::RecoveredMeanwhile);
        }
        let topology = self.change();
        topology.record_replication();
        let mut recovery = Recovery { number, ..recovery.clone() };
        if shard == ShardId::METADATA {
            recovery.last_shard = topology.next_shard_id().get() - 1;
            topology.last_shard = recovery.last_shard.saturating_add(SHARD_IDS_SKIPPED);
            // Two recoveries may know nothing of each other. The clock lets the later one prevail.
            topology.epoch = (topology.epoch + EPOCHS_SKIPPED).max(recovery.at.get());
        }
        topology.recoveries.insert(shard, recovery);
        // The operator has given these nodes up, so their other shards need not wait for the delay.
        let lost: Vec<_> =
            topology.replicas(shard).iter().filter(|it| !replicas.contains(it)).copied().collect();
        topology.dead.extend(lost);
        let epoch = topology.epoch + 1;
        Arc::make_mut(&mut self.topology).standby.note_recovery(&mut self.progress, epoch);
        self.place(shard, replicas);
        self.change_shard(shard).is_bootstrapped = true;
        Ok(())
    }
}
