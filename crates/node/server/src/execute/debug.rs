//! DEBUG, where `enable-debug-command` allows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rivermark_commands::query::{KeyProperty, Property};
use rivermark_commands::{Outcome, Query};
use rivermark_config::DebugAccess;
use rivermark_fs::{DiskFault, DiskMonitor, Operation};
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::{DebugCommand, DiskDelay, PauseScope};
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::StreamKey;

use crate::clients::{Client, Clients};
use crate::cluster::shards::Shards;
use crate::execute::encode::encoding;
use crate::process::clock::set_skew_ms;

/// How often the disk's delay was set. The operations that wait for an earlier one go on.
static DISK_DELAYS: AtomicU64 = AtomicU64::new(0);
const DISK_DELAY_STEP: Duration = Duration::from_millis(10);

/// # Errors
/// `enable-debug-command` forbids DEBUG for this client. All other commands pass.
pub fn allow(access: DebugAccess, client: &Client, spec: &CommandSpec) -> Result<(), ReplyError> {
    if spec.name != "debug" {
        return Ok(());
    }
    match access {
        DebugAccess::Yes => Ok(()),
        DebugAccess::Local if client.peer().ip().to_canonical().is_loopback() => Ok(()),
        DebugAccess::Local | DebugAccess::No => Err(ReplyError::DebugNotAllowed),
    }
}

pub async fn execute(
    clients: &Clients,
    shards: &Shards,
    disk: &DiskMonitor,
    command: DebugCommand,
) -> Result<Frame, ReplyError> {
    match command {
        DebugCommand::Sleep(time) => {
            // In-flight requests are answered, and no new ones start. Replication continues on its own threads.
            clients.pauses.pause(time, PauseScope::All);
            tokio::time::sleep(time).await;
            Ok(Frame::OK)
        }
        DebugCommand::Object(key) => object(shards, key).await,
        DebugCommand::ClockSkew(skew_ms) => {
            tracing::warn!(skew_ms, "DEBUG SET-CLOCK-SKEW");
            set_skew_ms(skew_ms);
            Ok(Frame::OK)
        }
        DebugCommand::DiskDelay(delay) => {
            tracing::warn!(?delay, "DEBUG SET-DISK-DELAY");
            let number = DISK_DELAYS.fetch_add(1, Ordering::Relaxed) + 1;
            disk.set_fault((!delay.delay.is_zero()).then(|| disk_fault(delay, number)));
            Ok(Frame::OK)
        }
        DebugCommand::Log(message) => {
            tracing::warn!(message = %String::from_utf8_lossy(&message), "DEBUG LOG");
            Ok(Frame::OK)
        }
    }
}

fn disk_fault(DiskDelay { delay, of_reads, of_writes, path_part }: DiskDelay, number: u64) -> DiskFault {
    let path_part = String::from_utf8_lossy(&path_part).into_owned();
    Arc::new(move |operation, path| {
        let is_delayed = if operation == Operation::Read { of_reads } else { of_writes };
        if is_delayed && path.to_string_lossy().contains(&path_part) {
            let began = Instant::now();
            while began.elapsed() < delay && DISK_DELAYS.load(Ordering::Relaxed) == number {
                std::thread::sleep(delay.min(DISK_DELAY_STEP));
            }
        }
    })
}

async fn object(shards: &Shards, key: StreamKey) -> Result<Frame, ReplyError> {
    let Outcome::KeyType(kind) = shards.query(Query::KeyType(key.clone())).await? else {
        return Err(ReplyError::NoSuchKey);
    };
    let encoding = encoding(kind).ok_or(ReplyError::NoSuchKey)?;
    match shards.query(Query::KeyProperty(KeyProperty { key, property: Property::MemoryBytes })).await? {
        Outcome::Integer(bytes) => {
            Ok(Frame::Simple(format!("refcount:1 encoding:{encoding} memory:{bytes}").into()))
        }
        // The key was deleted after the first query.
        _ => Err(ReplyError::NoSuchKey),
    }
}
