//! Checks `maxdisk`: when history fills it, producers are refused and consumers go on, and a trim makes room again. When
//! values fill it, deleting half of them does.
//!
//! This runs on the repaired cluster, because the limit would make the other clients' writes fail.

use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rivermark_tests::Reply as Wire;
use rivermark_workload::Connection;
use tokio::time::{Instant, sleep};

use crate::clients::connect;
use crate::final_checks::ask;

const KEY: &str = "disk";
/// Leaves room for about a megabyte of history beside the log and the reserve.
const LIMIT_BYTES: usize = 3 * 1024 * 1024;
const VALUE_BYTES: usize = 32 * 1024;
const ADD_PAUSE: Duration = Duration::from_millis(40);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Disk space must come back within this time of a trim.
const FREED_WITHIN: Duration = Duration::from_secs(60);
/// Writes are refused only for a moment if a snapshot can free the log.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(3);
const REFUSAL: &str = "OOM A node's disk is nearly full";

/// Returns a finding if the limit does not hold, or holds back too much.
///
/// # Errors
/// If the cluster does not serve, or refuses a consumer or a trim.
pub async fn check(nodes: u64, seed: u64) -> Result<Option<String>> {
    let mut client = connect(1).await?;
    ask(&mut client, &["XGROUP", "CREATE", KEY, "group", "0", "MKSTREAM"]).await?;
    set_limit(nodes, LIMIT_BYTES).await?;
    let mut finding = fill_and_trim(&mut client, &mut StdRng::seed_from_u64(seed)).await?;
    if finding.is_none() {
        finding = fill_and_delete_values(&mut client).await?;
    }
    set_limit(nodes, 0).await?;
    Ok(finding.map(|what| format!("maxdisk: {what}")))
}

async fn set_limit(nodes: u64, bytes: usize) -> Result<()> {
    for node in 1..=nodes {
        ask(&mut connect(node).await?, &["CONFIG", "SET", "maxdisk", &bytes.to_string()]).await?;
    }
    Ok(())
}

async fn fill_and_trim(client: &mut Connection, random: &mut StdRng) -> Result<Option<String>> {
    let mut added = Vec::new();
    let refusal = loop {
        // Random bytes do not compress.
        let mut value = vec![0; VALUE_BYTES];
        random.fill_bytes(&mut value);
        match add(client, &value).await? {
            Wire::Error(error) => break error,
            id => added
                .push(Wire::Array(vec![id, Wire::Array(vec![Wire::Bulk(b"f".to_vec()), Wire::Bulk(value)])])),
        }
        if added.len() * VALUE_BYTES > LIMIT_BYTES {
            return Ok(Some(format!("{} entries of {VALUE_BYTES} bytes were accepted", added.len())));
        }
        sleep(ADD_PAUSE).await;
    };
    if !refusal.starts_with(REFUSAL) || added.is_empty() {
        return Ok(Some(format!("after {} entries, XADD got {refusal}", added.len())));
    }
    let read =
        ask(client, &["XREADGROUP", "GROUP", "group", "consumer", "COUNT", "1", "STREAMS", KEY, ">"]).await?;
    if read.items().first().and_then(|stream| stream.items().get(1)).map(Wire::items) != Some(&added[..1]) {
        return Ok(Some("a consumer did not get the first entry".to_owned()));
    }
    let acked = ask(client, &["XACK", KEY, "group", &added[0].items()[0].text().unwrap_or_default()]).await?;
    let trimmed = ask(client, &["XTRIM", KEY, "MAXLEN", "0"]).await?;
    if (&acked, &trimmed) != (&Wire::Integer(1), &Wire::Integer(added.len() as i64)) {
        return Ok(Some(format!("with {} entries, XACK got {acked:?} and XTRIM {trimmed:?}", added.len())));
    }
    let deadline = Instant::now() + FREED_WITHIN;
    while let Wire::Error(error) = add(client, b"value").await? {
        if Instant::now() >= deadline {
            return Ok(Some(format!("{FREED_WITHIN:?} after the stream was emptied, XADD got {error}")));
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(None)
}

async fn fill_and_delete_values(client: &mut Connection) -> Result<Option<String>> {
    let key = |number: usize| format!("{{{KEY}}}{number}");
    let value = vec![1; VALUE_BYTES];
    let mut stored = 0;
    let mut accepted_at = Instant::now();
    while accepted_at.elapsed() < SNAPSHOT_WITHIN {
        match client.command(&[b"SET", key(stored).as_bytes(), &value]).await? {
            Wire::Error(error) if error.starts_with(REFUSAL) => sleep(RETRY_PAUSE).await,
            Wire::Error(error) => return Ok(Some(format!("after {stored} values, SET got {error}"))),
            _ => (stored, accepted_at) = (stored + 1, Instant::now()),
        }
        if stored * VALUE_BYTES > LIMIT_BYTES {
            return Ok(Some(format!("{stored} values of {VALUE_BYTES} bytes were accepted")));
        }
        sleep(ADD_PAUSE).await;
    }
    for number in 0..stored.div_ceil(2) {
        ask(client, &["DEL", &key(number)]).await?;
    }
    let deadline = Instant::now() + FREED_WITHIN;
    while let Wire::Error(error) = client.command(&[b"SET", key(0).as_bytes(), b"value"]).await? {
        if Instant::now() >= deadline {
            return Ok(Some(format!(
                "{FREED_WITHIN:?} after half of {stored} values were deleted, SET got {error}"
            )));
        }
        sleep(RETRY_PAUSE).await;
    }
    for number in 0..stored {
        ask(client, &["DEL", &key(number)]).await?;
    }
    Ok(None)
}

async fn add(client: &mut Connection, value: &[u8]) -> Result<Wire> {
    Ok(client.command(&[b"XADD", KEY.as_bytes(), b"*", b"f", value]).await?)
}
