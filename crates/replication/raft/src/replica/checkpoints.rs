//! Images that a replica takes of its machine at checkpoints. Replicas can only be compared at the same log index.
//!
//! An image keeps deleted data in memory, so there are none unless a comparison is under way.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_commands::Image;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::offload::{file_work, free_elsewhere};

/// How long a replica watches for checkpoints after it was told to.
const WATCH_FOR: Duration = Duration::from_secs(60);
/// How many images are kept. More than one may be needed, because the empty batches that make keys expire are checkpoints as
/// well, and comparisons may overlap.
const IMAGES_MAX: usize = 64;

/// Digests leave half of the processors to clients, however many comparisons overlap.
static DIGESTING: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))));

#[derive(Default)]
pub(crate) struct Checkpoints(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// When each comparison that has not taken its image is given up, the earliest first.
    watchers: VecDeque<Instant>,
    images: VecDeque<(u64, Box<dyn Image>)>,
    last_digest_took: Duration,
}

impl Checkpoints {
    pub(crate) fn watch(&self) {
        self.0.lock().watchers.push_back(Instant::now() + WATCH_FOR);
    }

    /// The apply loop calls this at every checkpoint.
    pub(crate) fn pass(&self, index: u64, image: impl FnOnce() -> Box<dyn Image>) {
        let mut kept = self.0.lock();
        if kept.watchers.is_empty() {
            return;
        }
        if kept.images.len() == IMAGES_MAX {
            free_elsewhere(kept.images.pop_front());
        }
        kept.images.push_back((index, image()));
    }

    /// Ends a comparison, and returns the digest of the image taken at its index. The error is for people.
    pub(crate) async fn digest(&self, index: u64) -> Result<u64, String> {
        let image = self.take(index).ok_or("it came past the checkpoint by a snapshot")?;
        let turn = DIGESTING.acquire().await;
        let digesting = file_work(move || {
            let (_turn, began) = (turn, Instant::now());
            (image.digest(), began.elapsed())
        });
        let (digest, took) = digesting.await.map_err(|error| error.to_string())?;
        self.0.lock().last_digest_took = took;
        Ok(digest)
    }

    pub(crate) fn last_digest_took(&self) -> Duration {
        self.0.lock().last_digest_took
    }

    fn take(&self, index: u64) -> Option<Box<dyn Image>> {
        let mut kept = self.0.lock();
        kept.watchers.pop_front();
        let place = kept.images.iter().position(|(found, _)| *found == index)?;
        kept.images.remove(place).map(|(_, image)| image)
    }

    /// Drops the images if no comparison needs them. Must be called regularly.
    pub(crate) fn release_unwanted(&self) {
        let mut kept = self.0.lock();
        kept.watchers.retain(|until| Instant::now() < *until);
        if kept.watchers.is_empty() && !kept.images.is_empty() {
            free_elsewhere(std::mem::take(&mut kept.images));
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
        (0..8).for_each(|_| checkpoints.watch());
        (0..10).for_each(|index| checkpoints.pass(index, image));
        assert!((0..8).rev().all(|index| checkpoints.take(index).is_some()));
        checkpoints.release_unwanted();
        checkpoints.pass(10, image);
        assert!(checkpoints.0.lock().images.is_empty());
        // This comparison never comes back.
        checkpoints.watch();
        checkpoints.pass(11, image);
        tokio::time::advance(WATCH_FOR).await;
        checkpoints.release_unwanted();
        assert!(checkpoints.0.lock().images.is_empty());
    }
}
