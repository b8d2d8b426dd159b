//! Segments with arbitrary frames under valid checksums: the log either opens or returns an error. If it
//! opens, its contents can be read, and closing and reopening it gives the same contents.

use crate::WriterMode;
use proptest::collection::vec;
use proptest::prelude::*;
use rivermark_fs::SimulatedFileSystem;

use crate::tests::harness::{Image, Step, Tracked, open, segment_files, shard, small, try_open};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/segment");
const HEADER_BYTES: usize = 4096;
const FRAME_BYTES: usize = 64;

fn steps() -> impl Strategy<Value = Vec<(u32, Step)>> {
    let step = prop_oneof![
        4 => (1..4u64, 1..4u64, 20..90usize)
            .prop_map(|(term, count, length)| Step::Append { term: term + 3, count, length }),
        1 => (1..9u64).prop_map(Step::Vote),
        1 => Just(Step::Committed),
    ];
    vec((0..2u32, step), 1..6)
}

/// Returns the frames in the first segment of a log after these steps.
fn frames(steps: &[(u32, Step)]) -> Vec<u8> {
    let fs = SimulatedFileSystem::new();
    let (log, _) = open(&fs, small(WriterMode::Manual));
    let mut shards = [0, 1].map(|raw| Tracked::new(log.shard(shard(raw))));
    for (raw, step) in steps {
        shards[*raw as usize].perform(step).expect("the log takes it");
        log.commit_waiting();
    }
    let bytes = fs.file_bytes(&segment_files(&fs)[0]).expect("the segment exists");
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(HEADER_BYTES, |at| at + 1);
    bytes[HEADER_BYTES..end.max(HEADER_BYTES)].to_vec()
}

/// Makes both checksums of every frame valid. See "Raft log" in docs/contributing/formats.md.
fn seal(frames: &mut [u8], seed: u32) {
    let mut at = 0;
    while frames.len() >= at + FRAME_BYTES {
        let word = |frames: &[u8], place: usize| {
            u32::from_le_bytes(frames[at + place..at + place + 4].try_into().expect("four bytes"))
        };
        let length = word(frames, 4) as usize;
        let end = at.saturating_add(FRAME_BYTES).saturating_add(length);
        if end > frames.len() {
            break;
        }
        // Clear a high bit, so that numbers are either far below the limit or beyond it: a log counts on from
        // those it finds.
        for number in [24, 32, 40] {
            frames[at + number + 7] &= !0x40;
        }
        if length > 0 {
            let crc = crc32c::crc32c_append(seed, &frames[at + FRAME_BYTES..end]);
            frames[at + 8..at + 12].copy_from_slice(&crc.to_le_bytes());
        }
        let crc = crc32c::crc32c_append(seed, &frames[at + 4..at + FRAME_BYTES]);
        frames[at..at + 4].copy_from_slice(&crc.to_le_bytes());
        at = end.next_multiple_of(8);
    }
}

#[test]
fn a_log_of_resealed_damage_opens_or_is_refused() {
    let fresh = SimulatedFileSystem::new();
    drop(open(&fresh, small(WriterMode::Manual)));
    let path = segment_files(&fresh).remove(0);
    let whole = fresh.file_bytes(&path).expect("the segment exists");
    let seed = crc32c::crc32c_append(crc32c::crc32c(&whole[16..24]), &whole[24..32]);
    rivermark_fuzz::decoder(CORPUS, steps().prop_map(|steps| frames(&steps)), |bytes| {
        let mut frames = bytes.to_vec();
        frames.truncate(whole.len() - HEADER_BYTES);
        seal(&mut frames, seed);
        let disk = fresh.copy();
        disk.overwrite(&path, HEADER_BYTES as u64, &frames);
        let Ok((log, _)) = try_open(&disk, small(WriterMode::Manual)) else { return };
        let images = [0, 1].map(|raw| Image::of(&log.shard(shard(raw))).ok());
        log.close();
        drop(log);
        let (log, _) = open(&disk, small(WriterMode::Manual));
        assert_eq!([0, 1].map(|raw| Image::of(&log.shard(shard(raw))).ok()), images);
    });
}
