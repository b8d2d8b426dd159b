//! The tags and numbers of everything that shard 0 stores or sends. They are durable, and appear only here.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{AssignedRole, Role};
use rivermark_commands::limit::Limits;
use rivermark_commands::policy::DefaultPolicy;
use rivermark_commands::script::{FunctionInfo, Script, ScriptFlags};
use rivermark_types::{NodeId, ReplicaId, ShardId, Slot, UnixMillis};

use crate::archive::{
    ArchiveChange, ArchiveProgress, ArchiveState, Chain, ChainState, Inventory, LostPoints,
};
use crate::codec::{
    Content, DecodeError, Decoded, Fields, Input, UnknownFields, Variants, converted, encode, members,
    message, numbered, one, optional, repeated, unless_default, variants, write_field,
};
use crate::colocation::Colocation;
use crate::command::{Bootstrap, Command, Recover, SetUser, UpdateNode};
use crate::goal::{ConfiguredGoal, Departure, Goal, GoalChange, GoalRequest, Step};
use crate::invariants;
use crate::logins::{LoginRole, NamedLogin};
use crate::outcome::{Outcome, Rejection, Risk};
use crate::recovery::record::Recovery;
use crate::scripts::{AddLibraries, CachedScript, Library, ScriptCache};
use crate::settings::{ClusterSettings, Setting};
use crate::slots::{SlotOwners, SlotRange, SlotRanges};
use crate::standby::{CopyProgress, CopySource, KnownStandby, Standby, StandbyChange, StandbyRefusal};
use crate::topology::{FIRST_VERSION, Migration, MigrationPhase, Node, NodeState, Shard, Topology};
use crate::users::{
    CommandRule, CommandRules, Databases, KeyAccess, KeyPattern, Login, PasswordHash, Passwords, Patterns,
    PayloadChecks, RuleAction, Selector, User, UserRecord, Users,
};

impl Command {
    /// Encodes the command for the log.
    pub fn encode(&self) -> Bytes {
        encode(|out| self.write(out))
    }

    /// Decodes what `encode` has written.
    ///
    /// # Errors
    /// The bytes are not a command that this release knows. A replica that finds such a log entry must stop.
    pub fn decode(bytes: &[u8]) -> Decoded<Self> {
        Self::read(Input::new(bytes, UnknownFields::Refuse)?)
    }
}

impl Outcome {
    /// Encodes the outcome for the node that has forwarded the command.
    pub fn encode(&self) -> Bytes {
        encode(|out| self.write(out))
    }

    /// Decodes what `encode` has written.
    ///
    /// # Errors
    /// The bytes are not an outcome that this release knows.
    pub fn decode(bytes: &[u8]) -> Decoded<Self> {
        Self::read(Input::new(bytes, UnknownFields::Skip)?)
    }
}

impl Topology {
    /// Encodes the topology for nodes that follow it without replicating it.
    pub fn encode(&self) -> Bytes {
        encode(|out| self.write(out))
    }

    /// Decodes a topology, ignoring anything that a newer release has added.
    ///
    /// # Errors
    /// The bytes are not a topology, or describe a state that no machine can reach.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::read(Input::new(bytes, UnknownFields::Skip)?)
    }

    /// Encodes everything but the users, which may be far larger than the rest, and seldom change.
    pub fn encode_without_users(&self) -> Bytes {
        Self { users: Arc::default(), ..self.clone() }.encode()
    }

    /// The reverse of [`Self::encode_without_users`], for a node that has the users already.
    ///
    /// # Errors
    /// As for [`Self::decode`].
    pub fn decode_with_users(bytes: &[u8], users: Arc<Users>) -> Result<Self, DecodeError> {
        let topology = Self { users, ..Self::decode(bytes)? };
        invariants::check(&topology)?;
        Ok(topology)
    }
}

impl Users {
    /// Encodes the user. Equal users give equal bytes.
    pub fn encode(&self) -> Bytes {
        encode(|out| users::write(out, 7, self))
    }
}

impl User {
    /// Encodes the permissions, for the leader that runs a script of this user. The passwords are left out.
    pub fn encode_permissions(&self) -> Bytes {
        encode(|out| Self { passwords: Passwords::default(), ..self.clone() }.write(out))
    }

