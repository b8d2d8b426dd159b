//! History files on the simulated disk: what is written can be read, whatever is collected, torn or damaged in between.

#[path = "history/cost.rs"]
mod cost;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use proptest::prelude::*;
use rivermark_fs::{CrashOptions, FileSystem, SimulatedFileSystem};
use rivermark_history::{
    Amendment, Collection, Collector, Extent, FrameSplitter, HistoryStore, HistoryWriter, Marker, Options,
    ShardHistory, Threshold,
};
use rivermark_store::StoreError;
use rivermark_types::{BlobId, BlobRef, Roots, SectionRef, ShardId};

const OPTIONS: Options =
    Options { file_bytes: 4000, frame_bytes: 500, window_blobs: 7, open_files: 16, skips_names: false };
/// The ids of sections begin here.
const SECTIONS: u64 = 10_000;

fn name(id: u64) -> BlobRef {
    BlobRef { id: BlobId::new(id), fingerprint: id.wrapping_mul(0x9e37_79b9_7f4a_7c15) }
}

/// Runs of fifty compress, and do not, in turn.
fn block(id: u64) -> Bytes {
    let noise = |at: u64| (name(id * 1000 + at).fingerprint.wrapping_pow(3) >> 56) as u8;
    (0..100).map(|at| if (id / 50).is_multiple_of(2) { noise(at) } else { id as u8 }).collect()
}

fn blocks_of(section: &Bytes) -> Option<Vec<BlobRef>> {
    Some(section.as_chunks().0.iter().map(|id| name(u64::from_le_bytes(*id))).collect())
}

fn open(fs: &SimulatedFileSystem, options: Options) -> (HistoryStore, Arc<ShardHistory>) {
    let store = HistoryStore::open(Arc::new(fs.clone()), Path::new("/data"), options, 0).expect("opened");
    let shard = store.shard(ShardId::new(1));
    (store, shard)
}

fn files(fs: &SimulatedFileSystem) -> Vec<PathBuf> {
    let mut files = fs.list(Path::new("/data/entries/1")).unwrap_or_default();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "history"));
    files
}

fn write(shard: &Arc<ShardHistory>, ids: impl IntoIterator<Item = u64>) -> Result<(), StoreError> {
    let mut writer = HistoryWriter::new(Arc::clone(shard));
    for id in ids {
        writer.push(name(id), &block(id), true)?;
    }
    writer.finish()
}

/// Writes three interleaved sections that list the blocks, and returns their roots.
fn write_sections(shard: &Arc<ShardHistory>, live: &BTreeSet<u64>) -> Result<Roots, StoreError> {
    let mut writer = HistoryWriter::new(Arc::clone(shard));
    let mut roots = Roots::default();
    for number in 0..3 {
        let ids: Vec<u64> = live.iter().copied().filter(|id| id % 3 == number).collect();
        let Some((lowest, highest)) = ids.first().zip(ids.last()) else { continue };
        let blob = name(SECTIONS + number);
        writer.push(blob, &ids.iter().flat_map(|id| id.to_le_bytes()).collect::<Vec<_>>(), false)?;
        roots.sections.push(SectionRef {
            blob,
            lowest: BlobId::new(*lowest),
            highest: BlobId::new(*highest),
        });
    }
    writer.finish().map(|()| Roots { last_id: BlobId::new(SECTIONS + 3), ..roots })
}

fn collect(shard: &Arc<ShardHistory>, roots: &Roots) -> Result<(), StoreError> {
    collect_at(shard, roots.clone(), Threshold::Half)
}

fn collection(roots: Roots, extent: Extent, threshold: Threshold) -> Collection {
    Collection { roots, extent, threshold, may_grow: Box::new(|| true) }
}

fn collect_at(shard: &Arc<ShardHistory>, roots: Roots, threshold: Threshold) -> Result<(), StoreError> {
    let collection = collection(roots, Extent::Full, threshold);
    Collector::new(Arc::clone(shard), blocks_of).collect(collection, &|| true).map(drop)
}

fn readable(shard: &ShardHistory, ids: impl IntoIterator<Item = u64>) -> BTreeSet<u64> {
    ids.into_iter()
        .filter(|id| shard.read(name(*id)).inspect(|bytes| assert_eq!(*bytes, block(*id))).is_some())
        .collect()
}

