//! Clients for the loops in which nodes save log entries or queries: XADD with a trim behind it, a consumer that waits for each
//! entry, and readers of the same entries. They are alone on their streams, so they know every reply.

pub mod assumptions;
pub mod blocked;
pub mod late_replies;
pub mod noack;
pub mod pipelines;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::try_join;
use rivermark_tests::Reply as Wire;
use rivermark_workload::{Connection, Nodes};
use tokio::time::{Instant, sleep};

use crate::clients::SimulatedNodes;
use crate::final_checks::ask;

const ROUND_PAUSE: Duration = Duration::from_millis(1_000);
const MAXLEN: i64 = 2;
const BLOCK: Duration = Duration::from_millis(3_000);
const SHARED_ADDS: usize = 4;
/// Lets the consumer block.
const TURN_PAUSE: Duration = Duration::from_millis(40);
/// How long a blocked consumer may take to appear in a cluster without faults.
const LISTED_WITHIN: Duration = Duration::from_millis(1_500);

/// A broken promise, if the commands had no error.
type Finding = Result<Option<String>>;

/// Returns what it found while faults were injected.
pub async fn run(nodes: u64, is_over: impl Fn() -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for number in (1..).take_while(|_| !is_over()) {
        findings.extend(round(nodes, number, None).await.ok().flatten());
        sleep(ROUND_PAUSE).await;
    }
    findings
}

/// Runs the loops in the repaired cluster, where times can be checked too.
pub async fn check(nodes: u64) -> Finding {
    round(nodes, 0, Some(LISTED_WITHIN)).await
}

async fn round(nodes: u64, number: u64, listed_within: Option<Duration>) -> Finding {
    let network = SimulatedNodes(nodes);
    let key = format!("shortcuts-{number}");
    let mut writer = network.connect_any(number).await.context("no node is up")?;
    let mut reader = network.connect_any(number / nodes).await.context("no node is up")?;
    let mut finding = trim_after_each_add(&mut writer, &key).await?;
    ask(&mut writer, &["XGROUP", "CREATE", &key, "g", "$"]).await?;
    for consumer in ["first", "first", "second"] {
        if finding.is_none() {
            finding = wait_for_entry(&mut reader, &mut writer, (&key, consumer), listed_within).await?;
        }
    }
    if finding.is_none() {
        ask(&mut writer, &["DEL", &key]).await?;
        let other = network.connect_any(number / nodes).await.context("no node is up")?;
        finding = read_the_same([reader, other], &mut writer, &key).await?;
    }
    let _ = ask(&mut writer, &["DEL", &key]).await;
    Ok(finding.map(|what| format!("{key}: {what}")))
}

async fn trim_after_each_add(writer: &mut Connection, key: &str) -> Finding {
    for added in 1..=MAXLEN + 2 {
        ask(writer, &["XADD", key, "*", "field", "value"]).await?;
        let removed = ask(writer, &["XTRIM", key, "MAXLEN", &MAXLEN.to_string()]).await?;
        if removed != Wire::Integer((added > MAXLEN).into()) {
            return Ok(Some(format!("after {added} XADDs, XTRIM MAXLEN {MAXLEN} returned {removed:?}")));
        }
    }
    Ok(None)
}

/// The first XADDs may wake the consumer, and leave no entry.
async fn wait_for_entry(
    reader: &mut Connection,
    writer: &mut Connection,
    (key, consumer): (&str, &str),
    listed_within: Option<Duration>,
) -> Finding {
    let began = Instant::now();
    let block = BLOCK.as_millis().to_string();
    let reading = async {
        let read = ["XREADGROUP", "GROUP", "g", consumer, "BLOCK", &block, "STREAMS", key, ">"];
        Ok((ask(reader, &read).await?, began.elapsed()))
    };
    let writing = async {
        sleep(TURN_PAUSE).await;
        let mut is_missing = listed_within.is_some();
        while is_missing && Some(began.elapsed()) < listed_within {
            let consumers = ask(writer, &["XINFO", "CONSUMERS", key, "g"]).await?;
            is_missing =
                !consumers.items().iter().any(|it| it.items()[1].text().as_deref() == Some(consumer));
        }
        // The second comes right after the followers have responded.
        for _ in 0..2 {
            ask(writer, &["XADD", key, "MAXLEN", "0", "*", "field", "value"]).await?;
        }
        anyhow::Ok((ask(writer, &["XADD", key, "*", "field", "value"]).await?, is_missing))
    };
    let ((read, waited), (id, is_missing)) = try_join(reading, writing).await?;
    anyhow::ensure!(!read.is_null() || waited < BLOCK, "the read has timed out");
    Ok(match entries(&read) {
        _ if is_missing => Some(format!("XINFO CONSUMERS lacks the blocked consumer {consumer}")),
        [entry] if entry.items()[0] == id => None,
        _ => Some(format!("a consumer that waited for {id:?} got {read:?} after {waited:?}")),
    })
}

/// One reader sends its XREAD all the time, and the other the same one right after each XADD.
async fn read_the_same(
    [mut busy, mut other]: [Connection; 2],
    writer: &mut Connection,
    key: &str,
) -> Finding {
    let read = ["XREAD", "BLOCK", "1", "STREAMS", key, "0"];
    let is_over = Cell::new(false);
    let reading = async {
        while !is_over.get() {
            ask(&mut busy, &read).await?;
        }
        anyhow::Ok(())
    };
    let writing = async {
        let mut finding = None;
        for added in 1..=SHARED_ADDS {
            ask(writer, &["XADD", key, "*", "field", "value"]).await?;
            let found = entries(&ask(&mut other, &read).await?).len();
            finding = finding
                .or((found != added).then(|| format!("after {added} XADDs, XREAD found {found} entries")));
        }
        is_over.set(true);
        Ok(finding)
    };
    Ok(try_join(reading, writing).await?.1)
}

/// The entries of a reply to a read of one stream.
fn entries(reply: &Wire) -> &[Wire] {
    reply.items().first().map_or(&[], |stream| stream.items()[1].items())
}
