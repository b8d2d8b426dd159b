//! What collections read, and that an incremental one is as safe as a full one.

use std::collections::BTreeMap;

use rivermark_fs::{DiskMonitor, Operation};

use super::*;

/// Blocks in each section.
const BLOCKS: u64 = 40;

/// A shard whose reads are counted, and the sections of its latest snapshot.
struct Counted {
    fs: SimulatedFileSystem,
    shard: Arc<ShardHistory>,
    reads: Arc<std::sync::atomic::AtomicU64>,
    sections: BTreeMap<u64, Vec<u64>>,
    last_id: u64,
    shared_upto: u64,
}

impl Counted {
    fn new(options: Options) -> Self {
        let fs = SimulatedFileSystem::new();
        let monitor = Arc::new(DiskMonitor::default());
        let reads = Arc::default();
        let store = HistoryStore::open(monitor.watch(Arc::new(fs.clone())), Path::new("/data"), options, 0);
        let shard = store.expect("opened").shard(ShardId::new(1));
        let counted = Self { fs, shard, reads, sections: BTreeMap::new(), last_id: 0, shared_upto: 0 };
        let reads = Arc::clone(&counted.reads);
        monitor.set_fault(Some(Arc::new(move |operation, _| {
            reads.fetch_add((operation == Operation::Read).into(), Ordering::Relaxed);
        })));
        counted
    }

    /// Adds sections whose blocks alternate, as those of streams that grow side by side.
    fn grow(&mut self, streams: u64) {
        let first = self.last_id + 1;
        self.last_id += streams * BLOCKS;
        write(&self.shard, first..=self.last_id).expect("written");
        self.add_sections(
            (0..streams).map(|stream| (0..BLOCKS).map(|at| first + at * streams + stream).collect()),
        );
    }

    fn add_sections(&mut self, sections: impl Iterator<Item = Vec<u64>>) {
        let mut writer = HistoryWriter::new(Arc::clone(&self.shard));
        for blocks in sections.filter(|blocks| !blocks.is_empty()) {
            self.last_id += 1;
            let bytes: Vec<u8> = blocks.iter().flat_map(|id| id.to_le_bytes()).collect();
            writer.push(name(self.last_id), &bytes, false).expect("written");
            self.sections.insert(self.last_id, blocks);
        }
        writer.finish().expect("written");
    }

    fn roots(&self) -> Roots {
        let section = |(id, blocks): (&u64, &Vec<u64>)| SectionRef {
            blob: name(*id),
            lowest: BlobId::new(blocks[0]),
            highest: BlobId::new(blocks[blocks.len() - 1]),
        };
        let last_id = BlobId::new(self.last_id);
        let shared_upto = BlobId::new(self.shared_upto);
        Roots {
            last_id,
            shared_upto,
            sections: self.sections.iter().map(section).collect(),
            ..Roots::default()
        }
    }

    /// Returns the number of reads.
    fn collect(&self, collector: &mut Collector, extent: Extent) -> u64 {
        self.reads.store(0, Ordering::Relaxed);
        let collection = collection(self.roots(), extent, Threshold::Half);
        assert!(collector.collect(collection, &|| true).expect("collected"));
        self.reads.load(Ordering::Relaxed)
    }

    fn collector(&self) -> Collector {
        Collector::new(Arc::clone(&self.shard), blocks_of)
    }

    fn assert_live_blocks_are_kept(&self) {
        let live: BTreeSet<u64> = self.sections.values().flatten().copied().collect();
        assert_eq!(readable(&self.shard, live.clone()), live);
    }
}

const LARGE: Options = Options { file_bytes: 100_000, window_blobs: 1000, open_files: 128, ..OPTIONS };

