//! Reads the shards in the data directories of stopped nodes. Each comes from the most up-to-date intact replica.
//!
//! Only one shard is in memory at a time, so its log is replayed more than once: first to learn which outbox messages
//! it has sent and received, again if a receiver lacks messages that were acknowledged, and finally to save it with the
//! messages of the others. Cold entries stay in the history files, and each blob is taken from any directory that has it.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use rivermark_cluster::{METADATA, Topology};
use rivermark_commands::command::ShardPair;
use rivermark_commands::{
    ApplyError, Batch, BlobLocation, BlobResult, Blobs, MachineKind, MissingBlob, StateMachine,
};
use rivermark_output::{printable, say_err};
use rivermark_raft::{LogEnd, OfflineReader};
use rivermark_stream::backup::{Ledger, PrunedShard, Pruner, StreamImage};
use rivermark_stream::{LeavingStream, Machine, OutboxMessage, STREAMS};
use rivermark_types::{BlobRef, ShardId, StreamKey, UnixMillis};

use crate::destination::Destination;
use crate::packing::{Damage, cut, entries_at};
use crate::progress::Progress;
use crate::writer::{BackupSource, Writer};

/// The file that a running node keeps locked.
const LOCK_FILE: &str = "lock";
/// Appended to the name of a stream that was moving between shards, if another stream has that name and no reservation.
const MOVING_SUFFIX: &[u8] = b".moving";

struct Directory {
    name: String,
    data: OfflineReader,
    /// Keeps a node from starting on the directory meanwhile.
    _lock: Option<File>,
}

pub(crate) struct Directories {
    directories: Vec<Directory>,
    may_be_partial: bool,
    missing_shards: Vec<u32>,
    /// The index of the directory from which each shard is read.
    sources: BTreeMap<ShardId, usize>,
    /// The shards whose missing entries are dropped before each replay.
    with_gaps: BTreeSet<ShardId>,
}

/// The history files of all directories.
struct AllBlobs<B>(Vec<B>);

impl<B: Blobs> Blobs for AllBlobs<B> {
    fn cached(&self, _: BlobRef) -> Option<Bytes> {
        None
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.0.iter().find_map(|blobs| blobs.get(blob).ok()).ok_or(MissingBlob(blob))
    }
}

impl Directories {
    pub fn open(paths: &[PathBuf], may_be_partial: bool) -> anyhow::Result<Self> {
        let open = |path: &PathBuf| {
            Directory::open(path).with_context(|| format!("cannot back up {}", path.display()))
        };
        let directories: Vec<Directory> = paths.iter().map(open).collect::<Result<_, _>>()?;
        if let Some(other) =
            directories.iter().find(|directory| directory.data.cluster() != directories[0].data.cluster())
        {
            bail!("{} and {} belong to different clusters", directories[0].name, other.name);
        }
        let (missing_shards, sources, with_gaps) = Default::default();
        Ok(Self { directories, may_be_partial, missing_shards, sources, with_gaps })
    }

    /// Adds all streams to `writer`. The moment is that of the latest change in any shard.
    pub fn read(mut self, writer: &mut Writer<Destination>) -> anyhow::Result<BackupSource> {
        let metadata = self.machine::<rivermark_cluster::Machine>(ShardId::METADATA, METADATA)?;
        let topology = metadata.map_or_else(Topology::default, |machine| (*machine.topology()).clone());
        let topology = topology.forked_as(self.directories[0].data.cluster()).unwrap_or(topology);
        let mut shards: BTreeSet<ShardId> =
            self.directories.iter().flat_map(|directory| directory.data.shards()).collect();
        shards.extend(topology.shards().keys());
        shards.remove(&ShardId::METADATA);
        let (mut moment, mut ledger, mut present) = (UnixMillis::default(), Ledger::default(), Vec::new());
        for &shard in &shards {
            let Some(machine) = self.machine::<Machine>(shard, STREAMS)? else { continue };
            moment = moment.max(machine.last_stamp());
            ledger.add(shard, &machine);
            present.push(shard);
        }
        let blobs = &self.blobs();
        for sender in
            ledger.pairs_with_gaps().iter().map(|shard_pair| shard_pair.from).collect::<BTreeSet<_>>()
        {
            self.replay_again(sender, blobs, |machine, batch| {
                ledger.recover(machine, batch);
                machine.try_apply(batch, blobs).map(drop)
            })?;
        }
        let (mut torn, mut displaced) = (ledger.pairs_with_gaps(), Vec::new());
        for shard in present {
            let mut pruner = Pruner::new(&ledger, shard);
            let machine =
                self.replay_again(shard, blobs, |machine, batch| pruner.apply(machine, batch, blobs))?;
            let PrunedShard { machine, removed, kept } = pruner.finish(machine);
            for ShardPair { from, to } in removed {
                say_err!(
                    "shard {to}: omitted the transactions and moves that are missing from the replica of shard {from}"
                );
            }
            torn.extend(kept);
            let bytes = machine.memory_bytes() as u64;
            let completed = machine.clone().complete(moment, ledger.incoming(shard), blobs);
            let completed =
                completed.map_err(|missing| lost(&Damage::in_machine(&machine, missing, blobs)))?;
            add(writer, completed.snapshot.stream_images(), blobs, bytes)?;
            displaced.extend(completed.displaced);
        }
        let to_missing = self.missing_shards.iter().flat_map(|shard| ledger.incoming(ShardId::new(*shard)));
        displaced.extend(to_missing.filter_map(|(_, message)| match message {
            OutboxMessage::Stream(stream) => Some(stream),
            _ => None,
        }));
        add_displaced(writer, &displaced, blobs)?;
        warn_of_torn(
            &torn,
            "their replicas stopped too far apart. Add a more recent data directory if there is one",
        );
        warn_of_torn(&ledger.pairs_of_missing_shards(), "one of them is missing");
        let with_gaps = self.with_gaps.iter().map(|shard| shard.get());
        let missing_shards = self.missing_shards.iter().copied().chain(with_gaps).collect();
        Ok(BackupSource { moment, topology, missing_shards })
    }

