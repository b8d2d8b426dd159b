//! Writes the fresh blobs of a fork of the machine to files and to the cache, and then releases them from the machine.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use rivermark_commands::{FreshBlob, StateMachine};
use rivermark_history::{HistoryWriter, ShardHistory};
use rivermark_raft_log::RaftLog;
use rivermark_store::StoreError;
use rivermark_types::{BlobId, ShardId};

use super::ReplicaHistory;
use crate::mutants::{self, Mutant};
use crate::offload::offload;

impl ReplicaHistory {
    /// Returns once more may be applied: fresh blobs are within the node's budget, or the replica stops.
    pub(crate) async fn admit(&self) {
        // Memory that the metadata shard does not take must not hold it back.
        if self.context.node.is_due() && self.shard != rivermark_types::ShardId::METADATA {
            self.stopping.run_until_cancelled(self.context.node.admit()).await;
        }
    }

    /// Writes out what is fresh now.
    ///
    /// # Errors
    /// It failed, which has been dealt with.
    pub(super) async fn write_out_now(&self) -> Result<(), ()> {
        let _writing = self.writing.lock().await;
        let fork = self.cell.read(StateMachine::fork);
        let roots = mutants::is_on(Mutant::CollectBeforeSnapshot).then(|| fork.roots());
        match self.write_and_release(fork, drop).await {
            Ok(()) => {
                if roots.is_some() {
                    let mut state = self.state.lock();
                    (state.roots, state.must_collect) = (roots, true);
                }
                return Ok(());
            }
            Err(error) => {
                self.fail_unless_disk_full(&error);
                free_disk_space(self.shard, &self.network.log).await;
            }
        }
        Err(())
    }

    /// Makes all blobs of a fork durable for its snapshot, and returns it without fresh blobs, so that it does not keep them in
    /// memory.
    pub(crate) async fn write_out(&self, fork: Box<dyn StateMachine>) -> io::Result<Box<dyn StateMachine>> {
        if mutants::is_on(Mutant::PurgeBeforeWriteOut) || !fork.footprint().has_history {
            return Ok(fork);
        }
        let release = |mut fork: Box<dyn StateMachine>| {
            let (upto, mut from) = (fork.last_blob(), None);
            while let Some(next) = fork.release_blobs(upto, from.as_ref()) {
                from = Some(next);
            }
            fork
        };
        let writing = self.writing.lock().await;
        let fork = self.write_and_release(fork, release).await?;
        drop(writing);
        self.link_borrowed().await.map(|()| fork)
    }

    /// Makes sure that a blob which the machine has up to this id, since this Attach, is in a file.
    pub(super) async fn write_out_upto(&self, attach: u64, id: BlobId) -> Result<(), ()> {
        let is_written = id == BlobId::default() || self.state.lock().written >= (attach, id);
        if is_written { Ok(()) } else { self.write_out_now().await }
    }

    /// `finish` gets the fork before the machine is changed. If it still shared streams with the fork, they would be copied.
    async fn write_and_release<T: Send + 'static>(
        &self,
        fork: Box<dyn StateMachine>,
        finish: impl FnOnce(Box<dyn StateMachine>) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (upto, files, stopping) = (fork.last_blob(), Arc::clone(&self.files), self.stopping.clone());
        {
            let mut state = self.state.lock();
            state.claimed = state.claimed.max(upto);
        }
        let (fresh, attach) = (fork.footprint().fresh, fork.last_attach());
        self.outlast_collection(attach).await;
        let (written, finished) = offload(move || {
            let written = write(&*fork, &files, &|| !stopping.is_cancelled())?;
            io::Result::Ok((written, finish(fork)))
        })
        .await??;
        let (mut from, mut released) = (None, 0);
        loop {
            from = self
                .cell
                .change_placement(|machine| {
                    // A later Attach has brought fresh blobs with low ids, which the fork does not have.
                    (machine.last_attach() == attach).then_some(())?;
                    let cold = machine.footprint().cold;
                    let next = machine.release_blobs(upto, from.as_ref());
                    released += machine.footprint().cold.saturating_sub(cold);
                    self.observe(machine);
                    next
                })
                .await;
            if from.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
        let mut state = self.state.lock();
        state.written = state.written.max((attach, upto));
        // These were replaced or dropped while they were being written.
        state.garbage += written.min(fresh).saturating_sub(released);
        Ok(finished)
    }
}

/// Returns the size of the blobs that it wrote. Some may be in files already: from before a restart, or from a later fork.
fn write(
    machine: &dyn StateMachine,
    files: &Arc<ShardHistory>,
    goes_on: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let (mut writer, mut seen, stored_upto) =
        (HistoryWriter::new(Arc::clone(files)), BTreeSet::new(), files.last_id());
    let (mut written, mut has_previous) = (0, false);
    machine.fresh_blobs(&mut |FreshBlob { blob, bytes, follows }| {
        goes_on().then_some(()).ok_or(io::ErrorKind::Interrupted)?;
        let is_new = seen.insert(blob) && !(blob.id <= stored_upto && files.contains(blob));
        if is_new {
            writer.push(blob, &bytes, follows && has_previous)?;
            written += bytes.len() as u64;
        }
        has_previous = is_new;
        files.cache(blob, bytes);
        Ok(())
    })?;
    writer.finish()?;
    Ok(written)
}

pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    error.get_ref().and_then(|error| error.downcast_ref()).is_some_and(StoreError::is_disk_full)
}

/// Releases the log's spare files when there is no disk space for a history file or a snapshot. Without those, the log could not be
/// purged.
pub(crate) async fn free_disk_space(shard: ShardId, log: &RaftLog) {
    let log = log.clone();
    if let Ok(Err(error)) = offload(move || log.release_spares()).await {
        tracing::warn!(%shard, %error, "cannot release the Raft log's spare segments");
    }
}
