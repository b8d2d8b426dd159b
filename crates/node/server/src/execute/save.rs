//! SAVE and BGSAVE.

use std::sync::Arc;
use std::time::Duration;

use rivermark_protocol::ReplyError;

use crate::cluster::handle::ClusterHandle;
use crate::node::saves::Saves;

/// How long a replica may take for its snapshot.
const SAVE_TIMEOUT: Duration = Duration::from_secs(600);

/// SAVE: makes a snapshot of every replica of this node.
///
/// # Errors
/// A save is in progress, there are no replicas, or a snapshot failed.
pub async fn save(saves: &Arc<Saves>, cluster: &Arc<ClusterHandle>) -> Result<(), ReplyError> {
    saves.begin()?;
    let saved = run(cluster).await;
    if saves.end(saved.is_err()) {
        save_in_background(saves, cluster, true)?;
    }
    saved
}

/// BGSAVE. If a save is in progress and `scheduled` is set, the new one follows it. Returns whether the save was
/// postponed.
///
/// # Errors
/// A save is in progress and `scheduled` is not set, or there are no replicas.
pub fn save_in_background(
    saves: &Arc<Saves>,
    cluster: &Arc<ClusterHandle>,
    scheduled: bool,
) -> Result<bool, ReplyError> {
    if cluster.raft.statuses().is_empty() {
        return Err(ReplyError::NothingToSave);
    }
    match saves.begin() {
        Err(_) if scheduled => {
            saves.schedule();
            return Ok(true);
        }
        begun => begun?,
    }
    let saves = Arc::clone(saves);
    let cluster = Arc::clone(cluster);
    tokio::spawn(async move {
        loop {
            let saved = run(&cluster).await;
            if let Err(error) = &saved {
                tracing::error!(%error, "background save failed");
            }
            if !saves.end(saved.is_err()) || saves.begin().is_err() {
                return;
            }
        }
    });
    Ok(false)
}

async fn run(cluster: &ClusterHandle) -> Result<(), ReplyError> {
    match cluster.raft.save(SAVE_TIMEOUT).await {
        Ok(0) => Err(ReplyError::NothingToSave),
        Ok(_) => Ok(()),
        Err(error) => Err(ReplyError::SaveFailed(error.to_string().into())),
    }
}
