//! Damaged and mismatched files and loads.

use proptest::collection::vec;
use proptest::prelude::*;
use rivermark_fuzz::decoder;

use super::*;
use crate::frame::{Compressor, PREAMBLE_BYTES, decompress};
use crate::listing::{decoded, encoded};
use crate::packing::Piece;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");

fn sample(id: u64) -> Vec<u8> {
    back_up(&machine_after(commands::prelude()), id, None)
}

fn error_message(files: &[Vec<u8>]) -> String {
    checked(files).err().expect("it is refused").to_string()
}

fn machines() -> impl Strategy<Value = Machine> {
    vec(commands::command(), 0..15)
        .prop_map(|commands| machine_after([commands::prelude(), commands].concat()))
}

#[test]
fn a_truncated_or_extended_file_reports_the_offset() {
    let file = sample(1);
    for length in 0..file.len() {
        let message = error_message(&[file[..length].to_vec()]);
        assert!(message.starts_with(&format!("FILE is truncated after {length} bytes")), "{message}");
    }
    let message = error_message(&[file.repeat(2)]);
    assert!(
        message.starts_with(&format!("FILE is damaged at byte {}: unexpected data after", file.len())),
        "{message}"
    );
}

#[test]
fn every_changed_byte_is_at_or_after_the_reported_offset() {
    let file = sample(1);
    for at in 8..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        let message = error_message(&[changed]);
        let named = message
            .strip_prefix("FILE is damaged at byte ")
            .and_then(|rest| rest.split(':').next()?.parse::<usize>().ok());
        assert!(
            named.is_some_and(|named| named <= at && (named > 0) == (at >= PREAMBLE_BYTES)),
            "byte {at}: {message}"
        );
    }
}

#[test]
fn foreign_newer_and_spliced_files_have_distinct_errors() {
    assert!(error_message(&[b"SQLite format 3".to_vec()]).starts_with("FILE is not a Rivermark backup"));
    assert!(error_message(&[b"REDIS0011".to_vec()]).contains("`rivermark import FILE`"));
    let mut newer = sample(1);
    newer[8] = 3;
    let checksum = crc32c::crc32c(&newer[..20]);
    newer[20..24].copy_from_slice(&checksum.to_le_bytes());
    assert!(error_message(&[newer]).starts_with("FILE has format version 3"));
    let spliced = [&sample(1)[..PREAMBLE_BYTES], &sample(2)[PREAMBLE_BYTES..]].concat();
    assert!(error_message(&[spliced]).starts_with("FILE is damaged at byte 24"));
}

#[test]
fn a_chain_reports_missing_files_and_rejects_unrelated_ones() {
    let machine = machine_after([]);
    let full = sample(1);
    let [second, sibling] = [2, 3].map(|id| back_up(&machine, id, Some(&full)));
    let third = back_up(&machine, 4, Some(&second));
    let missing = checked(&[third, full.clone()]).expect("of one chain").missing();
    assert_eq!(
        missing.as_deref(),
        Some("the incremental backup 0000000000000002 of 1970-01-01 00:00:00 UTC")
    );
    assert!(error_message(&[sample(9), second.clone()]).contains("does not build on"));
    assert!(error_message(&[full, second, sibling]).contains("does not build on"));
}

#[test]
fn damage_under_good_checksums_is_refused_or_restores() {
    let valid = machines().prop_map(|machine| {
        let mut bytes = Vec::new();
        let mut keep = |piece: Piece| {
            bytes = encoded(&(piece.listing, decompress(&piece.data).unwrap_or_default())).to_vec();
            Ok(())
        };
        cut(machine.snapshot().stream_images(), std::iter::empty(), &NoBlobs, &mut keep).expect("in memory");
        bytes
    });
    decoder(&format!("{CORPUS}piece"), valid, |bytes| {
        let Ok((listing, records)) = decoded::<(Bytes, Bytes)>(&Bytes::copy_from_slice(bytes)) else {
            return;
        };
        let data =
            Compressor::new().and_then(|mut compressor| compressor.compress(&records)).expect("in memory");
        let mut writer = Writer::new(Vec::new(), 1, Vec::new());
        let Ok(_) = writer.add(0, &Piece { data, listing }) else { return };
        let Ok(chain) = checked(&[finished(writer)]) else { return };
        let outcomes = apply(&mut machine_after([]), loads(&chain, 1, |_| 0).into_iter().map(Command::Load));
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Integer(_))), "{outcomes:?}");
    });
}

#[test]
fn a_damaged_load_keeps_the_invariants_and_a_refused_one_changes_nothing() {
    let valid = machines().prop_map(|machine| {
        encoded(&loads(&checked(&[back_up(&machine, 1, None)]).expect("intact"), 60, |_| 0)).to_vec()
    });
    decoder(&format!("{CORPUS}load"), valid, |bytes| {
        let mut machine = machine_after([]);
        for one in decoded::<Vec<Load>>(&Bytes::copy_from_slice(bytes)).unwrap_or_default() {
            let digest = machine.digest();
            assert!(matches!(load(&mut machine, &one), Outcome::Integer(_)) || machine.digest() == digest);
        }
    });
}
