//! The machine's side of history: which blobs it holds, which it needs, and what they contain.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use rivermark_commands::{BlobLocation, Blobs, Footprint, FreshBlob};
use rivermark_types::{BlobId, BlobRef, Roots, StreamKey, versions};

use crate::keyspace::Keyspace;
use crate::machine::Machine;
use crate::stream::Stream;
use crate::stream::blob::Blob;
use crate::stream::block::Block;
use crate::usage::Usage;

/// Each of these is described in [`rivermark_commands::StateMachine`].
impl Machine {
    pub(crate) fn measure_footprint(&self) -> Footprint {
        let (mut usage, has_history) = (self.keyspace.usage(), self.version.has_history());
        usage += self.cross_shard.inbox.streams().map(|(_, stream)| Usage::of(stream)).sum();
        usage += self.migration.detached_keys().map(Keyspace::usage).unwrap_or_default();
        Footprint {
            stored: self.memory_bytes() as u64,
            fresh: if has_history { usage.fresh_bytes } else { 0 },
            cold: usage.cold_bytes,
            garbage: self.keyspace.garbage(),
            has_history,
        }
    }

    pub(crate) fn visit_fresh(&self, take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        let keyspaces = [&self.keyspace].into_iter().chain(self.migration.detached_keys());
        let streams = keyspaces
            .flat_map(Keyspace::fresh_streams)
            .chain(self.cross_shard.streams().map(|(_, stream)| stream));
        let mut streams = streams.filter(|stream| self.version.has_history() && has_fresh(stream));
        streams.try_for_each(|stream| stream.entries.blocks.fresh_blobs(take))
    }

    pub(crate) fn release(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
        if !self.version.has_history() || upto < self.migration.attach_blob {
            return None;
        }
        if from.is_none() {
            self.cross_shard.change_blobs(has_fresh, |stream| stream.entries.blocks.release(upto));
        }
        let image = self.migration.image.as_mut().filter(|image| image.keyspace.usage().fresh_bytes > 0);
        let keyspaces =
            image.map(|image| &mut Arc::make_mut(image).keyspace).into_iter().chain([&mut self.keyspace]);
        keyspaces.filter_map(|keys| keys.release(upto, from)).min()
    }

    pub(crate) fn collect_roots(&self) -> Roots {
        let leaving = self.cross_shard.outbox.streams().filter_map(|leaving| leaving.object.stream());
        let arriving =
            self.cross_shard.inbox.arriving.iter().filter(|(id, _)| !self.sharing.staged.contains_key(id));
        let arriving = arriving.filter_map(|(_, arriving)| arriving.object.as_ref()?.1.stream());
        let streams = self.own_and_detached().map(|(_, stream)| stream).chain(leaving).chain(arriving);
        Roots {
            last_id: self.last_shared_blob(),
            last_attach: self.attach_with(self.migration.last_attach),
            shared_upto: if self.version() >= versions::ACCOUNTS {
                self.sharing.shared_upto
            } else {
                self.last_blob
            },
            staged: self
                .sharing
                .staged
                .values()
                .filter_map(|attempt| self.roots_of_staged(*attempt))
                .collect(),
            ..roots_of(streams.take_while(|_| self.version.has_history()))
        }
    }

    /// A sum of two numbers that only increase. Without staged streams it is the migration's id, as in earlier releases.
    pub(crate) fn attach_with(&self, migration: u64) -> u64 {
        migration.wrapping_add(self.sharing.attempts)
    }

    pub(crate) fn roots_of_staged(&self, attempt: u64) -> Option<Roots> {
        let (id, _) = self.sharing.staged.iter().find(|(_, staged)| **staged == attempt)?;
        Some(roots_of(
            self.cross_shard.inbox.arriving.get(id)?.object.iter().filter_map(|(_, it)| it.stream()),
        ))
    }

    /// Without history, the ids mean nothing to the host.
    pub(crate) fn last_shared_blob(&self) -> BlobId {
        if self.version.has_history() { self.last_blob } else { BlobId::default() }
    }