    /// Decodes a user.
    ///
    /// # Errors
    /// The bytes have rules that this release does not know.
    pub fn decode(bytes: &[u8]) -> Decoded<Self> {
        Self::read(Input::new(bytes, UnknownFields::Refuse)?)
    }
}

pub(crate) fn encode_snapshot(
    topology: &Topology,
    scripts: &ScriptCache,
    progress: &CopyProgress,
    archive: &Option<ArchiveProgress>,
) -> Bytes {
    encode(|out| {
        one::write(out, 1, topology);
        unless_default::write(out, 2, scripts);
        unless_default::write(out, 3, progress);
        optional::write(out, 4, archive);
    })
}

pub(crate) fn decode_snapshot(
    bytes: &[u8],
) -> Decoded<(Topology, ScriptCache, CopyProgress, Option<ArchiveProgress>)> {
    let input = Input::new(bytes, UnknownFields::Refuse)?;
    members!(read input "snapshot" { 1 => topology: one, 2 => scripts: unless_default, 3 => progress: unless_default, 4 => archive: optional });
    Ok((topology, scripts, progress, archive))
}

converted! {
    u32 as u64: |number| (*number).into(), |number| number.try_into().ok();
    bool as u64: |flag| (*flag).into(), |number| (number <= 1).then_some(number == 1);
    ScriptFlags as u32: |flags| flags.bits, |bits| Some(Self { bits });
    NodeId as u64: |id| id.get(), |id| Some(Self::new(id));
    ShardId as u32: |id| id.get(), |id| Some(Self::new(id));
    ReplicaId as u64: |id| id.get(), |id| Some(id.into());
    UnixMillis as u64: |time| time.get(), |time| Some(Self::new(time));
    Slot as u64: |slot| slot.get().into(), |slot| Self::new(slot.try_into().ok()?);
    Bytes as Vec<u8>: |bytes| bytes.to_vec(), |bytes| Some(bytes.into());
    String as Vec<u8>: |text| text.as_bytes().to_vec(), |bytes| Self::from_utf8(bytes).ok();
    u128 as Vec<u8>: |id| id.to_be_bytes().to_vec(), |bytes| Some(Self::from_be_bytes(bytes.try_into().ok()?));
    PasswordHash as Vec<u8>: |hash| hash.0.to_vec(), |bytes| Some(Self(bytes.try_into().ok()?));
    Box<Recover> as Recover: |recover| Recover::clone(recover), |recover| Some(Box::new(recover));
    SlotRange as (Slot, Slot):
        |range| (range.first(), range.last()),
        |(first, last)| Self::from_numbers(first.get(), last.get());
    Migration as (u64, Transfer, MigrationPhase):
        |migration| (migration.id, (migration.source, migration.target, migration.slots.clone()), migration.phase),
        |(id, (source, target, slots), phase)| Some(Self { id, source, target, slots, phase });
}

