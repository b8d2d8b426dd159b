//! Implements [`Tiered`]: which blobs the machine holds in memory, which it needs from files, and what it does without one.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{Amend, OutboxCommand};
use rivermark_commands::{
    Batch, BlobLocation, BlobResult, Blobs, CachedOnly, Command, Footprint, FreshBlob, ImageLookup, InFlight,
    Part, PrefetchPlan, SlotImage,
};
use rivermark_types::{BlobId, BlobRef, Roots, StreamKey, versions};

use crate::history::locate_in;
use crate::keyspace::Keyspace;
use crate::machine::Machine;
use crate::needs::access::Accesses;
use crate::needs::in_flight::{InFlightEffect, Summary};
use crate::needs::of_batch_behind;
use crate::stream::Stream;
use crate::usage::Usage;

use crate::damage::{self, replay};
use crate::needs::dry_run::dry_run;
use rivermark_commands::{Substitute, Tiered, Unreadable};

impl Tiered for Machine {
    fn plan_prefetch(&self, next: &mut InFlight, earlier: &[InFlight], blobs: &dyn Blobs) -> PrefetchPlan {
        if self.keyspace.usage().cold_bytes == 0 && self.cross_shard.streams().next().is_none() {
            return PrefetchPlan::Blobs(Vec::new());
        }
        let Ok(batch) = Batch::decode(&next.payload) else { return PrefetchPlan::Blobs(Vec::new()) };
        let commands: Vec<Command> =
            batch.parts.iter().flat_map(|part| part.iter().map_while(Result::ok)).collect();
        let blobs = CachedOnly(blobs);
        let mut summary = None;
        let view = self.view(self.time_at(batch.stamp), &blobs);
        let due = self.queues.due(&self.keyspace, view.now);
        let needs = of_batch_behind(&view, &commands, due.as_ref(), |accesses| {
            summary = Some(summarise(self, accesses));
            let summaries =
                earlier.iter().filter_map(|earlier| earlier.summary.as_ref()?.downcast_ref::<Summary>());
            for earlier in summaries {
                earlier.add_to(accesses);
            }
        });
        let summary = summary
            .unwrap_or_else(|| Summary { is_unknown: needs == PrefetchPlan::Unknown, ..Summary::default() });
        next.summary = (summary.is_unknown || !summary.shifts.is_empty()).then(|| Arc::new(summary) as _);
        needs
    }

