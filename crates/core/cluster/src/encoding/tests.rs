//! Pins the bytes of every variant and every field. Logs, snapshots, backups and the nodes of other releases depend on them.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::policy::DefaultPolicy;
use rivermark_types::{NodeId, ReplicaId, ShardId, Slot, UnixMillis};

use crate::codec::DecodeError;
use crate::colocation::Colocation;
use crate::command::*;
use crate::goal::*;
use crate::machine::Machine;
use crate::outcome::*;
use crate::recovery::record::Recovery;
use crate::settings::Setting;
use crate::slots::{SlotRange, SlotRanges};
use crate::topology::*;
use crate::users::*;

const NODE: NodeId = NodeId::new(7);
const SHARD: ShardId = ShardId::new(9);
const TIME: UnixMillis = UnixMillis::new(1_770_000_000_000);
const CONFIGURED: ConfiguredGoal = ConfiguredGoal { nodes: Some(3), shards: Some(4), replication: Some(5) };

fn member(tls: &str) -> Node {
    Node {
        id: NODE,
        rpc_address: "n:1".into(),
        resp_address: "n:2".into(),
        resp_tls_address: tls.into(),
        http_address: String::new(),
        state: NodeState::Active,
    }
}

fn bootstrap() -> Bootstrap {
    Bootstrap { cluster_id: 77, nodes: vec![member("n:3")], shards: 2, replication: 1 }
}

fn topology() -> Topology {
    let mut machine = Machine::new();
    machine.apply(&Command::Bootstrap(bootstrap())).into_result().unwrap();
    (*machine.topology()).clone()
}

fn slots() -> SlotRanges {
    [(0, 5), (300, 16_383)]
        .into_iter()
        .map(|(first, last)| SlotRange::from_numbers(first, last).unwrap())
        .collect()
}

fn recovery() -> Recovery {
    Recovery {
        shard: SHARD,
        number: 1,
        survivor: ReplicaId::new(NODE, 2),
        term: 3,
        last_entry: (4, 5),
        committed: 6,
        at: TIME,
        last_write_at: Some(UnixMillis::new(8)),
        entries_lost: 10,
        last_shard: 11,
    }
}

fn policy() -> DefaultPolicy {
    DefaultPolicy { pattern: "p".into(), stream: Default::default(), group: Default::default() }
}

fn colocation() -> Colocation {
    Colocation { node: NODE, at: TIME, names: ["a".into(), "b".into()] }
}

fn user() -> User {
    let keys = Patterns::Some(vec![KeyPattern { access: KeyAccess::ReadWrite, pattern: "k".into() }]);
    let root = Selector { keys, databases: Databases::Only([0, 3].into()), ..Selector::default() };
    let commands = CommandRules { initial: RuleAction::Allow, rules: Vec::new() };
    let other = Selector { commands, databases: Databases::Only([].into()), ..Selector::default() };
    User {
        passwords: Passwords::NoPass,
        root,
        selectors: vec![other, Selector::default()],
        ..User::default()
    }
}

fn digest(encodings: impl IntoIterator<Item = Bytes>) -> u64 {
    Machine::digest_of(&encodings.into_iter().collect::<Vec<_>>().concat())
}