variants! {
    "command", Command:
    1 => Bootstrap(bootstrap) as bootstrap,
    2 => AddNode(node) as node,
    3 => UpdateNode(update) as update,
    4 => SetNodeState { 1 => node: one, 2 => state: one },
    5 => RemoveNode(node) as { 1 => node: one },
    6 => SetReplicas { 1 => shard: one, 2 => replicas: repeated },
    // 7 is taken: earlier releases read it as a command that none of them sent.
    8 => SetSettings(values) as { 1 => values: setting_values },
    9 => SetUser(set) as set,
    10 => RemoveUsers(names) as { 1 => names: repeated },
    11 => MarkBootstrapped(shards) as { 1 => shards: repeated },
    12 => BootstrapAt { 1 => bootstrap: one, 2 => version: one },
    13 => RaiseVersion { 1 => version: one, 2 => supported_by: repeated },
    14 => RecordBackup(time) as { 1 => time: one },
    15 => BeginRestore(id) as { 1 => id: one },
    16 => EndRestore(id) as { 1 => id: one },
    17 => SetDefaultPolicy(policy) as policy,
    18 => RemoveDefaultPolicy(pattern) as pattern,
    19 => SetGoal(change) as change,
    20 => TakeSteps { 1 => epoch: one, 2 => steps: steps },
    21 => Join { 1 => node: one, 2 => zone: one },
    22 => SetZone { 1 => node: one, 2 => zone: one },
    23 => CommitMigration(id) as { 1 => id: one },
    24 => AbortMigration(id) as { 1 => id: one },
    25 => SwitchSlots(id) as { 1 => id: one },
    26 => RemoveShard(shard) as shard,
    27 => FoundShard { 1 => shard: one, 2 => replica: one },
    28 => Recover(recover) as recover,
    29 => RecordConfiguredGoal(goal) as goal,
    30 => RecordColocation(colocation) as colocation,
    31 => ResetTime(now) as { 1 => now: one },
    32 => RequestGoal(request) as request,
    33 => CacheScript(script) as script,
    34 => FindScript(hash) as hash,
    35 => FlushScripts {},
    36 => AddLibraries(change) as change,
    37 => RemoveLibrary(name) as name,
    38 => Standby(change) as change,
    39 => Archive(change) as change,
    40 => NoteStandby(standby) as standby,
    41 => SetLimits(limits) as limits,
    42 => SetLogin(login) as login,
    43 => RemoveLogin(name) as name,
}

message! {
    "bootstrap", Bootstrap {
        1 => cluster_id: one,
        2 => nodes: repeated,
        3 => shards: one,
        4 => replication: one,
    }
}
message! {
    "node update", UpdateNode {
        1 => node: one,
        2 => rpc_address: one,
        3 => resp_address: one,
        4 => http_address: one,
        5 => resp_tls_address: unless_default,
    }
}
message! { "user command", SetUser { 1 => name: one, 2 => replaces: one, 3 => user: one } }
message! { "recover", Recover { 1 => recovery: one, 2 => replicas: repeated, 3 => latest: optional } }
message! { "goal request", GoalRequest { 1 => change: one, 2 => is_forced: one, 3 => colocation: optional } }

variants! {
    "goal change", GoalChange:
    1 => Scale(count) as count,
    2 => Rebalance {},
    3 => Depart(node, how) as { 1 => node: one, 2 => how: departure },
    4 => Cancel {},
    5 => Reshard(count) as count,
    6 => Isolate(slot) as slot,
    7 => Unisolate(slot) as slot,
    8 => ScaleWithShards { 1 => nodes: one, 2 => shards: one },
    9 => Replicate(count) as count,
}

variants! {
    "step", Step:
    2 => Move { 1 => shard: one, 2 => replicas: repeated },
    3 => Remove(node) as node,
    4 => FinishDrain(node) as node,
    5 => FinishRebalance {},
    6 => AddShard { 1 => shard: one, 2 => replicas: repeated },
    7 => BeginMigration { 1 => source: one, 2 => target: one, 3 => slots: slots },
    8 => EndMigration(id) as id,
    9 => DropShard(shard) as shard,
    10 => FinishIsolation(slot) as slot,
    11 => FinishReplication {},
    12 => MarkDead(node) as node,
    13 => MarkAlive(node) as node,
}

variants! {
    "outcome", Outcome:
    1 => Changed { epoch } as epoch,
    2 => Unchanged { epoch } as epoch,
    3 => Rejected(reason) as { 1 => reason: rejection },
    4 => Found { 1 => epoch: one, 2 => script: one },
    5 => Progress { 1 => epoch: one, 2 => progress: one },
}

