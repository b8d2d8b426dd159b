//! Damaged bytes of commands, queries and outcomes. A value that can still be read is written and read back unchanged,
//! and a machine stays valid whatever it applies.

use std::fmt::Debug;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use rivermark_commands::codec::{
    self, Reader, decode_part_outcome, decode_query, encode_part_outcome, encode_query,
};
use rivermark_commands::command::ReadBudget;
use rivermark_commands::query::*;
use rivermark_commands::{Batch, DecodeError, NoBlobs, Query};
use rivermark_fuzz::decoder;
use rivermark_stream::Machine;
use rivermark_stream::invariants::check;
use rivermark_types::{EntryId, GroupName, KeyPosition, Score, UnixMillis};

use crate::fresh::AllFresh;
use crate::model::commands::{command, key_of, prelude};
use crate::model::{batch_of, machine};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");
const NOW: u64 = 200;

type Encode<T> = fn(&T, &mut Vec<u8>);
type Decode<T> = fn(&mut Reader<'_>) -> Result<T, DecodeError>;

/// The value, if the bytes start with one. Checks that it can be written and read back unchanged.
fn read<T: PartialEq + Debug>(bytes: &[u8], decode: Decode<T>, encode: Encode<T>) -> Option<T> {
    let value = decode(&mut Reader::new(&Bytes::copy_from_slice(bytes))).ok()?;
    let mut encoded = Vec::new();
    encode(&value, &mut encoded);
    let encoded = Bytes::from(encoded);
    let mut reader = Reader::new(&encoded);
    assert_eq!(decode(&mut reader).as_ref(), Ok(&value));
    assert!(reader.is_empty());
    Some(value)
}

fn query() -> impl Strategy<Value = Query> {
    let key = || key_of(0);
    let group = || GroupName::new(Bytes::from_static(b"g"));
    let start = EntryId::MIN;
    let end = EntryId::MAX;
    let read = vec![(key(), ReadFrom::After(start)), (key(), ReadFrom::Last), (key(), ReadFrom::LastEntry)];
    let field = Bytes::from_static(b"f");
    prop::sample::select(vec![
        Query::XLen(key()),
        Query::XRange(XRange { key: key(), start, end, count: Some(3), direction: Direction::Backward }),
        Query::XRangeByScore(XRangeByScore {
            key: key(),
            field,
            start: Score::MIN,
            end: Score::MAX,
            count: None,
        }),
        Query::XRead(XRead { count: Some(2), budget: ReadBudget::UNLIMITED, streams: read }),
        Query::XPendingSummary(PendingSummary { key: key(), group: group() }),
        Query::XPendingRange(PendingRange {
            key: key(),
            group: group(),
            min_idle_ms: 0,
            start,
            end,
            count: 5,
            consumer: None,
        }),
        Query::XInfoStreamFull(XInfoStreamFull { key: key(), count: 2 }),
        Query::XInfoConsumers(XInfoConsumers { key: key(), group: group() }),
        Query::TimeToLive(TimeToLive { key: key(), form: DeadlineForm::UnixSeconds }),
        Query::Scan(Scan {
            database: key().database(),
            from: KeyPosition::new(0),
            count: 5,
            key_type: None,
            pattern: Some(Bytes::from_static(b"[a-z]*")),
        }),
        Query::Dump(key()),
        Query::KeyProperty(KeyProperty { key: key(), property: Property::MemoryBytes }),
    ])
}

fn busy() -> Machine {
    let mut machine = machine();
    machine.apply(&batch_of(100, &prelude()));
    machine
}

#[test]
fn a_machine_that_applies_damaged_batches_stays_valid() {
    let valid = (100..110u64, vec(command(), 1..6));
    let valid = valid.prop_map(|(stamp, commands)| batch_of(stamp, &commands).encode().to_vec());
    decoder(&format!("{CORPUS}batch"), valid, |bytes| {
        let Ok(batch) = Batch::decode(&Bytes::copy_from_slice(bytes)) else { return };
        assert_eq!(Batch::decode(&batch.encode()).as_ref(), Ok(&batch));
        if batch.parts.iter().any(|part| part.check().is_err()) {
            return;
        }
        let mut machine = busy();
        let mut replica = busy();
        let applied = machine.apply(&batch);
        assert_eq!(replica.apply(&batch), applied);
        assert_eq!(check(&machine, &NoBlobs), Ok(()));
        assert_eq!(machine.digest(), replica.digest());
        for outcome in applied.parts {
            let mut encoded = Vec::new();
            encode_part_outcome(&outcome, &mut encoded);
            assert_eq!(read(&encoded, decode_part_outcome, encode_part_outcome), Some(outcome));
        }
    });
}

#[test]
fn a_machine_answers_damaged_queries() {
    let valid = query().prop_map(|query| {
        let mut encoded = Vec::new();
        encode_query(&query, &mut encoded);
        encoded
    });
    let machine = busy();
    decoder(&format!("{CORPUS}query"), valid, |bytes| {
        if let Some(query) = read(bytes, decode_query, encode_query) {
            machine.query(UnixMillis::new(NOW), &query);
        }
    });
}

#[test]
fn damaged_outcomes_are_refused_or_round_trip() {
    let valid = (vec(command(), 1..6), query()).prop_map(|(commands, query)| {
        let mut machine = busy();
        let applied = machine.apply(&batch_of(101, &commands));
        let mut encoded = Vec::new();
        encode_part_outcome(&applied.parts[0], &mut encoded);
        codec::encode_outcome(&machine.query(UnixMillis::new(NOW), &query), &mut encoded);
        encoded
    });
    decoder(&format!("{CORPUS}outcome"), valid, |bytes| {
        read(bytes, decode_part_outcome, encode_part_outcome);
        read(bytes, codec::decode_outcome, codec::encode_outcome);
    });
}
