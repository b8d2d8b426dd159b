//! Workers that give up on a command that consumes, and close their connections.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_tests::Reply as Wire;
use tokio::time::{sleep, timeout};

use super::Finding;
use crate::clients::connect;
use crate::final_checks::{ask, retry, send};

const WORKER_TIMEOUT: Duration = Duration::from_millis(300);
/// By then, a leader without followers has stepped down.
const OUTAGE_NOTICED: Duration = Duration::from_secs(3);
/// Longer than a node retries a command.
const SETTLED: Duration = Duration::from_secs(4);

/// A leader may or may not have the pop by the time that its worker leaves. But the command behind it never runs without it.
pub async fn leave_during_pop(node: u64, round: u64) -> Finding {
    let [jobs, marker] = ["jobs", "marker"].map(|name| format!("{{left-{round}}}{name}"));
    let mut worker = connect(node).await?;
    ask(&mut worker, &["RPUSH", &jobs, "job"]).await?;
    ask(&mut worker, &["RPUSH", &marker, "marker"]).await?;
    sleep(WORKER_TIMEOUT).await;
    worker.send(format!("LPOP {jobs}\r\nDEL {marker}\r\n").as_bytes()).await?;
    sleep(WORKER_TIMEOUT).await;
    drop(worker);
    sleep(WORKER_TIMEOUT).await;
    let mut other = connect(node).await?;
    let has_only_job = ask(&mut other, &["EXISTS", &jobs, &marker, &marker]).await? == Wire::Integer(1);
    ask(&mut other, &["DEL", &jobs, &marker]).await?;
    Ok(has_only_job.then(|| format!("the command behind the pop of {jobs} has run without it")))
}

/// All nodes but the first are down while its workers send their commands and leave. No job may be taken when the nodes return.
pub async fn leave_during_outage(nodes: u64, down: &RefCell<BTreeSet<u64>>) -> Finding {
    send(&["RPUSH", "{left}list", "a", "b", "c"]).await?;
    send(&["XGROUP", "CREATE", "{left}stream", "g", "0", "MKSTREAM"]).await?;
    send(&["XADD", "{left}stream", "*", "job", "d"]).await?;
    down.replace((2..=nodes).collect());
    sleep(OUTAGE_NOTICED).await;
    let mut workers = Vec::new();
    for requests in [
        "BLPOP {left}list 0\r\n",
        "RPOP {left}list\r\nDEL {left}list\r\n",
        "LLEN {left}list\r\nLMOVE {left}list {left}taken LEFT LEFT\r\n",
        "XREADGROUP GROUP g c NOACK STREAMS {left}stream >\r\n",
    ] {
        let mut worker = connect(1).await?;
        worker.send(requests.as_bytes()).await?;
        workers.push(worker);
    }
    sleep(WORKER_TIMEOUT).await;
    // A shard with a single replica may have no outage.
    let is_served = timeout(WORKER_TIMEOUT / 10, workers[0].reply()).await.is_ok();
    drop(workers);
    sleep(WORKER_TIMEOUT / 3).await;
    down.take();
    sleep(SETTLED).await;
    let left = retry(&["LLEN", "{left}list"]).await?;
    let read = retry(&["XREADGROUP", "GROUP", "g", "c", "STREAMS", "{left}stream", ">"]).await?;
    retry(&["DEL", "{left}list", "{left}taken", "{left}stream"]).await?;
    let is_lost = !is_served && (left != Wire::Integer(3) || read.is_null());
    Ok(is_lost.then(|| format!("workers that left during an outage took jobs: {left:?} of 3 are left, and the group reads {read:?}")))
}