#[test]
fn blobs_are_found_by_id_and_fingerprint_after_a_restart_that_reads_no_file() {
    let fs = SimulatedFileSystem::new();
    write(&open(&fs, Options { file_bytes: 1 << 20, ..OPTIONS }).1, (1..1000).filter(|id| id % 7 != 0))
        .expect("written");
    assert!(
        fs.used_bytes() < 857 * (100 + 20 + 28) * 3 / 4,
        "half of the blocks compress: {}",
        fs.used_bytes()
    );
    // The first is that of the inventory.
    fs.fail_next_reads(2);
    let (_, shard) = open(&fs, OPTIONS);
    assert!(!shard.has_damaged_files());
    assert_eq!(shard.read(name(1)), None, "the failure was left for the first read");
    assert!(readable(&shard, 0..1001).into_iter().eq((1..1000).filter(|id| id % 7 != 0)));
    assert_eq!(shard.read(BlobRef { fingerprint: 5, ..name(1) }), None);
}

#[test]
fn no_damaged_byte_is_served_and_the_scrub_finds_each() {
    let intact = SimulatedFileSystem::new();
    write(&open(&intact, OPTIONS).1, 45..57).expect("written");
    let path = files(&intact).remove(0);
    let frames: BTreeSet<Bytes> = (45..57)
        .map(|id| open(&intact, OPTIONS).1.frame_with(name(id)).expect("intact").bytes().clone())
        .collect();
    let table_offset = frames.iter().map(|frame| frame.len() as u64).sum();
    for at in 0..intact.file_bytes(&path).expect("there").len() as u64 {
        for damage in [SimulatedFileSystem::truncate_file, |fs: &SimulatedFileSystem, path: &Path, at| {
            fs.flip_bit(path, at * 8 + at % 8)
        }] {
            let fs = intact.copy();
            damage(&fs, &path, at);
            let (store, shard) = open(&fs, OPTIONS);
            shard.scrub(&mut |_| true);
            assert_eq!(store.counters().damage_found.load(Ordering::Relaxed), 1, "at {at}");
            let lost: Vec<BlobRef> =
                (45..57).filter(|id| readable(&shard, [*id]).is_empty()).map(name).collect();
            assert_eq!(lost.is_empty(), at >= table_offset, "at {at}: only damage to frames loses blobs");
            let all = || (45..57).map(name).collect();
            assert!(shard.salvage(shard.missing_of(all())).expect("written").iter().eq(&lost), "at {at}");
            assert_eq!(shard.missing_of(all()), lost, "at {at}");
        }
    }
}

#[test]
fn a_file_without_a_footer_loses_only_its_damaged_frames_and_is_then_replaced() {
    let fs = SimulatedFileSystem::new();
    write(&open(&fs, OPTIONS).1, 1..20).expect("written");
    let damaged = files(&fs).remove(0);
    fs.truncate_file(&damaged, fs.file_bytes(&damaged).expect("there").len() as u64 - 10);
    fs.flip_bit(&damaged, 8 * 200);
    let (_, shard) = open(&fs, OPTIONS);
    let live = BTreeSet::from_iter(6..20);
    assert_eq!(readable(&shard, 1..20), live);
    assert_eq!(shard.salvage((1..20).map(name).collect()).expect("written").len(), 5);
    collect(&shard, &write_sections(&shard, &live).expect("written")).expect("collected");
    assert!(!files(&fs).contains(&damaged));
    assert_eq!(readable(&open(&fs, OPTIONS).1, 1..20), live);
}

#[test]
fn a_missing_file_is_noticed_at_each_start_until_its_blobs_are_back() {
    let fs = SimulatedFileSystem::new();
    let start = || {
        let (_, shard) = open(&fs, OPTIONS);
        shard.check_inventory();
        shard
    };
    let running = open(&fs, OPTIONS).1;
    write(&running, 1..100).expect("written");
    assert!(!start().is_suspect());
    fs.remove(&files(&fs)[1]).expect("removed");
    running.check_names();
    assert!(running.needs_repair() && running.has_damaged_files());
    write(&start(), 100..110).expect("written");
    let restarted = start();
    assert!(restarted.is_suspect(), "a later file has hidden the loss");
    assert!(!restarted.needs_repair(), "a power failure alone can outdate the inventory");
    restarted.report_absent(restarted.missing_of((1..100).map(name).collect())[0]);
    assert!(restarted.needs_repair());
    restarted.clear_suspicions(restarted.suspicions()).expect("saved");
    assert!(!restarted.is_suspect() && !start().is_suspect());
}

