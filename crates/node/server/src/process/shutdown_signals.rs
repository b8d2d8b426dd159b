//! The node's shutdown signals, and the state that dates from its start.

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::process::pop_drain::PopDrain;
use crate::process::shutdown_request::ShutdownRequest;

pub struct ShutdownSignals {
    pub started: Instant,
    /// Distinguishes this run of the process from others, as INFO's `run_id`.
    pub run_id: String,
    /// Until the cluster is known: the reason why each unreachable initial node cannot be reached.
    pub unreachable_reasons: Mutex<Vec<String>>,
    /// Passes SHUTDOWN to the task that stops the node.
    pub shutdown: ShutdownRequest,
    /// Cancelled when the node accepts no more connections.
    pub closing: CancellationToken,
    /// Cancelled when connections must close as soon as their in-flight requests are answered.
    pub stopping: CancellationToken,
    pub pops: PopDrain,
}

impl Default for ShutdownSignals {
    fn default() -> Self {
        let (high, middle, low) = rand::random::<(u64, u64, u32)>();
        let stopping = CancellationToken::new();
        Self {
            started: Instant::now(),
            run_id: format!("{high:016x}{middle:016x}{low:08x}"),
            unreachable_reasons: Mutex::default(),
            shutdown: ShutdownRequest::default(),
            closing: CancellationToken::new(),
            pops: PopDrain::new(&stopping),
            stopping,
        }
    }
}
