//! Damaged snapshots and dumps with corrected hashes: either they are rejected, or the machine is valid.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rivermark_commands::codec::PartBuilder;
use rivermark_commands::command::*;
use rivermark_commands::varint::put_varint;
use rivermark_commands::{Batch, Command, Fields, NoBlobs, Outcome, PartOutcome, Query, Rejection, Tiered};
use rivermark_fuzz::decoder;
use rivermark_types::{
    ConsumerName, DatabaseIndex, EntryId, GroupName, SessionId, ShardId, Slot, StreamKey, UnixMillis,
    versions,
};

use crate::Machine;
use crate::digest::Digest;
use crate::invariants::check;
use crate::keyspace::object::{Object, ObjectRef};
use crate::outbox::held::HeldDeadLetter;
use crate::snapshot::error::RestoreError;
use crate::snapshot::record::{End, Record, frame, tag};
use crate::snapshot::{SnapshotRestore, convert_dump};
use crate::stream::Stream;
use crate::stream::blob::BlobContext;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");

fn key(index: u8) -> StreamKey {
    StreamKey::new(DatabaseIndex::new(index).expect("few keys"), Bytes::from_static(b"s"))
}

/// Creates at least one of each thing that snapshots have a record for.
fn steps() -> Vec<Command> {
    let group = GroupName::new(Bytes::from_static(b"g"));
    let target = || GroupRef { key: key(0), group: group.clone() };
    let pair = IdempotentId { producer: "p".into(), id: "1".into() };
    let add = |index, id| XAdd {
        key: key(index),
        missing_key: MissingKey::Create,
        trim: None,
        id,
        fields: Fields::from_pairs([(&b"f"[..], &b"v"[..]), (&b"other"[..], &b"1"[..])]),
    };
    let mut steps = vec![Command::XAdd(add(0, NewEntryId::Idempotent(pair)))];
    steps.extend((0..5).map(|index| Command::XAdd(add(index / 4, NewEntryId::Auto))));
    steps.push(Command::XGroupCreate(XGroupCreate {
        target: target(),
        start: GroupStart::After(EntryId::MIN),
        missing_key: MissingKey::Keep,
        entries_read: None,
    }));
    steps.push(Command::XReadGroup(XReadGroup {
        group: group.clone(),
        consumer: ConsumerName::new(Bytes::from_static(b"c")),
        count: Some(4),
        budget: ReadBudget::UNLIMITED,
        claim_min_idle_ms: None,
        acknowledgement: Acknowledgement::Explicit,
        streams: vec![(key(0), GroupReadFrom::New)],
        connection: None,
    }));
    let ids = vec![EntryId::new(10, 1)];
    steps.push(Command::XNack(XNack {
        details: Default::default(),
        target: target(),
        mode: NackMode::Fail,
        ids: ids.clone(),
        retry_count: None,
        force: Force::No,
    }));
    steps.push(Command::XDel(XDel { key: key(0), ids: vec![EntryId::new(10, 2)] }));
    steps.push(Command::Expire(Expire {
        key: key(1),
        deadline: Deadline::InMs(1000),
        condition: ExpireCondition::Always,
        existing_only: ExistingOnly::No,
    }));
    steps
}

/// A machine that has applied the first steps, one per item of `taken`. The item says whether the step
/// belongs to a session.
fn machine(taken: &[bool]) -> Machine {
    let mut machine = Machine::new(Settings { block_entries_max: 2, ..Settings::default() });
    for (sequence, (command, by_session)) in steps().iter().zip(taken).enumerate() {
        let session = if *by_session { SessionId::new(sequence as u64 + 1) } else { SessionId::NONE };
        let mut part = PartBuilder::new(session, 1, 0);
        part.push(command);
        machine
            .try_apply(&Batch { stamp: UnixMillis::new(10).into(), parts: vec![part.finish()] }, &NoBlobs)
            .expect("nothing is cold");
    }
    machine
}

fn machines() -> impl Strategy<Value = Machine> {
    vec(any::<bool>(), 0..12).prop_map(|taken| machine(&taken))
}

fn run(machine: &mut Machine, command: &Command) -> Vec<PartOutcome> {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(command);
    let batch = Batch { stamp: UnixMillis::new(10).into(), parts: vec![part.finish()] };
    machine.try_apply(&batch, &NoBlobs).expect("nothing is cold").parts
}

/// Each block but the tail is a section.
fn with_history(machine: Machine) -> Machine {
    let mut machine = Machine { section_blocks_max: 1, ..machine };
    run(&mut machine, &Command::Version(versions::HISTORY));
    machine
}

fn dump(stream: &Stream) -> Option<Vec<u8>> {
    super::dump(ObjectRef::Stream(stream), usize::MAX, false, &NoBlobs).expect("nothing is cold")
}