    pub(crate) fn locate_blobs(&self, wanted: &BTreeSet<BlobRef>, blobs: &dyn Blobs) -> Vec<BlobLocation> {
        self.streams_with_history().flat_map(|(key, stream)| locate_in(key, stream, wanted, blobs)).collect()
    }

    /// In each stream that needs a blob, the run of entries that lie in it and in its neighbours among `others`.
    pub fn locate_around(
        &self,
        blob: BlobRef,
        others: &BTreeSet<BlobRef>,
        blobs: &dyn Blobs,
    ) -> Vec<BlobLocation> {
        self.streams_with_history()
            .filter_map(|(key, stream)| locate_around_in(key, stream, blob, others, blobs))
            .collect()
    }

    fn own_and_detached(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.keyspace.iter().chain(self.migration.detached_keys().into_iter().flat_map(Keyspace::iter))
    }

    fn streams_with_history(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        // A leaving stream returns to its old key if it cannot be read.
        let leaving =
            self.cross_shard.outbox.streams().filter_map(|it| Some((&it.moved.from, it.object.stream()?)));
        let streams = self.own_and_detached().chain(leaving).chain(self.cross_shard.inbox.streams());
        streams.take_while(|_| self.version.has_history())
    }
}

fn roots_of<'a>(streams: impl Iterator<Item = &'a Stream>) -> Roots {
    let mut roots = Roots::default();
    for blocks in streams.map(|stream| &stream.entries.blocks) {
        roots.tails.extend(blocks.tail().map(|tail| tail.block.reference()));
        roots.sections.extend(blocks.summaries().map(|(_, summary)| summary.reference()));
    }
    roots
}

/// See [`Machine::locate_around`].
pub(crate) fn locate_around_in(
    key: &StreamKey,
    stream: &Stream,
    blob: BlobRef,
    others: &BTreeSet<BlobRef>,
    blobs: &dyn Blobs,
) -> Option<BlobLocation> {
    let own = locate_in(key, stream, &BTreeSet::from([blob]), blobs).into_iter().next()?;
    let mut runs = locate_in(key, stream, others, blobs).into_iter();
    runs.find(|run| run.first <= own.first && own.last <= run.last).or(Some(own))
}

/// See [`rivermark_commands::StateMachine::locate_all`].
pub(crate) fn locate_in(
    key: &StreamKey,
    stream: &Stream,
    wanted: &BTreeSet<BlobRef>,
    blobs: &dyn Blobs,
) -> Vec<BlobLocation> {
    let has_any = |lowest, highest| {
        wanted.range(BlobRef { id: lowest, fingerprint: 0 }..).next().is_some_and(|blob| blob.id <= highest)
    };
    let (mut found, mut follows): (Vec<BlobLocation>, _) = (Vec::new(), false);
    let mut visit =
        |is_wanted: bool, first, last| match (std::mem::replace(&mut follows, is_wanted), found.last_mut()) {
            (true, Some(previous)) if is_wanted => previous.last = last,
            _ => found.extend(is_wanted.then(|| BlobLocation { key: key.clone(), first, last })),
        };
    // Blobs from different shards may have the same id. It is compared first, because a fresh blob would have to be hashed.
    let is_wanted =
        |block: &Blob<Block>| has_any(block.id(), block.id()) && wanted.contains(&block.reference());
    for (_, summary) in stream.entries.blocks.summaries() {
        let (id, (lowest, highest)) = (summary.section.id(), summary.block_ids());
        let is_itself_wanted = has_any(id, id) && wanted.contains(&summary.section.reference());
        match (!is_itself_wanted && has_any(lowest, highest))
            .then(|| summary.section.get(blobs).ok())
            .flatten()
        {
            Some(section) => {
                section.rows.iter().for_each(|row| visit(is_wanted(&row.block), row.first_live, row.last))
            }
            None => visit(is_itself_wanted, summary.first_live, summary.last),
        }
    }
    stream
        .entries
        .blocks
        .tail()
        .into_iter()
        .for_each(|tail| visit(is_wanted(&tail.block), tail.first_live, tail.last));
    found
}

fn has_fresh(stream: &Stream) -> bool {
    stream.entries.blocks.totals().fresh_bytes > 0
}
