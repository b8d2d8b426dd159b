//! Workers that wait: their pops share commits, and a worker that had to wait defers the first attempt of its next read.

use std::time::Duration;

use anyhow::Result;
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;
use rivermark_workload::Connection;
use tokio::time::{sleep, timeout};

use super::{Finding, entries};
use crate::clients::connect;
use crate::final_checks::ask;

/// Long enough for a read to reach the leader's queue.
const BLOCK_TIME: Duration = Duration::from_millis(300);
/// Longer than a read takes to the leader, and shorter than the time for which a first attempt is deferred.
const MOMENT: Duration = Duration::from_millis(25);
/// The workers' nodes, as offsets. Some follow each other on one node, and some alternate.
const WORKERS: [u64; 12] = [0, 0, 0, 0, 1, 2, 0, 1, 1, 1, 2, 0];
const SERVED_WITHIN: Duration = Duration::from_secs(30);
const BURSTS: u64 = 3;

pub async fn check(nodes: u64) -> Finding {
    for first in 0..BURSTS {
        let node = first % nodes + 1;
        let findings = [
            serve_burst(nodes, first).await?,
            serve_pops_and_moves(node).await?,
            read_after_deletion(node).await?,
            leave_while_deferred(node).await?,
        ];
        if let Some(finding) = findings.into_iter().flatten().next() {
            return Ok(Some(finding));
        }
    }
    Ok(None)
}

/// The oldest workers get the jobs, and those of one node get them in order.
async fn serve_burst(nodes: u64, first: u64) -> Finding {
    let mut workers = Vec::new();
    for offset in WORKERS {
        let mut worker = connect((first + offset) % nodes + 1).await?;
        worker.send(&encode(&["BLPOP", "burst", "0"])).await?;
        sleep(BLOCK_TIME).await;
        workers.push(worker);
    }
    let jobs: Vec<String> = (0..WORKERS.len() - 1).map(|job| format!("{job:02}")).collect();
    let push: Vec<&str> = ["RPUSH", "burst"].into_iter().chain(jobs.iter().map(String::as_str)).collect();
    ask(&mut connect(1).await?, &push).await?;
    let mut served = Vec::new();
    for (worker, offset) in workers.iter_mut().zip(WORKERS).take(jobs.len()) {
        let Ok(reply) = timeout(SERVED_WITHIN, worker.reply()).await else {
            return Ok(Some(format!("a newer worker has got the job of the one behind {served:?}")));
        };
        served.push((offset % nodes, reply?.items().last().and_then(Wire::text)));
    }
    ask(&mut connect(1).await?, &["RPUSH", "burst", "last"]).await?;
    workers[jobs.len()].reply().await?;
    served.sort_by_key(|(node, _)| *node);
    Ok((!served.is_sorted_by(|one, next| one < next))
        .then(|| format!("the workers of each node got the jobs {served:?}")))
}

/// Moves are woken earlier than pops. Pushes that are in flight behind each other must serve both, once each.
async fn serve_pops_and_moves(node: u64) -> Finding {
    let pop = ["BLPOP", "{mixed}", "0"].as_slice();
    let shift = ["BLMOVE", "{mixed}", "{mixed}:taken", "LEFT", "LEFT", "0"].as_slice();
    let (mut workers, mut producers) = (Vec::new(), Vec::new());
    for wait in [pop, shift, shift, pop, shift] {
        let mut worker = connect(node).await?;
        worker.send(&encode(wait)).await?;
        sleep(BLOCK_TIME).await;
        workers.push(worker);
        producers.push(connect(node).await?);
    }
    let jobs = Vec::from_iter((0..workers.len()).map(|job| job.to_string()));
    for (producer, job) in producers.iter_mut().zip(&jobs) {
        producer.send(&encode(&["RPUSH", "{mixed}", job])).await?;
        sleep(Duration::from_millis(1)).await;
    }
    let mut served = Vec::new();
    for worker in &mut workers {
        let Ok(reply) = timeout(SERVED_WITHIN, worker.reply()).await else { break };
        let reply = reply?;
        served.extend(reply.text().or_else(|| reply.items().last().and_then(Wire::text)));
    }
    served.sort();
    ask(&mut connect(node).await?, &["DEL", "{mixed}:taken"]).await?;
    Ok((served != jobs).then(|| format!("blocked pops and moves got the jobs {served:?}")))
}

/// Makes a connection wait for a read, so that it defers the same read next time.
async fn wait_once(
    reader: &mut Connection,
    read: &[&str],
    writer: &mut Connection,
    write: &[&str],
) -> Result<()> {
    reader.send(&encode(read)).await?;
    sleep(BLOCK_TIME).await;
    ask(writer, write).await?;
    reader.reply().await?;
    Ok(())
}

/// A blocked read creates its consumer, although nothing wakes it.
async fn read_after_deletion(node: u64) -> Finding {
    let (mut reader, mut writer) = (connect(node).await?, connect(node).await?);
    let read = ["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "deferred", ">"];
    ask(&mut writer, &["XGROUP", "CREATE", "deferred", "g", "$", "MKSTREAM"]).await?;
    wait_once(&mut reader, &read, &mut writer, &["XADD", "deferred", "*", "field", "value"]).await?;
    ask(&mut writer, &["XGROUP", "DELCONSUMER", "deferred", "g", "c"]).await?;
    reader.send(&encode(&read)).await?;
    sleep(BLOCK_TIME + BLOCK_TIME).await;
    let consumers = ask(&mut writer, &["XINFO", "CONSUMERS", "deferred", "g"]).await?;
    ask(&mut writer, &["DEL", "deferred"]).await?;
    Ok(consumers
        .items()
        .is_empty()
        .then(|| "XINFO CONSUMERS lacks a consumer that has deferred its read".into()))
}

/// An entry that is added after a consumer has left is not delivered to it.
async fn leave_while_deferred(node: u64) -> Finding {
    let (mut worker, mut producer) = (connect(node).await?, connect(node).await?);
    let read = ["XREADGROUP", "GROUP", "g", "c", "NOACK", "BLOCK", "0", "STREAMS", "left", ">"];
    let add = ["XADD", "left", "*", "field", "value"];
    ask(&mut producer, &["XGROUP", "CREATE", "left", "g", "$", "MKSTREAM"]).await?;
    wait_once(&mut worker, &read, &mut producer, &add).await?;
    worker.send(&encode(&read)).await?;
    sleep(MOMENT / 8).await;
    drop(worker);
    sleep(MOMENT).await;
    ask(&mut producer, &add).await?;
    sleep(BLOCK_TIME).await;
    let left = ask(&mut producer, &["XREADGROUP", "GROUP", "g", "other", "STREAMS", "left", ">"]).await?;
    ask(&mut producer, &["DEL", "left"]).await?;
    Ok(entries(&left)
        .is_empty()
        .then(|| "a consumer has taken an entry that was added after it had left".into()))
}
