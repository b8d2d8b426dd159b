//! A node stops when its disk is full, because it can store nothing more. Operators need not restart it: the
//! process replaces itself, waits until there is room, and starts the node as after a crash.

use std::io;
use std::path::Path;
use std::time::Duration;

use rivermark_fs::{FileSystem, OsFileSystem};
use rivermark_types::limits::DISK_ROOM_BYTES_MIN;
use tokio::signal::unix::{SignalKind, signal};

use crate::process::reexec::begin_anew;

const AWAIT_ROOM: &str = "--await-disk-room";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waited {
    Found,
    /// A signal asked the process to end.
    Stopped,
}

/// Whether this folder has too little room for a node. A folder that cannot be examined does not count as full.
pub fn is_missing(data_dir: &Path) -> bool {
    OsFileSystem.available_bytes(data_dir).is_ok_and(|available| available < DISK_ROOM_BYTES_MIN)
}

/// # Errors
/// Signals cannot be received.
pub async fn wait(data_dir: &Path) -> io::Result<Waited> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    while is_missing(data_dir) {
        tokio::select! {
            _ = terminate.recv() => return Ok(Waited::Stopped),
            _ = interrupt.recv() => return Ok(Waited::Stopped),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    Ok(Waited::Found)
}

/// Restarts the process, which then waits for room first. Returns only if that fails.
pub fn start_anew() -> anyhow::Error {
    begin_anew(&[AWAIT_ROOM])
}
