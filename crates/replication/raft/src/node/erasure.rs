//! Removes from a node's files whatever its machines no longer hold: the log so far, older snapshots, and all garbage in history.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use rivermark_raft_log::{Erasure, OnDurable, RaftLog};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::offload;
use rivermark_tiering::Need;
use rivermark_types::ShardId;
use tokio::time::{Instant, sleep, timeout_at};

use crate::node::RaftNode;
use crate::replica::Replica;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EraseError {
    #[error("its disk is nearly full, and it needs 256 MiB for new log files: free some space")]
    DiskFull,
    #[error(
        "its disk has no room for shard {0} to rewrite the files that it shares with others since a RENAME or a split: free \
         some space, or raise `maxdisk`"
    )]
    NoRoom(ShardId),
    #[error("shard {0} is damaged there, so it cannot tell what to keep: {1}")]
    Damaged(ShardId, String),
    /// Another attempt may succeed.
    #[error("its replica of shard {0} has stopped")]
    Stopped(ShardId),
    #[error("it still waits for {0}")]
    TimedOut(String),
    #[error("{0}")]
    Failed(String),
}

fn failed(error: impl ToString) -> EraseError {
    EraseError::Failed(error.to_string())
}

impl RaftNode {
    /// Returns once no file has anything that a machine had dropped when it had applied its log up to these indexes. Returns the
    /// exceptions: files that are kept for an operator.
    ///
    /// # Errors
    /// See [`EraseError`]. Nothing is lost, and what has been erased stays so.
    pub fn erase_files(
        &self,
        applied: BTreeMap<ShardId, u64>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<PathBuf>, EraseError>> {
        Box::pin(async move {
            let Some(log) = &self.directory.log else { return Ok(Vec::new()) };
            let mut run = ErasureTask {
                node: self,
                replicas: self.hosted.all(),
                began: Instant::now(),
                awaited: "its disk".to_owned(),
            };
            let erased = timeout_at(deadline, run.erase(log, &applied)).await;
            erased.unwrap_or(Err(EraseError::TimedOut(run.awaited)))
        })
    }
}

struct ErasureTask<'a> {
    node: &'a RaftNode,
    replicas: Vec<Arc<Replica>>,
    began: Instant,
    /// For people.
    awaited: String,
}

impl ErasureTask<'_> {
    async fn erase(
        &mut self,
        log: &RaftLog,
        applied: &BTreeMap<ShardId, u64>,
    ) -> Result<Vec<PathBuf>, EraseError> {
        let directory = Arc::clone(&self.node.directory);
        for replica in self.replicas.clone() {
            let index = applied.get(&replica.shard()).copied().unwrap_or_default();
            let what = format!("shard {} to catch up", replica.shard());
            self.wait_for(what, || *replica.cell.applied_next().borrow() > index).await?;
        }
        let erasure = Arc::new(log.begin_erasure());
        if !mutants::is_on(Mutant::EraseOnlyHistory) {
            self.erase_log(&erasure).await?;
        }
        // One at a time, so that the disk has time for clients.
        for replica in self.replicas.clone() {
            self.erase_history(&replica).await?;
        }
        let history = &directory.history;
        let is_gone = || {
            history.clones.revoke(Need::Erasure);
            history
                .store
                .shards()
                .iter()
                .all(|files| files.usage().0 == 0 || history.replica(files.shard()).is_some())
        };
        self.wait_for("the files of shards that have left it to be removed".to_owned(), is_gone).await?;
        self.awaited = "its disk".to_owned();
        let list_kept = move || {
            Ok([
                directory.lineages.dropped.paths().map_err(failed)?,
                erasure.damaged_files().map_err(failed)?,
            ]
            .concat())
        };
        offload(list_kept).await.map_err(failed)?
    }

    async fn erase_log(&mut self, erasure: &Arc<Erasure>) -> Result<(), EraseError> {
        self.awaited = "its disk".to_owned();
        Self::finish(erasure).await?;
        loop {
            self.node.disk_usage().await;
            if self.node.directory.history.is_disk_exhausted() {
                return Err(EraseError::DiskFull);
            }
            let (on_durable, durable) = OnDurable::awaited();
            if erasure.rotate_unless_new(on_durable).map_err(failed)? {
                break;
            }
            durable.await.map_err(failed)?;
        }
        while !Self::finish(erasure).await? {
            for replica in self.replicas.iter().filter(|replica| erasure.waits_for(replica.shard())) {
                self.awaited = format!("the log of shard {} to be purged", replica.shard());
                save(replica).await?;
                let covered = replica.raft.data_metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
                replica.raft.trigger().purge_log(covered).await.map_err(failed)?;
            }
            self.pause().await?;
        }
        Ok(())
    }

    async fn finish(erasure: &Arc<Erasure>) -> Result<bool, EraseError> {
        let erasure = Arc::clone(erasure);
        offload(move || erasure.finish()).await.map_err(failed)?.map_err(failed)
    }

    async fn erase_history(&mut self, replica: &Replica) -> Result<(), EraseError> {
        let shard = replica.shard();
        let history = &replica.history;
        self.awaited = format!("a snapshot of shard {shard}");
        save(replica).await?;
        let erasure = history.request_erasure();
        self.wait_for(format!("the history of shard {shard} to be rewritten"), || {
            history.is_erased(erasure).is_some()
        })
        .await?;
        if history.is_erased(erasure) == Some(false) {
            return Err(EraseError::NoRoom(shard));
        }
        let clones = self.node.clones();
        clones.revoke_taken_before(shard, self.began);
        let is_released = || {
            clones.revoke(Need::Erasure);
            !history.files.has_retired_files()
        };
        self.wait_for(format!("a read or a move to release old files of shard {shard}"), is_released).await?;
        let files = Arc::clone(&history.files);
        offload(move || files.sync_removals()).await.map_err(failed)?.map_err(failed)
    }

    async fn wait_for(&mut self, what: String, is_done: impl Fn() -> bool) -> Result<(), EraseError> {
        self.awaited = what;
        while !is_done() {
            self.pause().await?;
        }
        self.check()
    }

    async fn pause(&self) -> Result<(), EraseError> {
        sleep(POLL_INTERVAL).await;
        self.check()
    }

    fn check(&self) -> Result<(), EraseError> {
        if let Some((shard, damaged)) = self.node.hosted.damaged().first_key_value() {
            return Err(EraseError::Damaged(*shard, damaged.error().to_string()));
        }
        self.replicas.iter().try_for_each(|replica| {
            match replica.history.failure().map(crate::error::ReplicaError::HistoryDamaged) {
                _ if replica.stopping.is_cancelled() => Err(EraseError::Stopped(replica.shard())),
                Some(failure) => Err(EraseError::Damaged(replica.shard(), failure.to_string())),
                None => Ok(()),
            }
        })
    }
}

async fn save(replica: &Replica) -> Result<(), EraseError> {
    replica.save(Duration::MAX).await.map_err(|_| EraseError::Stopped(replica.shard()))
}