variants! {
    "rejection", Rejection:
    1 => NotBootstrapped {},
    2 => AlreadyBootstrapped { 4 => cluster_id: one },
    3 => NodeCount {},
    4 => ShardCount {},
    5 => ReplicaCount {},
    6 => NodeIdZero {},
    7 => BadAddress { 2 => node: one },
    8 => NodeExists { 2 => node: one },
    9 => NodeRemoved { 2 => node: one },
    10 => NodeUnknown { 2 => node: one },
    11 => NodeHoldsReplica { 2 => node: one, 3 => shard: one },
    12 => NodeDraining { 2 => node: one },
    13 => ShardUnknown { 3 => shard: one },
    14 => DuplicateReplica { 2 => node: one },
    // 15 and 16 are taken: they rejected a command that was never sent.
    17 => SettingOutOfBounds { 5 => name: one, 6 => value: one },
    18 => UserChanged {},
    19 => UserTooLarge {},
    20 => UsersTooLarge {},
    21 => CannotRemoveDefaultUser {},
    22 => VersionUnknown { 2 => node: one },
    23 => TooManyDefaultPolicies {},
    24 => NoEligibleNode { 2 => node: one, 3 => shard: one },
    25 => SameNode { 2 => node: one },
    26 => NotAReplica { 2 => node: one, 3 => shard: one },
    27 => TooFewNodes { 6 => replicas: one },
    28 => ConflictsWithGoal { 2 => node: one },
    29 => TopologyChanged {},
    30 => ZoneTooLong { 2 => node: one },
    31 => VersionTooLow { 6 => needed: one },
    32 => ShardIdTaken { 3 => shard: one },
    33 => ShardInUse { 3 => shard: one },
    34 => ShardFounded { 3 => shard: one },
    35 => BadMigration { 3 => from: one, 6 => to: one },
    36 => MigrationUnknown { 6 => id: one },
    37 => MigrationPhase { 6 => id: one },
    38 => ReplicationAboveNodes { 6 => nodes: one },
    39 => RecoveredMeanwhile {},
    40 => NeedsForce(Risk::FewReplicas(count)) as { 6 => count: one },
    41 => NeedsForce(Risk::LostZones(zones)) as { 5 => zones: one },
    42 => NeedsForce(Risk::Split(colocation)) as { 5 => colocation: one },
    43 => ScriptCacheFull {},
    44 => LibraryRefused { 5 => reason: one },
    45 => Standby(refusal) as { 6 => refusal: one },
    46 => OtherArchiver { 5 => location: one, 6 => reported_at: one },
    47 => UserUnknown {},
    48 => TooManyLogins {},
    49 => LoginForbidden {},
}

message! {
    "topology", Topology {
        1 => epoch: one,
        2 => cluster_id: optional,
        3 => nodes: nodes,
        4 => shards: shards,
        5 => settings: settings,
        6 => removed_nodes: repeated,
        7 => users: users,
        9 => version: version,
        10 => last_backup: optional,
        11 => restores: repeated,
        12 => default_policies: repeated,
        13 => zones: repeated,
        14 => goal: unless_default,
        15 => cancelled_at: unless_default,
        16 => migrations: repeated,
        17 => last_migration: unless_default,
        18 => slot_map_epoch: unless_default,
        19 => last_shard: unless_default,
        20 => isolated: repeated,
        21 => replication: optional,
        22 => dead: repeated,
        23 => recoveries: recoveries,
        24 => configured_goal: unless_default,
        25 => colocation: optional,
        26 => requested_nodes: optional,
    27 => libraries: repeated,
    28 => script_flushes: unless_default,
    29 => standby: unless_default,
    30 => known_standbys: repeated,
    31 => expects_archive: unless_default,
    32 => limits: repeated,
    33 => logins: repeated,
        0 => owners: derived,
    } then complete_topology
}

fn complete_topology(mut topology: Topology) -> Decoded<Topology> {
    // If the metadata shard claims slots, the invariants report it.
    for shard in topology.shards.values().filter(|shard| shard.id != ShardId::METADATA) {
        topology.owners.set(&shard.slots, shard.id);
    }
    invariants::check(&topology)?;
    Ok(topology)
}

type Transfer = (ShardId, ShardId, SlotRanges);

