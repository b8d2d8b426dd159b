//! The node's lifecycle state: running, draining its leadership, stopping, or failed.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::FatalError;

#[derive(Debug, Default)]
pub(crate) struct Lifetime {
    stopping: CancellationToken,
    /// See [`Self::begin_draining`].
    is_draining: AtomicBool,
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