#[test]
fn an_incremental_collection_reads_the_same_beside_ten_times_the_blocks() {
    let reads = [50, 500].map(|streams| {
        let mut history = Counted::new(LARGE);
        history.grow(streams);
        let kept = (history.sections.clone(), files(&history.fs));
        history.grow(5);
        let mut collector = history.collector();
        collector.skip(history.roots());
        history.sections = kept.0;
        let reads = history.collect(&mut collector, Extent::Incremental);
        assert_eq!(files(&history.fs), kept.1);
        reads
    });
    assert_eq!(reads[0], reads[1]);
}

#[test]
fn a_full_collection_reads_in_proportion_to_the_blocks_even_if_all_sections_overlap() {
    let [few, many] = [50, 500].map(|streams| {
        let mut history = Counted::new(LARGE);
        history.grow(streams);
        history.collect(&mut history.collector(), Extent::Full)
    });
    assert!(many <= 11 * few, "{few} and {many} reads");
}

#[test]
fn blocks_are_listed_in_order_even_if_the_temporary_file_fails() {
    for is_full in [true, false] {
        let mut history = Counted::new(Options { window_blobs: 100, ..LARGE });
        history.grow(20);
        history.fs.set_capacity_bytes(is_full.then(|| history.fs.used_bytes()));
        let mut marker = Marker::new(history.roots(), BlobId::default(), blocks_of);
        let listed = std::iter::from_fn(|| {
            let window = marker.next_window(&history.shard);
            let all = history.fs.list(Path::new("/data/entries/1")).expect("listed");
            let temporary = all.iter().filter(|path| path.extension().is_some_and(|it| it == "tmp"));
            for path in temporary {
                history.fs.truncate_file(path, 0);
            }
            window
        });
        assert!(listed.skip(1).flatten().eq((1..=20 * BLOCKS).map(name)));
    }
}

#[derive(Clone, Debug)]
enum Change {
    Grow(u64),
    Remove(prop::sample::Index),
    /// A section loses its first blocks. With a copy, the original stays.
    Trim {
        section: prop::sample::Index,
        blocks: usize,
        is_copy: bool,
    },
    Merge,
    Collect,
}

fn change() -> impl Strategy<Value = Change> {
    let trim = (any::<prop::sample::Index>(), 1..30usize, any::<bool>());
    prop_oneof![
        (1..4u64).prop_map(Change::Grow),
        any::<prop::sample::Index>().prop_map(Change::Remove),
        trim.prop_map(|(section, blocks, is_copy)| Change::Trim { section, blocks, is_copy }),
        Just(Change::Merge),
        Just(Change::Collect),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: prop::test_runner::RngSeed::Fixed(61), ..ProptestConfig::default() })]

    #[test]
    fn incremental_collections_keep_what_is_live_and_free_the_rest(changes in prop::collection::vec(change(), 1..30)) {
        let mut history = Counted::new(Options { file_bytes: 16_000, ..OPTIONS });
        let (mut collector, mut has_merged) = (history.collector(), false);
        collector.skip(history.roots());
        for change in changes.into_iter().chain([Change::Collect]) {
            let ids: Vec<u64> = history.sections.keys().copied().collect();
            match change {
                Change::Grow(streams) => history.grow(streams),
                Change::Remove(_) | Change::Trim { .. } if ids.is_empty() => {}
                Change::Remove(section) => drop(history.sections.remove(section.get(&ids))),
                Change::Trim { section, blocks, is_copy } => {
                    let rest = history.sections[section.get(&ids)].iter().skip(blocks).copied().collect();
                    if is_copy {
                        history.shared_upto = history.last_id;
                    } else {
                        history.sections.remove(section.get(&ids));
                    }
                    history.add_sections([rest].into_iter());
                }
                Change::Merge => {
                    has_merged |= history.shard.has_files_to_merge();
                    history.shard.merge_small_files().expect("merged");
                }
                Change::Collect => {
                    history.collect(&mut collector, Extent::Incremental);
                    history.assert_live_blocks_are_kept();
                }
            }
        }
        history.sections.clear();
        history.collect(&mut collector, Extent::Incremental);
        prop_assert!(has_merged || files(&history.fs).is_empty());
    }
}
