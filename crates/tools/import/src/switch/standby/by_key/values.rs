//! The values of a standby. It may be promoted at any moment, so a value is read and written in one step if it fits a command.

use redis::Value;
use rivermark_types::limits::COMMAND_BYTES_MAX;

use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::model::{bytes, integer, text};
use crate::read;
use crate::server::Server;
use crate::values::read::Side;
use crate::values::write;

/// Leaves room for the key and the rest of the transaction.
const PAYLOAD_BYTES_MAX: usize = COMMAND_BYTES_MAX / 16 * 15;

/// Makes a standby's key equal to the source's value. Returns false, and writes nothing, if the source has none.
pub(super) async fn overwrite(writer: &Writer<'_>, source: &Server) -> Result<bool> {
    match dump_and_restore(writer, source).await {
        Err(Fault::TooLarge | Fault::StreamRefused(_)) => Box::pin(copy_in_pages(writer)).await,
        other => other,
    }
}

async fn dump_and_restore(writer: &Writer<'_>, source: &Server) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    let _permit = job.reserve_entry_bytes(read::memory_usage(source, key).await?.unwrap_or(0) as usize).await;
    let (_, [payload, time_to_live, kind]) =
        source.query_all(key, ["DUMP", "PTTL", "TYPE"].map(|name| key.command(name))).await?;
    if payload == Value::Nil || text(kind)? == "stream" {
        return Ok(false);
    }
    // A relative time makes a lock last a little longer at the standby, never shorter.
    let time_to_live = match integer(time_to_live)? {
        -1 => 0,
        ms => ms.max(1),
    };
    let payload = bytes(payload)?;
    job.throttle(payload.len()).await;
    if payload.len() > PAYLOAD_BYTES_MAX {
        return Err(Fault::TooLarge);
    }
    writer.apply(vec![key.command("RESTORE").arg(time_to_live).arg(payload).arg("REPLACE").take()]).await?;
    Ok(true)
}

async fn copy_in_pages(writer: &Writer<'_>) -> Result<bool> {
    let Writer { job, key, .. } = *writer;
    let (source, _permit) = Side::source(job).load(key).await?;
    let Some(source) = source.value() else { return Ok(false) };
    let (target, _permit) = Side::target(job).load(key).await?;
    if target.value().is_some_and(|target| source.difference(target).is_none()) {
        return Ok(true);
    }
    if let Some(follower) = job.follower.get()
        && target.value().is_some_and(|target| !write::keeps_members(source, target))
    {
        follower.report_incomplete(&job.target).await?;
    }
    write::value(writer, source, target.value()).await?;
    Ok(true)
}
