//! Reads the shards in the data directories of stopped nodes. Each comes from the most up-to-date intact replica.
//!
//! Only one shard is in memory at a time, so its log is replayed more than once: first to learn which outbox messages
//! it has sent and received, again if a receiver lacks messages that were acknowledged, and finally to save it with the
//! messages of the others.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use rivermark_cluster::{METADATA, Topology};
use rivermark_commands::command::ShardPair;
use rivermark_commands::{Batch, MachineKind, StateMachine};
use rivermark_output::{printable, say_err};
use rivermark_raft::OfflineReader;
use rivermark_stream::backup::{Ledger, PrunedShard, Pruner, StreamImage};
use rivermark_stream::{LeavingStream, Machine, OutboxMessage, STREAMS};
use rivermark_types::{ShardId, StreamKey, UnixMillis};

use crate::destination::Destination;
use crate::packing::cut;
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
        Ok(Self { directories, may_be_partial, missing_shards: Vec::new(), sources: BTreeMap::new() })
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
        for sender in
            ledger.pairs_with_gaps().iter().map(|shard_pair| shard_pair.from).collect::<BTreeSet<_>>()
        {
            self.replay_again(sender, |machine, batch| {
                ledger.recover(machine, batch);
                machine.apply(batch);
            })?;
        }
        let (mut torn, mut displaced) = (ledger.pairs_with_gaps(), Vec::new());
        for shard in present {
            let mut pruner = Pruner::new(&ledger, shard);
            let machine = self.replay_again(shard, |machine, batch| pruner.apply(machine, batch))?;
            let PrunedShard { machine, removed, kept } = pruner.finish(machine);
            for ShardPair { from, to } in removed {
                say_err!(
                    "shard {to}: omitted the transactions and moves that are missing from the replica of shard {from}"
                );
            }
            torn.extend(kept);
            let bytes = machine.memory_bytes() as u64;
            let completed = machine.complete(moment, ledger.incoming(shard));
            add(writer, completed.snapshot.stream_images(), bytes)?;
            displaced.extend(completed.displaced);
        }
        let to_missing = self.missing_shards.iter().flat_map(|shard| ledger.incoming(ShardId::new(*shard)));
        displaced.extend(to_missing.filter_map(|(_, message)| match message {
            OutboxMessage::Stream(stream) => Some(stream),
            _ => None,
        }));
        add_displaced(writer, &displaced)?;
        warn_of_torn(
            &torn,
            "their replicas stopped too far apart. Add a more recent data directory if there is one",
        );
        warn_of_torn(&ledger.pairs_of_missing_shards(), "one of them is missing");
        Ok(BackupSource { moment, topology, missing_shards: self.missing_shards })
    }

    fn replay_again(
        &self,
        shard: ShardId,
        mut apply: impl FnMut(&mut Machine, &Batch),
    ) -> anyhow::Result<Machine> {
        let directory = &self.directories[self.sources[&shard]];
        let replayed = directory.data.replay(shard, STREAMS, &mut |machine, payload| {
            let machine: &mut dyn Any = machine;
            apply(machine.downcast_mut().expect("the kind makes this machine"), &Batch::decode(payload)?);
            Ok(())
        });
        Ok(*downcast(replayed.with_context(|| format!("cannot read shard {shard} in {}", directory.name))?))
    }

    /// Returns `None` if the shard is left out.
    fn machine<M: Any>(&mut self, shard: ShardId, kind: MachineKind) -> anyhow::Result<Option<Box<M>>> {
        let report_unusable = |directory: &Directory, error: &io::Error| {
            say_err!("shard {shard}: cannot use {}: {error}", directory.name)
        };
        let log_end = |directory: &Directory| {
            directory.data.log_end(shard).inspect_err(|error| report_unusable(directory, error)).ok()?
        };
        let mut replicas: Vec<_> = self
            .directories
            .iter()
            .enumerate()
            .filter_map(|(index, directory)| Some((log_end(directory)?, index, directory)))
            .collect();
        replicas.sort_by_key(|(log_end, ..)| std::cmp::Reverse(*log_end));
        for (log_end, index, directory) in replicas {
            match directory
                .data
                .replay(shard, kind, &mut |machine, payload| machine.apply_payload(payload).map(drop))
            {
                Ok(machine) => {
                    say_err!(
                        "shard {shard}: read from {} up to log entry {}",
                        directory.name,
                        log_end.index()
                    );
                    for other in self
                        .directories
                        .iter()
                        .filter(|other| directory.data.lacks_commit_of(&other.data, shard))
                    {
                        say_err!(
                            "warning: shard {shard}: {} has committed writes that {} lacks. Back it up separately to save them",
                            other.name,
                            directory.name
                        );
                    }
                    self.sources.insert(shard, index);
                    return Ok(Some(downcast(machine)));
                }
                Err(error) => report_unusable(directory, &error),
            }
        }
        ensure!(
            self.may_be_partial,
            "no data directory has an intact replica of shard {shard}: add another node's directory with --folder, \
             or add --partial to skip the shard"
        );
        self.missing_shards.push(shard.get());
        Ok(None)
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
fn add_displaced(writer: &mut Writer<Destination>, streams: &[Arc<LeavingStream>]) -> anyhow::Result<()> {
    for mut stream in streams.iter().map(|stream| stream.image()) {
        while writer.catalog.contains(&stream.key) {
            stream.key =
                StreamKey::new(stream.key.database(), [stream.key.name(), MOVING_SUFFIX].concat().into());
        }
        say_err!(
            "a stream that RENAME or COPY was moving between shards is kept as {}",
            printable(stream.key.name())
        );
        add(writer, std::iter::once(stream), 0)?;
    }
    Ok(())
}

fn add<'a>(
    writer: &mut Writer<Destination>,
    streams: impl Iterator<Item = StreamImage<'a>>,
    bytes: u64,
) -> anyhow::Result<()> {
    let progress = Progress::new("backing up", bytes);
    let written = cut(streams, std::iter::empty(), &mut |piece| {
        writer.add(&piece).map(|bytes| progress.advance(bytes))
    });
    written.with_context(|| format!("cannot write {}", writer.out.name))
}
