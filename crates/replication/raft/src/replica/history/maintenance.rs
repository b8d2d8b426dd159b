//! The background work on a replica's history files: repair, garbage collection, and merging. One runs at a time.

use std::sync::Arc;
use std::time::Duration;

use rivermark_history::{Collection, ShardHistory};
use rivermark_store::StoreError;
use rivermark_types::BlobId;
use tokio::time::Instant;

use super::fetch::Gaps;
use super::reading::describe;
use super::{LostEntries, ReplicaHistory};
use crate::offload::offload;
use crate::ticker::Ticker;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often to look for files that somebody has removed.
const LISTING_INTERVAL: Duration = Duration::from_secs(5);
/// A repair or a collection reads all sections. If it is not urgent, the pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 20;
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(2);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Files that are ahead of the machine may be the beginning of a snapshot whose transfer will be resumed.
const CAUGHT_UP_CHECKS: u32 = 30;

/// What decides whether a collection is worth its cost. Sizes are before compression.
#[derive(Clone, Copy, Debug, Default)]
struct Garbage {
    bytes: u64,
    live_bytes: u64,
    /// The size of a full file.
    file_bytes: u64,
    is_urgent: bool,
    is_disk_short: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Now,
    AfterPause,
    No,
}

impl Garbage {
    fn collection(self) -> Due {
        if self.is_urgent || (self.bytes > 0 && self.bytes >= self.live_bytes / 10) {
            Due::Now
        } else if self.bytes >= self.file_bytes / 4 || (self.is_disk_short && self.bytes > 0) {
            if self.is_disk_short && self.bytes >= self.file_bytes / 4 { Due::Now } else { Due::AfterPause }
        } else {
            Due::No
        }
    }
}

pub(crate) struct Maintenance {
    history: Arc<ReplicaHistory>,
    /// Whether the replica has applied what its leader has committed.
    has_caught_up: Box<dyn Fn() -> bool + Send + Sync>,
    caught_up_checks: u32,
    next_repair: Instant,
    next_collection: Instant,
    was_disk_short: bool,
}