#[test]
fn recorded_losses_are_known_after_a_power_failure() {
    let fs = SimulatedFileSystem::new();
    let (_, shard) = open(&fs, OPTIONS);
    write(&shard, 1..20).expect("written");
    fs.flip_bit(&files(&fs)[0], 8 * 200);
    assert_eq!(shard.read(name(1)), None);
    shard.record_losses(true).expect("recorded");
    let fs = fs.crash(CrashOptions::random(1));
    let (_, shard) = open(&fs, OPTIONS);
    assert!(shard.has_losses() && shard.is_suspect());
    assert_eq!(shard.missing_of((1..20).map(name).collect()), Vec::from_iter((1..6).map(name)));
    shard.record_losses(false).expect("recorded");
    assert!(!open(&fs, OPTIONS).1.has_losses());
}

#[test]
fn amendments_are_known_after_a_power_failure_until_they_are_forgotten() {
    let fs = SimulatedFileSystem::new();
    let shard = open(&fs, OPTIONS).1;
    let all = [7, 9].map(|by| Amendment { amended: 5, by });
    write(&shard, 1..20).expect("written");
    for amendment in &all {
        shard.record_amendment(*amendment).expect("recorded");
    }
    let fs = fs.crash(CrashOptions::random(1));
    assert_eq!(open(&fs, OPTIONS).1.amendments(), all);
    open(&fs, OPTIONS).1.forget_amendments().expect("forgotten");
    assert_eq!(open(&fs, OPTIONS).1.amendments(), []);
}

#[test]
fn the_cache_repairs_a_file_if_it_has_the_last_copy() {
    let fs = SimulatedFileSystem::new();
    let store =
        HistoryStore::open(Arc::new(fs.clone()), Path::new("/data"), OPTIONS, 1 << 20).expect("opened");
    let shard = store.shard(ShardId::new(1));
    write(&shard, 1..20).expect("written");
    assert_eq!(readable(&shard, 1..20).len(), 19);
    fs.flip_bit(&files(&fs)[0], 8 * 200);
    assert!(shard.frame_with(name(1)).is_some(), "a peer gets it");
    assert!(shard.salvage(shard.missing_of((1..20).map(name).collect())).expect("written").is_empty());
    assert_eq!(readable(&open(&fs, OPTIONS).1, 1..20).len(), 19);
}

#[test]
fn blobs_leave_the_cache_when_a_collection_removes_them_from_the_disk() {
    let (store, shard) = open(&SimulatedFileSystem::new(), OPTIONS);
    store.set_cache_bytes(1 << 20);
    write(&shard, 1..300).expect("written");
    assert_eq!(readable(&shard, 1..300).len(), 299);
    // Some files are removed, and the others are rewritten.
    let live = BTreeSet::from_iter((150..300).step_by(10));
    collect_at(&shard, write_sections(&shard, &live).expect("written"), Threshold::Any).expect("collected");
    assert_eq!(BTreeSet::from_iter((1..300).filter(|id| shard.cached(name(*id)).is_some())), live);
    collect(&shard, &Roots { last_id: BlobId::new(SECTIONS + 3), ..Roots::default() }).expect("collected");
    assert_eq!(store.cached_bytes(), 0, "the pages of tables leave too");
}

#[test]
fn the_strictest_collection_leaves_no_byte_of_a_dead_blob() {
    let fs = SimulatedFileSystem::new();
    let peer_fs = SimulatedFileSystem::new();
    let (_, shard) = open(&fs, OPTIONS);
    let (_, peer) = open(&peer_fs, OPTIONS);
    write(&shard, 1..20).and_then(|()| write(&peer, 21..24)).expect("written");
    let mut writer = HistoryWriter::new(Arc::clone(&shard));
    let fetched = peer.frame_with(name(21)).expect("intact");
    writer.push_frame(&fetched, |blob| blob == name(21)).and_then(|()| writer.finish()).expect("written");
    // This file also has blobs that are later than the snapshot.
    write(&shard, 40..45).expect("written");
    let roots = Roots { last_id: BlobId::new(41), ..tails((2..20).chain([21, 41]).map(name)) };
    let stored = || {
        let bytes: Vec<u8> = files(&fs).iter().flat_map(|path| fs.file_bytes(path).expect("there")).collect();
        [1, 22, 40].map(|id| bytes.windows(100).any(|window| window == block(id)))
    };
    collect_at(&shard, roots.clone(), Threshold::Half).expect("collected");
    assert_eq!(stored(), [true; 3]);
    collect_at(&shard, roots, Threshold::Any).expect("collected");
    assert_eq!(stored(), [false; 3]);
    assert!(readable(&shard, 1..50).into_iter().eq((2..20).chain([21, 41, 42, 43, 44])));
}

