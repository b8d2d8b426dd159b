//! The node's lifecycle state: running, draining its leadership, stopping, or failed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::FatalError;

/// An overloaded node often recovers only because it has stopped leading, so it must not take its shards back
/// immediately.
const AVOID_LEADERSHIP_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Lifetime {
    stopping: CancellationToken,
    /// See [`Self::begin_draining`].
    is_draining: AtomicBool,
    avoiding_since: Mutex<Option<Instant>>,
    fatal: watch::Sender<Option<FatalError>>,
}

/// No task outlives its owner, even if that was never shut down.
impl Drop for Lifetime {
    fn drop(&mut self) {
        self.stopping.cancel();
    }
}

impl Lifetime {
    /// Cancelled when the node stops. Every loop of the node ends then.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.stopping.clone()
    }

    pub(crate) fn stop(&self) {
        self.stopping.cancel();
    }

    /// From now on, the node neither campaigns nor accepts leadership.
    pub(crate) fn begin_draining(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Returns false if the node was already avoiding leadership.
    pub(crate) fn avoid_leadership(&self) -> bool {
        let is_new = !self.avoids_leadership();
        *self.avoiding_since.lock() = Some(Instant::now());
        is_new
    }

    /// Whether the node's machine was recently too slow or too full to lead well.
    pub(crate) fn avoids_leadership(&self) -> bool {
        self.avoiding_since.lock().is_some_and(|at| at.elapsed() < AVOID_LEADERSHIP_FOR)
    }

    /// Reports an error after which the node must stop immediately. Only the first one counts.
    pub(crate) fn fail(&self, error: FatalError) {
        self.fatal.send_if_modified(|fatal| {
            let is_first = fatal.is_none();
            if is_first {
                tracing::error!(%error, "fatal error; stopping the node");
                *fatal = Some(error);
            }
            is_first
        });
    }

    pub(crate) fn fatal(&self) -> watch::Receiver<Option<FatalError>> {
        self.fatal.subscribe()
    }
}
