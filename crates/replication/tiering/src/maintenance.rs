//! The background work on a replica's history files: repair, garbage collection, and merging. One runs at a time.

use std::sync::Arc;
use std::time::Duration;

use rivermark_commands::Unreadable;
use rivermark_tasks::{Ticker, offload};
use rivermark_types::BlobId;
use tokio::time::Instant;

use crate::collection::{Collections, PAUSE_FACTOR};
use crate::fetch::{Fetcher, Gaps};
use crate::reading::describe;
use crate::replica::{LostEntries, ReplicaHistory};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often to look for files that somebody has removed, for each [`FILES_PER_LISTING_INTERVAL`].
const LISTING_INTERVAL: Duration = Duration::from_secs(5);
const FILES_PER_LISTING_INTERVAL: u64 = 1000;
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(2);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Files that are ahead of the machine may be the beginning of a snapshot whose transfer will be resumed.
const CAUGHT_UP_CHECKS: u32 = 30;

pub struct Maintenance {
    history: Arc<ReplicaHistory>,
    /// Whether the replica has applied what its leader has committed.
    has_caught_up: Box<dyn Fn() -> bool + Send + Sync>,
    caught_up_checks: u32,
    next_repair: Instant,
    collections: Collections,
}

impl Maintenance {
    pub fn new(history: Arc<ReplicaHistory>, has_caught_up: Box<dyn Fn() -> bool + Send + Sync>) -> Self {
        let collections = Collections::new(Arc::clone(&history));
        Self { history, has_caught_up, caught_up_checks: 0, next_repair: Instant::now(), collections }
    }

    /// Runs until the replica stops.
    pub async fn run(mut self, ticker: Ticker) {
        let mut checks = ticker.ticks(CHECK_INTERVAL);
        let stopping = self.history.stopping.clone();
        let mut listed_at = Instant::now();
        while stopping.run_until_cancelled(checks.tick()).await.is_some() {
            let intervals = self.history.files.usage().0.div_ceil(FILES_PER_LISTING_INTERVAL);
            if intervals > 0 && listed_at.elapsed() >= LISTING_INTERVAL * intervals as u32 {
                let files = Arc::clone(&self.history.files);
                // The call fails only if the runtime is shutting down.
                let _ = offload(move || files.check_names()).await;
                listed_at = Instant::now();
            }
            stopping.run_until_cancelled(self.repair_if_due()).await;
            self.history.collect_after_release();
            self.retire_strays().await;
            self.collections.run_if_due().await;
            let files = &self.history.files;
            if files.has_files_to_merge() || files.has_removable_files() {
                self.history
                    .change_files(|files| {
                        files.remove_retired()?;
                        files.merge_small_files()?;
                        // An erasure waits for a moment without retired files, which one merge after another would never leave.
                        Ok(files.remove_retired()?)
                    })
                    .await;
            }
        }
    }

    async fn repair_if_due(&mut self) {
        let history = Arc::clone(&self.history);
        let began = Instant::now();
        let suspicions = history.files.suspicions();
        let has_damage = history.files.is_suspect() || history.files.has_damaged_files();
        if began < self.next_repair {
            return;
        }
        let is_requested = std::mem::take(&mut history.state.lock().wants_repair);
        if !is_requested && !has_damage {
            return;
        }
        let repaired = Fetcher::new(&history).repair_all().await;
        let waited = repaired.as_ref().map_or(Duration::ZERO, |gaps| gaps.waited);
        match repaired {
            Ok(gaps) if gaps.blobs.is_empty() => {
                self.history
                    .change_files(move |files| {
                        if files.has_losses() {
                            files.record_losses(false)?;
                        }
                        Ok(files.clear_suspicions(suspicions)?)
                    })
                    .await;
                let mut state = history.state.lock();
                state.unrepaired = None;
                state.lost = LostEntries::None;
                state.unreadable = Unreadable::default();
                // The latest snapshot may need damaged blobs that the machine no longer does. A collection replaces damaged files.
                state.wants_snapshot |= has_damage;
                state.must_collect |= has_damage;
            }
            Ok(gaps) => self.report(gaps).await,
            Err(_) => {
                history.request_repair();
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
        let known = history.lost_entries();
        let located = LostEntries::Located(Arc::clone(&locations));
        let is_lost = is_certain || matches!(known, LostEntries::Located(_) | LostEntries::Unlocated);
        if is_certain && known != located {
            self.history.change_files(|files| Ok(files.record_losses(true)?)).await;
        }
        let cause = if is_certain {
            "are damaged on every replica"
        } else {
            "are damaged, and no other replica has sent them"
        };
        let unrepaired = describe(&locations).map(|what| format!("{what} {cause}"));
        let mut state = history.state.lock();
        if let Some(what) = unrepaired.as_ref().filter(|_| unrepaired != state.unrepaired) {
            tracing::error!(target: "rivermark_raft::replica::history::maintenance", shard = %history.shard, "{what}");
            // Or the replay after a restart may need them.
            state.wants_snapshot = true;
        }
        state.unreadable = Unreadable::default();
        if locations.is_empty() {
            state.lost = LostEntries::None;
        } else if is_lost {
            state.lost = located;
            state.unreadable.lost = blobs.into();
        } else {
            state.lost = LostEntries::Suspected(locations);
            state.unreadable.suspected = blobs.into();
        }
        state.unrepaired = unrepaired;
        state.wants_repair = true;
    }

    /// Blobs with ids that the machine has not reached are left from a predecessor, from a transfer that was not needed in
    /// the end, or from before a restart. Or the source of a migration made them after its Detach.
    async fn retire_strays(&mut self) {
        self.caught_up_checks = if (self.has_caught_up)() { self.caught_up_checks + 1 } else { 0 };
        if self.caught_up_checks < CAUGHT_UP_CHECKS && self.history.pending_erasure().is_none() {
            return;
        }
        self.caught_up_checks = 0;
        let history = Arc::clone(&self.history);
        let across = self.with_last_needed(|id| history.files.has_files_across(id).then_some(id)).flatten();
        if let Some(id) = across
            && self.history.change_files(move |files| files.split_files_at(id)).await.is_some()
        {
            // Earlier collections had to keep those files whole.
            let mut state = history.state.lock();
            state.wants_snapshot = true;
            state.must_collect = true;
            state.shares_files = true;
        }
        self.with_last_needed(|id| history.files.retire_above(id));
    }

    /// Calls `act` with the highest id for which the replica may rely on a file, and keeps that from rising meanwhile. `None` while
    /// it is not known.
    fn with_last_needed<T>(&self, act: impl FnOnce(BlobId) -> T) -> Option<T> {
        let (last_attach, last_blob) = self.history.last_blob();
        let state = self.history.state.lock();
        if state.fills > 0 || last_attach < state.files_attach {
            return None;
        }
        Some(act(last_blob.max(state.claimed)))
    }
}
