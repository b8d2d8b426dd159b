//! Decides when a replica's garbage is collected, and how thoroughly.
//!
//! An incremental collection costs what was added and removed since the last one, and may miss some garbage. A full one reads all
//! sections, and so waits until a tenth of the replica has become garbage.

use std::sync::Arc;

use rivermark_history::{Collection, Collector, Extent, Threshold};
use tokio::time::Instant;

use super::ReplicaHistory;
use crate::offload::offload;

/// After a repair or a collection that is not urgent, the pause is this many times as long as it took.
pub(super) const PAUSE_FACTOR: u32 = 20;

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

pub(super) struct Collections {
    history: Arc<ReplicaHistory>,
    /// `None` while it runs.
    collector: Option<Collector>,
    next_at: Instant,
    was_disk_short: bool,
    /// The garbage that the replica had counted at the last full collection.
    garbage_at_full: u64,
}

/// They are numbered from 1, and each does the work of all earlier ones.
#[derive(Clone, Copy, Default)]
pub(super) struct Erasures {
    requested: u64,
    ended: u64,
    refused: Option<u64>,
}

/// The state that a collection is for.
struct Basis {
    garbage: u64,
    attach: u64,
    erasure: Option<u64>,
}

impl Collections {
    pub(super) fn new(history: Arc<ReplicaHistory>) -> Self {
        Self { history, collector: None, next_at: Instant::now(), was_disk_short: false, garbage_at_full: 0 }
    }

    pub(super) async fn run_if_due(&mut self) {
        let (history, began) = (Arc::clone(&self.history), Instant::now());
        let _collecting = history.collecting.lock().await;
        let Some((collection, basis)) = self.choose(began) else { return };
        let new = || Collector::new(Arc::clone(&history.files), history.cell.kind.blocks_of);
        let mut collector = self.collector.take().unwrap_or_else(new);
        let Some(Basis { garbage, attach, erasure }) = basis else {
            self.collector = offload(move || (collector.skip(collection.roots), collector).1).await.ok();
            return;
        };
        let (watched, is_full) = (Arc::clone(&history), collection.extent == Extent::Full);
        let goes_on = move || !watched.stopping.is_cancelled() && watched.state.lock().files_attach == attach;
        let collect = move |_: &_| Ok(collector.collect(collection, &goes_on)?.then_some(collector));
        self.collector = history.change_files(collect).await.flatten();
        let mut state = history.state.lock();
        if self.collector.is_some() {
            state.garbage_collected = garbage;
            state.erasures.ended = erasure.unwrap_or(state.erasures.ended);
            self.garbage_at_full = if is_full { garbage } else { self.garbage_at_full };
        } else {
            (state.wants_snapshot, state.must_collect) = (true, true);
        }
        self.next_at = Instant::now() + began.elapsed() * PAUSE_FACTOR;
    }

    /// Takes the roots of the latest snapshot if their time has come. Without a basis, they only need to be noted.
    fn choose(&mut self, now: Instant) -> Option<(Collection, Option<Basis>)> {
        let (node, erasure) = (Arc::clone(&self.history.context.node), self.history.pending_erasure());
        let (is_disk_short, mut state) = (node.is_disk_short(), self.history.state.lock());
        if state.snapshot.attach.id < state.files_attach {
            return None;
        }
        // Earlier collections have left files that are less than half dead.
        if !std::mem::replace(&mut self.was_disk_short, is_disk_short) && is_disk_short && state.garbage > 0 {
            (state.wants_snapshot, state.must_collect) = (true, true);
        }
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
        let roots = state.roots.take_if(|_| due != Due::AfterPause || now >= self.next_at)?;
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

impl ReplicaHistory {
    /// Asks for a snapshot, and for a collection that leaves nothing in files that this snapshot does not need. Returns the number
    /// for [`Self::is_erased`].
    pub(crate) fn request_erasure(&self) -> u64 {
        let mut state = self.state.lock();
        (state.wants_snapshot, state.must_collect) = (true, true);
        state.erasures.requested += 1;
        state.erasures.requested
    }

    /// `None` until it has ended, and false if the disk had no room to rewrite the files that shards share.
    pub(crate) fn is_erased(&self, erasure: u64) -> Option<bool> {
        let Erasures { ended, refused, .. } = self.state.lock().erasures;
        (ended >= erasure).then_some(refused != Some(ended))
    }

    pub(super) fn pending_erasure(&self) -> Option<u64> {
        let Erasures { requested, ended, .. } = self.state.lock().erasures;
        (requested > ended).then_some(requested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_much_garbage_is_worth_a_full_collection() {
        let (full, incremental) = (Due::Now(Extent::Full), Due::Now(Extent::Incremental));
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