    fn blobs(&self) -> impl Blobs {
        AllBlobs(self.directories.iter().map(|directory| directory.data.blobs()).collect())
    }

    fn replay_again(
        &self,
        shard: ShardId,
        blobs: &dyn Blobs,
        mut apply: impl FnMut(&mut Machine, &Batch) -> BlobResult<()>,
    ) -> anyhow::Result<Machine> {
        let (directory, mut gaps) = (&self.directories[self.sources[&shard]], Vec::new());
        let gaps = self.with_gaps.contains(&shard).then_some(&mut gaps);
        let replayed = directory.replay((shard, STREAMS), blobs, gaps, |machine, payload| {
            Ok(apply(streams_of(machine).expect("the kind makes this machine"), &Batch::decode(payload)?)?)
        });
        if let Some(damage) = replayed.as_ref().err().and_then(Damage::behind) {
            return Err(lost(damage));
        }
        Ok(*downcast(replayed.with_context(|| format!("cannot read shard {shard} in {}", directory.name))?))
    }

    /// Returns `None` if the shard is left out.
    fn machine<M: Any>(&mut self, shard: ShardId, kind: MachineKind) -> anyhow::Result<Option<Box<M>>> {
        let mut damage = None;
        for (log_end, index) in self.replicas(shard, kind) {
            let (directory, blobs, mut gaps) = (&self.directories[index], self.blobs(), Vec::new());
            let replayed = directory.replay(
                (shard, kind),
                &blobs,
                self.may_be_partial.then_some(&mut gaps),
                |machine, payload| machine.apply_payload(payload, &blobs).map(drop),
            );
            drop(blobs);
            let machine = match replayed {
                Ok(machine) => machine,
                Err(error) => {
                    report_unusable(shard, directory, &error);
                    damage = damage.or(Damage::behind(&error).map(|damage| (log_end, damage.clone())));
                    continue;
                }
            };
            // An older log only succeeds because it lacks the writes that need the damaged entries.
            if damage.as_ref().is_some_and(|(newest, _)| log_end < *newest) {
                break;
            }
            say_err!("shard {shard}: read from {} up to log entry {}", directory.name, log_end.index());
            for other in
                self.directories.iter().filter(|other| directory.data.lacks_commit_of(&other.data, shard))
            {
                say_err!(
                    "warning: shard {shard}: {} has committed writes that {} lacks. Back it up separately to save them",
                    other.name,
                    directory.name
                );
            }
            for gap in &gaps {
                say_err!("the backup is partial: it lacks {}, which are damaged", entries_at(gap));
                self.with_gaps.insert(shard);
            }
            self.sources.insert(shard, index);
            return Ok(Some(downcast(machine)));
        }
        if let Some((_, damage)) = damage.filter(|_| !self.may_be_partial) {
            return Err(lost(&damage));
        }
        ensure!(
            self.may_be_partial,
            "no data directory has an intact replica of shard {shard}: add another node's directory with --folder, \
             or add --partial to skip the shard"
        );
        self.missing_shards.push(shard.get());
        Ok(None)
    }

    /// The directories that have the shard, with the ends of their logs, the best first.
    fn replicas(&self, shard: ShardId, kind: MachineKind) -> Vec<(LogEnd, usize)> {
        let of_directory = |(index, directory): (usize, &Directory)| {
            let log_end =
                directory.data.log_end(shard).inspect_err(|error| report_unusable(shard, directory, error));
            Some((log_end.ok()??, index))
        };
        let mut replicas: Vec<_> = self.directories.iter().enumerate().filter_map(of_directory).collect();
        replicas.sort_by_key(|(log_end, _)| std::cmp::Reverse(*log_end));
        // What no history file has any more may still be in the log of a replica with an older snapshot.
        let has_no_gaps = |(_, index): &(LogEnd, usize)| {
            let mut gaps = Vec::new();
            let restored =
                self.directories[*index].replay((shard, kind), &self.blobs(), Some(&mut gaps), |_, _| Ok(()));
            restored.is_ok() && gaps.is_empty()
        };
        if let Some(newest @ [_, _, ..]) = replicas.chunk_by_mut(|one, next| one.0 == next.0).next()
            && let Some(at) = newest.iter().position(has_no_gaps)
        {
            newest[..=at].rotate_right(1);
        }
        replicas
    }
}

