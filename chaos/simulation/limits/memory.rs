//! Checks that `maxmemory` also applies to writes that reach a shard through another one: parts of transactions, and
//! copies.
//!
//! This runs in the repaired cluster, where it knows which shards are full.

use std::time::Duration;

use anyhow::{Result, bail};
use rivermark_tests::Reply as Wire;
use rivermark_workload::Connection;
use tokio::time::sleep;

use crate::clients::connect;
use crate::final_checks::ask;

pub const REFUSAL: &str = "OOM command not allowed";
/// Longer than it takes nodes to pass a limit on to their shards.
pub const ENFORCED_WITHIN: Duration = Duration::from_millis(300);

/// Limits one node after the other, until one leads some shards but not all. Returns a finding if a write bypassed the
/// limit. `tags` has a hash tag for each shard.
///
/// # Errors
/// If the cluster does not serve.
pub async fn check_writes_across_shards(nodes: u64, tags: &[String]) -> Result<Option<String>> {
    let keys: Vec<String> = tags.iter().map(|tag| format!("{tag}memory")).collect();
    for node in 1..=nodes {
        // A node that is at its limit refuses its own clients before any shard does.
        let mut client = connect(node % nodes + 1).await?;
        let mut limited = connect(node).await?;
        for key in &keys {
            is_full(&mut client, key).await?;
        }
        ask(&mut limited, &["CONFIG", "SET", "maxmemory", "1"]).await?;
        sleep(ENFORCED_WITHIN).await;
        let mut open = None;
        let mut full = None;
        for key in &keys {
            *(if is_full(&mut client, key).await? { &mut full } else { &mut open }) = Some(key);
        }
        let pair = open.zip(full);
        let finding = match pair {
            Some((open, full)) => write_across(&mut client, open, full).await?,
            None => None,
        };
        ask(&mut limited, &["CONFIG", "SET", "maxmemory", "0"]).await?;
        sleep(ENFORCED_WITHIN).await;
        if pair.is_some() {
            return Ok(finding);
        }
    }
    Ok(None)
}

/// Adds an entry, unless the key's shard is at its limit.
async fn is_full(client: &mut Connection, key: &str) -> Result<bool> {
    let reply = client.command(&["XADD", key, "*", "field", "value"]).await?;
    Ok(matches!(reply, Wire::Error(error) if error.starts_with("OOM")))
}

async fn write_across(client: &mut Connection, open: &str, full: &str) -> Result<Option<String>> {
    let copy = format!("{full}:copy");
    let before = lengths(client, &[open, full, &copy]).await?;
    ask(client, &["MULTI"]).await?;
    for key in [open, full] {
        ask(client, &["XADD", key, "*", "field", "value"]).await?;
    }
    let executed = client.command(&["EXEC"]).await?;
    let copied = client.command(&["COPY", open, &copy]).await?;
    let after = lengths(client, &[open, full, &copy]).await?;
    // The limit belongs to the node, so it no longer applies if the shard gets another leader.
    if !is_full(client, full).await? {
        return Ok(None);
    }
    let is_refused = executed.is_error() && copied.is_error() && before == after;
    Ok((!is_refused).then(|| {
        format!(
            "maxmemory: XADD to {full} is refused with OOM, but a transaction on {open} and {full} got {executed:?}, and \
             COPY to {copy} got {copied:?}; the lengths of these streams went from {before:?} to {after:?}"
        )
    }))
}

async fn lengths(client: &mut Connection, keys: &[&str]) -> Result<Vec<i64>> {
    let mut lengths = Vec::new();
    for key in keys {
        match ask(client, &["XLEN", key]).await? {
            Wire::Integer(length) => lengths.push(length),
            other => bail!("XLEN {key}: {other:?}"),
        }
    }
    Ok(lengths)
}
