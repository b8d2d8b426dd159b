//! Disks that hang or crawl.
//!
//! Nothing may block in a simulation. So an operation takes effect at once, and the work that has called it gets its result late.
//! The log's writer is paused instead, which leaves its entries unwritten meanwhile.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rivermark_fs::{DiskMonitor, Operation};
use rivermark_raft::{RaftNode, delay_inline_work};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const LOG_SEGMENT: &str = "/data/log/segment";
pub const LOG: &str = "/data/log";
pub const HISTORY: &str = "/data/entries";
/// The last has the node's identity and the watermarks too.
const DIRECTORIES: [&str; 4] = [HISTORY, LOG, "/data/snapshots", "/data"];
const OPERATIONS: [Option<Operation>; 4] =
    [Some(Operation::Read), Some(Operation::Write), Some(Operation::Sync), None];

#[derive(Clone, Copy, Debug)]
pub struct SlowDisk {
    pub directory: &'static str,
    /// `None` for all.
    pub operation: Option<Operation>,
    /// `None` if operations hang until the disk is repaired.
    pub delay: Option<Duration>,
}

impl SlowDisk {
    pub const HUNG: Self = Self { directory: "/data", operation: None, delay: None };

    /// Numbers in a row hang each operation in each directory.
    pub fn hung(number: u64) -> Self {
        let operation = number as usize % 4;
        let directory = number as usize / 4 % 4;
        Self { directory: DIRECTORIES[directory], operation: OPERATIONS[operation], delay: None }
    }

    pub fn random(random: &mut StdRng) -> Self {
        let delay = [None, None, Some(20), Some(200)].choose(random).copied().flatten();
        Self { delay: delay.map(Duration::from_millis), ..Self::hung(random.random()) }
    }
}

impl fmt::Display for SlowDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation =
            self.operation.map_or_else(|| "operation".to_owned(), |operation| operation.to_string());
        let effect = self.delay.map_or_else(|| "hangs".to_owned(), |delay| format!("takes {delay:?}"));
        write!(f, "each {operation} in {} {effect}", self.directory)
    }
}

/// The fault of one machine's disk, which outlives its processes.
#[derive(Clone, Default)]
pub struct DiskSpeed(Arc<Mutex<Option<SlowDisk>>>);

impl DiskSpeed {
    pub fn set(&self, fault: Option<SlowDisk>) {
        *self.0.lock() = fault;
    }

    pub fn is_slow(&self) -> bool {
        self.0.lock().is_some()
    }

    fn delay_of(&self, operation: Operation, path: &Path) -> Option<Duration> {
        let fault = (*self.0.lock())?;
        (path.starts_with(fault.directory) && fault.operation.is_none_or(|slow| slow == operation))
            .then(|| fault.delay.unwrap_or(Duration::MAX))
    }

    async fn wait(self, monitor: Arc<DiskMonitor>, operation: Operation, path: Arc<Path>) {
        let began = Instant::now();
        let _in_flight = monitor.begin(operation, Arc::clone(&path));
        while self.delay_of(operation, &path).is_some_and(|delay| began.elapsed() < delay) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Applies the fault to a node until its process ends.
    pub async fn apply_to(self, raft: Arc<RaftNode>) {
        let speed = self.clone();
        let monitor = raft.disk_monitor();
        let weak = Arc::downgrade(raft.disk_monitor());
        monitor.set_fault(Some(Arc::new(move |operation, path| {
            if let Some(monitor) = speed.delay_of(operation, path).and_then(|_| weak.upgrade()) {
                delay_inline_work(Box::pin(speed.clone().wait(monitor, operation, Arc::clone(path))));
            }
        })));
        let log = raft.log().expect("it is no router");
        let segment = Arc::<Path>::from(Path::new(LOG_SEGMENT));
        loop {
            let is_slow = |operation: &Operation| self.delay_of(*operation, &segment).is_some();
            let slow = [Operation::Write, Operation::Sync].into_iter().find(is_slow);
            match (log.set_paused(slow.is_some()), slow) {
                (true, Some(operation)) => {
                    self.clone().wait(Arc::clone(monitor), operation, Arc::clone(&segment)).await;
                    log.commit_waiting();
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