impl Directory {
    fn open(path: &Path) -> anyhow::Result<Self> {
        path.read_dir()?;
        let lock = match File::open(path.join(LOCK_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        match lock.as_ref().map_or(Ok(()), File::try_lock_shared) {
            Err(TryLockError::WouldBlock) => {
                bail!("its node is running. Stop the node, or back up the cluster without --folder")
            }
            locked => locked?,
        }
        Ok(Self { name: path.display().to_string(), data: OfflineReader::open(path)?, _lock: lock })
    }

    /// With `gaps`, entries that cannot be read are dropped from the snapshot, and listed there.
    fn replay(
        &self,
        (shard, kind): (ShardId, MachineKind),
        blobs: &dyn Blobs,
        mut gaps: Option<&mut Vec<BlobLocation>>,
        mut apply: impl FnMut(&mut dyn StateMachine, &Bytes) -> Result<(), ApplyError>,
    ) -> io::Result<Box<dyn StateMachine>> {
        let mut prepare = |machine: &mut dyn StateMachine| {
            if let Some((gaps, machine)) = gaps.as_mut().zip(streams_of(machine)) {
                gaps.extend(machine.drop_missing_entries(blobs).map_err(io::Error::other)?);
            }
            Ok(())
        };
        let mut damage = None;
        let replayed = self.data.replay(shard, kind, &mut prepare, &mut |machine, payload| {
            let applied = apply(machine, payload);
            if let Err(ApplyError::Missing(missing)) = applied {
                damage = Some(Damage::in_machine(machine, missing, blobs));
            }
            applied
        });
        replayed.map_err(|error| damage.map_or(error, io::Error::other))
    }
}

fn report_unusable(shard: ShardId, directory: &Directory, error: &io::Error) {
    let predicate = if Damage::behind(error).is_some() { " are damaged or missing" } else { "" };
    say_err!("shard {shard}: cannot use {}: {error}{predicate}", directory.name);
}

fn lost(damage: &Damage) -> anyhow::Error {
    anyhow!(
        "{damage} are damaged or missing in every data directory: add another node's directory with --folder, or add \
         --partial to save the rest"
    )
}

fn streams_of(machine: &mut dyn StateMachine) -> Option<&mut Machine> {
    let machine: &mut dyn Any = machine;
    machine.downcast_mut()
}

fn downcast<M: Any>(machine: Box<dyn StateMachine>) -> Box<M> {
    let machine: Box<dyn Any> = machine;
    machine.downcast().expect("the kind makes this machine")
}

fn warn_of_torn(lanes: &BTreeSet<ShardPair>, reason: &str) {
    let pairs: BTreeSet<_> = lanes
        .iter()
        .map(|shard_pair| (shard_pair.from.min(shard_pair.to), shard_pair.from.max(shard_pair.to)))
        .collect();
    for (first, second) in pairs {
        say_err!(
            "the backup may hold only part of a transaction or a move between shards {first} and {second}, because {reason}"
        );
    }
}

/// Must come last, because a changed name may belong to any shard.
fn add_displaced(
    writer: &mut Writer<Destination>,
    streams: &[Arc<LeavingStream>],
    blobs: &dyn Blobs,
) -> anyhow::Result<()> {
    for mut stream in streams.iter().map(|stream| stream.image()) {
        while writer.catalog.contains(&stream.key) {
            stream.key =
                StreamKey::new(stream.key.database(), [stream.key.name(), MOVING_SUFFIX].concat().into());
        }
        say_err!(
            "a stream that RENAME or COPY was moving between shards is kept as {}",
            printable(stream.key.name())
        );
        add(writer, std::iter::once(stream), blobs, 0)?;
    }
    Ok(())
}

fn add<'a>(
    writer: &mut Writer<Destination>,
    streams: impl Iterator<Item = StreamImage<'a>>,
    blobs: &dyn Blobs,
    bytes: u64,
) -> anyhow::Result<()> {
    let progress = Progress::new("backing up", bytes);
    let written = cut(streams, std::iter::empty(), blobs, &mut |piece| {
        writer.add(&piece).map(|bytes| progress.advance(bytes))
    });
    if let Some(damage) = written.as_ref().err().and_then(Damage::behind) {
        return Err(lost(damage));
    }
    written.with_context(|| format!("cannot write {}", writer.out.name))
}