#[test]
fn an_interrupted_scrub_continues_after_a_restart() {
    let fs = SimulatedFileSystem::new();
    write(&open(&fs, OPTIONS).1, 1..300).expect("written");
    let scrub = |mut frames_max: u32| {
        let mut frames = 0;
        open(&fs, OPTIONS).1.scrub(&mut |_| {
            frames += 1;
            frames_max -= 1;
            frames_max > 0
        });
        frames
    };
    let all = scrub(u32::MAX);
    scrub(all * 3 / 4);
    assert!((all / 4..all * 3 / 4).contains(&scrub(u32::MAX)));
    assert_eq!(scrub(u32::MAX), all, "the next pass begins at the beginning");
}

#[test]
fn a_damaged_file_is_replaced_only_once_its_blobs_are_elsewhere() {
    let fs = SimulatedFileSystem::new();
    let peer_fs = SimulatedFileSystem::new();
    let live = BTreeSet::from_iter(1..20);
    let (_, shard) = open(&fs, OPTIONS);
    let (_, peer) = open(&peer_fs, OPTIONS);
    write(&shard, 1..20).and_then(|()| write(&peer, 1..20)).expect("written");
    let damaged = files(&fs).remove(0);
    let roots = write_sections(&shard, &live).expect("written");
    fs.flip_bit(&damaged, 8 * 200);
    assert_eq!(readable(&shard, 1..20), BTreeSet::from_iter(6..20));
    collect(&shard, &roots).expect("collected");
    assert!(files(&fs).contains(&damaged));

    let sent = peer.frame_with(name(3)).expect("intact");
    let mut splitter = FrameSplitter::default();
    let frames: Vec<_> =
        sent.bytes().chunks(7).flat_map(|piece| splitter.push(piece).expect("intact")).collect();
    let mut writer = HistoryWriter::new(Arc::clone(&shard));
    writer.push_frame(&frames[0], |_| true).and_then(|()| writer.finish()).expect("written");
    collect(&shard, &roots).expect("collected");
    assert!(!files(&fs).contains(&damaged) && !shard.has_damaged_files());
    assert_eq!(readable(&shard, 1..20), live);
}

#[test]
fn nothing_that_an_unreadable_section_may_list_is_collected() {
    let fs = SimulatedFileSystem::new();
    let (_, shard) = open(&fs, OPTIONS);
    write(&shard, 1..200).expect("written");
    let blocks = files(&fs);
    let roots = write_sections(&shard, &BTreeSet::from_iter(100..120)).expect("written");
    fs.flip_bit(files(&fs).iter().find(|path| !blocks.contains(path)).expect("there"), 8 * 40);
    collect(&shard, &roots).expect("collected");
    assert_eq!(readable(&shard, 100..120).len(), 20);
    assert!(readable(&shard, 1..20).is_empty(), "other files go");
}

#[test]
fn pins_and_later_blobs_survive_a_collection() {
    let fs = SimulatedFileSystem::new();
    let (_, shard) = open(&fs, OPTIONS);
    write(&shard, 1..10).and_then(|()| write(&shard, 10..20)).expect("written");
    let pin = shard.pin();
    collect(&shard, &Roots { last_id: BlobId::new(9), ..Roots::default() }).expect("collected");
    assert_eq!(readable(&shard, 1..20).len(), 19);
    assert!(!shard.contains(name(1)), "a write-out must not rely on a retired file");
    drop(pin);
    shard.remove_retired().expect("removed");
    assert_eq!((readable(&shard, 1..20), files(&fs).len()), (BTreeSet::from_iter(10..20), 1));
}

