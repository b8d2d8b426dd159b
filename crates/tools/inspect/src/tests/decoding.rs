//! Searches in times and in encoded values, and what they report as skipped.

use std::io::Write;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::decode::{SEARCHED_BYTES_MAX, decode};
use crate::search::{Filter, Skipped};
use crate::{Entry, Id, Text};

/// `{"id": 42, "who": "Zoë", 7: [true, 1.5], "at": 2026-02-09T10:00:00Z}`
const MESSAGE_PACK: &[u8] =
    b"\x84\xa2id\x2a\xa3who\xa4Zo\xc3\xab\x07\x92\xc3\xca\x3f\xc0\0\0\xa2at\xd6\xff\x69\x89\xb0\x20";
const JSON: &str = r#"{"id":42,"who":"Zoë","7":[true,1.5],"at":"2026-02-09T10:00:00.000Z"}"#;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("in memory");
    encoder.finish().expect("in memory")
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::encode_all(bytes, 1).expect("in memory")
}

/// Whether the value of a field `p` meets the conditions, or else what the search has skipped.
fn search(value: impl AsRef<[u8]>, conditions: &str) -> Result<(), Skipped> {
    let matcher =
        Filter { contains: None, conditions: Some(conditions.to_owned()) }.compile().expect(conditions);
    matcher.locate([(&b"p"[..], value.as_ref())].into_iter()).map(drop).map_err(|miss| {
        let mut skipped = Skipped::default();
        skipped.count(miss);
        skipped
    })
}

#[test]
fn times_compare_as_times_in_every_notation() {
    let same = [
        "2026-02-09T10:00:00Z",
        "2026-02-09 11:00+01:00",
        "1770631200",
        "1770631200.0",
        "1770631200000",
        "1770631200000000000",
    ];
    for value in same {
        for matching in [
            "p > 2026-02-01",
            "p > 2026-02-09",
            "p = 2026-02-09",
            "p <= 2026-02-09",
            "p < '2026-02-09 10:01'",
        ] {
            assert_eq!(search(value, matching), Ok(()), "{value}: {matching}");
        }
        for other in
            ["p < 2026-02-09", "p != 2026-02-09", "p > 2026-02-09T10:00", "p >= 2026-02-09T10:30+00:00"]
        {
            assert_eq!(search(value, other), Err(Skipped::default()), "{value}: {other}");
        }
    }
    assert_eq!(search(same[0], "p > 1770631199"), Ok(()));
    for (value, conditions) in [("soon", "p > 2026-02-01"), ("20", "p < 2026-02-01"), ("many", "p > 7")] {
        assert_eq!(search(value, conditions), Err(Skipped { incomparable: 1, ..Skipped::default() }));
    }
    assert_eq!(search("{}", "p.at > 7"), Err(Skipped { without_field: 1, ..Skipped::default() }));
}

#[test]
fn encoded_values_are_searched_and_shown_but_stay_as_they_are() {
    for (stored, encoding) in [
        (gzip(JSON.as_bytes()), "gzip"),
        (zstd(JSON.as_bytes()), "zstd"),
        (MESSAGE_PACK.to_vec(), "msgpack"),
        (gzip(MESSAGE_PACK), "gzip+msgpack"),
        (zstd(MESSAGE_PACK), "zstd+msgpack"),
    ] {
        assert_eq!(
            search(&stored, "p.id = 42 and p ~ ZOË and p.7[1] > 1 and p.at = 2026-02-09"),
            Ok(()),
            "{encoding}"
        );
        assert_eq!(search(&stored, "p.id = 43"), Err(Skipped::default()), "{encoding}");
        let entry =
            |bytes_max| Entry::of(Id::default(), [(&b"p"[..], &stored[..])].into_iter(), bytes_max, None);
        let shown = entry(Some(1000)).decoded.remove(0);
        assert_eq!((&*shown.encoding, shown.value, shown.is_clipped), (encoding, Text::of(JSON), false));
        assert!(entry(Some(10)).decoded[0].is_clipped);
        assert_eq!((entry(None).decoded, &entry(None).fields[0].1), (Vec::new(), &Text::of(&stored)));
    }
}

#[test]
fn what_cannot_be_decoded_is_reported() {
    let ending_with =
        |text: &str, length: usize| zstd(&[&vec![b' '; length - text.len()], text.as_bytes()].concat());
    assert_eq!(search(ending_with("needle", SEARCHED_BYTES_MAX), "p ~ needle"), Ok(()));
    let whole = gzip(JSON.as_bytes());
    let nested = [vec![0x91; 100_000], vec![1]].concat();
    assert_eq!(
        search(r#"{"a": 1, "b": NaN}"#, "p.a = 1"),
        Err(Skipped { undecoded: 1, ..Skipped::default() })
    );
    let protobuf = b"\x08\x2a".to_vec();
    for value in
        [ending_with("needle", SEARCHED_BYTES_MAX + 2), whole[..whole.len() / 2].to_vec(), nested, protobuf]
    {
        assert_eq!(search(value, "p ~ needle"), Err(Skipped { undecoded: 1, ..Skipped::default() }));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(42), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_message_pack_gives_json_or_nothing(changes in prop::collection::vec((0..MESSAGE_PACK.len(), any::<u8>()), 1..3)) {
        let mut value = MESSAGE_PACK.to_vec();
        for (at, byte) in changes {
            value[at] = byte;
        }
        prop_assert!(decode(&value, 1000).is_none_or(|it| serde_json::from_slice::<serde_json::Value>(&it.bytes).is_ok()));
    }
}
