//! Gets the blobs of a stream that moves here from another shard without being copied.
//!
//! Between the staging of the stream and its commit, each replica links the sender's files on its own node. A replica that was no
//! member then fetches the blobs from its peers when it comes to the commit.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_commands::StateMachine;
use rivermark_types::ShardId;
use tokio::time::sleep;

use super::ReplicaHistory;
use crate::mutants::{self, Mutant};
use crate::offload::offload;

const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl ReplicaHistory {
    /// See [`crate::Replica::link_staged`].
    pub(crate) async fn link_staged(self: &Arc<Self>, sender: ShardId, attempt: u64) -> bool {
        let is_linked =
            self.stopping.run_until_cancelled(self.link(sender, attempt)).await.flatten().is_some();
        let mut state = self.state.lock();
        state.linked.extend(is_linked.then_some(attempt));
        is_linked
    }

    async fn link(self: &Arc<Self>, sender: ShardId, attempt: u64) -> Option<()> {
        self.await_machine(|machine| machine.last_attach() >= attempt).await?;
        let roots = self.cell.read(|machine| machine.staged_roots(attempt))?;
        if self.state.lock().linked.contains(&attempt) || mutants::is_on(Mutant::ConfirmBeforeLink) {
            return Some(());
        }
        let sender = self.context.node.replica(sender)?;
        let highest = roots.sections.iter().map(|section| section.blob).chain(roots.tails.iter().copied());
        let highest = highest.map(|blob| blob.id).max().unwrap_or_default();
        sender.await_machine(|machine| machine.last_blob() >= highest).await?;
        sender.write_out_now().await.ok()?;
        let (own, lender, blocks_of) =
            (Arc::clone(&self.files), Arc::clone(&sender.files), self.cell.kind.blocks_of);
        let lent = offload(move || own.can_link().then(|| lender.pin_blobs(roots, blocks_of)).flatten())
            .await
            .ok()??;
        // Collections from before the staging would take the files for garbage, and so would those after a restart from an
        // older snapshot.
        while self.snapshot().attach.id < attempt {
            sleep(SNAPSHOT_POLL_INTERVAL).await;
        }
        let _collecting = self.collecting.lock().await;
        self.files.borrow(&lent);
        {
            let mut state = self.state.lock();
            (state.wants_snapshot, state.must_collect) = (true, true);
        }
        self.link_borrowed().await.map_err(|error| self.fail_unless_disk_full(&error)).ok()
    }

    /// `None` if the replica stops first.
    async fn await_machine(&self, is_met: impl Fn(&dyn StateMachine) -> bool) -> Option<()> {
        let mut applied = self.cell.applied_next();
        while !self.cell.read(|machine| is_met(machine)) {
            self.stopping.run_until_cancelled(applied.changed()).await?.ok()?;
        }
        Some(())
    }

    /// Must be called before a staged stream is committed. Blobs that no peer sends count as damage from then on.
    ///
    /// # Errors
    /// The replica is still starting, and would have to wait for its peers.
    pub(crate) async fn complete_staged(&self, attempt: u64) -> io::Result<()> {
        let is_linked = self.state.lock().linked.remove(&attempt);
        let Some(roots) = self.cell.read(|machine| machine.staged_roots(attempt)).filter(|_| !is_linked)
        else {
            return Ok(());
        };
        self.outlast_collection(attempt).await;
        let fetching = self.stopping.run_until_cancelled(self.fetch_staged(roots)).await;
        if fetching.ok_or(io::ErrorKind::Interrupted)? {
            return Ok(());
        }
        let mut state = self.state.lock();
        if self.is_starting.load(Ordering::Relaxed) {
            state.awaited = Some("a stream that has moved here".to_owned());
            return Err(io::ErrorKind::WouldBlock.into());
        }
        state.wants_repair = true;
        Ok(())
    }
}
