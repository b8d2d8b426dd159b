//! The metadata shard's state and its transitions.
//!
//! [`Machine::apply`] never fails: it changes the topology and raises the epoch, or finds nothing to change,
//! or rejects the command, and does the same on every replica. A command is checked completely before
//! anything changes. Readers hold an [`Arc`] of a topology that never changes.
//!
//! The machine does not know which nodes are alive or which ones lead: it holds decisions, not observations.

mod guards;
mod nodes;
mod recovery;
mod resharding;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::policy::DefaultPolicy;
use rivermark_types::limits::{DEFAULT_POLICIES_MAX, SHARD_REPLICAS_MAX};
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis, versions};

use crate::assignment::initial_topology;
use crate::codec::DecodeError;
use crate::colocation::Colocation;
use crate::command::{Bootstrap, Command};
use crate::encoding;
use crate::goal::{Departure, GoalChange, GoalRequest, Step};
use crate::outcome::{Outcome, Rejection};
use crate::settings::Setting;
use crate::topology::{FIRST_VERSION, Node, NodeState, Shard, Topology};

const DIGEST: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_XZ);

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
}

impl Machine {
    pub(crate) fn at(topology: Topology) -> Self {
        Self { topology: Arc::new(topology) }
    }

    /// The machine of a cluster that is not bootstrapped.
    pub fn new() -> Self {
        Self::default()
    }

    /// The topology after the last command applied.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology)
    }

    /// Applies a committed command.
    pub fn apply(&mut self, command: &Command) -> Outcome {
        match self.transition(command) {
            Ok(Change::Made) => {
                let topology = Arc::make_mut(&mut self.topology);
                topology.epoch += 1;
                Outcome::Changed { epoch: topology.epoch }
            }
            Ok(Change::None) => Outcome::Unchanged { epoch: self.topology.epoch },
            Err(rejection) => Outcome::Rejected(rejection),
        }
    }

    /// Encodes the whole state. Equal machines give equal bytes.
    pub fn snapshot(&self) -> Bytes {
        encoding::snapshot::encode(&self.topology)
    }

    /// Restores the machine from a snapshot.
    ///
    /// # Errors
    /// The bytes are not a snapshot, have a newer format, or describe a state that no machine can reach.
    pub fn restore(snapshot: &[u8]) -> Result<Self, DecodeError> {
        let topology = encoding::snapshot::decode(snapshot)?;
        Ok(Self { topology: Arc::new(topology) })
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
            Command::BeginRestore(id) => Ok(Change::made_if(self.change().restores.insert(*id))),
            Command::EndRestore(id) => Ok(Change::made_if(self.change().restores.remove(id))),
            Command::SetDefaultPolicy(policy) => self.set_default_policy(&policy.pattern, Some(policy)),
            Command::RemoveDefaultPolicy(pattern) => self.set_default_policy(pattern, None),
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

    fn bootstrap(&mut self, bootstrap: &Bootstrap, version: u32) -> Result<Change, Rejection> {
        match self.topology.cluster_id {
            Some(cluster_id) if cluster_id == bootstrap.cluster_id => return Ok(Change::None),
            Some(cluster_id) => return Err(Rejection::AlreadyBootstrapped { cluster_id }),
            None => {}
        }
        self.topology =
            Arc::new(Topology { version: version.max(FIRST_VERSION), ..initial_topology(bootstrap)? });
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
        topology
            .shards
            .values_mut()
            .filter(|shard| shards.contains(&shard.id))
            .for_each(|shard| shard.is_bootstrapped = true);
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