message! {
    "node", Node {
        1 => id: one,
        2 => rpc_address: one,
        3 => resp_address: one,
        4 => http_address: one,
        5 => state: one,
        6 => resp_tls_address: unless_default,
    }
}
numbered! { "node state", NodeState { 1 => Active, 2 => Draining } }
message! { "zone", (NodeId, String) as [(node, zone)] { 1 => node: one, 2 => zone: one } }
message! {
    "shard", Shard {
        1 => id: one,
        2 => replicas: repeated,
        3 => slots: slots,
        4 => is_bootstrapped: unless_default,
        5 => slot_epoch: unless_default,
        6 => founder: optional,
    }
}
message! { "slot range", (Slot, Slot) as [(first, last)] { 1 => first: one, 2 => last: one } }
message! { "setting", (u64, u64) as [(number, value)] { 1 => number: one, 2 => value: one } }
message! {
    "goal", Goal {
        1 => nodes: optional,
        2 => rebalance: unless_default,
        3 => departures: repeated,
        4 => shards: optional,
        5 => isolate: repeated,
        6 => unisolate: repeated,
        7 => gaps: repeated,
        8 => exempt: repeated,
        9 => replication: optional,
    }
}
message! { "departure", (NodeId, Departure) as [(node, how)] { 1 => node: one, 2 => how: departure } }
message! {
    "configured goal", ConfiguredGoal {
        1 => nodes: optional,
        2 => shards: optional,
        3 => replication: optional,
    }
}
message! {
    "colocation", Colocation as [Self { node, at, names: [first, second] }] {
        1 => node: one,
        2 => at: one,
        3 => first: one,
        4 => second: one,
    }
}
message! {
    "migration", (u64, Transfer, MigrationPhase) as [(id, transfer, phase)] {
        1 => id: one,
        2 => transfer: one,
        3 => phase: one,
    }
}
message! {
    "migration", Transfer as [(source, target, slots)] {
        1 => source: one,
        2 => target: one,
        3 => slots: slots,
    }
}
numbered! { "migration phase", MigrationPhase { 1 => Fencing, 2 => Committed, 3 => Switched } }
message! {
    "recovery", Recovery as [Self {
        shard, number, survivor, term, last_entry: (last_term, last_index), committed, at, last_write_at,
        entries_lost, last_shard
    }] {
        1 => shard: one,
        2 => number: one,
        3 => survivor: one,
        4 => term: one,
        5 => last_term: one,
        6 => last_index: one,
        7 => committed: one,
        8 => at: one,
        9 => last_write_at: optional,
        10 => entries_lost: one,
        11 => last_shard: unless_default,
    }
}

message! {
    "user record", (Bytes, UserRecord) as [(name, UserRecord { user, created, revision })] {
        1 => name: one,
        2 => user: one,
        3 => created: one,
        4 => revision: one,
    }
}
message! {
    "user", User {
        1 => login: unless_default,
        2 => passwords: passwords,
        4 => payload_checks: unless_default,
        5 => root: one,
        6 => selectors: repeated,
    }
}
message! { "command rule", CommandRule { 1 => action: one, 2 => subject: one } }
message! { "key pattern", KeyPattern { 1 => access: one, 2 => pattern: one } }
numbered! { "user flag", Login { 0 => Disabled, 1 => Enabled } }
numbered! { "user flag", PayloadChecks { 0 => Full, 1 => Skipped } }
numbered! { "user flag", RuleAction { 0 => Deny, 1 => Allow } }
numbered! { "key access", KeyAccess { 1 => Read, 2 => Write, 3 => ReadWrite } }

message! { "script", Script { 1 => hash: one, 2 => source: one } }
message! { "cached script", CachedScript { 1 => script: one, 2 => is_loaded: one } }
message! { "function", FunctionInfo { 1 => name: one, 2 => description: optional, 3 => flags: one } }
message! { "library", Library { 1 => name: one, 2 => code: one, 3 => functions: repeated } }
message! { "libraries", AddLibraries { 1 => libraries: repeated, 2 => flushes: one, 3 => replaces: one } }

