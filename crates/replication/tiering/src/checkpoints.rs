//! Images that a replica takes of its machine at checkpoints. Replicas can only be compared at the same log index.
//!
//! An image keeps deleted data in memory, so images exist only while a comparison is in progress.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_commands::Image;
use rivermark_tasks::{drop_in_background, offload};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// How long a replica watches for checkpoints after a watch request.
const WATCH_FOR: Duration = Duration::from_secs(60);
/// How many images are kept. More than one may be needed, because comparisons may overlap, and the batches with which earlier
/// releases make keys expire are checkpoints as well.
const IMAGES_MAX: usize = 64;

/// Digests leave half of the CPUs to clients, however many comparisons overlap.
static DIGEST_PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))));

#[derive(Default)]
pub struct Checkpoints(Mutex<State>);

#[derive(Default)]
struct State {
    /// The deadline of each comparison that has not taken its image yet, the earliest first.
    watchers: VecDeque<Instant>,
    images: VecDeque<(u64, Box<dyn Image>)>,
    last_digest_took: Duration,
}

impl Checkpoints {
    pub fn watch(&self) {
        self.0.lock().watchers.push_back(Instant::now() + WATCH_FOR);
    }

    /// The apply loop calls this at every checkpoint.
    pub fn pass(&self, index: u64, image: impl FnOnce() -> Box<dyn Image>) {
        let mut state = self.0.lock();
        if state.watchers.is_empty() {
            return;
        }
        if state.images.len() == IMAGES_MAX {
            drop_in_background(state.images.pop_front());
        }
        state.images.push_back((index, image()));
    }

    /// Ends a comparison, and returns the digest of the image taken at its index. The error is human-readable.
    pub async fn digest(&self, index: u64) -> Result<u64, String> {
        let image = self.take(index).ok_or("the replica skipped the checkpoint by installing a snapshot")?;
        let permit = DIGEST_PERMITS.acquire().await;
        let digesting = offload(move || {
            let _permit = permit;
            let began = Instant::now();
            (image.digest(), began.elapsed())
        });
        let (digest, took) = digesting.await.map_err(|error| error.to_string())?;
        self.0.lock().last_digest_took = took;
        Ok(digest)
    }

    pub fn last_digest_took(&self) -> Duration {
        self.0.lock().last_digest_took
    }

    fn take(&self, index: u64) -> Option<Box<dyn Image>> {
        let mut state = self.0.lock();
        state.watchers.pop_front();
        let place = state.images.iter().position(|(found, _)| *found == index)?;
        state.images.remove(place).map(|(_, image)| image)
    }

    /// Drops the images if no comparison needs them. Must be called regularly.
    pub fn release_unwanted(&self) {
        let mut state = self.0.lock();
        state.watchers.retain(|until| Instant::now() < *until);
        if state.watchers.is_empty() && !state.images.is_empty() {
            drop_in_background(std::mem::take(&mut state.images));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image() -> Box<dyn Image> {
        (rivermark_stream::STREAMS.empty)().image()
    }

    #[tokio::test(start_paused = true)]
    async fn comparisons_overlap_in_any_order_and_leave_nothing_behind() {
        let checkpoints = Checkpoints::default();
        for _ in 0..8 {
            checkpoints.watch();
        }
        for index in 0..10 {
            checkpoints.pass(index, image);
        }
        assert!((0..8).rev().all(|index| checkpoints.take(index).is_some()));
        checkpoints.release_unwanted();
        checkpoints.pass(10, image);
        assert!(checkpoints.0.lock().images.is_empty());
        // This comparison never asks for its digest.
        checkpoints.watch();
        checkpoints.pass(11, image);
        tokio::time::advance(WATCH_FOR).await;
        checkpoints.release_unwanted();
        assert!(checkpoints.0.lock().images.is_empty());
    }
}
