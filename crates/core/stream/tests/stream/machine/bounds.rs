//! Commands that a shard refuses because of its slots or its memory limit.

use rivermark_commands::limit::{DatabaseBound, DatabaseUsage, Limit, WORKER_RESERVE_BYTES};
use rivermark_commands::{Query, Rejection};
use rivermark_stream::{STREAMS, SnapshotRestore};
use rivermark_types::{DatabaseIndex, versions};

use super::*;

const FULL: Outcome = Outcome::Rejected(Rejection::OutOfMemory);

fn run(machine: &mut Machine, stamp: u64, command: Command) -> Outcome {
    outcomes(apply(machine, stamp, &[command])).remove(0)
}

fn transaction(commands: [Command; 2]) -> Command {
    Command::Transaction(Transaction { watches: Vec::new(), steps: commands.map(Step::Command).to_vec() })
}

#[test]
fn keys_of_other_slots_are_refused_also_after_a_snapshot() {
    let mut machine = Machine::new(Settings::default());
    let mut restore = SnapshotRestore::new();
    run(&mut machine, 1, Command::Bound(Bound::Slots(vec![(key("a").slot(), key("a").slot())])));
    for chunk in machine.snapshot().chunks() {
        restore.push(&chunk).unwrap();
    }
    let mut machine = restore.finish().unwrap();
    let foreign = Outcome::Rejected(Rejection::ForeignSlot);
    assert_eq!(run(&mut machine, 1, xadd("b")), foreign);
    assert_eq!(run(&mut machine, 1, transaction([xadd("a"), xadd("b")])), foreign);
    assert_eq!(machine.query(at(1), &Query::XLen(key("b"))), foreign);
    assert_eq!(run(&mut machine, 1, xadd("a")), Outcome::EntryId(id(1)));
}

#[test]
fn a_full_shard_delivers_and_deletes_and_frees_memory_at_once() {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, 1, &[xgroup_create("a", GroupStart::Last), xadd("a")]);
    let stored = machine.memory_bytes() as u64;
    run(&mut machine, 1, Command::Bound(Bound::Bytes(Some(stored))));
    assert_eq!(outcomes(apply(&mut machine, 2, &[xadd("a"), xadd("a")])), [Outcome::EntryId(id(2)), FULL]);
    let delete = Command::Delete(vec![key("a")]);
    assert_eq!(run(&mut machine, 2, transaction([delete.clone(), xadd("a")])), FULL);
    assert!(matches!(run(&mut machine, 2, xreadgroup("a", 9)), Outcome::Streams(_)));
    assert_eq!(
        outcomes(apply(&mut machine, 3, &[delete, xadd("a")])),
        [Outcome::Integer(1), Outcome::EntryId(id(3))]
    );
}

#[test]
fn a_hold_expires() {
    let mut machine = Machine::new(Settings::default());
    run(&mut machine, 100, Command::Bound(Bound::HoldMs(50)));
    assert_eq!(
        [149, 150].map(|stamp| run(&mut machine, stamp, xadd("a"))),
        [Outcome::Rejected(Rejection::MemoryShort), Outcome::EntryId(id(150))]
    );
}

#[test]
fn a_hold_for_the_disk_refuses_only_growth_and_survives_a_snapshot() {
    for version in [versions::HISTORY - 1, versions::HISTORY] {
        let mut host = crate::host::Host::new(STREAMS);
        let hold = Command::Bound(Bound::DiskHoldMs(50));
        apply(
            &mut host.machine,
            100,
            &[Command::Version(version), xgroup_create("a", GroupStart::Last), xadd("a"), hold],
        );
        let digest = host.machine.digest();
        host.restart();
        assert_eq!(host.machine.digest(), digest, "version {version}");
        let mut run = |stamp, command| {
            let batch = Batch { stamp: at(stamp).into(), parts: vec![part(0, 0, 0, &[command])] };
            outcomes(host.machine.try_apply(&batch, &host.files).expect("no blob is missing")).remove(0)
        };
        assert_eq!(run(149, xadd("a")), Outcome::Rejected(Rejection::DiskShort));
        assert!(matches!(run(149, xreadgroup("a", 1)), Outcome::Streams(_)));
        assert_eq!(run(149, Command::Delete(vec![key("a")])), Outcome::Integer(1));
        assert_eq!(run(150, xadd("a")), Outcome::EntryId(id(150)));
    }
}

#[test]
fn a_full_database_refuses_only_its_own_growth_also_after_a_snapshot() {
    for limit in Limit::OF_DATABASE {
        let mut host = crate::host::Host::new(STREAMS);
        let (full, other) = (DatabaseIndex::default(), DatabaseIndex::new(1).unwrap());
        let bounds =
            [(full, 1), (other, 0)].map(|(database, bytes_max)| DatabaseBound { database, limit, bytes_max });
        let setup = [Command::Version(versions::LIMITS), xgroup_create("a", GroupStart::Last), xadd("a")];
        apply(&mut host.machine, 1, &setup);
        run(&mut host.machine, 1, Command::Bound(Bound::Databases(bounds[1..].to_vec())));
        assert_eq!(run(&mut host.machine, 2, xadd("a")), Outcome::EntryId(id(2)));
        run(&mut host.machine, 2, Command::Bound(Bound::Databases(bounds.to_vec())));
        let usage = Vec::from_iter(host.machine.usage_by_database());
        host.restart();
        assert_eq!(Vec::from_iter(host.machine.usage_by_database()), usage);
        let mut run = |command| {
            let batch = Batch { stamp: at(3).into(), parts: vec![part(0, 0, 0, &[command])] };
            outcomes(host.machine.try_apply(&batch, &host.files).expect("no blob is missing")).remove(0)
        };
        let (refused, delete) =
            (Outcome::Rejected(Rejection::DatabaseFull(full, limit)), Command::Delete(vec![key("a")]));
        assert_eq!(run(xadd("b")), refused);
        assert_eq!(run(transaction([delete.clone(), xadd("a")])), refused);
        assert!(matches!(run(xreadgroup("a", 1)), Outcome::Streams(_)));
        assert_eq!(run(delete), Outcome::Integer(1));
        assert_eq!(run(xadd("a")), Outcome::EntryId(id(3)));
    }
}

#[test]
fn a_shard_without_room_takes_only_the_records_of_workers_until_their_reserve_is_used() {
    let mut machine = Machine::new(Settings::default());
    let bound = DatabaseBound { database: DatabaseIndex::default(), limit: Limit::Disk, bytes_max: 0 };
    apply(
        &mut machine,
        1,
        &[Command::Version(versions::LIMITS), Command::Bound(Bound::Databases(vec![bound]))],
    );
    let refused = Outcome::Rejected(Rejection::DatabaseFull(bound.database, bound.limit));
    for name in ["celery", "rq:queue:default", "rq:scheduled:default"] {
        assert_eq!(run(&mut machine, 1, xadd(name)), refused, "{name}");
    }
    for name in ["{jobs}unacked", "celery-task-meta-1", "rq:results:1", "rq:queue:default:intermediate"] {
        assert_eq!(run(&mut machine, 1, xadd(name)), Outcome::EntryId(id(1)), "{name}");
    }
    let has_reserve = |disk_bytes| {
        bound.exceeded_by(DatabaseUsage { disk_bytes, ..Default::default() }).map(|full| full.has_reserve)
    };
    assert_eq!([WORKER_RESERVE_BYTES - 1, WORKER_RESERVE_BYTES].map(has_reserve), [Some(true), Some(false)]);
}
