//! Decides when a replica's garbage is collected, and how thoroughly.
//!
//! An incremental collection costs what was added and removed since the last one, and may miss some garbage. A full one reads all
//! sections, and so waits until a tenth of the replica has become garbage.

use std::sync::Arc;

use rivermark_history::{Collection, Collector, Extent, Threshold};
use rivermark_tasks::offload;
use tokio::time::Instant;

use crate::replica::ReplicaHistory;

/// After a repair or a collection that is not urgent, the pause is this many times as long as it took.
pub(crate) const PAUSE_FACTOR: u32 = 20;

/// What decides whether a collection is worth its cost. Sizes are before compression.
#[derive(Clone, Copy, Debug, Default)]
struct Garbage {
    /// Since the last collection.
    bytes: u64,
    since_full: u64,
    live_bytes: u64,
    /// The size of a full file.
    file_bytes: u64,
    is_urgent: bool,
    is_disk_short: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Now(Extent),
    AfterPause,
    No,
}

impl Garbage {
    fn collection(self) -> Due {
        if self.is_urgent || (self.bytes > 0 && self.since_full >= self.live_bytes / 10) {
            Due::Now(Extent::Full)
        } else if self.bytes == 0 {
            Due::No
        } else if self.is_disk_short && self.bytes >= self.file_bytes / 4 {
            Due::Now(Extent::Incremental)
        } else {
            Due::AfterPause
        }
    }
}

pub(crate) struct Collections {
    history: Arc<ReplicaHistory>,
    /// `None` while it runs.
    collector: Option<Collector>,
    next_at: Instant,
    was_disk_short: bool,
    /// The garbage that the replica had counted at the last full collection.
    garbage_at_full: u64,
}

/// Erasures are numbered from 1, and each does the work of all earlier ones.
#[derive(Clone, Copy, Default)]
pub(crate) struct Erasures {
    pub(crate) requested: u64,
    pub(crate) ended: u64,
    pub(crate) refused: Option<u64>,
}

/// The state that a collection is for.
struct Basis {
    garbage: u64,
    attach: u64,
    erasure: Option<u64>,
}

impl Collections {
    pub(crate) fn new(history: Arc<ReplicaHistory>) -> Self {
        Self { history, collector: None, next_at: Instant::now(), was_disk_short: false, garbage_at_full: 0 }
    }

    pub(crate) async fn run_if_due(&mut self) {
        let history = Arc::clone(&self.history);
        let began = Instant::now();
        let _collecting = history.collecting.lock().await;
        let Some((collection, basis)) = self.choose(began) else { return };
        let new = || Collector::new(Arc::clone(&history.files), history.cell.kind.blocks_of);
        let mut collector = self.collector.take().unwrap_or_else(new);
        let Some(Basis { garbage, attach, erasure }) = basis else {
            self.collector = offload(move || {
                collector.skip(collection.roots);
                collector
            })
            .await
            .ok();
            return;
        };
        let watched = Arc::clone(&history);
        let is_full = collection.extent == Extent::Full;
        let goes_on = move || !watched.stopping.is_cancelled() && watched.state.lock().files_attach == attach;
        let collect = move |_: &_| Ok(collector.collect(collection, &goes_on)?.then_some(collector));
        self.collector = history.change_files(collect).await.flatten();
        let mut state = history.state.lock();
        if self.collector.is_some() {
            state.garbage_collected = garbage;
            state.erasures.ended = erasure.unwrap_or(state.erasures.ended);
            if is_full {
                self.garbage_at_full = garbage;
            }
        } else {
            state.wants_snapshot = true;
            state.must_collect = true;
        }
        self.next_at = Instant::now() + began.elapsed() * PAUSE_FACTOR;
    }

    /// Takes the roots of the latest snapshot if their time has come. Without a basis, they only need to be noted.
    fn choose(&mut self, now: Instant) -> Option<(Collection, Option<Basis>)> {
        let node = Arc::clone(&self.history.context.node);
        let erasure = self.history.pending_erasure();
        let is_disk_short = node.is_disk_short();
        let mut state = self.history.state.lock();
        if state.snapshot.attach.id < state.files_attach {
            return None;
        }
        // Earlier collections have left files that are less than half dead.
        if !self.was_disk_short && is_disk_short && state.garbage > 0 {
            state.wants_snapshot = true;
            state.must_collect = true;
        }
        self.was_disk_short = is_disk_short;
        let is_urgent = state.must_collect && !state.wants_snapshot;
        let garbage = Garbage {
            bytes: state.snapshot.garbage.saturating_sub(state.garbage_collected),
            since_full: state.snapshot.garbage.saturating_sub(self.garbage_at_full),
            live_bytes: state.footprint.cold,
            file_bytes: node.store.options().file_bytes,
            is_urgent,
            is_disk_short,
        };
        let due = garbage.collection();
        if due == Due::AfterPause && now < self.next_at {
            return None;
        }
        let roots = state.roots.take()?;
        let erasure = erasure.filter(|_| is_urgent);
        let threshold = match erasure {
            Some(_) => Threshold::Any,
            None if is_disk_short || state.shares_files => Threshold::Tenth,
            None => Threshold::Half,
        };
        state.must_collect &= state.wants_snapshot;
        state.shares_files &= state.must_collect;
        let history = Arc::clone(&self.history);
        let collection = Collection {
            roots,
            extent: if let Due::Now(extent) = due { extent } else { Extent::Incremental },
            threshold,
            may_grow: Box::new(move || match erasure {
                Some(_) if node.is_disk_short() => {
                    history.state.lock().erasures.refused = erasure;
                    false
                }
                Some(_) | None => !node.is_disk_critical(),
            }),
        };
        let basis = Basis { garbage: state.snapshot.garbage, attach: state.files_attach, erasure };
        Some((collection, (due != Due::No).then_some(basis)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_much_garbage_is_worth_a_full_collection() {
        let full = Due::Now(Extent::Full);
        let incremental = Due::Now(Extent::Incremental);
        let usual = Garbage { live_bytes: 10_000, file_bytes: 400, ..Garbage::default() };
        let short = Garbage { is_disk_short: true, ..usual };
        let due = |base: Garbage| {
            [(0, 1000), (99, 99), (100, 999), (1, 1000)]
                .map(|(bytes, since_full)| Garbage { bytes, since_full, ..base }.collection())
        };
        assert_eq!(due(usual), [Due::No, Due::AfterPause, Due::AfterPause, full]);
        assert_eq!(due(short), [Due::No, Due::AfterPause, incremental, full]);
        assert_eq!(due(Garbage { live_bytes: 0, ..usual }), [Due::No, full, full, full]);
        assert_eq!(Garbage { is_urgent: true, ..usual }.collection(), full);
    }
}
