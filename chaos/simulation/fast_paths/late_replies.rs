//! A node's messages are held up while one of its clients reads all the time. A write is acknowledged elsewhere, and then a second
//! client of that node sends the same read. It must get neither the late reply nor the state of the node's replica.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::try_join;
use rivermark_tests::resp::encode;
use tokio::time::{sleep, timeout};

use super::{Finding, entries};
use crate::clients::connect;
use crate::cluster::name;
use crate::final_checks::ask;

/// Longer than a commit, and far shorter than an election timeout.
const STEP: Duration = Duration::from_millis(50);
/// Each time, either the request or the reply may be on its way.
const TRIES: usize = 6;
const READ: [&str; 6] = ["XREAD", "BLOCK", "1", "STREAMS", "late", "0"];

pub async fn check(nodes: u64) -> Finding {
    for node in 1..=nodes {
        let mut busy = connect(node).await?;
        let is_over = Cell::new(false);
        let reading = async {
            while !is_over.get() {
                ask(&mut busy, &READ).await?;
            }
            anyhow::Ok(())
        };
        let checking = async {
            let finding = read_behind_writes(nodes, node).await;
            is_over.set(true);
            finding
        };
        if let ((), Some(finding)) = try_join(reading, checking).await? {
            return Ok(Some(finding));
        }
    }
    Ok(None)
}

async fn read_behind_writes(nodes: u64, node: u64) -> Finding {
    let mut reader = connect(node).await?;
    let mut writer = connect(node % nodes + 1).await?;
    let add = ["XADD", "late", "*", "field", "value"];
    let others = || (1..=nodes).filter(|other| *other != node).map(name);
    ask(&mut writer, &add).await?;
    for added in 2..2 + TRIES {
        sleep(STEP).await;
        for other in others() {
            turmoil::hold(name(node), other);
        }
        let mut adding = Box::pin(ask(&mut writer, &add));
        // The write has to wait if the shard needs this node.
        let early_reply = timeout(STEP, &mut adding).await.ok();
        reader.send(&encode(&READ)).await?;
        sleep(STEP / 5).await;
        for other in others() {
            turmoil::release(name(node), other);
        }
        let read = reader.reply().await?;
        match early_reply {
            Some(Ok(_)) if !read.is_error() && entries(&read).len() < added => {
                return Ok(Some(format!(
                    "after {added} XADDs, node {node} found {} entries",
                    entries(&read).len()
                )));
            }
            Some(reply) => reply?,
            None => adding.await?,
        };
    }
    ask(&mut writer, &["DEL", "late"]).await?;
    Ok(None)
}
