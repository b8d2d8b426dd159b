//! Checks of `maxdisk` in the repaired cluster: consumers go on while producers are refused, and when values fill the disk, deleting
//! half of them makes room again.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rivermark_tests::Reply;
use rivermark_workload::Connection;
use tokio::time::{Instant, sleep};

use super::ADD_PAUSE;
use crate::calls::RETRY_PAUSE;
use crate::clients::connect;
use crate::final_checks::ask;

/// Leaves room for about a megabyte of history beside the log and the reserve.
pub const LIMIT_BYTES: u64 = 3 * 1024 * 1024;
pub const REFUSAL: &str = "OOM A node's disk is nearly full";
const VALUE_BYTES: usize = 32 * 1024;
/// Writes are refused only for a moment if a snapshot can free the log.
pub const SNAPSHOT_WITHIN: Duration = Duration::from_secs(3);

/// Reads and acknowledges the next entry of a stream's group, which must have this id, and then trims all entries.
pub async fn consume_and_trim(client: &mut Connection, key: &str, id: Reply) -> Result<()> {
    let read =
        ask(client, &["XREADGROUP", "GROUP", "group", "consumer", "COUNT", "1", "STREAMS", key, ">"]).await?;
    let text = id.text().unwrap_or_default();
    let entry = ask(client, &["XRANGE", key, &text, &text]).await?;
    let delivered = read.items().first().and_then(|stream| stream.items().get(1));
    ensure!(entry.items().len() == 1 && delivered == Some(&entry), "a consumer did not get the first entry");
    let length = ask(client, &["XLEN", key]).await?;
    let acked = ask(client, &["XACK", key, "group", &text]).await?;
    let trimmed = ask(client, &["XTRIM", key, "MAXLEN", "0"]).await?;
    ensure!(
        acked == Reply::Integer(1) && trimmed == length,
        "with {length:?} entries, XACK got {acked:?} and XTRIM {trimmed:?}"
    );
    Ok(())
}

/// Fills the disks up to `maxdisk` with values, and deletes half of those.
///
/// # Errors
/// The limit does not hold, or the cluster does not serve.
pub async fn fill_and_delete_values() -> Result<()> {
    let client = &mut connect(1).await?;
    let key = |number: usize| format!("{{filler}}{number}");
    let value = vec![1; VALUE_BYTES];
    let mut stored = 0;
    let mut accepted_at = Instant::now();
    while accepted_at.elapsed() < SNAPSHOT_WITHIN {
        match client.command(&[b"SET", key(stored).as_bytes(), &value]).await? {
            Reply::Error(error) if error.starts_with(REFUSAL) => sleep(RETRY_PAUSE * 2).await,
            Reply::Error(error) => bail!("after {stored} values, SET got {error}"),
            _ => {
                stored += 1;
                accepted_at = Instant::now();
            }
        }
        ensure!(
            (stored * VALUE_BYTES) as u64 <= LIMIT_BYTES,
            "{stored} values of {VALUE_BYTES} bytes were accepted"
        );
        sleep(ADD_PAUSE).await;
    }
    for number in 0..stored.div_ceil(2) {
        ask(client, &["DEL", &key(number)]).await?;
    }
    Ok(())
}
