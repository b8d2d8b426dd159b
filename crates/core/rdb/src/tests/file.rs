//! Files assembled from payloads. The import's tests read files from real servers.

use proptest::prelude::*;

use super::fixtures::{PAYLOADS, SMALL, entries};
use crate::footer::CHECKSUM;
use crate::{FileError, LiveEntry, NodeLocation, Record, Value, read, scan};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/files");

/// Records that the servers available for tests, which have no modules, do not write.
const RARE_RECORDS: &[&[u8]] = &[
    b"\x03\x01z\x02\x01a\x031.5\x01b\xfe",
    b"\x07\x01m\x81\0\0\0\0\0\0\0\x01\x01\x05\x03four\x04eighteig\x05\x01s\0",
    b"\xf7\x05\x02\x01\x05\x01s\0",
    b"\xf3\x01spec\x02\x07\0",
    b"\xf2\x07\x02\x01f\x01g\x20\x01t\x07\x01v\xc0\x09",
];

/// Database 3 has these records, and then the payload's stream with a deadline.
fn file(records: &[&[u8]], payload: &[u8]) -> Vec<u8> {
    let (kind, value) = payload[..payload.len() - 10].split_at(1);
    let deadline = b"\xfc\x09\0\0\0\0\0\0\0";
    [b"REDIS0014\xfe\x03", &records.concat()[..], deadline, kind, b"\x01s", value, b"\xff"].concat()
}

fn with_checksum(file: &[u8]) -> Vec<u8> {
    [file, &CHECKSUM.checksum(file).to_le_bytes()].concat()
}

fn records(file: &[u8]) -> Result<Vec<Record>, FileError> {
    let mut records = Vec::new();
    // A small buffer splits every kind of value.
    scan(std::io::BufReader::with_capacity(7, file), file.len() as u64, |record| records.push(record))?;
    Ok(records)
}

fn live_entries(file: &[u8], record: &Record) -> Vec<LiveEntry> {
    let Value::Stream(stream) = &record.value else { return Vec::new() };
    let bytes = |node: &NodeLocation| &file[node.offset as usize..][..node.bytes as usize];
    stream.nodes.iter().flat_map(|node| node.entries(bytes(node)).expect("it was verified")).collect()
}

#[test]
fn a_stream_in_a_file_equals_its_payload() {
    for (name, payload) in PAYLOADS {
        let file = with_checksum(&file(RARE_RECORDS, payload));
        let found = records(&file).expect(name);
        let keys: Vec<_> = found.iter().map(|record| (record.key[0], record.deadline.is_some())).collect();
        assert_eq!(keys, [(b'z', false), (b'm', false), (b't', false), (b's', true)]);
        let (Record { database: 3, value: Value::Stream(stream), .. }, dumped) =
            (&found[3], read(payload, 1 << 20).expect(name))
        else {
            panic!("{:?}", found[3]);
        };
        assert_eq!((stream.first_id, &stream.groups), (dumped.first_id, &dumped.groups));
        let flat = |(id, pairs): (_, Vec<_>)| (id, pairs.into_iter().flat_map(|(a, b)| [a, b]).collect());
        let expected: Vec<_> = dumped.nodes.iter().flat_map(entries).map(flat).collect();
        assert_eq!(live_entries(&file, &found[3]), expected, "{name}");
    }
}

#[test]
fn the_types_of_redis_8_12_and_valkey_9_2_are_named_and_skipped() {
    let kinds = |header: &[u8], record: &[u8]| {
        let file = with_checksum(&[header, record, b"\0\x01k\x01v\xff"].concat());
        let kind = |record: &Record| if let Value::Other(kind) = record.value { kind } else { "value" };
        Vec::from_iter(records(&file).expect("it is readable").iter().map(kind))
    };
    let set = "set with expiring members";
    assert_eq!(kinds(b"REDIS0017", b"\xf1\0\x01b\x01v"), ["value", "value"]);
    assert_eq!(kinds(b"REDIS0017", b"\x21\x01b\x40\x80\x03abc"), ["bitmap", "value"]);
    assert_eq!(kinds(b"REDIS0017", b"\x22\x01sdeadline\x03abc"), [set, "value"]);
    assert_eq!(kinds(b"REDIS0017", b"\x23\x01sdeadline\x02\0\x01a\x41\x01\xc0\x07"), [set, "value"]);
    assert_eq!(kinds(b"VALKEY081", b"\x17\x01p\x02\x01a\x01\x01f\x01v\x01b\0"), ["pathhash", "value"]);
}

#[test]
fn a_newer_or_a_compressed_file_is_named_as_such() {
    for (header, newer) in
        [(b"REDIS0017", None), (b"REDIS0018", Some(18)), (b"VALKEY081", None), (b"VALKEY082", Some(82))]
    {
        let file = with_checksum(&[&header[..], b"\xff"].concat());
        assert_eq!(scan(&file[..], file.len() as u64, drop).expect("it is empty").newer_version, newer);
    }
    let refusal = |file: &[u8]| records(file).unwrap_err().to_string();
    assert!(refusal(b"REDIS0018\x63").contains("RDB version 18 is newer"));
    assert!(refusal(b"VCS\x01\x02\0\x01\x28\xb5").contains("compressed with zstd"));
}

#[test]
fn every_flipped_bit_and_truncation_is_detected() {
    let file = with_checksum(&file(RARE_RECORDS, SMALL));
    for end in 9..file.len() {
        assert!(matches!(records(&file[..end]), Err(FileError::Truncated)), "{end}");
    }
    // Files of the first versions have no checksum.
    for bit in 9 * 8..file.len() * 8 {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(records(&damaged).is_err(), "{bit}");
    }
}

#[test]
fn files_with_partial_data_are_refused() {
    let refusal = |file: &[u8]| records(file).unwrap_err().to_string();
    assert!(refusal(&with_checksum(&file(&[b"\xfa\x08aof-base\xc0\x01"], SMALL))).contains("append-only"));
    assert!(refusal(&[&with_checksum(&file(&[], SMALL))[..], b"*1\r\n"].concat()).contains("append-only"));
    assert!(refusal(b"VALKEY080\xf3").contains("slot migration"));
    assert!(refusal(&file(&[b"\x63"], SMALL)).contains("type 99 at byte 11"));
    assert!(refusal(b"\x1f\x8b").contains("not an RDB file"));
}

#[test]
fn damaged_files_are_refused_or_read() {
    rivermark_fuzz::decoder(CORPUS, Just(file(RARE_RECORDS, SMALL)), |damaged| {
        let unchecked = [damaged, &[0; 8]].concat();
        for record in records(&unchecked).iter().flatten() {
            drop(live_entries(&unchecked, record));
        }
    });
}
