//! Fills streams before a measurement begins.

use anyhow::{Context, Result};
use rivermark_resp::encode;

use crate::arguments::{BenchArguments, Target};
use crate::connection::Connection;
use crate::reply::{number, strings};

/// Commands sent before waiting for their replies.
const PIPELINE: u64 = 1_000;
/// Entries per XREADGROUP.
const DELIVERY: u64 = 10_000;

/// Fills every stream up to `entries`, and creates its idle groups.
pub async fn fill(target: &Target, arguments: &BenchArguments, entries: u64) -> Result<()> {
    let mut connection = Connection::open(target.address(0)).await?;
    let value = "x".repeat(arguments.payload_bytes);
    for stream in 0..arguments.streams {
        let key = arguments.key(stream);
        let length =
            number(&connection.call(&["XLEN", &key]).await?).context("XLEN did not return a number")?;
        let entry = encode(&["XADD", &key, "*", "f", &value]);
        let mut missing = entries.saturating_sub(length);
        while missing > 0 {
            let count = missing.min(PIPELINE);
            connection.send(&entry.repeat(count as usize)).await?;
            connection.skip(count as usize).await?;
            missing -= count;
        }
        for group in 0..arguments.groups {
            // The group may exist from an earlier round.
            let name = format!("idle-{group}");
            connection.send(&encode(&["XGROUP", "CREATE", &key, &name, "$", "MKSTREAM"])).await?;
            connection.skip(1).await?;
        }
    }
    Ok(())
}

/// Recreates a group on every stream, with pending entries that are never acked and nothing else to deliver.
pub async fn make_group(target: &Target, arguments: &BenchArguments, group: &str) -> Result<()> {
    let pending = arguments.pending;
    fill(target, arguments, arguments.fill.max(pending)).await?;
    let mut connection = Connection::open(target.address(0)).await?;
    for stream in 0..arguments.streams {
        let key = arguments.key(stream);
        connection.send(&encode(&["XGROUP", "DESTROY", &key, group])).await?;
        connection.skip(1).await?;
        connection.call(&["XGROUP", "CREATE", &key, group, "0", "MKSTREAM"]).await?;
        let mut taken = 0;
        while taken < pending {
            let count = DELIVERY.min(pending - taken).to_string();
            let read = ["XREADGROUP", "GROUP", group, "absent", "COUNT", &count, "STREAMS", &key, ">"];
            let reply = connection.call(&read).await?;
            // The key, then three strings per entry.
            taken += (strings(&reply).len() as u64).saturating_sub(1) / 3;
        }
        connection.call(&["XGROUP", "SETID", &key, group, "$"]).await?;
    }
    Ok(())
}
