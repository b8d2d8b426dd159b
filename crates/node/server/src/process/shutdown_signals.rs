//! From the start of the node to its end.

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::process::shutdown_request::ShutdownOrder;

pub struct Lifetime {
    pub started: Instant,
    /// Tells this run of the process from others, as INFO's `run_id`.
    pub run_id: String,
    /// Until the cluster is known: why each of the initial nodes that do not answer cannot be reached.
    pub unreached: Mutex<Vec<String>>,
    /// SHUTDOWN, on its way to the task that stops the node.
    pub shutdown: ShutdownOrder,
    /// Cancelled when the node accepts no more connections.
    pub closing: CancellationToken,
    /// Cancelled when connections must end as soon as the requests under way are answered.
    pub stopping: CancellationToken,
}

impl Default for Lifetime {
    fn default() -> Self {
        let (high, middle, low) = rand::random::<(u64, u64, u32)>();
        Self {
            started: Instant::now(),
            run_id: format!("{high:016x}{middle:016x}{low:08x}"),
            unreached: Mutex::default(),
            shutdown: ShutdownOrder::default(),
            closing: CancellationToken::new(),
            stopping: CancellationToken::new(),
        }
    }
}
