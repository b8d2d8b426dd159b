//! XRANGEBYSCORE beyond the model test: indexes are not part of the state.

use rivermark_commands::Query;
use rivermark_commands::query::{KeyProperty, Property, XRangeByScore};
use rivermark_stream::{Snapshot, SnapshotRestore};
use rivermark_types::limits::LIGHT_ANSWERS_BYTES_MAX;
use rivermark_types::{Score, versions};

use super::*;

fn job(run_at: impl ToString) -> Command {
    let Command::XAdd(add) = xadd("s") else { unreachable!("xadd makes one") };
    let fields = Fields::from_pairs([(&b"run_at"[..], run_at.to_string().as_bytes())]);
    Command::XAdd(XAdd { fields, ..add })
}

fn due(until: u64) -> Query {
    let end = Score::new(until as f64).expect("a number");
    Query::XRangeByScore(XRangeByScore {
        key: key("s"),
        field: Bytes::from_static(b"run_at"),
        start: Score::MIN,
        end,
        count: None,
    })
}

fn found(outcome: &Outcome) -> Vec<u64> {
    match outcome {
        Outcome::Entries(entries) => entries.iter().map(|entry| entry.id.seq).collect(),
        other => panic!("no entries: {other:?}"),
    }
}

fn memory(machine: &Machine) -> Outcome {
    machine.query(at(50), &memory_usage())
}

fn memory_usage() -> Query {
    Query::KeyProperty(KeyProperty { key: key("s"), property: Property::MemoryBytes })
}

fn restored(snapshot: &Snapshot) -> Machine {
    let mut restore = SnapshotRestore::new();
    for chunk in snapshot.chunks() {
        restore.push(&chunk).expect("a whole snapshot restores");
    }
    restore.finish().expect("a whole snapshot restores")
}

fn busy() -> Machine {
    let mut machine = Machine::new(Settings::default());
    let jobs: Vec<Command> = [30, 10, 20].into_iter().map(job).collect();
    apply(&mut machine, 10, &jobs);
    machine
}

#[test]
fn a_read_makes_an_index_and_changes_no_state() {
    let machine = busy();
    let digest = machine.digest();
    let before = memory(&machine);
    assert_eq!(found(&machine.query(at(50), &due(20))), [1, 2]);
    assert_eq!(machine.digest(), digest);
    let (Outcome::Integer(before), Outcome::Integer(after)) = (before, memory(&machine)) else {
        panic!("no numbers")
    };
    assert!(after > before, "MEMORY USAGE includes the index: {before} before, {after} after");
}

#[test]
fn replicas_agree_with_and_without_an_index() {
    let mut read = busy();
    let mut unread = busy();
    read.query(at(50), &due(20));
    let steps = vec![
        Step::Query(memory_usage()),
        Step::Query(due(25)),
        Step::Command(job(5)),
        Step::Query(due(25)),
        Step::Query(memory_usage()),
    ];
    let transaction = Command::Transaction(Transaction { watches: Vec::new(), steps });
    let parts = vec![part(7, 1, 0, &[transaction])];
    let applied = apply_parts(&mut read, 60, parts.clone());
    assert_eq!(apply_parts(&mut unread, 60, parts), applied);
    assert_eq!(read.digest(), unread.digest());
    let Outcome::Transaction(outcomes) = &outcomes(applied)[0] else { panic!("no transaction") };
    assert_eq!(found(&outcomes[1]), [1, 2]);
    assert_eq!(found(&outcomes[3]), [0, 1, 2], "the new job comes first, by its own id");
}

#[test]
fn a_snapshot_has_no_index_and_the_machine_keeps_its_own() {
    let mut machine = busy();
    machine.query(at(50), &due(20));
    let with_index = memory(&machine);
    let snapshot = machine.snapshot();
    apply(&mut machine, 60, &[Command::XDel(XDel { key: key("s"), ids: vec![EntryId::new(10, 1)] })]);
    assert_ne!(memory(&machine), memory(&restored(&machine.snapshot())), "the machine still has its own");
    assert_eq!(found(&machine.query(at(60), &due(40))), [2, 0]);
    let restored = restored(&snapshot);
    assert_ne!(memory(&restored), with_index, "no index came along");
    assert_eq!(found(&restored.query(at(60), &due(40))), [1, 2, 0]);
    assert_eq!(memory(&restored), with_index);
}

#[test]
fn an_index_follows_its_stream() {
    let mut machine = busy();
    machine.query(at(50), &due(20));
    let with_index = memory(&machine);
    let commands = [
        Command::Copy(CopyKey { from: key("s"), to: key("t"), if_exists: IfExists::Keep }),
        Command::XDel(XDel { key: key("t"), ids: vec![EntryId::new(10, 1)] }),
    ];
    apply(&mut machine, 60, &commands);
    assert_eq!(found(&machine.query(at(60), &due(40))), [1, 2, 0]);
    let rename = Command::Rename(Rename { from: key("t"), to: key("s"), if_exists: IfExists::Replace });
    apply(&mut machine, 61, &[rename]);
    assert_ne!(memory(&machine), with_index);
    assert_eq!(found(&machine.query(at(61), &due(40))), [2, 0]);
    apply(&mut machine, 62, &[Command::Delete(vec![key("s")])]);
    assert_eq!(found(&machine.query(at(62), &due(40))), [0; 0]);
}

#[test]
fn an_index_that_was_built_on_a_copy_catches_up_with_the_stream() {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, 10, &(0..50_000).map(job).collect::<Vec<_>>());
    let is_heavy = |machine: &Machine, until| {
        machine.estimate_bytes(at(50), &due(until), &NoBlobs) > LIGHT_ANSWERS_BYTES_MAX
    };
    let copy = machine.clone();
    let delete = Command::XDel(XDel { key: key("s"), ids: vec![EntryId::new(10, 1)] });
    apply(&mut machine, 10, &[delete, job(2)]);
    assert_eq!(found(&copy.query(at(50), &due(3))), [0, 1, 2, 3]);
    assert!(is_heavy(&machine, 3));
    machine.adopt_index(&copy, &due(3), &NoBlobs);
    assert!(!is_heavy(&machine, 3) && is_heavy(&machine, 50_000));
    assert_eq!(found(&machine.query(at(50), &due(3))), [0, 2, 50_000, 3]);
}

#[test]
fn a_transaction_finds_printed_times_only_once_every_replica_does() {
    let mut machine = Machine::new(Settings::default());
    let jobs = ["1970-01-01 00:00:01 UTC", "1970-01-01 00:00:02Z", "3000", " 1970-01-01"].map(job);
    apply(&mut machine, 10, &jobs);
    let Query::XRangeByScore(all) = due(5000) else { unreachable!("due makes one") };
    let first_two = Query::XRangeByScore(XRangeByScore { count: Some(2), ..all });
    for (version, expected) in [(versions::PRINTED_TIMES - 1, [1, 2]), (versions::PRINTED_TIMES, [3, 0])] {
        let steps = vec![Step::Query(first_two.clone())];
        let commands =
            [Command::Version(version), Command::Transaction(Transaction { watches: Vec::new(), steps })];
        let applied = apply_parts(&mut machine, 20, vec![part(u64::from(version), 1, 0, &commands)]);
        let Outcome::Transaction(outcomes) = &outcomes(applied)[1] else { panic!("no transaction") };
        assert_eq!(found(&outcomes[0]), expected, "version {version}");
        assert_eq!(found(&machine.query(at(50), &first_two)), [3, 0], "a plain read is not replicated");
    }
}
