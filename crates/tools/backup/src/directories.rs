//! Reads the shards in the data directories of stopped nodes. Each comes from the most up-to-date intact replica.
//!
//! Only one shard is in memory at a time, so its log is replayed more than once: first to learn its slots and which outbox
//! messages it has sent and received (`sources.rs`), again if a receiver lacks messages that were acknowledged, and finally to
//! save it with the messages of the others. Cold entries stay in the history files, and each blob is taken from any directory
//! that has it.

mod holders;
mod later_writes;
mod replay;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use rivermark_cluster::SlotRanges;
use rivermark_commands::command::{MessageId, Settings, ShardPair};
use rivermark_commands::point::{CommittedPoint, held_dead_letter_id};
use rivermark_commands::{ApplyError, Batch, BlobResult, Blobs};
use rivermark_output::{printable, say_err};
use rivermark_stream::backup::{PrunedShard, Pruner, StreamImage};
use rivermark_stream::{LeavingStream, Machine, OutboxMessage, STREAMS, Snapshot};
use rivermark_types::{ShardId, Slot, StreamKey};

use self::holders::{Holder, ImageId};
use self::replay::{Replicas, downcast, streams_of};
use self::sources::{Source, Sources, lost};
use crate::catalog::Catalog;
use crate::destination::Destination;
use crate::packing::{Damage, cut};
use crate::progress::Progress;
use crate::writer::{BackupSource, Writer};

/// Appended to the name of a stream that was moving between shards, if another stream has that name and no reservation.
const MOVING_SUFFIX: &[u8] = b".moving";

pub(crate) struct Directories(Replicas);

/// The last pass, which writes the streams.
struct Saver<'a> {
    replicas: &'a Replicas,
    sources: Sources,
    writer: &'a mut Writer<Destination>,
    /// The shard pairs between which an operation may be incomplete.
    torn: BTreeSet<ShardPair>,
    /// Whether the shards of a standby have its last committed point, as far as that shows.
    fits_point: bool,
    displaced: Vec<Arc<LeavingStream>>,
    /// Streams that messages have created in a replica that has not received their slots yet.
    strays: Vec<(Snapshot, BTreeSet<StreamKey>)>,
}

/// A shard, a slot image that no replica has attached, or a shard that has caught up by attaching one.
struct Contents {
    machine: Machine,
    holders: Vec<Holder>,
    slots: SlotRanges,
    incoming: BTreeMap<MessageId, OutboxMessage>,
}

impl Directories {
    pub fn open(paths: &[PathBuf], may_be_partial: bool) -> anyhow::Result<Self> {
        Replicas::open(paths, may_be_partial).map(Self)
    }

    /// Adds all streams to `writer`. The moment is that of the latest change in any shard.
    pub fn read(self, writer: &mut Writer<Destination>) -> anyhow::Result<BackupSource> {
        let replicas = &self.0;
        let mut sources = Sources::find(&self.0)?;
        let blobs = &replicas.blobs();
        let Sources { ledger, shards, .. } = &mut sources;
        let senders: BTreeSet<_> =
            ledger.pairs_with_gaps().iter().map(|shard_pair| shard_pair.from).collect();
        for sender in senders {
            replay_again(replicas, sender, &shards[&sender], |machine, batch| {
                ledger.recover(machine, batch);
                machine.try_apply(batch, blobs).map(drop)
            })?;
        }
        writer.has_values = sources.has_values || sources.committed.point != 0;
        let torn = sources.ledger.pairs_with_gaps();
        Saver { replicas, sources, writer, torn, fits_point: true, displaced: Vec::new(), strays: Vec::new() }
            .run()
    }
}