#[test]
fn a_file_with_earlier_and_later_blobs_can_be_removed_once_it_is_split() {
    let fs = SimulatedFileSystem::new();
    let (_, shard) = open(&fs, Options { file_bytes: 1 << 20, ..OPTIONS });
    let last_id = BlobId::new(333);
    let all = BTreeSet::from_iter(1..1000);
    let remove_all = || {
        collect(&shard, &Roots { last_id, ..Roots::default() }).expect("collected");
        shard.retire_above(last_id);
        shard.remove_retired().expect("removed");
    };
    write(&shard, all.clone()).expect("written");
    remove_all();
    assert!(shard.has_files_across(last_id));
    shard.split_files_at(last_id).and_then(|()| Ok(shard.remove_retired()?)).expect("split");
    assert!(!shard.has_files_across(last_id));
    assert_eq!((readable(&open(&fs, OPTIONS).1, 0..1001), files(&fs).len()), (all, 2));
    remove_all();
    assert_eq!(files(&fs), [] as [PathBuf; 0]);
}

#[test]
fn the_power_may_fail_at_any_operation() {
    let live: BTreeSet<u64> = (1..120).filter(|id| id % 5 == 0).collect();
    let options = Options { file_bytes: 16_000, ..OPTIONS };
    let run = |shard: &Arc<ShardHistory>, durable: &mut u64| {
        for first in (1..120).step_by(6) {
            write(shard, first..first + 6)?;
            *durable = first + 6;
            shard.merge_small_files()?;
            shard.remove_retired()?;
        }
        collect(shard, &write_sections(shard, &live)?)
    };
    for cut in 1.. {
        let fs = SimulatedFileSystem::new();
        let mut durable = 0;
        fs.cut_power_at(cut);
        let result = run(&open(&fs, options).1, &mut durable);
        let fs = fs.crash(CrashOptions::random(cut));
        let (store, shard) = open(&fs, options);
        shard.scrub(&mut |_| true);
        assert!(
            readable(&shard, live.range(..durable).copied()).iter().eq(live.range(..durable)),
            "cut at {cut}"
        );
        assert_eq!(store.counters().damage_found.load(Ordering::Relaxed), 0, "cut at {cut}");
        if result.is_ok() {
            return assert!(cut > 100 && files(&fs).len() < 20, "{cut} operations, {:?}", files(&fs));
        }
    }
}

#[test]
fn a_full_disk_leaves_no_file_and_does_not_stop_removals() {
    let fs = SimulatedFileSystem::new();
    let (_, shard) = open(&fs, OPTIONS);
    write(&shard, 1..50).expect("written");
    let used = fs.used_bytes();
    fs.set_capacity_bytes(Some(used + 100));
    assert!(write(&shard, 100..150).is_err_and(|error| error.is_disk_full()));
    assert_eq!(fs.used_bytes(), used);
    collect(&shard, &Roots { last_id: BlobId::new(200), ..Roots::default() }).expect("collected");
    assert_eq!(fs.used_bytes(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(40), ..ProptestConfig::default() })]

    #[test]
    fn a_collection_keeps_what_is_live_and_at_most_as_much_again(live in prop::collection::btree_set(1u64..400, 0..300), after in 0u64..400) {
        let fs = SimulatedFileSystem::new();
        let (_, shard) = open(&fs, OPTIONS);
        // Some are in two files, as after a crash during a rewrite.
        write(&shard, (1..400).chain(100..200)).expect("written");
        let roots = write_sections(&shard, &live).expect("written");
        let mut marker = Marker::new(roots.clone(), BlobId::new(after), blocks_of);
        let windows: Vec<_> = std::iter::from_fn(|| marker.next_window(&shard)).collect();
        let listed = windows.iter().flatten().map(|blob| blob.id.get()).filter(|id| *id < SECTIONS);
        prop_assert!(listed.eq(live.range(after + 1..).copied()));
        prop_assert!(windows.iter().all(|window| window.len() < 2 * OPTIONS.window_blobs));
        collect(&shard, &roots).expect("collected");
        let kept = readable(&shard, 1..400);
        prop_assert!(kept.is_superset(&live) && kept.len() <= 2 * live.len() + 3, "{} of {}", kept.len(), live.len());
    }

    #[test]
    fn arbitrary_bytes_are_no_frame(bytes in prop::collection::vec(prop_oneof![Just(0u8), Just(1), any::<u8>()], 0..80)) {
        prop_assert!(FrameSplitter::default().push(&bytes).is_none_or(|frames| frames.is_empty()));
    }
}

