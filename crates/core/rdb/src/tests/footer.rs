//! The seal, other types, and what only newer servers write.

use rivermark_types::EntryId;

use super::fixtures::{PAYLOADS, seal};
use crate::{Error, Released, read};

#[test]
fn a_seal_that_is_wrong_is_told_first() {
    let (_, whole) = PAYLOADS[1];
    for at in [0, whole.len() / 2, whole.len() - 10, whole.len() - 1] {
        let mut payload = whole.to_vec();
        payload[at] ^= 1;
        assert_eq!(read(&payload, usize::MAX).err(), Some(Error::Seal), "{at}");
    }
    for short in [0, 1, 9, 10] {
        assert_eq!(read(&whole[..short], usize::MAX).err(), Some(Error::Seal), "{short}");
    }
    let unknown = [&whole[..whole.len() - 10], &1000u16.to_le_bytes(), &[0; 8]].concat();
    assert_eq!(read(&unknown, usize::MAX).err(), Some(Error::Seal));
    let unchecked = [&whole[..whole.len() - 8], &[0; 8]].concat();
    assert!(read(&unchecked, usize::MAX).is_ok(), "as with `rdbchecksum no`");
}

#[test]
fn what_is_no_stream_is_named() {
    let string = b"\x00\x01v\x0a\x00\x91\x08\xce\xb2\x19\x38\x8a\xce";
    assert_eq!(read(string, 0).err(), Some(Error::OtherType("a string")));
    for (kind, version, error) in [
        (16, 10, Error::OtherType("a hash")),
        (22, 80, Error::OtherType("a hash")),
        (28, 14, Error::OtherType("an array")),
        (26, 80, Error::Malformed("an unknown type")),
        (255, 14, Error::Malformed("an unknown type")),
    ] {
        assert_eq!(read(&seal(&[kind, 0], version), 0).err(), Some(error));
    }
}

#[test]
fn compressed_entries_take_no_more_than_allowed() {
    let (_, payload) = PAYLOADS[1];
    assert_eq!(read(payload, 1000).err(), Some(Error::TooLarge));
}

/// Redis 8.8 lists what was given back behind the consumers, in that order.
#[test]
fn entries_that_nobody_has_keep_their_order() {
    let delivered = |seq: u8| {
        let id = [[0u8; 15].as_slice(), &[seq]].concat();
        [id.as_slice(), &[0; 8], &[seq]].concat()
    };
    let value = [
        // No nodes, length, last id, first id, greatest deleted id, entries added.
        &[27, 0, 0, 0, 9, 0, 0, 0, 9, 9][..],
        // One group: name, last id, entries read, two entries delivered, no consumers.
        &[1, 1, b'g', 0, 9, 9, 2],
        &delivered(3),
        &delivered(4),
        &[0, 2],
        &delivered(4)[..16],
        &delivered(3)[..16],
        // For 100 seconds and 100 of each producer: none, 5 added, 6 not added again.
        &[0x40, 100, 0x40, 100, 0, 5, 6],
    ]
    .concat();
    let payload = seal(&value, 14);
    let stream = read(&payload, 0).expect("a stream");
    let released = |seq| Released { id: EntryId::new(0, seq), delivery_count: seq };
    assert_eq!(stream.groups[0].released, [released(4), released(3)]);
    let idempotence = stream.idempotence.expect("it has some");
    assert_eq!((idempotence.ids_max, idempotence.added, idempotence.duplicates), (100, 5, 6));
}
