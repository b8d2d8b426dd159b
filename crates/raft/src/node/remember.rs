//! Keeps what this node remembers about the replicas of its shards: see [`crate::replica::memory`].

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::beat::Beat;
use crate::node::data_folder::DataFolder;
use crate::node::hosted::HostedReplicas;

const INTERVAL: Duration = Duration::from_secs(1);

/// Records how far the members of the shards led here are, and saves the memory, until the node stops.
pub(crate) async fn run(
    hosted: Arc<HostedReplicas>,
    folder: Arc<DataFolder>,
    beat: Beat,
    mut stopping: watch::Receiver<bool>,
) {
    let mut interval = beat.ticks(INTERVAL);
    let memory = &folder.memory;
    let mut saved = memory.encode();
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            _ = interval.tick() => {}
        }
        for replica in hosted.all() {
            if let Some((leader, matched)) = replica.acknowledged() {
                memory.learn(replica.shard(), leader, matched);
            }
        }
        let now = memory.encode();
        if now != saved && folder.save_memory(now.clone()).await {
            saved = now;
        }
    }
}
