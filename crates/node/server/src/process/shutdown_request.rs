//! Passes a SHUTDOWN request to the task that runs the node.

use tokio::sync::watch;

/// Whether a stopping node waits until other nodes lead its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadershipTransfer {
    /// The node waits, for `shutdown-ms-max` at most.
    Wait,
    /// SHUTDOWN NOW: the node does not wait, and the others elect new leaders.
    Skip,
}

#[derive(Debug)]
pub struct ShutdownRequest {
    requested: watch::Sender<Option<LeadershipTransfer>>,
}

impl Default for ShutdownRequest {
    fn default() -> Self {
        Self { requested: watch::Sender::new(None) }
    }
}

impl ShutdownRequest {
    /// Requests a shutdown. Only the first request counts.
    pub fn request(&self, transfer: LeadershipTransfer) {
        self.requested.send_modify(|requested| {
            requested.get_or_insert(transfer);
        });
    }

    pub fn is_requested(&self) -> bool {
        self.requested.borrow().is_some()
    }

    pub async fn requested(&self) -> LeadershipTransfer {
        let mut requested = self.requested.subscribe();
        match requested.wait_for(Option::is_some).await.map(|transfer_mode| *transfer_mode) {
            Ok(Some(transfer_mode)) => transfer_mode,
            // The sender lives as long as the node.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }
}
