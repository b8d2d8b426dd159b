//! Slots pass from one shard to another with their history, whichever replicas lag, restart or are left behind.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use bytes::Bytes;
use rivermark_cluster::{Command as Change, Migration, SlotRanges, Step};
use rivermark_commands::command::{MigrationCommand, Route, XAdd};
use rivermark_commands::{Command, Outcome, PartBuilder, PartOutcome, Query};
use rivermark_raft::EncodedPart;
use rivermark_stream::Machine;
use rivermark_types::versions::PROTOCOL_VERSION;
use rivermark_types::{DatabaseIndex, SessionId, ShardId, StreamKey};

use crate::support::{Cluster, RunningNode, TIMEOUT, add, wait, wait_or_show};

const ONE: ShardId = ShardId::new(1);
const TWO: ShardId = ShardId::new(2);
const ENTRIES: usize = 50;

/// Two shards on three nodes, each with a stream of which half is in files. So both have issued the same blob ids.
fn two_shards() -> (Cluster, [StreamKey; 2]) {
    let cluster = Cluster::start(3, 2, 3);
    wait("the topology is known", || cluster.topology().cluster_id());
    let keys = [ONE, TWO].map(|shard| {
        let key = |number: u32| StreamKey::new(DatabaseIndex::default(), Bytes::from(number.to_string()));
        propose(&cluster, shard, &[Command::Version(PROTOCOL_VERSION)]);
        (0..).map(key).find(|key| cluster.topology().shard_of(key.slot()) == Some(shard)).unwrap()
    });
    for key in &keys {
        append(&cluster, key);
    }
    for shard in [ONE, TWO] {
        cluster.wait_until_equal(shard);
    }
    save(&cluster);
    for key in &keys {
        append(&cluster, key);
    }
    for shard in [ONE, TWO] {
        cluster.wait_until_equal(shard);
    }
    (cluster, keys)
}

fn part(cluster: &Cluster, shard: ShardId, commands: &[Command]) -> EncodedPart {
    let route = Route { slot_epoch: cluster.topology().slot_epoch(shard), ..Route::default() };
    let mut builder = PartBuilder::new(SessionId::NONE, 0, 0);
    for command in commands {
        builder.push_routed(&route, command);
    }
    EncodedPart::new(&builder.finish())
}

fn propose(cluster: &Cluster, shard: ShardId, commands: &[Command]) {
    let outcomes = wait("the commands are applied", || {
        let running = cluster.node(cluster.leader(shard)?);
        match running.block_on(running.node.replica(shard)?.submit(part(cluster, shard, commands))) {
            Ok(Ok(PartOutcome::Applied(outcomes))) => Some(outcomes),
            _ => None,
        }
    });
    assert!(!outcomes.iter().any(|outcome| matches!(outcome, Outcome::Rejected(_))), "{outcomes:?}");
}

fn append(cluster: &Cluster, key: &StreamKey) {
    let Command::XAdd(entry) = add(&key.name().repeat(1000)) else { unreachable!() };
    let commands = vec![Command::XAdd(XAdd { key: key.clone(), ..entry }); ENTRIES];
    propose(cluster, cluster.topology().shard_of(key.slot()).unwrap(), &commands);
}

fn save(cluster: &Cluster) {
    for running in cluster.running() {
        running.block_on(running.node.save(TIMEOUT)).unwrap();
    }
}

/// The whole stream, read from this node's own files and memory.
fn dump(cluster: &Cluster, node: u64, shard: ShardId, key: &StreamKey) -> Outcome {
    let replica = cluster.node(node).node.replica(shard).unwrap();
    let query =
        |machine: &Machine| machine.try_query(replica.now(), &Query::Dump(key.clone()), replica.blobs());
    replica.with_machine(query).expect("every blob is here")
}

fn assert_everywhere(cluster: &Cluster, shard: ShardId, key: &StreamKey, expected: &Outcome) {
    cluster.wait_for_leader(shard);
    cluster.wait_until_equal(shard);
    for node in cluster.running().map(|running| &running.node) {
        assert!(dump(cluster, node.node_id().get(), shard, key) == *expected, "on node {}", node.node_id());
        assert_eq!(node.history_stats().damage_found, 0);
    }
}

fn set_maps(cluster: &Cluster, migration: &Migration) {
    for shard in migration.shards() {
        propose(cluster, shard, &[MigrationCommand::SetMap(cluster.topology().slot_map(shard)).into()]);
    }
}

fn begin(cluster: &Cluster, source: ShardId, target: ShardId, slots: SlotRanges) -> Migration {
    cluster.take_step(Step::BeginMigration { source, target, slots });
    let migration = cluster.topology().migration_of(source).unwrap().clone();
    set_maps(cluster, &migration);
    cluster.change(|| Change::CommitMigration(migration.id));
    migration
}

fn begin_merge(cluster: &Cluster, source: ShardId, target: ShardId) -> Migration {
    begin(cluster, source, target, cluster.topology().shard(source).unwrap().slots.clone())
}

/// Returns once all running nodes have purged the Attach.
fn finish(cluster: &Cluster, migration: &Migration) {
    propose(cluster, migration.source, &[cluster.topology().detach_command(migration).into()]);
    propose(cluster, migration.target, &[cluster.topology().attach_command(migration).into()]);
    cluster.change(|| Change::SwitchSlots(migration.id));
    set_maps(cluster, migration);
    wait_until_purged(cluster, migration);
}

