//! The commands that change the cluster's metadata.
//!
//! Every command can safely be proposed twice, as in a retry after an unknown outcome: the second time,
//! everything is already as requested, and nothing changes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::limit::Limits;
use rivermark_commands::policy::DefaultPolicy;
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis, versions};

use crate::archive::ArchiveChange;
use crate::colocation::Colocation;
use crate::goal::{ConfiguredGoal, GoalChange, GoalRequest, Step};
use crate::logins::{LoginRole, NamedLogin};
use crate::recovery::record::Recovery;
use crate::scripts::{AddLibraries, CachedScript};
use crate::settings::{Setting, SettingError};
use crate::standby::{KnownStandby, StandbyChange};
use crate::topology::{Node, NodeState, Topology};
use crate::users::User;

/// One replicated change, with its parsed arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates the cluster. The first one wins: later ones are rejected, or change nothing if they have the
    /// cluster's id.
    Bootstrap(Bootstrap),
    /// Like [`Command::Bootstrap`], for a cluster that has this [version](crate::Topology::version) from the start.
    BootstrapAt {
        bootstrap: Bootstrap,
        version: u32,
    },
    /// Adds a new node. It holds no replicas until [`Command::SetReplicas`] assigns it some.
    AddNode(Node),
    /// Changes the addresses of a known node.
    UpdateNode(UpdateNode),
    /// Makes a node accept new work, or stop accepting it.
    SetNodeState {
        node: NodeId,
        state: NodeState,
    },
    /// Rejected while the node holds replicas. From `versions::GOALS` on, its id may be added again.
    RemoveNode(NodeId),
    /// Sets the nodes that should hold a shard's replicas. The other shard of its migration, if any, moves with it.
    SetReplicas {
        /// Any shard, including the metadata shard.
        shard: ShardId,
        /// Distinct known nodes, at least one. The first is the preferred leader.
        replicas: Vec<NodeId>,
    },
    /// Records that these shards have had a leader: see [`crate::topology::Shard::is_bootstrapped`].
    MarkBootstrapped(BTreeSet<ShardId>),
    /// Applies all of these settings, or none.
    SetSettings(BTreeMap<Setting, u64>),
    /// Creates a user or replaces its definition.
    SetUser(SetUser),
    /// Removes these users. Names of unknown users are ignored. `default` cannot be removed.
    RemoveUsers(BTreeSet<Bytes>),
    /// Raises the cluster's [version](crate::Topology::version).
    RaiseVersion {
        version: u32,
        /// The nodes that have reported support for this version. The command is rejected if the cluster has any other.
        supported_by: BTreeSet<NodeId>,
    },
    /// Records that a backup of the state at this time is complete. Needs version 2.
    RecordBackup(UnixMillis),
    /// Records that the restore with this id has passed its capacity check, so that it can resume after an
    /// interruption. Needs version 2.
    BeginRestore(u64),
    /// Needs version 2.
    EndRestore(u64),
    /// Adds a default policy, or replaces the one with its pattern. Needs `versions::QUEUES`.
    SetDefaultPolicy(DefaultPolicy),
    /// Removes the default policy with this pattern, if there is one. Needs `versions::QUEUES`.
    RemoveDefaultPolicy(Bytes),
    /// This command has no guards, because earlier releases have applied theirs before they send it. Needs `versions::GOALS`, like the commands below.
    SetGoal(GoalChange),
    /// Takes all of these steps, or none.
    TakeSteps {
        /// The epoch that they were planned for. At any other they are rejected, so a deposed coordinator changes nothing.
        epoch: u64,
        steps: Vec<Step>,
    },
    /// A node adds itself, if the goal includes it. It brings its zone, so that no plan is made without it.
    Join {
        node: Node,
        zone: String,
    },
    /// An empty zone is none.
    SetZone {
        node: NodeId,
        zone: String,
    },
    /// Decides that a fenced migration will finish. Rejected if it was aborted. Needs `versions::RESHARDING`, like the commands
    /// below.
    CommitMigration(u64),
    /// Drops a migration. Rejected if it was committed.
    AbortMigration(u64),
    /// Makes the target of a committed migration the owner of its slots.
    SwitchSlots(u64),
    /// Rejected while the shard has slots or is in a migration.
    RemoveShard(ShardId),
    /// Records which replica starts a new shard. The first one wins.
    FoundShard {
        shard: ShardId,
        replica: ReplicaId,
    },
    /// Needs `versions::ACCOUNTS`, like the commands below.
    Recover(Box<Recover>),
    /// Records that the changes which follow from a configured goal were made.
    RecordConfiguredGoal(ConfiguredGoal),
    RecordColocation(Colocation),
    /// Sets the recorded times that are later than this one back to it. Needs `versions::TIME_RESET`.
    ResetTime(UnixMillis),
    /// Like [`Command::SetGoal`], but a risky goal is rejected unless it is forced. Needs `versions::GUARDED_GOALS`.
    RequestGoal(GoalRequest),
    /// Changes no topology. Needs `versions::SCRIPTS`, like the commands below.
    CacheScript(CachedScript),
    /// Changes nothing: a node without a current replica reads the cache this way.
    FindScript(Bytes),
    FlushScripts,
    AddLibraries(AddLibraries),
    RemoveLibrary(String),
    /// Needs `versions::STANDBY`.
    Standby(StandbyChange),
    /// Needs [`ArchiveChange::version`].
    Archive(ArchiveChange),
    /// Needs `versions::KNOWN_STANDBYS`.
    NoteStandby(KnownStandby),
    /// Changes the limits that it names. Needs `versions::LIMITS`.
    SetLimits(Limits),
    /// Replaces the login of that name. This and the next one need `versions::LOGINS`.
    SetLogin(NamedLogin),
    RemoveLogin(String),
}

