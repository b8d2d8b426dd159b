//! The parts of a started node that are needed to stop it.

use std::sync::Arc;

use rivermark_server::process::data_lock::DataLock;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::node::Node;

pub struct Running {
    pub node: Arc<Node>,
    pub connections: TaskTracker,
    /// Listeners and background loops.
    pub services: TaskTracker,
    /// Ends the listener for the other nodes, which is stopped last.
    pub rpc_closing: CancellationToken,
    /// Held to the end. `None` where no other process could use the directory.
    pub data_lock: Option<DataLock>,
}