impl Saver<'_> {
    fn run(mut self) -> anyhow::Result<BackupSource> {
        let mut unattached = self.sources.unattached_images();
        for shard in Vec::from_iter(self.sources.shards.keys().copied()) {
            let mut contents = self.read_shard(shard)?;
            // There, the messages that were sent after the migration find their streams.
            if let Some(image) = unattached.iter().copied().find(|image| self.is_next_step(shard, *image)) {
                self.attach(&mut contents, image)?;
                unattached.remove(&image);
            }
            self.save(contents)?;
        }
        for image in unattached {
            let machine = Machine::new(Settings::default());
            let mut contents = Contents {
                machine,
                holders: Default::default(),
                slots: Default::default(),
                incoming: Default::default(),
            };
            self.attach(&mut contents, image)?;
            self.save(contents)?;
        }
        self.finish()
    }

    fn read_shard(&mut self, shard: ShardId) -> anyhow::Result<Contents> {
        let Sources { ledger, shards, holders, .. } = &self.sources;
        let blobs = &self.replicas.blobs();
        let source = &shards[&shard];
        let mut pruner = Pruner::new(ledger, shard);
        let machine =
            replay_again(self.replicas, shard, source, |machine, batch| pruner.apply(machine, batch, blobs))?;
        let PrunedShard { machine, removed, kept } = pruner.finish(machine);
        for ShardPair { from, to } in removed {
            say_err!(
                "shard {to}: omitted the transactions and moves that are missing from the replica of shard {from}"
            );
        }
        self.torn.extend(kept);
        // The slots that the replica has yet to give away are read in a later state than its others.
        let later = source.slots.iter().filter_map(|slot| holders.of(slot)).map(Holder::shard);
        self.torn.extend(later.filter(|to| *to != shard).map(|to| ShardPair { from: shard, to }));
        let holders = vec![Holder::Shard(shard)];
        let slots = source.slots.clone();
        Ok(Contents { machine, holders, slots, incoming: ledger.incoming(shard) })
    }

    /// Whether the replica of a shard has stopped just before it would have attached an image.
    fn is_next_step(&self, shard: ShardId, image: ImageId) -> bool {
        let Sources { topology, shards, images, .. } = &self.sources;
        let Source { slot_epoch, slots, .. } = &shards[&shard];
        topology
            .migration_of(shard)
            .is_some_and(|migration| (migration.id, migration.target) == (image.id, shard))
            && *slot_epoch < image.id
            && slots.without(&images[&image]) == *slots
    }

    fn attach(&mut self, contents: &mut Contents, image: ImageId) -> anyhow::Result<()> {
        contents.holders.push(Holder::Image(image));
        contents.slots = contents.slots.union(&self.sources.images[&image]);
        self.replicas.attach(&mut contents.machine, image, &contents.slots)?;
        if self.replicas.may_be_partial {
            self.sources
                .report_gaps(image.source, &contents.machine.drop_missing_entries(&self.replicas.blobs())?);
        }
        Ok(())
    }

    fn save(&mut self, Contents { machine, holders, slots, mut incoming }: Contents) -> anyhow::Result<()> {
        let sources = &self.sources;
        let blobs = &self.replicas.blobs();
        let is_here = |slot: Slot| sources.holders.of(slot).map(|holder| holders.contains(&holder));
        let letters = sources
            .held_dead_letters
            .iter()
            .enumerate()
            .filter(|(_, (slot, _))| is_here(*slot) == Some(true));
        incoming.extend(letters.map(|(index, (_, packed))| {
            (
                held_dead_letter_id(ShardPair { from: ShardId::METADATA, to: ShardId::METADATA }, index),
                OutboxMessage::Part(packed.clone()),
            )
        }));
        let damaged = |missing| lost(&Damage::in_machine(&machine, missing, blobs));
        let own = sources.committed.completion.iter().filter(|it| is_here(it.key.slot()) == Some(true));
        let committed = CommittedPoint { point: sources.committed.point, completion: own.cloned().collect() };
        let at_point = machine.at_committed_point(&committed, blobs).map_err(damaged)?;
        self.fits_point &= at_point.is_some();
        let completed = at_point
            .unwrap_or_else(|| machine.clone())
            .complete(sources.moment, incoming, blobs)
            .map_err(damaged)?;
        let is_elsewhere = |key: &StreamKey| is_here(key.slot()) == Some(false);
        let streams = completed.snapshot.stream_images().filter(|stream| !is_elsewhere(&stream.key));
        add(self.writer, streams, blobs, machine.memory_bytes() as u64)?;
        let keys = completed.snapshot.stream_images().map(|stream| stream.key);
        let strays: BTreeSet<_> =
            keys.filter(|key| is_elsewhere(key) && !slots.contains(key.slot())).collect();
        if !strays.is_empty() {
            self.strays.push((completed.snapshot, strays));
        }
        self.displaced.extend(completed.displaced);
        Ok(())
    }

    fn finish(mut self) -> anyhow::Result<BackupSource> {
        let Sources {
            topology,
            moment,
            source_time,
            committed,
            ledger,
            missing_shards,
            incomplete_shards,
            ..
        } = self.sources;
        let to_missing = missing_shards.iter().flat_map(|shard| ledger.incoming(*shard));
        self.displaced.extend(to_missing.filter_map(|(_, message)| match message {
            OutboxMessage::Stream(stream) => Some(stream),
            _ => None,
        }));
        let strays = (self.strays.iter()).flat_map(|(snapshot, keys)| {
            snapshot.stream_images().filter(|stream| keys.contains(&stream.key))
        });
        add_displaced(
            self.writer,
            self.displaced.iter().map(|stream| stream.image()).chain(strays),
            &self.replicas.blobs(),
        )?;
        // A shard is removed only after all of its messages have arrived.
        let mut with_missing = ledger.pairs_of_missing_shards();
        with_missing
            .retain(|pair| !topology.is_shard_removed(pair.from) && !topology.is_shard_removed(pair.to));
        let pairs = self.torn.union(&with_missing);
        let torn = pairs.map(|pair| (pair.from.min(pair.to), pair.from.max(pair.to))).collect();
        let missing_shards = missing_shards.union(&incomplete_shards).map(|shard| shard.get()).collect();
        // The replicas of a minority may have stopped at different points.
        let has_majority =
            self.replicas.directories.len() + topology.replication().div_ceil(2) > topology.nodes().len();
        let is_one_instant =
            !topology.standby().is_read_only() || (committed.point != 0 && self.fits_point && has_majority);
        Ok(BackupSource {
            moment: source_time.unwrap_or(moment),
            topology,
            missing_shards,
            is_one_instant,
            torn,
        })
    }
}

