//! Groups the submissions that must not overtake each other: those of one connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Once a submission has failed, the later ones of its origin are skipped, at every shard. A client that acknowledges a job
/// behind the write of its result would otherwise lose the job.
#[derive(Clone, Debug, Default)]
pub struct Origin(Arc<AtomicBool>);

impl Origin {
    pub fn has_failed(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    pub fn fail(&self) {
        self.0.store(true, Ordering::Release);
    }
}

impl PartialEq for Origin {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
