//! Groups the submissions that must not overtake each other: those of one connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Only the order of the turns matters, so all shards can share the count.
static LAST_TURN: AtomicU64 = AtomicU64::new(0);

/// Once a submission has failed, the later ones of its origin are skipped, at every shard. A client that acknowledges a job
/// behind the write of its result would otherwise lose the job.
#[derive(Clone, Debug, Default)]
pub struct Origin(Arc<State>);

#[derive(Debug, Default)]
struct State {
    has_failed: AtomicBool,
    turn: AtomicU64,
    submissions: AtomicU64,
    /// The number of the first submission that was withdrawn, or 0.
    withdrawn: AtomicU64,
}

impl Origin {
    pub fn has_failed(&self) -> bool {
        self.0.has_failed.load(Ordering::Acquire)
    }

    pub fn fail(&self) {
        self.0.has_failed.store(true, Ordering::Release);
    }

    /// Numbers a submission, from 1.
    pub(super) fn next_number(&self) -> u64 {
        self.0.submissions.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Skips the submissions behind this one. Unlike a failure, that spares earlier ones which have to be sent again.
    pub(super) fn note_withdrawn(&self, number: u64) {
        let earliest = |known| (known == 0 || number < known).then_some(number);
        let _ = self.0.withdrawn.try_update(Ordering::AcqRel, Ordering::Acquire, earliest);
    }

    pub(super) fn is_behind_withdrawn(&self, number: u64) -> bool {
        (1..number).contains(&self.0.withdrawn.load(Ordering::Acquire))
    }

    /// When scripts wait for a leader, the lowest turn goes first. An origin that has never sent a script has 0.
    pub(super) fn turn(&self) -> u64 {
        self.0.turn.load(Ordering::Relaxed)
    }

    /// Equal only for equal origins, as long as both exist.
    pub(super) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Puts it behind all other origins.
    pub(super) fn end_turn(&self) {
        self.0.turn.store(LAST_TURN.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
    }
}

impl PartialEq for Origin {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
