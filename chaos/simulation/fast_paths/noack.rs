//! A consumer with NOACK gives up while the nodes cannot reach each other. It must not have consumed the entry that was on its way.

use std::time::Duration;

use rivermark_tests::resp::encode;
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
        if let Some(finding) = lose_quorum(nodes, node).await? {
            return Ok(Some(finding));
        }
    }
    Ok(None)
}

async fn lose_quorum(nodes: u64, node: u64) -> Finding {
    let mut producer = connect(node).await?;
    let mut consumer = connect(node).await?;
    ask(&mut producer, &["XGROUP", "CREATE", "noack", "g", "$", "MKSTREAM"]).await?;
    consumer.send(b"XREADGROUP GROUP g c BLOCK 0 NOACK STREAMS noack >\r\n").await?;
    while ask(&mut producer, &["XINFO", "CONSUMERS", "noack", "g"]).await?.items().is_empty() {}
    // After this, the followers have just responded.
    ask(&mut producer, &["PERSIST", "noack"]).await?;
    let others = || (1..=nodes).filter(|other| *other != node).map(name);
    for other in others() {
        turmoil::hold(name(node), other);
    }
    producer.send(&encode(&["XADD", "noack", "*", "field", "value"])).await?;
    // A shard with a single replica has lost no quorum.
    let is_delivered = tokio::time::timeout(STEP, consumer.reply()).await.is_ok();
    drop(consumer);
    sleep(STEP).await;
    for other in others() {
        turmoil::release(name(node), other);
    }
    let added = producer.reply().await?;
    sleep(RECOVERY_TIME).await;
    let read =
        ask(&mut producer, &["XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "noack", ">"]).await?;
    ask(&mut producer, &["DEL", "noack"]).await?;
    let is_lost = !added.is_error() && !is_delivered && entries(&read).is_empty();
    Ok(is_lost.then(|| format!("the entry {added:?} was acknowledged, and no consumer with NOACK got it")))
}