fn undump(payload: &Bytes) -> Result<Stream, RestoreError> {
    match super::undump(payload, &BlobContext::detached())? {
        Object::Stream(stream) => Ok(stream),
        Object::Value(_) => Err(RestoreError::Contradiction("a value")),
    }
}

fn with_hash(content: &[u8]) -> Bytes {
    let mut digest = Digest::default();
    digest.update(content);
    [content, &digest.value().to_le_bytes()].concat().into()
}

fn encoded(machine: &Machine) -> Vec<u8> {
    machine.snapshot().chunks().flatten().collect()
}

/// Makes damaged bytes pass the final check: keeps the records up to the first that is incomplete or claims
/// to be the last, then adds a correct last record.
fn seal(bytes: &[u8]) -> Vec<u8> {
    let mut digest = Digest::default();
    let mut records = 0;
    let mut at = 0;
    while let Some((start, end)) = frame(&bytes[at..]) {
        let record = &bytes[at + start..at + end];
        if record.first() == Some(&tag::END) {
            break;
        }
        digest.update(record);
        records += 1;
        at += end;
    }
    let mut last = Vec::new();
    Record::End(&End { records, digest: digest.value() }).encode(&mut last);
    let mut sealed = bytes[..at].to_vec();
    put_varint(&mut sealed, last.len() as u64);
    sealed.extend_from_slice(&last);
    sealed
}

fn restore(bytes: &[u8]) -> Option<Machine> {
    let mut restore = SnapshotRestore::new();
    restore.push(bytes).ok()?;
    restore.finish().ok()
}

#[test]
fn damaged_snapshots_are_refused_or_valid() {
    let whole = machine(&[true; 12]);
    assert_eq!(seal(&encoded(&whole)), encoded(&whole), "sealing is what the writer does");
    decoder(&format!("{CORPUS}snapshot"), machines().prop_map(|machine| encoded(&machine)), |bytes| {
        let Some(machine) = restore(&seal(bytes)) else { return };
        assert_eq!(check(&machine, &NoBlobs), Ok(()));
        let again = restore(&encoded(&machine)).expect("its own snapshot");
        assert_eq!(again.digest(), machine.digest());
    });
}

#[test]
fn damaged_snapshots_with_history_are_refused_or_usable() {
    let valid = machines().prop_map(|machine| encoded(&with_history(machine)));
    decoder(&format!("{CORPUS}history"), valid, |bytes| {
        let Some(machine) = restore(&seal(bytes)) else { return };
        assert_eq!(restore(&encoded(&machine)).expect("its own snapshot").digest(), machine.digest());
        drop((machine.roots(), machine.footprint()));
        drop(machine.try_query(UnixMillis::new(10), &Query::XInfoGroups(key(0)), &NoBlobs));
        let mut salvaged = machine;
        salvaged.drop_missing_entries(&NoBlobs).expect("it reads nothing twice");
        assert_eq!(check(&salvaged, &NoBlobs), Ok(()));
    });
}

/// A source with a map, a held dead letter, and a slot image that has the streams and another dead letter.
fn with_slot_image(machine: Machine) -> Machine {
    let mut machine = with_history(machine);
    for name in ["s", "j"] {
        let source = GroupRef {
            key: StreamKey::new(key(0).database(), name.into()),
            group: GroupName::new("g".into()),
        };
        let letter = QueueCommand::AddDeadLetter {
            key: key(3),
            source,
            letter: Fields::from_pairs([(&b"f"[..], &b"v"[..])]),
        };
        machine.cross_shard.held.push(HeldDeadLetter::new(letter.pack()).expect("a letter"));
    }
    let shard = ShardId::new(1);
    let kept = Slot::of(b"j");
    let owners = Vec::new();
    let slot_epochs = Vec::new();
    let map = SlotMap { shard, epoch: 2, owners, slot_epochs, fenced: vec![shard], migrations: vec![2] };
    run(&mut machine, &MigrationCommand::SetMap(map).into());
    run(&mut machine, &MigrationCommand::Detach { id: 2, kept: vec![(kept, kept)] }.into());
    machine
}