message! { "standby", Standby {
    1 => assigned: one, 2 => source: one, 3 => promoted_at: optional, 4 => point: unless_default,
    5 => has_unfinished_restore: unless_default
} }
message! { "named login", NamedLogin { 1 => name: one, 2 => role: one, 3 => public_key: one } }
numbered! { "login role", LoginRole { 1 => Backup, 2 => Operator } }
message! { "known standby", KnownStandby { 1 => id: one, 2 => follower_host: one, 3 => seen_at: one } }
message! { "assigned role", AssignedRole { 1 => role: one, 2 => epoch: one } }
variants! { "role", Role: 1 => Primary {}, 2 => Standby { 1 => follower: one }, 3 => Promoting {}, }
message! { "source", CopySource { 1 => address: one, 2 => cluster_id: one, 3 => selection: one, 4 => losses: one } }
message! { "progress", CopyProgress {
    1 => complete_at: optional, 2 => lag_ms: one, 3 => reported_at: one, 4 => problem: one, 5 => cursor: unless_default,
    6 => warning: unless_default, 7 => point: unless_default, 8 => completion: unless_default
} }
numbered! { "standby refusal", StandbyRefusal { 1 => RoleChanged, 2 => NotStandby, 3 => Incomplete, 4 => ReadOnly } }
variants! { "standby change", StandbyChange:
    1 => Read {},
    2 => Follow { 1 => follower: one, 2 => seen_epoch: one, 3 => source: one, 4 => now: one },
    3 => Report { 1 => follower: one, 2 => progress: one },
    4 => BeginPromotion { 1 => is_forced: one },
    5 => EndPromotion { 1 => seen_epoch: one, 2 => now: one },
    6 => Heartbeat { 1 => follower: one, 2 => now: one, 3 => problem: one, 4 => cursor: one, 5 => warning: one },
    7 => Commit {
        1 => follower: one, 2 => point: one, 3 => complete_at: one, 4 => lag_ms: one, 5 => now: one, 6 => completion: one,
        7 => has_unfinished_restore: unless_default
    },
}

message! { "archive", ArchiveProgress {
    1 => archiver: one, 2 => is_stopped: one, 3 => location: one, 4 => interval_ms: one, 5 => reported_at: one,
    6 => complete_at: optional, 7 => lag_ms: one, 8 => problem: one, 9 => warning: one, 10 => state: unless_default
} }
message! { "archive state", ArchiveState {
    1 => inventory: optional, 2 => unchecked_ms: one, 3 => lost: optional, 4 => aged_out: optional, 5 => start_problem: one
} }
message! { "inventory", Inventory { 1 => chains: repeated, 2 => has_retention: one } }
message! { "chain", Chain { 1 => number: one, 2 => began_at: one, 3 => points: one, 4 => bytes: one, 5 => state: one } }
numbered! { "chain state", ChainState { 0 => Open, 1 => Closed, 2 => Expiring, 3 => Cold } }
message! { "lost points", LostPoints { 1 => noticed_at: one, 2 => since: one, 3 => is_total: one } }
variants! { "archive change", ArchiveChange:
    1 => Report { 1 => progress: one, 2 => replaces: optional },
    2 => Forget {},
    3 => FailStart { 1 => location: one, 2 => problem: one, 3 => now: one },
    4 => AcknowledgeLoss {},
    5 => Expect { 1 => is_expected: one },
}

impl Content for ScriptCache {
    fn write(&self, out: &mut Vec<u8>) {
        repeated::write(out, 1, &self.to_list());
    }

    fn read(input: Input<'_>) -> Decoded<Self> {
        let mut fields = input.fields()?;
        let mut cache = Self::default();
        for script in repeated::read::<Vec<_>>(&mut fields, 1)? {
            cache.insert(script, usize::MAX);
        }
        fields.finish("script cache field").map(|()| cache)
    }
}

/// Added to field 1 of a selector that is limited to some databases. Readers of earlier releases refuse the sum. They would
/// skip a new field in a topology or a backup, and so grant all databases.
const SOME_DATABASES: u64 = 2;

struct StoredSelector {
    flags: u64,
    databases: BTreeSet<u32>,
    rules: Vec<CommandRule>,
    keys: Patterns<KeyPattern>,
    channels: Patterns<Bytes>,
}

message! {
    "selector", StoredSelector {
        1 => flags: unless_default,
        7 => databases: repeated,
        2 => rules: repeated,
        3 => keys: patterns,
        5 => channels: patterns,
    }
}

