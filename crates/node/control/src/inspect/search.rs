//! Bounds what searches cost a node: each request gets a moment of one thread, and only a few run at once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rivermark_inspect::Failure;
use rivermark_inspect::peek::Peek;
use rivermark_inspect::search::{SearchRequest, SearchResults};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

const SEARCH_TIME_MAX: Duration = Duration::from_millis(500);
const SEARCHES_AT_ONCE: usize = 2;
/// Well below the time for which other nodes wait for a response.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct SearchSlots(Arc<Semaphore>);

/// A slot moves to the thread that searches, which goes on even if the client disconnects.
pub(super) struct SearchSlot {
    _permit: OwnedSemaphorePermit,
}

impl Default for SearchSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SEARCHES_AT_ONCE)))
    }
}

impl SearchSlots {
    pub(super) async fn acquire(&self) -> Result<SearchSlot, Failure> {
        match timeout(QUEUE_TIMEOUT, Arc::clone(&self.0).acquire_owned()).await {
            Ok(Ok(permit)) => Ok(SearchSlot { _permit: permit }),
            _ => {
                Err(Failure::Unavailable("the node is busy with other searches: try again later".to_owned()))
            }
        }
    }
}

impl SearchSlot {
    pub(super) fn search(&self, peek: &Peek<'_>, request: &SearchRequest) -> Result<SearchResults, Failure> {
        let deadline = Instant::now() + SEARCH_TIME_MAX;
        peek.search(request, &|| Instant::now() >= deadline)
    }
}