#[test]
fn a_snapshot_with_a_damaged_slot_image_is_refused_or_usable() {
    let whole = encoded(&with_slot_image(machine(&[false; 12])));
    assert!(
        restore(&whole)
            .is_some_and(|machine| machine.detached().is_some() && machine.held_dead_letters().len() == 1)
    );
    for (at, mask) in (0..whole.len()).flat_map(|at| [1, 4, 0x80].map(|mask| (at, mask))) {
        let mut damaged = whole.clone();
        damaged[at] ^= mask;
        assert!(restore(&damaged).is_none(), "byte {at}");
        let Some(source) = restore(&seal(&damaged)) else { continue };
        assert_eq!(restore(&encoded(&source)).expect("its own snapshot").digest(), source.digest());
        let Some(image) = source.migration.image else { continue };
        let id = image.head.id;
        let owned = image.head.slots.clone();
        let mut target = machine(&[]);
        target.migration.offered = Some(image);
        run(&mut target, &MigrationCommand::Attach { id, source: ShardId::new(1), owned }.into());
        let mut target = restore(&encoded(&target)).expect("the target's snapshot");
        target.drop_missing_entries(&NoBlobs).expect("it reads nothing twice");
        assert_eq!(check(&target, &NoBlobs), Ok(()), "byte {at}");
    }
}

/// Otherwise a client could read the entries of any stream by naming its blobs.
#[test]
fn restore_and_load_refuse_records_that_refer_to_blobs() {
    let mut machine = with_history(machine(&[false; 6]));
    let stream = machine.keyspace.get(&key(0)).expect("the steps create it").clone();
    let framed = |record: Record<'_>| {
        let mut body = Vec::new();
        let mut out = Vec::new();
        record.encode(&mut body);
        put_varint(&mut out, body.len() as u64);
        [out, body].concat()
    };
    let blocks = &stream.entries.blocks;
    let sections: Vec<u8> =
        blocks.summaries().flat_map(|(key, summary)| framed(Record::Section(*key, summary))).collect();
    let tail = framed(Record::Tail(blocks.tail().expect("it has entries")));
    for records in [[&sections[..], &tail].concat(), sections, tail] {
        let payload = with_hash(
            &[&super::dump::HEAD[..], &framed(Record::Stream(&key(0), &stream)), &records].concat(),
        );
        assert!(matches!(undump(&payload), Err(RestoreError::Record(_))));
        let restore = Restore { key: key(2), deadline: None, payload, if_exists: IfExists::Keep };
        let counters = crate::backup::counters(&stream);
        let records = records.into();
        let load = Load {
            key: key(2),
            counters,
            position: 0,
            records,
            value_type: None,
            deadline: None,
            totals: None,
        };
        for command in [Command::Restore(restore), Command::Load(load)] {
            let refused = PartOutcome::Applied(vec![Outcome::Rejected(Rejection::PayloadInvalid)]);
            assert_eq!(run(&mut machine, &command), [refused]);
        }
    }
}

#[test]
fn damaged_dumps_are_refused_or_valid() {
    let valid = machines().prop_map(|machine| {
        let stream = machine.keyspace.get(&key(0)).cloned();
        stream.and_then(|stream| dump(&stream)).unwrap_or_default()
    });
    decoder(&format!("{CORPUS}dump"), valid, |bytes| {
        let sealed = with_hash(&bytes[..bytes.len().saturating_sub(size_of::<u64>())]);
        let Ok(stream) = undump(&sealed) else { return };
        restore_stream(&mut machine(&[]), sealed);
        let payload = Bytes::from(dump(&stream).expect("unbounded"));
        assert_eq!(undump(&payload).map(|stream| dump(&stream)), Ok(Some(payload.to_vec())));
    });
}

#[test]
fn damaged_redis_payloads_are_refused_or_valid() {
    let payloads: [&[u8]; 3] = [
        include_bytes!("../../../rdb/payloads/redis-6.0"),
        include_bytes!("../../../rdb/payloads/redis-7.0"),
        include_bytes!("../../../rdb/payloads/redis-8.6-small"),
    ];
    for payload in payloads {
        restored_from_redis(Bytes::from_static(payload)).expect("as Redis made it");
    }
    let valid = select(payloads.to_vec()).prop_map(|payload| payload[..payload.len() - 8].to_vec());
    decoder(&format!("{CORPUS}redis"), valid, |bytes| {
        // No checksum.
        restored_from_redis(Bytes::from([bytes, &[0; 8]].concat()));
    });
}

/// A valid machine with the stream, if the payload is accepted.
fn restored_from_redis(payload: Bytes) -> Option<Machine> {
    let payload = convert_dump(&payload).ok()?;
    let stream = undump(&payload).ok()?;
    assert_eq!(dump(&stream).as_deref(), Some(&payload[..]));
    let mut machine = machine(&[]);
    restore_stream(&mut machine, payload);
    Some(machine)
}

/// RESTORE, after which the machine must be valid.
fn restore_stream(machine: &mut Machine, payload: Bytes) {
    let command = Restore { key: key(2), deadline: None, payload, if_exists: IfExists::Keep };
    run(machine, &Command::Restore(command));
    assert_eq!(check(machine, &NoBlobs), Ok(()));
}