#[test]
fn commands_keep_their_bytes() {
    use Command::*;
    let slot = Slot::of(b"k");
    let update = |tls: &str| crate::command::UpdateNode {
        node: NODE,
        rpc_address: "a".into(),
        resp_address: String::new(),
        resp_tls_address: tls.into(),
        http_address: "d".into(),
    };
    let steps = vec![
        Step::MarkAlive(NODE),
        Step::Move { shard: SHARD, replicas: vec![NODE] },
        Step::Remove(NODE),
        Step::FinishDrain(NODE),
        Step::FinishRebalance,
        Step::AddShard { shard: SHARD, replicas: vec![NODE] },
        Step::BeginMigration { source: SHARD, target: ShardId::new(1), slots: slots() },
        Step::EndMigration(4),
        Step::DropShard(SHARD),
        Step::FinishIsolation(slot),
        Step::FinishReplication,
        Step::MarkDead(NODE),
    ];
    let changes = [
        GoalChange::Scale(3),
        GoalChange::ScaleWithShards { nodes: 3, shards: 4 },
        GoalChange::Reshard(2),
        GoalChange::Isolate(slot),
        GoalChange::Unisolate(slot),
        GoalChange::Rebalance,
        GoalChange::Replicate(5),
        GoalChange::Depart(NODE, Departure::Drain),
        GoalChange::Depart(NODE, Departure::Remove),
        GoalChange::Depart(NODE, Departure::ReplaceWith(NodeId::new(8))),
        GoalChange::Cancel,
    ];
    let mut commands = vec![
        Bootstrap(bootstrap()),
        BootstrapAt { bootstrap: bootstrap(), version: 9 },
        AddNode(member("")),
        UpdateNode(update("")),
        UpdateNode(update("c")),
        SetNodeState { node: NODE, state: NodeState::Draining },
        RemoveNode(NODE),
        SetReplicas { shard: SHARD, replicas: vec![NODE, NodeId::new(1)] },
        MarkBootstrapped([SHARD].into()),
        SetSettings([].into()),
        SetSettings([(Setting::PipelineOrder, 0), (Setting::StreamNodeMaxBytes, 9)].into()),
        SetUser(crate::command::SetUser { name: "u".into(), replaces: 0, user: user() }),
        RemoveUsers(["u".into()].into()),
        RaiseVersion { version: 9, supported_by: [NODE].into() },
        RecordBackup(TIME),
        BeginRestore(0),
        EndRestore(2),
        SetDefaultPolicy(policy()),
        RemoveDefaultPolicy("p".into()),
        TakeSteps { epoch: 0, steps },
        Join { node: member(""), zone: String::new() },
        SetZone { node: NODE, zone: "z".into() },
        CommitMigration(1),
        AbortMigration(2),
        SwitchSlots(3),
        RemoveShard(SHARD),
        FoundShard { shard: SHARD, replica: ReplicaId::new(NODE, 3) },
        Recover(Box::new(crate::command::Recover {
            recovery: recovery(),
            replicas: vec![NODE],
            latest: Some(topology()),
        })),
        Recover(Box::new(crate::command::Recover {
            recovery: Recovery::default(),
            replicas: Vec::new(),
            latest: None,
        })),
        RecordConfiguredGoal(CONFIGURED),
        RecordConfiguredGoal(ConfiguredGoal::default()),
        RecordColocation(colocation()),
        ResetTime(TIME),
        RequestGoal(GoalRequest { change: GoalChange::Cancel, is_forced: false, colocation: None }),
        RequestGoal(GoalRequest {
            change: GoalChange::Scale(1),
            is_forced: true,
            colocation: Some("c".into()),
        }),
    ];
    commands.extend(changes.map(SetGoal));
    for command in &commands {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command));
    }
    assert_eq!(digest(commands.iter().map(Command::encode)), 16_526_224_324_691_547_544);
}

#[test]
fn outcomes_keep_their_bytes() {
    use Rejection::*;
    let node = NODE;
    let shard = SHARD;
    let rejections = [
        NotBootstrapped,
        AlreadyBootstrapped { cluster_id: 5 },
        NodeCount,
        ShardCount,
        ReplicaCount,
        NodeIdZero,
        BadAddress { node },
        NodeExists { node },
        NodeRemoved { node },
        NodeUnknown { node },
        NodeHoldsReplica { node, shard },
        NodeDraining { node },
        ShardUnknown { shard },
        DuplicateReplica { node },
        SettingOutOfBounds { name: "n".into(), value: 6 },
        UserChanged,
        UserTooLarge,
        UsersTooLarge,
        TooManyDefaultPolicies,
        CannotRemoveDefaultUser,
        VersionUnknown { node },
        NoEligibleNode { shard, node },
        SameNode { node },
        NotAReplica { shard, node },
        TooFewNodes { replicas: 3 },
        ConflictsWithGoal { node },
        TopologyChanged,
        ZoneTooLong { node },
        VersionTooLow { needed: 9 },
        ShardIdTaken { shard },
        ShardInUse { shard },
        ShardFounded { shard },
        BadMigration { from: shard, to: ShardId::new(4) },
        MigrationUnknown { id: 8 },
        MigrationPhase { id: 8 },
        ReplicationAboveNodes { nodes: 2 },
        RecoveredMeanwhile,
        NeedsForce(Risk::FewReplicas(1)),
        NeedsForce(Risk::LostZones("z".into())),
        NeedsForce(Risk::Split(String::new())),
    ];
    let mut outcomes = vec![Outcome::Changed { epoch: 0 }, Outcome::Unchanged { epoch: u64::MAX }];
    outcomes.extend(rejections.map(Outcome::Rejected));
    for outcome in &outcomes {
        assert_eq!(Outcome::decode(&outcome.encode()).as_ref(), Ok(outcome));
    }
    assert_eq!(digest(outcomes.iter().map(Outcome::encode)), 18_083_359_500_990_542_451);
}

