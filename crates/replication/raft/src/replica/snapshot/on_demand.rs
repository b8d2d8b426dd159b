//! Takes a snapshot on request.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::error::ReplicaError;
use crate::replica::Replica;

/// How often to check whether the snapshot is finished.
const SAVE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Replica {
    /// Takes a snapshot that covers everything that the machine has applied by now, unless the latest one does so already.
    pub(crate) async fn save(&self, timeout: Duration) -> Result<(), ReplicaError> {
        let covered = || {
            let metrics = self.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied.map(|id| id.index), metrics.snapshot.map(|id| id.index))
        };
        let (wanted, _) = covered();
        let failed = |what: String| ReplicaError::Failed(format!("shard {}: {what}", self.shard));
        let saving = async {
            let mut requested_at = None;
            loop {
                let (_, snapshot) = covered();
                if snapshot >= wanted {
                    return Ok(());
                }
                if self.stopping.is_cancelled() {
                    return Err(failed("its replica has stopped".to_owned()));
                }
                // The engine ignores requests while it builds a snapshot, and that one may be too old. So it is asked again once
                // another snapshot is finished.
                if requested_at != Some(snapshot) {
                    requested_at = Some(snapshot);
                    self.raft.trigger().snapshot().await.map_err(|fatal| failed(fatal.to_string()))?;
                }
                tokio::time::sleep(SAVE_POLL_INTERVAL).await;
            }
        };
        let in_time = tokio::time::timeout(timeout, saving).await;
        in_time.unwrap_or_else(|_| Err(failed("timed out waiting for the snapshot".to_owned())))
    }
}
