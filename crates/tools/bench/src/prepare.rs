//! Fills streams before a measurement begins.

use std::mem::take;

use anyhow::{Context, Result, ensure};
use rivermark_resp::encode;

use crate::arguments::{BenchArguments, Target};
use crate::connection::Connection;
use crate::reply::{entries, number, strings};

/// The group that is measured.
pub const GROUP: &str = "bench";
/// Commands sent before waiting for their replies, unless they are large.
const PIPELINE: usize = 1_000;
const PIPELINE_BYTES: usize = 1 << 20;
/// Entries per XREADGROUP.
const DELIVERY: u64 = 10_000;

/// Fills every stream up to `entries`, and creates its idle groups.
pub async fn fill(target: &Target, arguments: &BenchArguments, entries: u64) -> Result<()> {
    let mut connection = Connection::open(target.address(0)).await?;
    let keys: Vec<_> = (0..arguments.streams()).map(|stream| arguments.key(stream)).collect();
    for keys in keys.chunks(PIPELINE).filter(|_| entries > 0) {
        connection.send(&keys.iter().flat_map(|key| encode(&["XLEN", key])).collect::<Vec<_>>()).await?;
        let mut missing = Vec::new();
        for key in keys {
            let length = number(&connection.reply().await?).context("XLEN did not return a number")?;
            missing.push(
                (length..entries)
                    .map(|number| encode(&["XADD", key, "*", "f", &arguments.filled_value(number)])),
            );
        }
        let errors = send_all(&mut connection, missing.into_iter().flatten()).await?;
        ensure!(errors == 0, "the server refused {errors} XADDs while the streams were filled");
    }
    let create = |key, group| encode(&["XGROUP", "CREATE", key, &format!("idle-{group}"), "$", "MKSTREAM"]);
    let groups = keys.iter().flat_map(|key| (0..arguments.groups).map(move |group| create(key, group)));
    // The groups may exist from an earlier round.
    send_all(&mut connection, groups).await.map(drop)
}

/// Gives each key a string instead of a stream.
pub async fn set_strings(target: &Target, arguments: &BenchArguments) -> Result<()> {
    let mut connection = Connection::open(target.address(0)).await?;
    let value = arguments.value();
    let commands = (0..arguments.streams()).map(|number| encode(&["SET", &arguments.key(number), &value]));
    let errors = send_all(&mut connection, commands).await?;
    ensure!(errors == 0, "the server refused {errors} SETs while the strings were written");
    Ok(())
}

/// Returns the script's hash.
pub async fn load_script(target: &Target, source: &str) -> Result<String> {
    let reply = Connection::open(target.address(0)).await?.call(&["SCRIPT", "LOAD", source]).await?;
    let hash = *strings(&reply).first().context("SCRIPT LOAD did not return a hash")?;
    Ok(str::from_utf8(hash)?.to_owned())
}

/// Returns how many of the replies were errors.
async fn send_all(connection: &mut Connection, commands: impl Iterator<Item = Vec<u8>>) -> Result<u64> {
    let mut pipeline = Vec::new();
    let mut count = 0;
    let mut errors = 0;
    for command in commands {
        pipeline.extend(command);
        count += 1;
        if count == PIPELINE || pipeline.len() >= PIPELINE_BYTES {
            errors += connection.write(take(&mut pipeline), take(&mut count), &[]).await?;
        }
    }
    Ok(errors + connection.write(pipeline, count, &[]).await?)
}

/// What a new group does with the entries that its stream has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Backlog {
    Skipped,
    Delivered,
}

/// Recreates [`GROUP`] on every stream, with pending entries that are never acked.
pub async fn make_group(target: &Target, arguments: &BenchArguments, backlog: Backlog) -> Result<()> {
    let pending = arguments.pending;
    fill(target, arguments, arguments.fill().max(pending)).await?;
    let mut connection = Connection::open(target.address(0)).await?;
    for stream in 0..arguments.streams() {
        let key = arguments.key(stream);
        connection.send(&encode(&["XGROUP", "DESTROY", &key, GROUP])).await?;
        connection.skip(1).await?;
        connection.call(&["XGROUP", "CREATE", &key, GROUP, "0", "MKSTREAM"]).await?;
        if let Some(policy) = &arguments.policy {
            let set: Vec<&str> =
                ["XGROUP", "SETPOLICY", &key, GROUP].into_iter().chain(policy.split_whitespace()).collect();
            connection.call(&set).await?;
        }
        let mut taken = 0;
        while taken < pending {
            let count = DELIVERY.min(pending - taken).to_string();
            let read = ["XREADGROUP", "GROUP", GROUP, "absent", "COUNT", &count, "STREAMS", &key, ">"];
            let delivered = entries(&connection.call(&read).await?).len() as u64;
            ensure!(
                delivered > 0,
                "the policy lets only {taken} entries be pending; lower --pending or change --policy"
            );
            taken += delivered;
        }
        if backlog == Backlog::Skipped {
            connection.call(&["XGROUP", "SETID", &key, GROUP, "$"]).await?;
        }
    }
    Ok(())
}