/// Shard 1 has the blocks 1 to 199. Shard 2 has other blobs with some of these ids, and has borrowed the files of shard 1.
fn borrowed(fs: &SimulatedFileSystem) -> (HistoryStore, Arc<ShardHistory>, Arc<ShardHistory>) {
    let (store, source) = open(fs, OPTIONS);
    let target = store.shard(TARGET);
    write(&source, 1..200).expect("written");
    let mut writer = HistoryWriter::new(Arc::clone(&target));
    for id in 1..50 {
        writer.push(namesake(id), &block(id + 1), true).expect("written");
    }
    writer.finish().expect("written");
    let operations = fs.operations();
    target.borrow(&source.pin());
    assert_eq!(fs.operations(), operations, "borrowing does not touch the disk");
    (store, source, target)
}

const TARGET: ShardId = ShardId::new(2);

fn namesake(id: u64) -> BlobRef {
    BlobRef { fingerprint: id, ..name(id) }
}

fn tails(blobs: impl IntoIterator<Item = BlobRef>) -> Roots {
    Roots { last_id: BlobId::new(200), tails: blobs.into_iter().collect(), ..Roots::default() }
}

fn after_power_cut(fs: &SimulatedFileSystem, seed: u64) -> Arc<ShardHistory> {
    open(&fs.crash(CrashOptions::random(seed)), OPTIONS).0.shard(TARGET)
}

#[test]
fn borrowed_files_outlast_the_collection_of_their_lender() {
    let fs = SimulatedFileSystem::new();
    let (_store, source, target) = borrowed(&fs);
    collect(&source, &tails([])).expect("collected");
    target.check_names();
    target.scrub(&mut |_| true);
    assert_eq!((readable(&target, 1..200).len(), target.is_suspect()), (199, false));
    target.link_borrowed(&|| true).expect("linked");
    source.remove_retired().expect("removed");
    assert!(files(&fs).is_empty());
    let restarted = after_power_cut(&fs, 1);
    assert_eq!(readable(&restarted, 1..200).len(), 199);
    assert!((1..50).all(|id| restarted.read(namesake(id)) == Some(block(id + 1))));
}

#[test]
fn linked_files_take_no_space_and_each_shard_collects_what_is_not_its_own() {
    let fs = SimulatedFileSystem::new();
    let (store, source, target) = borrowed(&fs);
    let used = fs.used_bytes();
    let usage = store.usage();
    target.link_borrowed(&|| true).expect("linked");
    assert_eq!((fs.used_bytes(), store.usage()), (used, usage));
    assert_eq!(usage.1, target.usage().1, "a shared file counts once");
    let (stays, moves): (Vec<u64>, Vec<u64>) = (1..200).partition(|id| id % 2 == 0);
    let collect =
        |shard: &Arc<ShardHistory>, roots| collect_at(shard, roots, Threshold::Tenth).expect("collected");
    collect(&source, tails(stays.iter().copied().map(name)));
    collect(&target, tails(moves.iter().copied().map(name).chain((1..10).map(namesake))));
    assert!(
        readable(&source, 1..200).into_iter().eq(stays) && readable(&target, 1..200).into_iter().eq(moves)
    );
    assert!((1..50).filter(|id| target.read(namesake(*id)).is_some()).eq(1..10));
}

#[test]
fn a_stream_takes_only_its_own_files_along_and_they_stay_shared_while_space_is_short() {
    let fs = SimulatedFileSystem::new();
    let (store, source) = open(&fs, OPTIONS);
    write(&source, 1..200).expect("written");
    assert!(source.pin_blobs(tails([name(1), name(200)]), blocks_of).is_none());
    let target = store.shard(TARGET);
    let roots = tails([name(1), name(199)]);
    let usage = store.usage();
    assert!(target.can_link());
    target.borrow(&source.pin_blobs(roots.clone(), blocks_of).expect("they are there"));
    target.link_borrowed(&|| true).expect("linked");
    let short =
        Collection { may_grow: Box::new(|| false), ..collection(roots, Extent::Full, Threshold::Half) };
    Collector::new(Arc::clone(&target), blocks_of).collect(short, &|| true).expect("collected");
    assert_eq!((target.usage().0, store.usage()), (2, usage));
    fs.refuse_links();
    assert!(!target.can_link());
}

