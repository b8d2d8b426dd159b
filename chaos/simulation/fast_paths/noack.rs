//! A consumer with NOACK, or a plain pop, gives up while the nodes cannot reach each other. It must not have consumed the job that was on its way.

use std::time::Duration;

use anyhow::Result;
use rivermark_tests::resp::encode;
use rivermark_workload::Connection;
use tokio::time::sleep;

use super::{Finding, entries};
use crate::clients::connect;
use crate::cluster::name;
use crate::final_checks::ask;

/// Far longer than a message takes from a client to its node.
const STEP: Duration = Duration::from_millis(200);
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// Goes through every node, because only the leader's own clients reach it during the outage.
pub async fn check(nodes: u64) -> Finding {
    for node in 1..=nodes {
        if let Some(finding) = check_noack(nodes, node).await?.or(check_pop(nodes, node).await?) {
            return Ok(Some(finding));
        }
    }
    Ok(None)
}

async fn check_noack(nodes: u64, node: u64) -> Finding {
    let mut producer = connect(node).await?;
    let mut consumer = connect(node).await?;
    ask(&mut producer, &["XGROUP", "CREATE", "noack", "g", "$", "MKSTREAM"]).await?;
    consumer.send(b"XREADGROUP GROUP g c BLOCK 0 NOACK STREAMS noack >\r\n").await?;
    while ask(&mut producer, &["XINFO", "CONSUMERS", "noack", "g"]).await?.items().is_empty() {}
    let add = ["XADD", "noack", "*", "field", "value"];
    let must_be_left = add_without_quorum(nodes, node, &mut producer, consumer, &add).await?;
    let read =
        ask(&mut producer, &["XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "noack", ">"]).await?;
    ask(&mut producer, &["DEL", "noack"]).await?;
    Ok((must_be_left && entries(&read).is_empty())
        .then(|| "an entry was acknowledged, and no consumer with NOACK got it".into()))
}

async fn check_pop(nodes: u64, node: u64) -> Finding {
    let mut producer = connect(node).await?;
    let mut worker = connect(node).await?;
    worker.send(b"BLPOP plain-pop 0\r\n").await?;
    sleep(2 * STEP).await;
    let must_be_left =
        add_without_quorum(nodes, node, &mut producer, worker, &["RPUSH", "plain-pop", "job"]).await?;
    let left = ask(&mut producer, &["LPOP", "plain-pop"]).await?;
    Ok((must_be_left && left.is_null()).then(|| "a push was acknowledged, and no worker got its job".into()))
}

/// Returns whether the job was acknowledged, and the consumer has left without it.
async fn add_without_quorum(
    nodes: u64,
    node: u64,
    producer: &mut Connection,
    mut consumer: Connection,
    add: &[&str],
) -> Result<bool> {
    // After this, the followers have just responded.
    ask(producer, &["PERSIST", add[1]]).await?;
    let others = || (1..=nodes).filter(|other| *other != node).map(name);
    for other in others() {
        turmoil::hold(name(node), other);
    }
    producer.send(&encode(add)).await?;
    // A shard with a single replica has lost no quorum.
    let is_delivered = tokio::time::timeout(STEP, consumer.reply()).await.is_ok();
    drop(consumer);
    sleep(STEP).await;
    for other in others() {
        turmoil::release(name(node), other);
    }
    let added = producer.reply().await?;
    sleep(RECOVERY_TIME).await;
    Ok(!added.is_error() && !is_delivered)
}