    fn dry_run(
        &self,
        payload: &Bytes,
        earlier: &[InFlight],
        unreadable: &Unreadable,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Substitute>> {
        dry_run(self, payload, earlier, unreadable, blobs)
    }

    fn plan_amendment(
        &self,
        index: u64,
        blob: BlobRef,
        lost: &BTreeSet<BlobRef>,
        blobs: &dyn Blobs,
    ) -> Option<Amend> {
        damage::plan_amendment(self, index, blob, lost, blobs)
    }

    fn is_safe_to_replay(&self, amendment: &Amend, payload: &Bytes) -> bool {
        replay::is_safe_to_replay(self, amendment, payload)
    }

    fn amend(&mut self, amendment: &Amend, blobs: &dyn Blobs) -> BlobResult<()> {
        damage::amend(self, amendment, blobs)
    }

    fn footprint(&self) -> Footprint {
        let mut usage = self.keyspace.usage();
        let has_history = self.version.has_history();
        usage += self.cross_shard.inbox.streams().map(|(_, stream)| Usage::of(stream)).sum();
        usage += self.migration.detached_keys().map(Keyspace::usage).unwrap_or_default();
        let keyspaces = [&self.keyspace].into_iter().chain(self.migration.detached_keys());
        let staged = self.cross_shard.staged.as_ref().map(|staged| staged.usage()).unwrap_or_default();
        Footprint {
            stored: self.memory_bytes() as u64,
            fresh: if has_history { usage.fresh_bytes + staged.fresh_bytes } else { 0 },
            cold: usage.cold_bytes,
            garbage: self.keyspace.garbage(),
            value_records: keyspaces.map(|keys| keys.values().record_bytes() as u64).sum(),
            stream_state: (usage.bytes as u64).saturating_sub(if has_history {
                usage.fresh_bytes + usage.cold_bytes
            } else {
                0
            }),
            has_history,
        }
    }

    /// Returns the highest blob id. Without history, the ids mean nothing to the host.
    fn last_blob(&self) -> BlobId {
        if self.version.has_history() { self.last_blob } else { BlobId::default() }
    }

    fn fresh_blobs(&self, take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        let keyspaces = [&self.keyspace].into_iter().chain(self.migration.detached_keys());
        let streams = keyspaces
            .flat_map(Keyspace::fresh_streams)
            .chain(self.cross_shard.streams().map(|(_, stream)| stream));
        let mut streams = streams.filter(|stream| self.version.has_history() && has_fresh(stream));
        streams.try_for_each(|stream| stream.entries.blocks.fresh_blobs(take))
    }

    fn release_blobs(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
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

    fn roots(&self) -> Roots {
        let leaving = self.cross_shard.outbox.streams().filter_map(|leaving| leaving.object.stream());
        let arriving = self
            .cross_shard
            .inbox
            .arriving
            .iter()
            .filter(|(id, _)| !self.sharing.provisional.contains_key(id));
        let arriving = arriving.filter_map(|(_, arriving)| arriving.object.as_ref()?.1.stream());
        let kept = self.own_and_detached().chain(self.cross_shard.staged_streams());
        let streams = kept.map(|(_, stream)| stream).chain(leaving).chain(arriving);
        Roots {
            last_id: self.last_blob(),
            last_attach: self.last_attach(),
            shared_upto: if self.version() >= versions::ACCOUNTS {
                self.sharing.shared_upto
            } else {
                self.last_blob()
            },
            provisional: self
                .sharing
                .provisional
                .values()
                .filter_map(|attempt| self.provisional_roots(*attempt))
                .collect(),
            ..roots_of(streams.take_while(|_| self.version.has_history()))
        }
    }

    fn locate_all(&self, wanted: &BTreeSet<BlobRef>, blobs: &dyn Blobs) -> Vec<BlobLocation> {
        self.streams_with_history().flat_map(|(key, stream)| locate_in(key, stream, wanted, blobs)).collect()
    }

    fn slot_image(&self, id: u64) -> ImageLookup {
        match &self.migration.image {
            Some(image) if image.head.id == id => ImageLookup::Found(SlotImage(Arc::clone(image) as _)),
            _ if self.slot_epoch() >= id => ImageLookup::Released,
            _ => ImageLookup::NotYet,
        }
    }

    fn offer_image(&mut self, image: SlotImage) {
        self.migration.offered = image.0.downcast().ok();
    }

    fn last_attach(&self) -> u64 {
        self.attach_of(self.migration.last_attach)
    }

    /// A sum of two numbers that only increase. Without provisional streams it is the migration's id, as in earlier releases.
    fn attach_of(&self, migration: u64) -> u64 {
        migration.wrapping_add(self.sharing.attempts)
    }

    fn provisional_roots(&self, attempt: u64) -> Option<Roots> {
        let (id, _) = self.sharing.provisional.iter().find(|(_, own)| **own == attempt)?;
        Some(roots_of(
            self.cross_shard.inbox.arriving.get(id)?.object.iter().filter_map(|(_, it)| it.stream()),
        ))
    }

    fn committed_by(&self, payload: &Bytes) -> Vec<u64> {
        if self.sharing.provisional.is_empty() {
            return Vec::new();
        }
        let parts = Batch::decode(payload).map(|batch| batch.parts).unwrap_or_default();
        let attempt_of = |command| {
            let Command::Outbox(command) = command else { return None };
            if let OutboxCommand::CommitStream { attempt, .. } = *command { Some(attempt) } else { None }
        };
        parts.iter().flat_map(Part::iter).flatten().filter_map(attempt_of).collect()
    }
}

fn summarise(machine: &Machine, accesses: &Accesses<'_>) -> Summary {
    let cold =
        accesses.by_key.iter().filter(|(key, _)| machine.keyspace.get(key).is_some_and(Stream::is_cold));
    let shifts = cold.map(|(key, access)| (StreamKey::clone(key), InFlightEffect::of(access)));
    let replaced = accesses
        .replaced
        .iter()
        .map(|key| (StreamKey::clone(key), InFlightEffect { is_unknown: true, ..InFlightEffect::default() }));
    Summary { shifts: shifts.chain(replaced).collect(), is_unknown: false }
}

fn roots_of<'a>(streams: impl Iterator<Item = &'a Stream>) -> Roots {
    let mut roots = Roots::default();
    for blocks in streams.map(|stream| &stream.entries.blocks) {
        roots.tails.extend(blocks.tail().map(|tail| tail.block.reference()));
        roots.sections.extend(blocks.summaries().map(|(_, summary)| summary.reference()));
    }
    roots
}

fn has_fresh(stream: &Stream) -> bool {
    stream.entries.blocks.totals().fresh_bytes > 0
}
