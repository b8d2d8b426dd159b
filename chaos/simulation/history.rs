//! History on the simulated disk: its sizes, and the invariants that hold in every run.

pub mod blobs;
pub mod erasure;
pub mod files;
pub mod loss;
pub mod old_entries;
pub mod power;
pub mod sharing;

use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rivermark_commands::MachineKind;
use rivermark_raft::{HistoryOptions, HistoryStats, ReplicaError, ReplicaStatus};
use rivermark_stream::streams_with_sections_of;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::clients::connect;
use crate::cluster::Machine;
use crate::final_checks::ask;

const KIB: u64 = 1024;
/// Disk space must come back within this time of a deletion.
const FREED_WITHIN: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Sizes at which a few kilobytes of entries are written out, evicted, collected and merged.
#[derive(Clone, Copy, Debug)]
pub struct HistorySizes {
    /// `memory_bytes` is `history-memory`.
    pub options: HistoryOptions,
    /// `stream-node-max-entries`.
    pub block_entries: u32,
    section_blocks: usize,
}

impl HistorySizes {
    pub fn new(seed: u64) -> Self {
        fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
            *choices.choose(random).expect("there are choices")
        }
        let random = &mut StdRng::seed_from_u64(seed.rotate_left(11));
        let options = HistoryOptions {
            memory_bytes: pick(random, &[1, 2 * KIB, 8 * KIB, 8 * KIB, 32 * KIB, 32 * KIB, 16 * KIB * KIB]),
            file_bytes: pick(random, &[KIB, 4 * KIB, 16 * KIB, 64 * KIB]),
            frame_bytes: pick(random, &[1, 256, 1024, 32 * 1024]),
            window_blobs: pick(random, &[4, 16, 64, 4096]),
            ..HistoryOptions::default()
        };
        Self {
            options,
            block_entries: pick(random, &[1, 2, 3, 5, 10, 100]),
            section_blocks: pick(random, &[2, 4, 16]),
        }
    }

    /// Shrinks the sizes, for scenarios that need many blobs, and reads that reach the disk.
    pub fn cold(self) -> Self {
        let options = HistoryOptions { memory_bytes: self.options.memory_bytes.min(2 * KIB), ..self.options };
        Self { options, block_entries: self.block_entries.min(3), ..self }
    }

    pub fn streams(self) -> MachineKind {
        match self.section_blocks {
            2 => streams_with_sections_of::<2>(),
            4 => streams_with_sections_of::<4>(),
            _ => streams_with_sections_of::<16>(),
        }
    }
}

impl fmt::Display for HistorySizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HistoryOptions { memory_bytes, file_bytes, frame_bytes, window_blobs, .. } = self.options;
        write!(
            f,
            "history-memory {memory_bytes}, {} entries per block, {} blocks per section, frames of {frame_bytes} and files of \
             {file_bytes} bytes, windows of {window_blobs} blobs",
            self.block_entries, self.section_blocks
        )
    }
}

/// Shows which paths of history have run.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct HistoryTotals {
    written_bytes: u64,
    collected_bytes: u64,
    fetched_bytes: u64,
    cache_misses: u64,
    damage_found: u64,
}

impl AddAssign for HistoryTotals {
    fn add_assign(&mut self, other: Self) {
        self.written_bytes += other.written_bytes;
        self.collected_bytes += other.collected_bytes;
        self.fetched_bytes += other.fetched_bytes;
        self.cache_misses += other.cache_misses;
        self.damage_found += other.damage_found;
    }
}

impl fmt::Display for HistoryTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [written, collected, fetched] =
            [self.written_bytes, self.collected_bytes, self.fetched_bytes].map(|bytes| bytes.div_ceil(KIB));
        write!(
            f,
            "history: {written} KiB written, {collected} KiB collected, {fetched} KiB fetched, {} cache misses, damage found {} times",
            self.cache_misses, self.damage_found
        )
    }
}

/// Watches the history of one machine, over all its incarnations.
#[derive(Default)]
pub struct HistoryObserver {
    /// Whether a fault has damaged its history files. Otherwise any damage is a bug, which a repair from peers would hide.
    pub expects_damage: bool,
    earlier: HistoryTotals,
    current: HistoryTotals,
}

impl HistoryObserver {
    /// Returns a description of the invariant that the running node has broken, if any.
    pub fn observe(&mut self, stats: &HistoryStats, replicas: &[ReplicaStatus]) -> Option<String> {
        let &HistoryStats {
            written_bytes, collected_bytes, fetched_bytes, cache_misses, damage_found, ..
        } = stats;
        self.current =
            HistoryTotals { written_bytes, collected_bytes, fetched_bytes, cache_misses, damage_found };
        if stats.unforeseen_reads > 0 {
            return Some("has read a cold blob that it had not foreseen".to_owned());
        }
        if self.expects_damage {
            return None;
        }
        let is_damaged = |of: &ReplicaStatus| matches!(of.failure, Some(ReplicaError::HistoryDamaged(_)));
        (damage_found > 0 || replicas.iter().any(is_damaged))
            .then(|| "has found its history damaged, although no fault has touched it".to_owned())
    }

    /// Adds the counts of the process to the totals. Must be called when the process ends, because the next one counts from zero.
    pub fn end_incarnation(&mut self) {
        self.earlier += std::mem::take(&mut self.current);
    }

    pub fn totals(&self) -> HistoryTotals {
        let mut totals = self.earlier;
        totals += self.current;
        totals
    }
}

/// Deletes everything. Returns a finding if a history file outlives that, although no further command is sent.
///
/// # Errors
/// If the cluster does not serve.
pub async fn check_files_are_freed(machines: &[Arc<Machine>]) -> Result<Option<String>> {
    ask(&mut connect(1).await?, &["FLUSHALL"]).await?;
    let deadline = Instant::now() + FREED_WITHIN;
    loop {
        let mut left = machines.iter().map(|machine| (machine.id, files::all_paths(&machine.files())));
        let Some((node, paths)) = left.find(|(_, paths)| !paths.is_empty()) else { return Ok(None) };
        if Instant::now() >= deadline {
            return Ok(Some(format!("{FREED_WITHIN:?} after FLUSHALL, node {node} still has {paths:?}")));
        }
        sleep(POLL_PAUSE).await;
    }
}