fn replay_again(
    replicas: &Replicas,
    shard: ShardId,
    source: &Source,
    mut apply: impl FnMut(&mut Machine, &Batch) -> BlobResult<()>,
) -> anyhow::Result<Machine> {
    let mut gaps = Vec::new();
    let gaps = source.has_gaps.then_some(&mut gaps);
    let replayed = replicas.replay(source.directory, (shard, STREAMS), gaps, &mut |machine, payload| {
        let machine = streams_of(machine).expect("the kind makes this machine");
        let batch = Batch::decode(payload)?;
        if let Some((source, id)) = machine.missing_image(&batch) {
            return Err(ApplyError::NeedsImage { source, id });
        }
        Ok(apply(machine, &batch).map(ControlFlow::Continue)?)
    });
    if let Some(damage) = replayed.as_ref().err().and_then(Damage::behind) {
        return Err(lost(damage));
    }
    let name = &replicas.directories[source.directory].name;
    Ok(*downcast(replayed.with_context(|| format!("cannot read shard {shard} in {name}"))?.machine))
}

/// Must come last, because a changed name may belong to any shard.
fn add_displaced<'a>(
    writer: &mut Writer<Destination>,
    streams: impl Iterator<Item = StreamImage<'a>>,
    blobs: &dyn Blobs,
) -> anyhow::Result<()> {
    for mut stream in streams {
        while is_listed(&writer.catalog, &stream.key)? {
            stream.key =
                StreamKey::new(stream.key.database(), [stream.key.name(), MOVING_SUFFIX].concat().into());
        }
        say_err!("a stream that was moving between shards is kept as {}", printable(stream.key.name()));
        add(writer, std::iter::once(stream), blobs, 0)?;
    }
    Ok(())
}

fn is_listed(catalog: &Catalog, key: &StreamKey) -> io::Result<bool> {
    let next = catalog.streams().find(|listed| !listed.as_ref().is_ok_and(|listed| listed.key < *key));
    Ok(next.transpose()?.is_some_and(|listed| listed.key == *key))
}

fn add<'a>(
    writer: &mut Writer<Destination>,
    streams: impl Iterator<Item = StreamImage<'a>>,
    blobs: &dyn Blobs,
    bytes: u64,
) -> anyhow::Result<()> {
    let progress = Progress::new("backing up", bytes);
    let run = writer.catalog.next_run();
    let written = cut(streams, std::iter::empty(), blobs, &mut |piece| {
        writer.add(run, &piece).map(|bytes| progress.advance(bytes))
    });
    if let Some(damage) = written.as_ref().err().and_then(Damage::behind) {
        return Err(lost(damage));
    }
    written.with_context(|| format!("cannot write {}", writer.out.name))
}
