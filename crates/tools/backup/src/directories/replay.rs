//! Replays the replicas in a set of data directories.
//!
//! The log of a migration's target does not have the keys that it attaches. They come from replaying the source, in any
//! directory, up to the point at which it has detached them.

use std::any::Any;
use std::cell::RefCell;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use bytes::Bytes;
use rivermark_cluster::SlotRanges;
use rivermark_commands::command::MigrationCommand;
use rivermark_commands::{
    ApplyError, Batch, BlobLocation, BlobResult, Blobs, ImageLookup, MachineKind, MissingBlob, PartBuilder,
    SlotImage, StateMachine, Tiered,
};
use rivermark_output::say_err;
use rivermark_raft::{ApplyPayload, LogEnd, OfflineReader};
use rivermark_stream::{Machine, STREAMS};
use rivermark_types::{BlobRef, SessionId, ShardId};

use crate::directories::holders::ImageId;
use crate::packing::Damage;

/// The file that a running node keeps locked.
const LOCK_FILE: &str = "lock";

pub(super) struct Directory {
    pub name: String,
    pub data: OfflineReader,
    /// Keeps a node from starting on the directory meanwhile.
    _lock: Option<File>,
}

pub(super) struct Replicas {
    /// Never empty.
    pub directories: Vec<Directory>,
    pub may_be_partial: bool,
}

pub(super) struct Replayed {
    pub machine: Box<dyn StateMachine>,
    /// The slot image that no directory has. The replay has ended before the log entry that attaches it.
    pub missing_image: Option<ImageId>,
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

impl Replicas {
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
        Ok(Self { directories, may_be_partial })
    }

    pub fn blobs(&self) -> impl Blobs {
        AllBlobs(self.directories.iter().map(|directory| directory.data.blobs()).collect())
    }

    /// The directories that have the shard, with the ends of their logs, the best first.
    pub fn ranked(&self, shard: ShardId, kind: MachineKind) -> Vec<(LogEnd, usize)> {
        let mut replicas =
            self.by_log_end(shard, |directory, error| report_unusable(shard, directory, error));
        // What no history file has any more may still be in the log of a replica with an older snapshot.
        let has_no_gaps = |(_, index): &(LogEnd, usize)| {
            let mut gaps = Vec::new();
            let restored = self
                .replay(*index, (shard, kind), Some(&mut gaps), &mut |_, _| Ok(ControlFlow::Continue(())));
            restored.is_ok() && gaps.is_empty()
        };
        if let Some(newest @ [_, _, ..]) = replicas.chunk_by_mut(|one, next| one.0 == next.0).next()
            && let Some(at) = newest.iter().position(has_no_gaps)
        {
            newest[..=at].rotate_right(1);
        }
        replicas
    }

    fn by_log_end(&self, shard: ShardId, on_error: impl Fn(&Directory, &io::Error)) -> Vec<(LogEnd, usize)> {
        let of_directory = |(index, directory): (usize, &Directory)| {
            Some((
                directory.data.log_end(shard).inspect_err(|error| on_error(directory, error)).ok()??,
                index,
            ))
        };
        let mut replicas: Vec<_> = self.directories.iter().enumerate().filter_map(of_directory).collect();
        replicas.sort_by_key(|(log_end, _)| std::cmp::Reverse(*log_end));
        replicas
    }

    /// With `gaps`, entries that cannot be read are dropped from the snapshot and from slot images, and listed there.
    pub fn replay(
        &self,
        directory: usize,
        (shard, kind): (ShardId, MachineKind),
        gaps: Option<&mut Vec<BlobLocation>>,
        apply: &mut ApplyPayload<'_>,
    ) -> io::Result<Replayed> {
        let blobs = &self.blobs();
        let gaps = gaps.map(RefCell::new);
        let salvage = |machine: &mut dyn StateMachine| {
            if let Some((gaps, machine)) = gaps.as_ref().zip(streams_of(machine)) {
                gaps.borrow_mut().extend(machine.drop_missing_entries(blobs)?);
            }
            BlobResult::Ok(())
        };
        let mut damage = None;
        let mut missing_image = None;
        let mut apply = |machine: &mut dyn StateMachine, payload: &Bytes| {
            let mut applied = apply(machine, payload);
            while let Err(ApplyError::NeedsImage { source, id }) = applied {
                let Some(image) = self.slot_image(ImageId { id, source }) else {
                    missing_image = Some(ImageId { id, source });
                    return Ok(ControlFlow::Break(()));
                };
                machine.offer_image(image);
                applied = apply(machine, payload).and_then(|flow| Ok(salvage(machine).map(|()| flow)?));
            }
            if let Err(ApplyError::Missing(missing)) = applied {
                damage = Some(Damage::in_machine(machine, missing, blobs));
            }
            applied
        };
        let mut prepare = |machine: &mut dyn StateMachine| salvage(machine).map_err(io::Error::other);
        let replayed = self.directories[directory].data.replay(shard, kind, &mut prepare, &mut apply);
        let machine = replayed.map_err(|error| damage.map_or(error, io::Error::other))?;
        Ok(Replayed { machine, missing_image })
    }

    /// Does what the target of a migration would have done next. `owned` are its slots afterwards.
    pub fn attach(&self, machine: &mut Machine, image: ImageId, owned: &SlotRanges) -> anyhow::Result<()> {
        let ImageId { id, source } = image;
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        let failed = || format!("cannot read the slots that shard {source} has detached in migration {id}");
        machine.offer_image(self.slot_image(image).with_context(failed)?);
        let owned = owned.as_slice().iter().map(|range| (range.first(), range.last())).collect();
        part.push(&MigrationCommand::Attach { id, source, owned }.into());
        let batch = Batch { stamp: machine.last_stamp().into(), parts: vec![part.finish()] };
        machine.try_apply(&batch, &self.blobs()).map(drop).with_context(failed)
    }

    /// The source only needs images of earlier migrations to get there, so the recursion ends.
    fn slot_image(&self, ImageId { id, source }: ImageId) -> Option<SlotImage> {
        let blobs = &self.blobs();
        let mut until_detached = |machine: &mut dyn StateMachine, payload: &Bytes| match machine
            .slot_image(id)
        {
            ImageLookup::NotYet => machine.apply_payload(payload, blobs).map(|_| ControlFlow::Continue(())),
            _ => Ok(ControlFlow::Break(())),
        };
        self.by_log_end(source, |_, _| {}).into_iter().find_map(|(_, directory)| {
            let mut gaps = Vec::new();
            let gaps = self.may_be_partial.then_some(&mut gaps);
            match self
                .replay(directory, (source, STREAMS), gaps, &mut until_detached)
                .ok()?
                .machine
                .slot_image(id)
            {
                ImageLookup::Found(image) => Some(image),
                _ => None,
            }
        })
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

pub(super) fn report_unusable(shard: ShardId, directory: &Directory, error: &io::Error) {
    let predicate = if Damage::behind(error).is_some() { " are damaged or missing" } else { "" };
    say_err!("shard {shard}: cannot use {}: {error}{predicate}", directory.name);
}

pub(super) fn streams_of(machine: &mut dyn StateMachine) -> Option<&mut Machine> {
    let machine: &mut dyn Any = machine;
    machine.downcast_mut()
}

pub(super) fn downcast<M: Any>(machine: Box<dyn StateMachine>) -> Box<M> {
    let machine: Box<dyn Any> = machine;
    machine.downcast().expect("the kind makes this machine")
}
