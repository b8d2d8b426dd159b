//! A host for a machine with history. Its files and its cache are maps.

#![allow(dead_code, reason = "the tests of the crate `backup` use only a part")]

use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::{
    Applied, Attempt, Batch, BlobResult, Blobs, MachineKind, MissingBlob, StateMachine, Tiered,
};
use rivermark_stream::Machine;
use rivermark_types::{BlobId, BlobRef};

/// A round for sections and one for blocks would do, but a missing section hides the ones behind it.
const FETCH_ROUNDS_MAX: usize = 1000;

#[derive(Clone, Default)]
pub struct Files {
    pub written: BTreeMap<BlobRef, Bytes>,
    pub cache: BTreeSet<BlobRef>,
    pub index_bytes_max: Option<u64>,
    /// The arguments of `get`.
    reads: RefCell<BTreeSet<BlobRef>>,
    /// What `cached` has returned. Only these are sure to stay in memory.
    held: RefCell<BTreeSet<BlobRef>>,
}

impl Files {
    pub fn take_reads(&self) -> BTreeSet<BlobRef> {
        self.reads.take()
    }
}

impl Blobs for Files {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.held.borrow_mut().insert(*self.cache.get(&blob)?);
        self.written.get(&blob).cloned()
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.reads.borrow_mut().insert(blob);
        self.written.get(&blob).cloned().ok_or(MissingBlob(blob))
    }

    fn index_bytes_max(&self) -> u64 {
        self.index_bytes_max.unwrap_or(u64::MAX)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// After this many rounds of fetching.
    Light(usize),
    Heavy,
}

#[derive(Clone)]
pub struct Host {
    pub machine: Machine,
    pub files: Files,
    kind: MachineKind,
}

pub fn downcast(machine: Box<dyn StateMachine>) -> Machine {
    let machine: Box<dyn Any> = machine;
    *machine.downcast().expect("a machine of streams")
}

impl Host {
    pub fn new(kind: MachineKind) -> Self {
        Self { machine: downcast((kind.empty)()), files: Files::default(), kind }
    }

    /// # Panics
    /// If a light batch reads a blob that it has not asked for.
    pub fn apply(&mut self, batch: &Batch) -> (Applied, Path) {
        let payload = batch.encode();
        for round in 0..FETCH_ROUNDS_MAX {
            drop((self.files.reads.take(), self.files.held.take()));
            let attempt = self.machine.apply_if_light(&payload, &self.files).expect("no blob is missing");
            let unforeseen = &*self.files.reads.borrow() - &*self.files.held.borrow();
            assert!(unforeseen.is_empty(), "unforeseen reads of {unforeseen:?}");
            match attempt {
                Attempt::Applied { applied, .. } => return (applied, Path::Light(round)),
                Attempt::PrefetchPlan(blobs) => {
                    assert!(!blobs.is_empty() && blobs.iter().all(|blob| !self.files.cache.contains(blob)));
                    assert!(blobs.iter().all(|blob| self.files.written.contains_key(blob)), "{blobs:?}");
                    self.files.cache.extend(blobs);
                }
                Attempt::Heavy => {
                    let mut fork = self.machine.fork();
                    let applied = fork.apply_payload(&payload, &self.files).expect("no blob is missing");
                    self.machine = downcast(fork);
                    return (applied, Path::Heavy);
                }
            }
        }
        panic!("the batch keeps asking for blobs")
    }

    /// Returns the id up to which blobs may be released.
    pub fn write_out(&mut self) -> BlobId {
        let upto = self.machine.last_blob();
        let written = &mut self.files.written;
        // Attached blobs were numbered by another shard.
        let are_ids_unique = self.machine.last_attach() == 0;
        let visited = self.machine.fresh_blobs(&mut |fresh| {
            let with_id =
                BlobRef { fingerprint: 0, ..fresh.blob }..=BlobRef { fingerprint: u64::MAX, ..fresh.blob };
            let same_name = if are_ids_unique { with_id } else { fresh.blob..=fresh.blob };
            let is_new_or_same = written.range(same_name).all(|known| known == (&fresh.blob, &fresh.bytes));
            assert!(fresh.blob.id <= upto && is_new_or_same, "{:?} has changed", fresh.blob);
            written.insert(fresh.blob, fresh.bytes);
            Ok(())
        });
        visited.map(|()| upto).expect("a map takes everything")
    }

    pub fn release(&mut self, upto: BlobId) {
        let mut from = self.machine.release_blobs(upto, None);
        while let Some(key) = from {
            from = self.machine.release_blobs(upto, Some(&key));
        }
    }

    /// Leaves no blob in memory.
    pub fn evict_all(&mut self) {
        let upto = self.write_out();
        self.release(upto);
        self.files.cache.clear();
        self.files.take_reads();
    }

    /// Takes a snapshot and restores it.
    pub fn restart(&mut self) {
        self.write_out();
        let image = self.machine.image();
        let scanned = (self.kind.scan)(&mut image.pieces().map(Ok)).expect("its own snapshot");
        self.machine = downcast((self.kind.restore)(&mut image.pieces().map(Ok)).expect("its own snapshot"));
        assert_eq!(scanned, self.machine.roots(), "a scan finds the roots that a restore does");
    }

    /// What the roots lead to. The sections must have been written out.
    pub fn reachable(&self) -> BTreeSet<BlobRef> {
        let roots = self.machine.roots();
        let mut all = BTreeSet::from_iter(roots.tails);
        for section in roots.sections {
            let blocks = (self.kind.blocks_of)(&self.files.written[&section.blob]).expect("a section");
            assert!(blocks.iter().all(|block| (section.lowest..=section.highest).contains(&block.id)));
            all.extend(blocks.into_iter().chain([section.blob]));
        }
        all
    }
}
