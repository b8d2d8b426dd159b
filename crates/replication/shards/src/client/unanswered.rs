//! The requests to one shard that wait for an answer, so that the node can report a shard that does not serve it.
//!
//! A request is registered only once it is overdue, so those that are answered in time cost nothing here.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A caller that waits asks the leader again within this time.
const BUSY_REPORT_HOLDS: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Unanswered(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By their start and a number that tells them apart.
    waits: BTreeSet<(Instant, u64)>,
    last_number: u64,
    /// When the leader last said that it runs a long script.
    script_reported_at: Option<Instant>,
}

/// A wait, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Overdue {
    unanswered: Arc<Unanswered>,
    key: (Instant, u64),
}

impl Unanswered {
    pub(crate) fn register(self: &Arc<Self>, since: Instant) -> Overdue {
        let mut state = self.0.lock();
        state.last_number += 1;
        let key = (since, state.last_number);
        state.waits.insert(key);
        Overdue { unanswered: Arc::clone(self), key }
    }

    pub(crate) fn longest_wait(&self) -> Option<Duration> {
        self.0.lock().waits.first().map(|(since, _)| since.elapsed())
    }

    pub(crate) fn note_script(&self) {
        self.0.lock().script_reported_at = Some(Instant::now());
    }

    pub(crate) fn waits_for_script(&self) -> bool {
        self.0.lock().script_reported_at.is_some_and(|at| at.elapsed() < BUSY_REPORT_HOLDS)
    }
}

impl Drop for Overdue {
    fn drop(&mut self) {
        self.unanswered.0.lock().waits.remove(&self.key);
    }
}