impl Content for Selector {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { commands: CommandRules { initial, rules }, keys, channels, databases } = self.clone();
        let initial = u64::from(initial == RuleAction::Allow);
        let (flags, databases) = match databases {
            Databases::All => (initial, BTreeSet::new()),
            Databases::Only(numbers) => (initial + SOME_DATABASES, numbers),
        };
        StoredSelector { flags, databases, rules, keys, channels }.write(out);
    }

    fn read(input: Input<'_>) -> Decoded<Self> {
        let StoredSelector { flags, databases, rules, keys, channels } = Content::read(input)?;
        let initial = match flags & !SOME_DATABASES {
            0 => RuleAction::Deny,
            1 => RuleAction::Allow,
            number => return Err(DecodeError::Unknown { what: "user flag", number }),
        };
        let databases = if flags & SOME_DATABASES != 0 {
            Databases::Only(databases)
        } else if databases.is_empty() {
            Databases::All
        } else {
            return Err(DecodeError::Invalid("selector"));
        };
        Ok(Self { commands: CommandRules { initial, rules }, keys, channels, databases })
    }
}

/// A default policy has the encoding in which the shards get it.
impl Content for DefaultPolicy {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(input: Input<'_>) -> Decoded<Self> {
        read_wire_value(input, "default policy")
    }
}

impl Content for Limits {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(input: Input<'_>) -> Decoded<Self> {
        read_wire_value(input, "limits")
    }
}

fn read_wire_value<T: WireValue>(input: Input<'_>, what: &'static str) -> Decoded<T> {
    let encoded = Bytes::read(input)?;
    let mut reader = Reader::new(&encoded);
    let value = T::decode(&mut reader).and_then(|value| reader.finish().map(|()| value));
    value.map_err(|_| DecodeError::Invalid(what))
}

/// A member that is not stored, because `complete_topology` computes it.
mod derived {
    use super::*;

    pub fn write(_: &mut Vec<u8>, _: u64, _: &SlotOwners) {}

    pub fn read(_: &mut Fields<'_>, _: u64) -> Decoded<SlotOwners> {
        Ok(SlotOwners::none())
    }
}

/// All remaining fields, each with the tag of its kind of step.
mod steps {
    use super::*;

    pub fn write(out: &mut Vec<u8>, _: u64, steps: &[Step]) {
        for step in steps {
            step.write(out);
        }
    }

    pub fn read(fields: &mut Fields<'_>, _: u64) -> Decoded<Vec<Step>> {
        fields.unread.drain(..).map(|(tag, content)| Step::read_variant(tag, content)).collect()
    }
}

/// The kind of a rejection is a number, and its members are the fields beside that.
mod rejection {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, rejection: &Rejection) {
        one::write(out, tag, &rejection.tag());
        rejection.write_variant(out);
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<Rejection> {
        // An outcome skips unknown fields, so the kind does not disturb the variant.
        Rejection::read_variant(one::read(fields, tag)?, fields.whole)
    }
}

/// No field for a drain, an empty one for a removal, and the successor under the next tag.
mod departure {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, departure: &Departure) {
        match departure {
            Departure::Drain => {}
            Departure::Remove => write_field(out, tag, &|_| {}),
            Departure::ReplaceWith(successor) => one::write(out, tag + 1, successor),
        }
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<Departure> {
        let is_removal = optional::read::<Bytes>(fields, tag)?.is_some();
        Ok(match optional::read(fields, tag + 1)? {
            Some(successor) => Departure::ReplaceWith(successor),
            None if is_removal => Departure::Remove,
            None => Departure::Drain,
        })
    }
}

/// A field for each range.
mod slots {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, slots: &SlotRanges) {
        repeated::write(out, tag, &slots.as_slice().iter().copied());
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<SlotRanges> {
        Ok(repeated::read::<Vec<SlotRange>>(fields, tag)?.into_iter().collect())
    }
}

/// A field for each node, which has its own id.
mod nodes {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, nodes: &BTreeMap<NodeId, Node>) {
        repeated::write(out, tag, &nodes.values().cloned());
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<BTreeMap<NodeId, Node>> {
        Ok(repeated::read::<Vec<Node>>(fields, tag)?.into_iter().map(|node| (node.id, node)).collect())
    }
}

/// A field for each recovery, which names its shard.
mod recoveries {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, recoveries: &BTreeMap<ShardId, Recovery>) {
        for recovery in recoveries.values() {
            one::write(out, tag, recovery);
        }
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<BTreeMap<ShardId, Recovery>> {
        Ok(repeated::read::<Vec<Recovery>>(fields, tag)?
            .into_iter()
            .map(|recovery| (recovery.shard, recovery))
            .collect())
    }
}

