//! A client whose pipelines mix writes with reads, transactions and blocking reads. It is alone on its two streams, so it knows every
//! reply. A round ends without a verdict at the first error that a fault explains.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivermark_tests::Reply;
use rivermark_workload::Nodes;
use tokio::time::sleep;

use super::Finding;
use crate::clients::{SimulatedNodes, is_failure};

const ROUND_PAUSE: Duration = Duration::from_millis(700);

/// Pipelines, each with all words of its replies. The streams `@a` and `@b` have different slots, which a migration may separate.
const SCRIPT: [(&str, &str); 7] = [
    ("XLEN @a; XADD @a 1 n 1; XLEN @a; XADD @b 1 n 1; EXISTS @a @b; XADD @a 2 n 2", "0 1-0 1 1-0 2 2-0"),
    (
        "MULTI; XADD @a 3 n 3; XLEN @a; EXEC; XREVRANGE @a + - COUNT 1; MULTI; XADD @b 2 n 2; XLEN @a; EXEC; XLEN @b",
        "OK QUEUED QUEUED 3-0 3 3-0 n 3 OK QUEUED QUEUED 2-0 3 2",
    ),
    ("XGROUP CREATE @a g 0; XREADGROUP GROUP g c COUNT 1 BLOCK 50 STREAMS @a >; XLEN @a", "OK @a 1-0 n 1 3"),
    ("XACK @a g 1; XPENDING @a g; XREADGROUP GROUP g c BLOCK 50 STREAMS @a >", "1 0 @a 2-0 n 2 3-0 n 3"),
    (
        "XADD @b 3 n 3; XACK @a g 2; XLEN @b; XADD @a 4 n 4; XACK @a g 3; XREAD BLOCK 50 STREAMS @a 3",
        "3-0 1 3 4-0 1 @a 4-0 n 4",
    ),
    ("XADD @b 4 n 4; XREAD BLOCK 1 STREAMS @b $; XADD @b 5 n 5", "4-0 5-0"),
    ("DEL @a; EXISTS @a; DEL @b", "1 0 1"),
];

/// Returns what it found while faults were injected.
pub async fn run(nodes: u64, is_over: impl Fn() -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for number in (1..).take_while(|_| !is_over()) {
        findings.extend(round(nodes, number).await.ok().flatten());
        sleep(ROUND_PAUSE).await;
    }
    findings
}

/// Runs a round in the repaired cluster, where it may not fail.
pub async fn check(nodes: u64) -> Finding {
    round(nodes, 0).await
}

async fn round(nodes: u64, number: u64) -> Finding {
    let mut connection = SimulatedNodes(nodes).connect_any(number).await.context("no node is up")?;
    let with_keys = |text: &str| text.replace('@', &format!("mixed-{number}-"));
    for (lines, expected) in SCRIPT {
        let lines = with_keys(lines);
        connection.send((lines.replace("; ", "\r\n") + "\r\n").as_bytes()).await?;
        let mut words = Vec::new();
        for _ in lines.split(';') {
            collect_words(&connection.reply().await?, &mut words)?;
        }
        let replies = words.join(" ");
        if replies != with_keys(expected) {
            return Ok(Some(format!("`{lines}` got `{replies}` instead of `{expected}`")));
        }
    }
    Ok(None)
}

fn collect_words(reply: &Reply, words: &mut Vec<String>) -> Result<()> {
    match reply {
        Reply::Array(items) => {
            for item in items {
                collect_words(item, words)?;
            }
        }
        Reply::Integer(number) => words.push(number.to_string()),
        Reply::Error(error) => {
            ensure!(!is_failure(error) && !error.starts_with("ERR entries"), "{error}");
            words.push(error.clone());
        }
        other => words.extend(other.text()),
    }
    Ok(())
}
