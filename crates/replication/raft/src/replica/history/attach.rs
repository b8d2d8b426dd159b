//! Gets the slot image for an Attach from the source's replica on this node, together with that replica's history files.
//!
//! The source keeps the image until every member of the target has purged the Attach. So the image is worth waiting for, even
//! while the source's replica lags, starts or is rebuilt. [`crate::node::repair::image_wait`] ends a wait that is in vain.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_commands::{ApplyError, ImageLookup, SlotImage};
use rivermark_history::Pin;
use rivermark_types::{BlobId, ShardId};
use tokio::time::{Instant, sleep, timeout};

use super::{LostEntries, ReplicaHistory};
use crate::mutants::{self, Mutant};
use crate::offload::offload;

/// How often to look for a replica of the source that has started, or has replaced the previous one.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The slot image that a log entry waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedImage {
    pub(crate) source: ShardId,
    pub(crate) migration: u64,
    pub(crate) since: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LoggedAttach {
    /// See [`rivermark_commands::StateMachine::last_attach`]; zero if there is no Attach.
    pub(crate) id: u64,
    /// That of its log entry, or a later one.
    pub(crate) index: u64,
}

/// What a target inherits of the doubts about its source's files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct InheritedDamage {
    is_suspect: bool,
    has_losses: bool,
}

impl ReplicaHistory {
    /// Offers the image of a migration to the machine, however long it takes to get it.
    ///
    /// # Errors
    /// The replica stops, or is still starting and would have to wait.
    pub(crate) async fn take_image(&self, source: ShardId, migration: u64) -> io::Result<InheritedDamage> {
        let awaited = AwaitedImage { source, migration, since: Instant::now() };
        let found = self.stopping.run_until_cancelled(self.await_image(awaited)).await.flatten();
        let (image, files, damage) =
            found.ok_or_else(|| io::Error::other(ApplyError::NeedsImage { source, id: migration }))?;
        self.awaited_image.send_replace(None);
        self.expect_blobs_of(self.cell.read(|machine| machine.attach_of(migration)));
        self.files.borrow(&files);
        self.cell.change_placement(|machine| machine.offer_image(image)).await;
        Ok(damage)
    }

    async fn await_image(&self, awaited: AwaitedImage) -> Option<(SlotImage, Pin, InheritedDamage)> {
        loop {
            let source = self.context.node.replica(awaited.source);
            let progress = source.as_ref().map(|source| source.cell.applied_next());
            // Under the machine's lock, its files have all its cold blobs.
            let read = |source: Arc<Self>| {
                let found =
                    source.cell.read(|machine| (machine.slot_image(awaited.migration), source.files.pin()));
                (found, source)
            };
            match source.map(read) {
                Some(((ImageLookup::Found(image), files), source)) => {
                    return Some((image, files, source.note_lent(awaited.migration)));
                }
                Some(((ImageLookup::Released, _), _)) => self.report_image_lost(awaited),
                Some(((ImageLookup::NotYet, _), _)) | None => {}
            }
            self.awaited_image.send_if_modified(|known| known.replace(awaited).is_none());
            // The source may be started after this replica.
            if self.is_starting.load(Ordering::Relaxed) {
                return None;
            }
            match progress {
                Some(mut progress) => drop(timeout(SOURCE_POLL_INTERVAL, progress.changed()).await),
                None => sleep(SOURCE_POLL_INTERVAL).await,
            }
        }
    }

    /// Asks for the replica to be rebuilt. Its successor gets a snapshot from after the Attach.
    pub(crate) fn report_image_lost(&self, AwaitedImage { source, migration, .. }: AwaitedImage) {
        // A replica that is starting asks again once it runs.
        if !self.is_starting.load(Ordering::Relaxed) && !mutants::is_on(Mutant::WaitForReleasedImage) {
            let what = format!(
                "its log needs the keys that shard {source} handed over in migration {migration}, which this node no \
                 longer has: its data directory was probably restored from a copy"
            );
            (self.context.on_lost)(self.shard, what);
        }
    }

    fn note_lent(&self, migration: u64) -> InheritedDamage {
        let mut state = self.state.lock();
        state.lent = Some(migration);
        let is_suspect = self.files.is_suspect() || state.unrepaired.is_some();
        InheritedDamage { is_suspect, has_losses: state.lost != LostEntries::None }
    }

    /// Records that the machine has applied an Attach. A staged stream brings no `damage`, nor files until they are linked.
    pub(crate) fn note_attached(&self, attach: LoggedAttach, damage: Option<InheritedDamage>) {
        self.expect_blobs_of(attach.id);
        let mut state = self.state.lock();
        state.applied_attach = attach;
        if let Some(damage) = damage {
            (state.shares_files, state.must_collect) = (true, true);
            state.wants_repair |= damage.is_suspect || damage.has_losses;
            if damage.has_losses {
                state.lost = LostEntries::Unlocated;
            }
        }
        self.attached.notify_one();
    }

    /// Asks for a snapshot and a collection once the machine has released the image that it has lent.
    pub(super) fn collect_after_release(&self) {
        let Some(migration) = self.state.lock().lent else { return };
        if matches!(self.cell.read(|machine| machine.slot_image(migration)), ImageLookup::Released) {
            let mut state = self.state.lock();
            state.lent.take_if(|lent| *lent == migration);
            (state.wants_snapshot, state.must_collect, state.shares_files) = (true, true, true);
        }
    }

    /// From now on, no collection begins with roots from before this Attach, and one that runs ends early.
    pub(super) fn expect_blobs_of(&self, attach: u64) {
        let mut state = self.state.lock();
        state.files_attach = state.files_attach.max(attach);
    }

    /// Must be called before a state with this last Attach relies on a blob that it finds in a file. A slot that returns to
    /// the shard needs blobs again that a running collection may have found dead.
    pub(super) async fn outlast_collection(&self, attach: u64) {
        self.expect_blobs_of(attach);
        if self.snapshot().attach.id < attach {
            drop(self.collecting.lock().await);
        }
    }

    /// Must be called last before a snapshot is published.
    pub(super) async fn link_borrowed(&self) -> io::Result<()> {
        if !self.files.has_borrowed_files() {
            return Ok(());
        }
        let (files, stopping) = (Arc::clone(&self.files), self.stopping.clone());
        offload(move || files.link_borrowed(&|| !stopping.is_cancelled())).await?
    }

    /// The machine's last Attach and last blob, read together.
    pub(super) fn last_blob(&self) -> (u64, BlobId) {
        self.cell.read(|machine| (machine.last_attach(), machine.last_blob()))
    }
}