/// The metadata shard is always bootstrapped, so the flag is not stored for it.
mod shards {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, shards: &BTreeMap<ShardId, Shard>) {
        for mut shard in shards.values().cloned() {
            shard.is_bootstrapped &= shard.id != ShardId::METADATA;
            one::write(out, tag, &shard);
        }
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<BTreeMap<ShardId, Shard>> {
        let mut shards = BTreeMap::new();
        for mut shard in repeated::read::<Vec<Shard>>(fields, tag)? {
            shard.is_bootstrapped |= shard.id == ShardId::METADATA;
            shards.insert(shard.id, shard);
        }
        Ok(shards)
    }
}

/// The first release has no field for its version.
mod version {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, version: &u32) {
        if *version != FIRST_VERSION {
            one::write(out, tag, version);
        }
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<u32> {
        Ok(optional::read(fields, tag)?.unwrap_or(FIRST_VERSION))
    }
}

/// The values of a command are not checked here, because the machine rejects those that are out of bounds.
mod setting_values {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, setting_values: &BTreeMap<Setting, u64>) {
        repeated::write(out, tag, &setting_values.iter().map(|(setting, value)| (setting.number(), *value)));
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<BTreeMap<Setting, u64>> {
        let mut values = BTreeMap::new();
        for (number, value) in repeated::read::<Vec<(u64, u64)>>(fields, tag)? {
            if let Some(setting) = Setting::from_number(number) {
                values.insert(setting, value);
            } else {
                fields.skip("setting", number)?;
            }
        }
        Ok(values)
    }
}

/// The settings that differ from their defaults.
mod settings {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, settings: &ClusterSettings) {
        setting_values::write(out, tag, settings.changed());
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<ClusterSettings> {
        let mut settings = ClusterSettings::default();
        for (setting, value) in setting_values::read(fields, tag)? {
            setting.check(value).map_err(|_| DecodeError::Invalid("setting value"))?;
            settings.set(setting, value);
        }
        Ok(settings)
    }
}

/// A field for each user, and their version under the next tag.
mod users {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, users: &Users) {
        for (name, record) in &users.records {
            one::write(out, tag, &(name.clone(), UserRecord::clone(record)));
        }
        unless_default::write(out, tag + 1, &users.version);
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<Arc<Users>> {
        let records: Vec<(Bytes, UserRecord)> = repeated::read(fields, tag)?;
        let records = records.into_iter().map(|(name, record)| (name, Arc::new(record))).collect();
        Ok(Arc::new(Users { records, version: unless_default::read(fields, tag + 1)? }))
    }
}

/// Either a flag for all, or a list under the next tag.
mod patterns {
    use super::*;

    pub fn write<T: Content + Clone>(out: &mut Vec<u8>, tag: u64, patterns: &Patterns<T>) {
        match patterns {
            Patterns::All => one::write(out, tag, &true),
            Patterns::Some(list) => repeated::write(out, tag + 1, list),
        }
    }

    pub fn read<T: Content + Clone>(fields: &mut Fields<'_>, tag: u64) -> Decoded<Patterns<T>> {
        let is_all: bool = unless_default::read(fields, tag)?;
        let list: Vec<T> = repeated::read(fields, tag + 1)?;
        if is_all && !list.is_empty() {
            return Err(DecodeError::Invalid("user"));
        }
        Ok(if is_all { Patterns::All } else { Patterns::Some(list) })
    }
}

/// Passwords are stored like [`patterns`].
mod passwords {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, passwords: &Passwords) {
        let accepted = match passwords {
            Passwords::NoPass => Patterns::All,
            Passwords::AnyOf(hashes) => Patterns::Some(hashes.clone()),
        };
        patterns::write(out, tag, &accepted);
    }

    pub fn read(fields: &mut Fields<'_>, tag: u64) -> Decoded<Passwords> {
        Ok(match patterns::read(fields, tag)? {
            Patterns::All => Passwords::NoPass,
            Patterns::Some(hashes) => Passwords::AnyOf(hashes),
        })
    }
}