/// No machine has all these fields at once, so this topology is only encoded.
#[test]
fn topologies_keep_their_bytes() {
    let [one, two, three] = [1, 2, 3].map(NodeId::new);
    let goal = Goal {
        nodes: Some(4),
        gaps: [one].into(),
        exempt: [two].into(),
        replication: Some(5),
        departures: [
            (one, Departure::Drain),
            (two, Departure::Remove),
            (three, Departure::ReplaceWith(NODE)),
        ]
        .into(),
        rebalance: true,
        shards: Some(6),
        isolate: [Slot::of(b"a")].into(),
        unisolate: [Slot::of(b"b")].into(),
    };
    let migration =
        |phase| Migration { id: 3, source: SHARD, target: ShardId::new(1), slots: slots(), phase };
    let record = UserRecord { user: user(), created: 0, revision: 2 };
    let mut full = Topology {
        removed_nodes: [one].into(),
        users: Arc::new(Users { version: 4, records: [("u".into(), Arc::new(record))].into() }),
        version: 9,
        last_backup: Some(TIME),
        restores: [0, 5].into(),
        default_policies: vec![policy()],
        zones: [(NODE, "z".into())].into(),
        goal,
        cancelled_at: 11,
        migrations: [MigrationPhase::Fencing, MigrationPhase::Committed, MigrationPhase::Switched]
            .map(migration)
            .into(),
        last_migration: 12,
        slot_map_epoch: 13,
        last_shard: 14,
        isolated: [Slot::of(b"c")].into(),
        replication: Some(3),
        dead: [two].into(),
        recoveries: [(SHARD, recovery())].into(),
        configured_goal: CONFIGURED,
        colocation: Some(colocation()),
        requested_nodes: Some(15),
        ..topology()
    };
    full.settings.set(Setting::StreamNodeMaxEntries, 7);
    full.shards.insert(
        SHARD,
        Shard {
            id: SHARD,
            replicas: vec![two, one],
            slots: slots(),
            is_bootstrapped: true,
            slot_epoch: 8,
            founder: Some(ReplicaId::new(one, 4)),
        },
    );
    let encodings = [
        Topology::default().encode(),
        topology().encode(),
        full.encode(),
        full.users.encode(),
        super::encode_snapshot(
            &full,
            &crate::scripts::ScriptCache::default(),
            &crate::standby::CopyProgress::default(),
            &None,
        ),
    ];
    assert_eq!(digest(encodings), 13_777_665_731_295_090_841);
}

/// A replica stops at a command or setting that it does not know. So if you add one, raise `PROTOCOL_VERSION` in
/// crates/core/types/src/versions.rs, require that version of the cluster before proposing it, and list it here.
#[test]
fn every_command_and_setting_belongs_to_a_version() {
    let is_known = |tag: &u64| {
        let unknown = DecodeError::Unknown { what: "command", number: *tag };
        Command::decode(&[1, *tag as u8, 0]) != Err(unknown)
    };
    let versions: [&[u64]; 9] = [
        &[1, 2, 3, 4, 5, 6, 8, 9, 10, 11],
        &[12, 13, 14, 15, 16],
        &[17, 18],
        &[19, 20, 21, 22],
        &[23, 24, 25, 26, 27],
        &[28, 29, 30],
        &[31, 32, 33, 34, 35, 36, 37, 38],
        &[39],
        &[40, 41, 42, 43],
    ];
    assert_eq!((1..100).filter(is_known).collect::<Vec<_>>(), versions.concat());
    assert_eq!(Setting::ALL.map(|setting| setting.version(1)), [1, 1, 1, 1, 1, 3, 9, 11]);
    assert_eq!(Setting::PipelineOrder.version(2), 9);
}
