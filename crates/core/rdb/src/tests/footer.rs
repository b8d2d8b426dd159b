//! The footer, other types, and encodings that only newer servers write.

use rivermark_types::EntryId;

use super::fixtures::{PAYLOADS, with_footer};
use crate::{Error, Released, read};

#[test]
fn an_invalid_footer_is_reported_first() {
    let (_, whole) = PAYLOADS[1];
    for at in [0, whole.len() / 2, whole.len() - 10, whole.len() - 1] {
        let mut payload = whole.to_vec();
        payload[at] ^= 1;
        assert_eq!(read(&payload, usize::MAX).err(), Some(Error::InvalidFooter), "{at}");
    }
    for short in [0, 1, 9, 10] {
        assert_eq!(read(&whole[..short], usize::MAX).err(), Some(Error::InvalidFooter), "{short}");
    }
    let unknown = [&whole[..whole.len() - 10], &1000u16.to_le_bytes(), &[0; 8]].concat();
    assert_eq!(read(&unknown, usize::MAX).err(), Some(Error::InvalidFooter));
    let unchecked = [&whole[..whole.len() - 8], &[0; 8]].concat();
    assert!(read(&unchecked, usize::MAX).is_ok(), "as with `rdbchecksum no`");
}

#[test]
fn other_types_are_reported_by_name() {
    let string = b"\x00\x01v\x0a\x00\x91\x08\xce\xb2\x19\x38\x8a\xce";
    assert_eq!(read(string, 0).err(), Some(Error::OtherType("a string")));
    for (kind, version, error) in [
        (16, 10, Error::OtherType("a hash")),
        (22, 80, Error::OtherType("a hash")),
        (28, 14, Error::OtherType("an array")),
        (26, 80, Error::Malformed("an unknown type")),
        (255, 14, Error::Malformed("an unknown type")),
    ] {
        assert_eq!(read(&with_footer(&[kind, 0], version), 0).err(), Some(error));
    }
}

#[test]
fn decompression_respects_the_memory_limit() {
    let (_, payload) = PAYLOADS[1];
    assert_eq!(read(payload, 1000).err(), Some(Error::TooLarge));
}

/// Redis 8.8 lists the released entries after the consumers, in the order of their release.
#[test]
fn released_entries_keep_their_order() {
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
        // Idempotence: a duration of 100 seconds, 100 ids per producer, no producers, 5 added, 6 duplicates.
        &[0x40, 100, 0x40, 100, 0, 5, 6],
    ]
    .concat();
    let payload = with_footer(&value, 14);
    let stream = read(&payload, 0).expect("a stream");
    let released = |seq| Released { id: EntryId::new(0, seq), delivery_count: seq };
    assert_eq!(stream.groups[0].released, [released(4), released(3)]);
    let idempotence = stream.idempotence.expect("it has some");
    assert_eq!((idempotence.ids_max, idempotence.added, idempotence.duplicates), (100, 5, 6));
}
