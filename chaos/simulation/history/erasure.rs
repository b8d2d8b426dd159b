//! Erases removed entries. During the faults that only has to do no harm. At the end, no disk may have a removed value afterwards,
//! even after a power failure, and every disk of a shard must still have the others.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_control::erasure::{Erased, erase_deleted};
use rivermark_fs::{CrashOptions, FileSystem, SimulatedFileSystem, Unsynced};
use rivermark_raft::AdminClient;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::connect;
use crate::cluster::{ClusterSpec, DATA_DIRECTORY, Machine};
use crate::features::Feature;
use crate::features::activity::Active;
use crate::final_checks::ask;
use crate::history::blobs::DiskBlobs;
use crate::operator::{cluster_id, operator};
use crate::ranges;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);
/// The longest pause between two erasures during the faults.
const PAUSE_MS_MAX: RangeInclusive<u64> = 100..=5_000;
/// `--wait-seconds`.
const WAIT_MS: RangeInclusive<u64> = 1_000..=3_600_000;
/// Each replica takes a few seconds, one after the other.
const TIMEOUT: Duration = Duration::from_secs(90);
const ENTRIES: u64 = 12;
/// The commands after the last XADD. `$` is the stream, and `#` one in another shard.
const REMOVALS: [&str; 7] = [
    "XREADGROUP GROUP g c STREAMS $ >",
    "COPY $ #",
    "XDEL $ 5 12",
    "XTRIM $ MINID 3",
    "XACKDEL $ g IDS 1 8",
    "DEL #",
    "RENAME $ #",
];
const REMOVED: [u64; 5] = [1, 2, 5, 8, 12];

/// Erases again and again until `is_over`, also during an upgrade.
pub async fn run(operator: AdminClient, is_over: impl Fn() -> bool) {
    let pause_ms_max = ranges::draw(PAUSE_MS_MAX);
    while !is_over() {
        let active = Active::new(Feature::Erasure);
        let _ = timeout(ATTEMPT_TIMEOUT, erase_deleted(&operator, ranges::draw_ms(WAIT_MS), &drop)).await;
        drop(active);
        sleep(PAUSE + ranges::up_to_ms(pause_ms_max)).await;
    }
}

/// Adds entries, and removes some in every way. Returns the values of all. `tags` has a hash tag for each shard.
///
/// # Errors
/// If the cluster does not serve.
pub async fn add_and_remove(nodes: u64, tags: &[String], seed: u64) -> Result<Vec<String>> {
    let [key, other_key] =
        [(0, "people"), (tags.len() - 1, "moved")].map(|(at, name)| tags[at].clone() + name);
    let mut client = connect(1).await?;
    let mut random = StdRng::seed_from_u64(seed);
    let values: Vec<String> = (0..ENTRIES).map(|_| format!("{:032x}", random.random::<u128>())).collect();
    ask(&mut client, &["XGROUP", "CREATE", &key, "g", "0", "MKSTREAM"]).await?;
    for (id, value) in (1..).zip(&values) {
        ask(&mut client, &["XADD", &key, &id.to_string(), "f", value]).await?;
        if id == ENTRIES / 2 {
            for node in 1..=nodes {
                // A node without replicas refuses this.
                connect(node).await?.command(&["SAVE"]).await?;
            }
        }
    }
    for removal in REMOVALS {
        let removal = removal.replace('#', &other_key).replace('$', &key);
        ask(&mut client, &removal.split(' ').collect::<Vec<_>>()).await?;
    }
    Ok(values)
}

/// Erases, and repeats that after errors.
///
/// # Errors
/// No erasure succeeds in time.
pub async fn erase(nodes: u64) -> Result<Erased> {
    let _active = Active::new(Feature::Erasure);
    let operator = operator(cluster_id().await?, nodes);
    let deadline = Instant::now() + TIMEOUT;
    // Repairs and moves from the time of the faults may still be going on.
    loop {
        match erase_deleted(&operator, deadline - Instant::now(), &drop).await {
            Ok(erased) => return Ok(erased),
            Err(cause) => ensure!(Instant::now() < deadline, "{cause}"),
        }
        sleep(PAUSE).await;
    }
}

/// Checks which of the values of [`add_and_remove`] the disks have.
///
/// # Errors
/// Names one that is on too many or too few.
pub fn check_disks(spec: ClusterSpec, machines: &[Arc<Machine>], values: &[String]) -> Result<()> {
    let disks: Vec<_> = machines
        .iter()
        .map(|machine| {
            contents(&machine.files().copy().crash(CrashOptions { seed: 0, unsynced: Unsynced::Lost }))
        })
        .collect();
    for (id, value) in (1..).zip(values) {
        let has_it = |disk: &&Vec<u8>| disk.windows(value.len()).any(|bytes| bytes == value.as_bytes());
        let copies = disks.iter().filter(has_it).count();
        let is_right = if REMOVED.contains(&id) { copies == 0 } else { copies >= spec.replication as usize };
        ensure!(is_right, "entry {id} is on {copies} disks");
    }
    Ok(())
}

/// Reads all files, and the blobs in those that are compressed.
fn contents(disk: &SimulatedFileSystem) -> Vec<u8> {
    let mut paths = vec![Path::new(DATA_DIRECTORY).to_owned()];
    let mut bytes = Vec::new();
    while let Some(path) = paths.pop() {
        match disk.file_bytes(&path) {
            Some(file) => bytes.extend(file),
            None => paths.extend(disk.list(&path).unwrap_or_default()),
        }
    }
    bytes.extend(DiskBlobs::new(disk.clone()).read_intact().into_values().flatten());
    bytes
}
