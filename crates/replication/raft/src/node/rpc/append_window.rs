//! Limits the bytes of the appends that a follower has taken from one stream and not yet answered.
//!
//! The engine limits only their number, to 64, and keeps each in memory until the disk has it. A follower that catches up gets a MiB
//! in each, faster than a busy disk writes them. While the window is full, the stream's flow control stops the leader.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::type_config::{AppendRequest, payload_bytes};

/// What one sync can cover. With 10 ms for each, that allows more than a gigabyte per second.
const WINDOW_BYTES: usize = 16 << 20;

pub(super) struct AppendWindow {
    free_bytes: Arc<Semaphore>,
    /// One for each unanswered append, in their order.
    taken: Mutex<VecDeque<OwnedSemaphorePermit>>,
}

impl AppendWindow {
    pub(super) fn new() -> Self {
        Self { free_bytes: Arc::new(Semaphore::new(WINDOW_BYTES)), taken: Mutex::default() }
    }

    /// Waits until the append fits. One that is larger than the window waits until all others are answered.
    pub(super) async fn admit(self: Arc<Self>, request: AppendRequest) -> AppendRequest {
        let bytes = request.entries.iter().map(payload_bytes).sum::<usize>().min(WINDOW_BYTES) as u32;
        let permit = Arc::clone(&self.free_bytes).acquire_many_owned(bytes).await;
        self.taken.lock().push_back(permit.expect("the semaphore is never closed"));
        request
    }

    /// Frees the bytes of the oldest append.
    pub(super) fn answered(&self) {
        self.taken.lock().pop_front();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::EntryPayload;

    use super::*;
    use crate::type_config::{Entry, LeaderId, LogId, Payload, Vote};

    /// Offers an append with entries of so many MiB, and returns whether it is admitted at once.
    fn admits(window: &Arc<AppendWindow>, mib: &[usize]) -> bool {
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1.into() }, index: 1 };
        let entry = |mib| Entry { log_id, payload: EntryPayload::Normal(Payload(vec![0; mib << 20].into())) };
        let request = AppendRequest {
            vote: Vote::new_committed(1, 1.into()),
            prev_log_id: None,
            entries: mib.iter().copied().map(entry).collect(),
            leader_commit: None,
        };
        Arc::clone(window).admit(request).now_or_never().is_some()
    }

    #[test]
    fn an_answer_makes_as_much_room_as_its_append_took() {
        let window = Arc::new(AppendWindow::new());
        assert!(admits(&window, &[]) && admits(&window, &[3, 3]) && admits(&window, &[10]));
        window.answered();
        assert!(!admits(&window, &[1]));
        window.answered();
        assert!(!admits(&window, &[7]));
        assert!(admits(&window, &[6]));
    }

    #[test]
    fn an_append_larger_than_the_window_is_admitted_alone() {
        let window = Arc::new(AppendWindow::new());
        assert!(admits(&window, &[1]));
        assert!(!admits(&window, &[40]));
        window.answered();
        assert!(admits(&window, &[40]));
        assert!(!admits(&window, &[1]));
    }
}
