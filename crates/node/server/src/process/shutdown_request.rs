//! SHUTDOWN, on its way to the task that runs the node.

use tokio::sync::watch;

/// Whether a stopping node waits until other nodes lead its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOver {
    /// The node waits, for `shutdown-ms-max` at most.
    Waited,
    /// SHUTDOWN NOW: the node does not wait, and the others elect new leaders.
    Skipped,
}

#[derive(Debug)]
pub struct ShutdownOrder {
    given: watch::Sender<Option<HandOver>>,
}

impl Default for ShutdownOrder {
    fn default() -> Self {
        Self { given: watch::Sender::new(None) }
    }
}

impl ShutdownOrder {
    /// Orders the node to stop. Only the first order counts.
    pub fn give(&self, hand_over: HandOver) {
        self.given.send_modify(|given| {
            given.get_or_insert(hand_over);
        });
    }

    pub fn is_given(&self) -> bool {
        self.given.borrow().is_some()
    }

    pub(crate) async fn given(&self) -> HandOver {
        let mut given = self.given.subscribe();
        match given.wait_for(Option::is_some).await.map(|order| *order) {
            Ok(Some(order)) => order,
            // The sender lives as long as the node.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }
}
