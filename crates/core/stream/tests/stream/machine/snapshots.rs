use proptest::prelude::*;
use rivermark_commands::Query;
use rivermark_stream::{RestoreError, SnapshotRestore};
use rivermark_types::limits::SNAPSHOT_CHUNK_BYTES_MAX;

use super::*;

fn busy() -> Machine {
    let mut machine =
        Machine::new(Settings { block_entries_max: 3, block_bytes_max: 0, ..Settings::default() });
    let commands: Vec<Command> = (0..10).map(|_| xadd("s")).collect();
    apply_parts(&mut machine, 10, vec![part(7, 1, 0, &commands)]);
    let more = [
        xgroup_create("s", GroupStart::After(EntryId::MIN)),
        xreadgroup("s", 4),
        Command::XDel(XDel { key: key("s"), ids: vec![EntryId::new(10, 1)] }),
        xadd("t"),
        expire_in("t", 1000),
    ];
    apply_parts(&mut machine, 20, vec![part(8, 1, 0, &more)]);
    machine
}

fn restore(bytes: &[u8]) -> Result<Machine, RestoreError> {
    let mut restore = SnapshotRestore::new();
    restore.push(bytes)?;
    restore.finish()
}

#[test]
fn a_restored_machine_behaves_like_the_original() {
    let mut first = busy();
    let bytes: Vec<u8> = first.snapshot().chunks().flatten().collect();
    let mut second = restore(&bytes).expect("a whole snapshot restores");
    check(&second, &NoBlobs).expect("the invariants hold");
    assert_eq!(second.digest(), first.digest());
    let parts = vec![part(7, 10, 3, &[xadd("s"), xadd("s")]), part(8, 1, 0, &[xadd("t")])];
    let applied = apply_parts(&mut first, 5000, parts.clone());
    assert_eq!(apply_parts(&mut second, 5000, parts), applied);
    assert_eq!(second.digest(), first.digest());
    assert_ne!(busy().digest(), first.digest());
}

#[test]
fn apply_continues_while_a_snapshot_is_written() {
    let mut machine = busy();
    let snapshot = machine.snapshot();
    let before = machine.digest();
    apply(&mut machine, 30, &[xadd("s"), xreadgroup("s", 9), Command::Delete(vec![key("t")])]);
    let bytes: Vec<u8> = snapshot.chunks().flatten().collect();
    let restored = restore(&bytes).expect("a whole snapshot restores");
    assert_eq!((restored.digest(), snapshot.digest()), (before, before));
    assert_ne!(machine.digest(), before);
}

#[test]
fn chunks_are_bounded_even_for_large_values() {
    let mut machine = Machine::new(Settings::default());
    let Command::XAdd(mut large) = xadd("s") else { unreachable!("xadd makes one") };
    large.fields = Fields::from_pairs([(&b"f"[..], &vec![7; 3 * SNAPSHOT_CHUNK_BYTES_MAX][..])]);
    apply(&mut machine, 1, &[Command::XAdd(large)]);
    let snapshot = machine.snapshot();
    let chunks: Vec<Bytes> = snapshot.chunks().collect();
    assert_eq!(chunks.len(), 4);
    assert!(chunks.iter().all(|chunk| chunk.len() <= SNAPSHOT_CHUNK_BYTES_MAX));
    let mut restore = SnapshotRestore::new();
    for chunk in &chunks {
        restore.push(chunk).expect("a whole snapshot restores");
    }
    let restored = restore.finish().expect("a whole snapshot restores");
    assert_eq!(restored.query(at(1), &Query::XLen(key("s"))), Outcome::Integer(1));
}

#[test]
fn bit_flips_and_truncation_are_detected() {
    let bytes: Vec<u8> = busy().snapshot().chunks().flatten().collect();
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(restore(&damaged).is_err(), "bit {bit} flipped and nobody noticed");
    }
    for length in 0..bytes.len() {
        assert!(restore(&bytes[..length]).is_err(), "cut to {length} bytes and nobody noticed");
    }
    assert!(restore(&[bytes.clone(), vec![0]].concat()).is_err());
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>, splice in 0usize..200) {
        prop_assert!(restore(&bytes).is_err());
        let mut damaged: Vec<u8> = busy().snapshot().chunks().flatten().collect();
        let at = splice.min(damaged.len());
        let end = (at + bytes.len()).min(damaged.len());
        damaged.splice(at..end, bytes.iter().copied());
        let _ = restore(&damaged);
    }
}

#[test]
fn a_last_id_that_is_set_back_past_a_tombstone_survives_a_snapshot() {
    let add = |ms| {
        let Command::XAdd(add) = xadd("s") else { unreachable!() };
        Command::XAdd(XAdd { id: NewEntryId::Exact(id(ms)), ..add })
    };
    let set = |last, max_deleted: Option<u64>| {
        let last_id = id(last);
        let max_deleted_id = max_deleted.map(id);
        Command::XSetId(XSetId { key: key("s"), last_id, entries_added: None, max_deleted_id })
    };
    let delete = Command::XDel(XDel { key: key("s"), ids: vec![id(2), id(8), id(9)] });
    let filled = [add(1), add(2), add(8), add(9), delete];
    let version = Command::Version(rivermark_types::versions::FORCED_SET_ID);
    for set_back in [vec![set(9, Some(1)), set(3, None)], vec![set(3, Some(9))]] {
        let mut machine = busy();
        apply(&mut machine, 5000, &[version.clone(), Command::Delete(vec![key("s")])]);
        apply(&mut machine, 5000, &filled);
        assert_eq!(outcomes(apply(&mut machine, 5000, &set_back)).last(), Some(&Outcome::Done));
        assert_eq!(outcomes(apply(&mut machine, 5000, &[add(4)])), [Outcome::EntryId(id(4))]);
        let bytes: Vec<u8> = machine.snapshot().chunks().flatten().collect();
        assert_eq!(restore(&bytes).expect("the snapshot restores").digest(), machine.digest());
    }
    let earlier = outcomes(apply(&mut busy(), 5000, &[set(u64::MAX - 1, Some(u64::MAX))]));
    assert!(matches!(earlier[..], [Outcome::Rejected(_)]), "replicas of earlier releases refuse it");
}

/// Replicas of earlier releases compare digests with this one, and read its snapshots and dumps.
#[test]
fn without_history_the_bytes_are_those_of_earlier_releases() {
    let mut machine = busy();
    apply(&mut machine, 30, &[Command::Version(rivermark_types::versions::COPY_IDEMPOTENT_IDS)]);
    // Only in a transaction is a dump part of the replicated state. Any other lacks the values of deleted entries.
    let dump = Transaction { watches: Vec::new(), steps: vec![Step::Query(Query::Dump(key("s")))] };
    let replies = outcomes(apply(&mut machine.clone(), 30, &[Command::Transaction(dump)])).remove(0);
    let Outcome::Transaction(replies) = replies else { panic!("no replies") };
    let [Outcome::Bytes(dump)] = &replies[..] else { panic!("no dump") };
    // Both end with a hash of their contents.
    let hash = |bytes: &[u8]| u64::from_le_bytes(*bytes.last_chunk().expect("it is not empty"));
    let snapshot: Vec<u8> = machine.snapshot().chunks().flatten().collect();
    assert_eq!(
        (machine.digest(), snapshot.len(), hash(&snapshot), hash(dump)),
        (9343972194875700623, 337, 108603838629860805, 15710967203775314435)
    );
}