impl Maintenance {
    pub(crate) fn new(
        history: Arc<ReplicaHistory>,
        has_caught_up: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> Self {
        let now = Instant::now();
        Self {
            history,
            has_caught_up,
            caught_up_checks: 0,
            next_repair: now,
            next_collection: now,
            was_disk_short: false,
        }
    }

    /// Runs until the replica stops.
    pub(crate) async fn run(mut self, ticker: Ticker) {
        let (mut checks, stopping) = (ticker.ticks(CHECK_INTERVAL), self.history.stopping.clone());
        let mut next_listing = Instant::now() + LISTING_INTERVAL;
        while stopping.run_until_cancelled(checks.tick()).await.is_some() {
            if Instant::now() >= next_listing && self.history.files.usage().0 > 0 {
                let files = Arc::clone(&self.history.files);
                // It fails only if the runtime is shutting down.
                let _ = offload(move || files.check_names()).await;
                next_listing = Instant::now() + LISTING_INTERVAL;
            }
            stopping.run_until_cancelled(self.repair_if_due()).await;
            self.history.collect_after_release();
            self.collect_if_due().await;
            self.retire_strays().await;
            let files = &self.history.files;
            if files.has_files_to_merge() || files.has_removable_files() {
                self.change_files(|files| {
                    files.remove_retired()?;
                    files.merge_small_files()
                })
                .await;
            }
        }
    }

    async fn repair_if_due(&mut self) {
        let (history, began) = (Arc::clone(&self.history), Instant::now());
        let (suspicions, has_damage) =
            (history.files.suspicions(), history.files.is_suspect() || history.files.has_damaged_files());
        if began < self.next_repair || !(std::mem::take(&mut history.state.lock().wants_repair) || has_damage)
        {
            return;
        }
        let repaired = history.repair_all().await;
        let waited = repaired.as_ref().map_or(Duration::ZERO, |gaps| gaps.waited);
        match repaired {
            Ok(gaps) if gaps.blobs.is_empty() => {
                self.change_files(move |files| {
                    if files.has_losses() {
                        files.record_losses(false)?;
                    }
                    Ok(files.clear_suspicions(suspicions)?)
                })
                .await;
                let mut state = history.state.lock();
                (state.unrepaired, state.lost, state.lost_blobs) = Default::default();
                // The latest snapshot may need damaged blobs that the machine no longer does. A collection replaces damaged files.
                state.wants_snapshot |= has_damage;
                state.must_collect |= has_damage;
            }
            Ok(gaps) => self.report(gaps).await,
            Err(_) => {
                // Writes must not wait for a repair that fails: it may need them to free disk space.
                let mut state = history.state.lock();
                if state.lost == LostEntries::Unlocated {
                    state.lost = LostEntries::None;
                }
                state.wants_repair = true;
            }
        }
        self.next_repair = Instant::now()
            + (began.elapsed().saturating_sub(waited) * PAUSE_FACTOR)
                .clamp(REPAIR_PAUSE_MIN, REPAIR_PAUSE_MAX);
    }

    async fn report(&self, Gaps { blobs, is_certain, .. }: Gaps) {
        let history = &self.history;
        let locations: Arc<[_]> = history.locate(blobs.clone()).await.into();
        // Entries that were lost stay so while a replica does not answer.
        let (known, located) = (history.lost_entries(), LostEntries::Located(Arc::clone(&locations)));
        let is_lost = is_certain || matches!(known, LostEntries::Located(_) | LostEntries::Unlocated);
        if is_certain && known != located {
            self.change_files(|files| Ok(files.record_losses(true)?)).await;
        }
        let cause = if is_certain {
            "are damaged on every replica"
        } else {
            "are damaged, and no other replica has sent them"
        };
        let (unrepaired, mut state) =
            (describe(&locations).map(|what| format!("{what} {cause}")), history.state.lock());
        if let Some(what) = unrepaired.as_ref().filter(|_| unrepaired != state.unrepaired) {
            tracing::error!(shard = %history.shard, "{what}");
        }
        (state.lost, state.lost_blobs) = match is_lost {
            _ if locations.is_empty() => Default::default(),
            true => (located, blobs),
            false => (LostEntries::Suspected(locations), Default::default()),
        };
        (state.unrepaired, state.wants_repair) = (unrepaired, true);
    }

    async fn collect_if_due(&mut self) {
        let (history, began) = (Arc::clone(&self.history), Instant::now());
        let is_disk_short = history.context.node.is_disk_short();
        let _collecting = history.collecting.lock().await;
        let (roots, garbage, attach, is_thorough) = {
            let mut state = history.state.lock();
            if state.snapshot.attach.id < state.files_attach {
                return;
            }
            // Earlier collections have left files that are less than half dead.
            if !std::mem::replace(&mut self.was_disk_short, is_disk_short)
                && is_disk_short
                && state.garbage > 0
            {
                (state.wants_snapshot, state.must_collect) = (true, true);
            }
            let garbage = Garbage {
                bytes: state.snapshot.garbage.saturating_sub(state.garbage_collected),
                live_bytes: state.footprint.cold,
                file_bytes: history.context.node.store.options().file_bytes,
                is_urgent: state.must_collect && !state.wants_snapshot,
                is_disk_short,
            };
            let due = garbage.collection();
            let roots = state.roots.take_if(|_| due != Due::AfterPause || began >= self.next_collection);
            let Some(roots) = roots.filter(|_| due != Due::No) else { return };
            state.must_collect &= state.wants_snapshot;
            let is_thorough = is_disk_short || state.shares_files;
            state.shares_files &= state.must_collect;
            (roots, state.snapshot.garbage, state.files_attach, is_thorough)
        };
        let collection = Collection { roots, blocks_of: history.cell.kind.blocks_of, is_thorough };
        let watched = Arc::clone(&history);
        let goes_on = move || !watched.stopping.is_cancelled() && watched.state.lock().files_attach == attach;
        let is_done = self.change_files(move |files| files.collect(collection, &goes_on)).await;
        let mut state = history.state.lock();
        if is_done {
            state.garbage_collected = garbage;
        } else {
            (state.wants_snapshot, state.must_collect) = (true, true);
        }
        self.next_collection = Instant::now() + began.elapsed() * PAUSE_FACTOR;
    }

    /// Blobs with ids that the machine has not reached are left from a predecessor, from a transfer that was not needed in
    /// the end, or from before a restart. Or the source of a migration made them after its Detach.
    async fn retire_strays(&mut self) {
        self.caught_up_checks = if (self.has_caught_up)() { self.caught_up_checks + 1 } else { 0 };
        if self.caught_up_checks < CAUGHT_UP_CHECKS {
            return;
        }
        self.caught_up_checks = 0;
        let history = Arc::clone(&self.history);
        let across = self.with_last_needed(|id| history.files.has_files_across(id).then_some(id)).flatten();
        if let Some(id) = across
            && self.change_files(move |files| files.split_files_at(id)).await
        {
            // Earlier collections had to keep those files whole.
            let mut state = history.state.lock();
            (state.wants_snapshot, state.must_collect, state.shares_files) = (true, true, true);
        }
        self.with_last_needed(|id| history.files.retire_above(id));
    }

    /// Calls `act` with the highest id for which the replica may rely on a file, and keeps that from rising meanwhile. `None` while
    /// it is not known.
    fn with_last_needed<T>(&self, act: impl FnOnce(BlobId) -> T) -> Option<T> {
        let (last_attach, last_blob) = self.history.last_blob();
        let state = self.history.state.lock();
        (state.fills == 0 && last_attach >= state.files_attach).then(|| act(last_blob.max(state.claimed)))
    }

    /// Returns whether it succeeded.
    async fn change_files(
        &self,
        change: impl FnOnce(&Arc<ShardHistory>) -> Result<(), StoreError> + Send + 'static,
    ) -> bool {
        let files = Arc::clone(&self.history.files);
        let Ok(changed) = offload(move || change(&files)).await else { return false };
        changed.map_err(|error| self.history.fail_unless_disk_full(&error.into())).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collection_is_due_when_it_frees_enough_for_its_cost() {
        let usual = Garbage { live_bytes: 10_000, file_bytes: 400, ..Garbage::default() };
        let short = Garbage { is_disk_short: true, ..usual };
        let due = |base: Garbage| [0, 99, 100, 1000].map(|bytes| Garbage { bytes, ..base }.collection());
        assert_eq!(due(usual), [Due::No, Due::No, Due::AfterPause, Due::Now]);
        assert_eq!(due(short), [Due::No, Due::AfterPause, Due::Now, Due::Now]);
        assert_eq!(due(Garbage { live_bytes: 0, ..usual }), [Due::No, Due::Now, Due::Now, Due::Now]);
        assert_eq!(Garbage { is_urgent: true, ..usual }.collection(), Due::Now);
    }
}
