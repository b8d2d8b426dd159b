//! A node stops when its disk is full, because it can store nothing more. Operators need not restart it: the process
//! re-execs itself, waits for free space, and starts the node as after a crash.

use std::io;
use std::path::Path;
use std::time::Duration;

use rivermark_fs::{FileSystem, OsFileSystem};
use rivermark_types::limits::DISK_FREE_BYTES_MIN;
use tokio::signal::unix::{SignalKind, signal};

use crate::process::reexec::reexec_process;

const AWAIT_SPACE_FLAG: &str = "--await-disk-room";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitOutcome {
    SpaceAvailable,
    /// A signal asked the process to end.
    Stopped,
}

/// Whether this directory has too little free space for a node. A directory that cannot be examined does not count as
/// full.
pub fn is_full(data_dir: &Path) -> bool {
    OsFileSystem.available_bytes(data_dir).is_ok_and(|available| available < DISK_FREE_BYTES_MIN)
}

/// # Errors
/// The signal handlers cannot be installed.
pub async fn wait(data_dir: &Path) -> io::Result<WaitOutcome> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    while is_full(data_dir) {
        tokio::select! {
            _ = terminate.recv() => return Ok(WaitOutcome::Stopped),
            _ = interrupt.recv() => return Ok(WaitOutcome::Stopped),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    Ok(WaitOutcome::SpaceAvailable)
}

/// Re-execs the process, which then waits for free space first. Returns only if that fails.
pub fn reexec_and_wait() -> anyhow::Error {
    reexec_process(&[AWAIT_SPACE_FLAG])
}
