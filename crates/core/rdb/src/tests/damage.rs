//! Damaged payloads.

use proptest::prelude::*;
use proptest::sample::select;

use super::fixtures::{PAYLOADS, SMALL, with_footer};
use crate::read;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/payloads");

/// Reads every entry of a payload.
fn read_all(payload: &[u8]) {
    let Ok(stream) = read(payload, 1 << 20) else { return };
    for node in &stream.nodes {
        let Ok(entries) = node.entries() else { continue };
        for entry in entries.map_while(Result::ok) {
            for text in entry.strings() {
                text.with_bytes(|text| assert!(text.len() <= node.bytes().max(20)));
            }
        }
    }
}

#[test]
fn damaged_payloads_are_refused_or_read() {
    let large = select(PAYLOADS).prop_map(|(_, payload)| payload);
    let valid =
        prop_oneof![1 => large, 3 => Just(SMALL)].prop_map(|payload| payload[..payload.len() - 10].to_vec());
    rivermark_fuzz::decoder(CORPUS, valid, |value| read_all(&with_footer(value, 11)));
}