fn wait_until_purged(cluster: &Cluster, migration: &Migration) {
    for running in cluster.running() {
        wait_or_show("the Attach is purged", || {
            let status = running.node.replica(migration.target).map(|replica| replica.status());
            if status.as_ref().is_some_and(|status| status.purged_attach == migration.id) {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        });
    }
}

fn end(cluster: &Cluster, migration: &Migration) {
    cluster.take_step(Step::EndMigration(migration.id));
    set_maps(cluster, migration);
}

/// Commits the Attach before the Detach, so that every replica of the target has to wait.
fn commit_attach(cluster: &Cluster, migration: &Migration) {
    let target = migration.target;
    let attach = cluster.topology().attach_command(migration);
    wait("the Attach is committed everywhere", || {
        let waits = |running: &RunningNode| {
            let status = running.node.replica(target).unwrap().status();
            status.committed > status.applied
        };
        drop(cluster.leader_replica(target)?.submit(part(cluster, target, &[attach.clone().into()])));
        std::thread::sleep(Duration::from_millis(300));
        cluster.running().all(waits).then_some(())
    });
}

fn restart_all(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in 1..=3 {
        cluster.start_node(id);
    }
}

#[test]
fn a_stream_leaves_for_a_new_shard_and_returns() {
    let (mut cluster, [key, _]) = two_shards();
    let added = cluster.add_shard([1, 2, 3]);
    let before = dump(&cluster, 1, ONE, &key);
    cluster.wait_until_formed(added);
    let split = begin(&cluster, ONE, added, key.slot().into());
    finish(&cluster, &split);
    assert_everywhere(&cluster, added, &key, &before);
    end(&cluster, &split);
    for node in 1..=3 {
        let files = || std::fs::read_dir(cluster.data_dir(node).join("entries/1")).unwrap().count();
        wait("the source has collected its files", || (files() == 0).then_some(()));
    }
    restart_all(&mut cluster);
    assert_everywhere(&cluster, added, &key, &before);
    wait_until_purged(&cluster, &split);

    append(&cluster, &key);
    cluster.wait_until_equal(added);
    let longer = dump(&cluster, 1, added, &key);
    let merge = begin_merge(&cluster, added, ONE);
    assert_ne!(longer, before);
    finish(&cluster, &merge);
    end(&cluster, &merge);
    cluster.change(|| Change::RemoveShard(added));
    cluster.wait_until_deleted(added);
    restart_all(&mut cluster);
    assert_everywhere(&cluster, ONE, &key, &longer);
    assert!(cluster.running().all(|running| running.node.history_stats().fetched_bytes == 0));
}

#[test]
fn a_target_that_waits_for_its_image_holds_up_neither_start_nor_shutdown() {
    let (mut cluster, [stays, moves]) = two_shards();
    let before = [dump(&cluster, 1, ONE, &stays), dump(&cluster, 1, TWO, &moves)];
    let merge = begin_merge(&cluster, TWO, ONE);
    commit_attach(&cluster, &merge);
    for id in 1..=3 {
        cluster.stop(id);
    }
    for id in 1..=3 {
        cluster.start_node(id);
    }
    wait("the topology is known", || cluster.topology().migration_of(ONE).map(drop));
    finish(&cluster, &merge);
    end(&cluster, &merge);
    cluster.change(|| Change::RemoveShard(TWO));
    cluster.wait_until_deleted(TWO);
    restart_all(&mut cluster);
    assert_everywhere(&cluster, ONE, &stays, &before[0]);
    assert_everywhere(&cluster, ONE, &moves, &before[1]);
}

#[test]
fn a_snapshot_from_after_an_attach_brings_blobs_below_the_last_id_of_its_receiver() {
    let (mut cluster, [_, moves]) = two_shards();
    save(&cluster);
    let before = dump(&cluster, 1, TWO, &moves);
    cluster.kill(3);
    let merge = begin_merge(&cluster, TWO, ONE);
    finish(&cluster, &merge);
    cluster.start_node(3);
    wait_until_purged(&cluster, &merge);
    assert_everywhere(&cluster, ONE, &moves, &before);
    assert!(cluster.node(3).node.history_stats().fetched_bytes > 0);
}

#[test]
fn a_replica_that_can_never_get_its_image_is_rebuilt() {
    let (mut cluster, [_, moves]) = two_shards();
    let before = dump(&cluster, 1, TWO, &moves);
    let merge = begin_merge(&cluster, TWO, ONE);
    commit_attach(&cluster, &merge);
    let left_behind = cluster.node(3).node.replica(ONE).unwrap().status().id;
    cluster.kill(3);
    finish(&cluster, &merge);
    // To node 3, this is as if its directory had been restored from a copy.
    end(&cluster, &merge);
    cluster.change(|| Change::RemoveShard(TWO));
    cluster.wait_until_deleted(TWO);
    cluster.start_node(3);
    wait_until_purged(&cluster, &merge);
    assert_ne!(cluster.node(3).node.replica(ONE).unwrap().status().id, left_behind);
    assert_everywhere(&cluster, ONE, &moves, &before);
}

#[test]
fn a_source_file_that_is_lost_on_one_node_is_repaired_from_the_other_replicas_of_the_target() {
    let (mut cluster, [_, moves]) = two_shards();
    let before = dump(&cluster, 1, TWO, &moves);
    let merge = begin_merge(&cluster, TWO, ONE);
    std::fs::remove_dir_all(cluster.data_dir(3).join("entries/2")).unwrap();
    finish(&cluster, &merge);
    wait("the blobs are back", || {
        let node = &cluster.node(3).node;
        let is_repaired =
            node.history_stats().damage_found > 0 && node.replica(ONE)?.status().failure.is_none();
        is_repaired.then_some(())
    });
    cluster.kill(3);
    cluster.start_node(3);
    cluster.wait_until_equal(ONE);
    assert!(dump(&cluster, 3, ONE, &moves) == before);
}
