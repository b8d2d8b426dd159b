//! Reads the shards in the data folders of stopped nodes. Each comes from the intact replica that reaches furthest.

use std::any::Any;
use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use rivermark_cluster::{METADATA, Topology};
use rivermark_commands::MachineKind;
use rivermark_output::{printable, remark};
use rivermark_raft::StoppedFolder;
use rivermark_stream::backup::StreamImage;
use rivermark_stream::{Machine, STREAMS};
use rivermark_types::{ShardId, StreamKey, UnixMillis};

use crate::cutting::cut;
use crate::destination::Destination;
use crate::progress::Progress;
use crate::writer::{Origin, Writer};

/// The file that a running node keeps locked.
const LOCK_FILE: &str = "lock";
/// Follows the name of a stream that was moving between shards, if another stream has that name.
const MOVING_SUFFIX: &[u8] = b".moving";

struct Folder {
    name: String,
    data: StoppedFolder,
    /// Keeps a node from starting on the folder meanwhile.
    _lock: Option<File>,
}

pub(crate) struct Folders {
    folders: Vec<Folder>,
    may_be_partial: bool,
    missing_shards: Vec<u32>,
}

impl Folders {
    pub fn open(paths: &[PathBuf], may_be_partial: bool) -> anyhow::Result<Self> {
        let open =
            |path: &PathBuf| Folder::open(path).with_context(|| format!("cannot back up {}", path.display()));
        let folders: Vec<Folder> = paths.iter().map(open).collect::<Result<_, _>>()?;
        if let Some(other) = folders.iter().find(|folder| folder.data.cluster() != folders[0].data.cluster())
        {
            bail!("{} and {} belong to different clusters", folders[0].name, other.name);
        }
        Ok(Self { folders, may_be_partial, missing_shards: Vec::new() })
    }

    /// Adds all streams to `writer`. The moment is that of the latest change in any shard.
    pub fn read(mut self, writer: &mut Writer<Destination>) -> anyhow::Result<Origin> {
        let metadata = self.machine::<rivermark_cluster::Machine>(ShardId::METADATA, METADATA)?;
        let topology = metadata.map_or_else(Topology::default, |machine| (*machine.topology()).clone());
        let mut shards: BTreeSet<ShardId> =
            self.folders.iter().flat_map(|folder| folder.data.shards()).collect();
        shards.extend(topology.shards().keys());
        shards.remove(&ShardId::METADATA);
        let (mut moment, mut senders) = (UnixMillis::default(), Vec::new());
        for shard in shards {
            let Some(machine) = self.machine::<Machine>(shard, STREAMS)? else { continue };
            let snapshot = machine.snapshot();
            moment = moment.max(snapshot.last_stamp());
            add(writer, snapshot.stream_images(), machine.memory_bytes() as u64)?;
            if snapshot.leaving_images().next().is_some() {
                senders.push(snapshot);
            }
        }
        for mut stream in senders.iter().flat_map(|snapshot| snapshot.leaving_images()) {
            while writer.catalog.contains(&stream.key) {
                stream.key =
                    StreamKey::new(stream.key.database(), [stream.key.name(), MOVING_SUFFIX].concat().into());
            }
            remark!(
                "a stream that RENAME or COPY was moving between shards is kept as {}",
                printable(stream.key.name())
            );
            add(writer, std::iter::once(stream), 0)?;
        }
        Ok(Origin { moment, topology, missing_shards: self.missing_shards })
    }

    /// Returns `None` if the shard is left out.
    fn machine<M: Any>(&mut self, shard: ShardId, kind: MachineKind) -> anyhow::Result<Option<Box<M>>> {
        let pass_over = |folder: &Folder, error: &io::Error| {
            remark!("shard {shard}: cannot use {}: {error}", folder.name)
        };
        let reach =
            |folder: &Folder| folder.data.reach(shard).inspect_err(|error| pass_over(folder, error)).ok()?;
        let mut replicas: Vec<_> =
            self.folders.iter().filter_map(|folder| Some((reach(folder)?, folder))).collect();
        replicas.sort_by_key(|(reach, _)| std::cmp::Reverse(*reach));
        for (reach, folder) in replicas {
            match folder.data.replay(shard, kind) {
                Ok(machine) => {
                    remark!("shard {shard}: read from {} up to log entry {}", folder.name, reach.index());
                    let machine: Box<dyn Any> = machine;
                    return Ok(Some(machine.downcast().expect("the kind makes this machine")));
                }
                Err(error) => pass_over(folder, &error),
            }
        }
        ensure!(
            self.may_be_partial,
            "no folder has an intact replica of shard {shard}: name another node's folder with one more --folder, or add \
             --partial to go without the shard"
        );
        self.missing_shards.push(shard.get());
        Ok(None)
    }
}

impl Folder {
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
        Ok(Self { name: path.display().to_string(), data: StoppedFolder::open(path)?, _lock: lock })
    }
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
