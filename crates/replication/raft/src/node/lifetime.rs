//! What stage of its life the node is in: it runs, gives its leadership away, stops, or has failed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::FatalError;

/// A weak node often recovers only because it has stopped leading, so it must not take its shards back at once.
const STANDS_BACK_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Lifetime {
    stopping: watch::Sender<bool>,
    /// See [`Self::begin_handing_over`].
    is_handing_over: AtomicBool,
    stood_back_at: Mutex<Option<Instant>>,
    fatal: watch::Sender<Option<FatalError>>,
}

impl Lifetime {
    /// Turns true once the node stops. Every loop of the node ends then.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// From now on, the node neither campaigns nor takes leadership over.
    pub(crate) fn begin_handing_over(&self) {
        self.is_handing_over.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_handing_over.load(Ordering::Relaxed)
    }

    /// Returns whether the node did not stand back already.
    pub(crate) fn stand_back(&self) -> bool {
        let is_new = !self.stands_back();
        *self.stood_back_at.lock() = Some(Instant::now());
        is_new
    }

    /// Whether the node's machine was recently too slow or too full to lead well.
    pub(crate) fn stands_back(&self) -> bool {
        self.stood_back_at.lock().is_some_and(|at| at.elapsed() < STANDS_BACK_FOR)
    }

    /// Reports an error after which the node must stop at once. Only the first one counts.
    pub(crate) fn fail(&self, error: FatalError) {
        self.fatal.send_if_modified(|fatal| {
            let is_first = fatal.is_none();
            if is_first {
                tracing::error!(%error, "the node must stop");
                *fatal = Some(error);
            }
            is_first
        });
    }

    pub(crate) fn fatal(&self) -> watch::Receiver<Option<FatalError>> {
        self.fatal.subscribe()
    }
}