impl Command {
    /// The command for a request. Until the upgrade is finished, only its proposer applies [`Topology::with_request`].
    pub fn for_goal(topology: &Topology, request: GoalRequest) -> Self {
        if topology.version >= versions::GUARDED_GOALS {
            Self::RequestGoal(request)
        } else {
            Self::SetGoal(request.change)
        }
    }

    /// A command that changes nothing, whatever the state. Its outcome has the current epoch, and its log entry is a
    /// checkpoint at which replicas can be compared. Every release supports it.
    pub fn noop() -> Self {
        Self::SetSettings(BTreeMap::new())
    }

    pub fn is_noop(&self) -> bool {
        matches!(self, Self::SetSettings(values) if values.is_empty())
    }

    /// Whether a named login with this role may propose it.
    pub fn is_allowed_for(&self, role: LoginRole) -> bool {
        let is_of_role = match role {
            LoginRole::Backup => matches!(
                self,
                Self::RecordBackup(_) | Self::Archive(ArchiveChange::Forget | ArchiveChange::AcknowledgeLoss)
            ),
            LoginRole::Operator => matches!(
                self,
                Self::AddNode(_)
                    | Self::SetNodeState { .. }
                    | Self::SetReplicas { .. }
                    | Self::SetGoal(_)
                    | Self::RequestGoal(_)
                    | Self::RaiseVersion { .. }
                    | Self::ResetTime(_)
            ),
        };
        is_of_role || self.is_noop()
    }

    /// The version below which the machine rejects it. Only its proposer checks that of an earlier command.
    pub(crate) fn enforced_version(&self) -> u32 {
        match self {
            Self::CommitMigration(_)
            | Self::AbortMigration(_)
            | Self::SwitchSlots(_)
            | Self::RemoveShard(_)
            | Self::FoundShard { .. } => versions::RESHARDING,
            Self::Recover(_) | Self::RecordConfiguredGoal(_) | Self::RecordColocation(_) => {
                versions::ACCOUNTS
            }
            Self::CacheScript(_)
            | Self::FindScript(_)
            | Self::FlushScripts
            | Self::AddLibraries(_)
            | Self::RemoveLibrary(_) => versions::SCRIPTS,
            Self::Standby(change) => change.version(),
            Self::Archive(change) => change.version(),
            Self::NoteStandby(_) => versions::KNOWN_STANDBYS,
            Self::SetLimits(_) => versions::LIMITS,
            Self::SetLogin(_) | Self::RemoveLogin(_) => versions::LOGINS,
            Self::RequestGoal(_) => versions::GUARDED_GOALS,
            Self::ResetTime(_) => versions::TIME_RESET,
            Self::SetGoal(change) if change.version() >= versions::RESHARDING => change.version(),
            Self::TakeSteps { steps, .. } => steps.iter().map(Step::version).max().unwrap_or(versions::FIRST),
            _ => versions::FIRST,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// Chosen at random by the proposer.
    pub cluster_id: u128,
    pub nodes: Vec<Node>,
    /// Number of shards that hold streams.
    pub shards: u32,
    /// Number of replicas per shard, including the metadata shard. At most the number of nodes.
    pub replication: u32,
}

/// Fences all replicas of a shard but one, and places the shard on the nodes that are left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recover {
    pub recovery: Recovery,
    /// The survivor's node comes first.
    pub replicas: Vec<NodeId>,
    /// For the metadata shard, the latest topology that any node knows. Its survivor may lack changes on which nodes have acted.
    pub latest: Option<Topology>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateNode {
    pub node: NodeId,
    /// See [`Node::rpc_address`].
    pub rpc_address: String,
    /// See [`Node::resp_address`].
    pub resp_address: String,
    /// See [`Node::resp_tls_address`].
    pub resp_tls_address: String,
    /// See [`Node::http_address`].
    pub http_address: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetUser {
    pub name: Bytes,
    /// The revision that this definition is based on; zero if there was no such user. If the current revision
    /// differs, the command is rejected, unless the user already has this definition.
    pub replaces: u64,
    /// The complete definition.
    pub user: User,
}

impl Command {
    /// Creates the command that changes several settings at once. If a name is repeated, its last value counts.
    ///
    /// # Errors
    /// The first unknown setting, or the first value that its setting does not allow.
    pub fn set_settings<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, SettingError> {
        let parsed = pairs.into_iter().map(|(name, text)| {
            let setting = Setting::from_name(name)?;
            Ok((setting, setting.parse(text)?))
        });
        parsed.collect::<Result<_, _>>().map(Self::SetSettings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_proposes_only_its_own_commands_and_never_a_login() {
        let login = NamedLogin { name: "own".into(), role: LoginRole::Operator, public_key: vec![1] };
        for (command, expected) in [
            (Command::noop(), [true, true]),
            (Command::Archive(ArchiveChange::Forget), [true, false]),
            (Command::ResetTime(UnixMillis::new(1)), [false, true]),
            (Command::SetLogin(login), [false, false]),
            (Command::RemoveLogin("other".into()), [false, false]),
            (Command::RemoveUsers(Default::default()), [false, false]),
            (Command::RemoveShard(ShardId::new(1)), [false, false]),
            (Command::BeginRestore(1), [false, false]),
        ] {
            let allowed = [LoginRole::Backup, LoginRole::Operator].map(|role| command.is_allowed_for(role));
            assert_eq!(allowed, expected, "{command:?}");
        }
    }
}