#[test]
fn linking_and_copying_survive_a_power_cut_at_any_point() {
    for (has_links, cut) in
        [true, false].into_iter().flat_map(|has_links| (1..60).map(move |cut| (has_links, cut)))
    {
        let fs = SimulatedFileSystem::new();
        let (store, _source, target) = borrowed(&fs);
        let before = store.usage();
        if !has_links {
            fs.refuse_links();
        }
        fs.cut_power_at(fs.operations() + cut);
        let is_linked = target.link_borrowed(&|| true).is_ok();
        assert!(is_linked || cut < 59, "the last points lie after the end");
        assert!(!is_linked || (store.usage() == before) == has_links);
        let restarted = after_power_cut(&fs, cut);
        let found = readable(&restarted, 1..200).len();
        assert!(!restarted.has_damaged_files() && (found == 199 || !is_linked), "{has_links} {cut}: {found}");
    }
}

#[test]
fn damage_to_a_borrowed_file_does_not_prevent_linking() {
    for has_links in [true, false] {
        let fs = SimulatedFileSystem::new();
        let (_store, _source, target) = borrowed(&fs);
        if !has_links {
            fs.refuse_links();
        }
        fs.flip_bit(&files(&fs)[0], 8 * 200);
        fs.remove(&files(&fs)[1]).expect("removed");
        let intact = readable(&open(&fs.copy(), OPTIONS).1, 1..200);
        target.link_borrowed(&|| true).expect("linked");
        assert!(target.is_suspect() && intact.contains(&10) && intact.len() < 190);
        assert_eq!(readable(&after_power_cut(&fs, 1), 1..200), intact);
    }
}

#[test]
fn a_collection_that_is_called_off_removes_nothing_even_without_roots() {
    let fs = SimulatedFileSystem::new();
    let (_store, _source, target) = borrowed(&fs);
    target.link_borrowed(&|| true).expect("linked");
    let collection = collection(tails([]), Extent::Full, Threshold::Tenth);
    assert!(!Collector::new(Arc::clone(&target), blocks_of).collect(collection, &|| false).expect("ended"));
    assert_eq!(readable(&target, 1..200).len(), 199);
}

#[test]
fn the_directory_of_a_removed_shard_goes_once_its_files_are_no_longer_borrowed() {
    let fs = SimulatedFileSystem::new();
    let (store, source, target) = borrowed(&fs);
    let remove = || {
        source.retire_above(BlobId::default());
        source.remove_retired().expect("removed");
        store.remove_if_empty(&source).expect("removed");
        (store.shards().len(), fs.list(Path::new("/data/entries")).expect("listed").len())
    };
    assert_eq!(remove(), (2, 2));
    target.link_borrowed(&|| true).expect("linked");
    assert_eq!((remove(), readable(&target, 1..200).len()), ((1, 1), 199));
}

#[test]
fn a_replay_copy_stands_in_for_a_damaged_file_until_a_snapshot_covers_its_log_entry() {
    let fs = SimulatedFileSystem::new();
    let (store, shard) = open(&fs, OPTIONS);
    write(&shard, 1..20).expect("written");
    let before = store.usage();
    for (index, id) in [(7, 1), (8, 2)] {
        shard.rotate_replay_copies();
        assert!(shard.claim_replay_copy(name(id)) && !shard.claim_replay_copy(name(id)));
        shard.copy_for_replay(index, &[(name(id), block(id))]).expect("copied");
    }
    assert_eq!(store.usage(), (before.0, before.1 + shard.replay_copy_bytes()));
    fs.flip_bit(&files(&fs)[0], 8 * 200);
    let found = |shard: &ShardHistory| [1, 2, 3].map(|id| shard.read(name(id)) == Some(block(id)));
    assert_eq!(found(&shard), [true, true, false]);
    shard.remove_replay_copies(7).expect("removed");
    assert_eq!(found(&shard), [false, true, false]);

    let (store, shard) = open(&fs, OPTIONS);
    shard.keep_replay_copies_until(9);
    shard.remove_replay_copies(8).expect("removed");
    assert!(shard.frame_with(name(2)).is_some(), "a peer gets it, also after a restart");
    shard.remove_replay_copies(9).expect("removed");
    assert_eq!((found(&shard), store.usage()), ([false; 3], before));
}
