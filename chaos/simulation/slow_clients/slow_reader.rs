//! Clients that read a long reply slowly.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::{try_join, try_join_all};
use rivermark_tests::resp::encode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::{Finding, payload, spooled_bytes};
use crate::clients::{REPLY_TIMEOUT, connect, open_socket};
use crate::final_checks::ask;

const READ_PAUSE: Duration = Duration::from_millis(200);
/// Long enough to be spooled although no one needs its memory.
const LONG_REPLY_BYTES: usize = 9 << 20;
const READERS: u64 = 4;
const EXPORT_BYTES: usize = 1 << 20;
/// Four exports exhaust it.
const BUDGET: &str = "2mb";
/// A batch of this size has to wait for the budget.
const JOB_BYTES: usize = 160 * 1024;
const BATCH_WITHIN: Duration = Duration::from_secs(1);

pub async fn read_long_reply(node: u64, round: u64) -> Finding {
    echo_slowly(node, &payload(round, LONG_REPLY_BYTES), 10).await
}

/// Reads the reply in about so many steps.
async fn echo_slowly(node: u64, payload: &[u8], steps: usize) -> Finding {
    let step_bytes = payload.len() / steps;
    let mut socket = open_socket(node).await?.with_buffers(step_bytes);
    timeout(REPLY_TIMEOUT, socket.write_all(&encode(&[b"ECHO", payload]))).await??;
    let expected = [format!("${}\r\n", payload.len()).as_bytes(), payload, b"\r\n"].concat();
    for (step, expected) in expected.chunks(step_bytes).enumerate() {
        sleep(READ_PAUSE).await;
        let mut received = vec![0; expected.len()];
        timeout(REPLY_TIMEOUT, socket.read_exact(&mut received)).await??;
        ensure!(step > 0 || received[0] != b'-', "ECHO was refused");
        if received != expected {
            return Ok(Some(format!(
                "a client that reads slowly got wrong bytes from offset {} on",
                step * step_bytes
            )));
        }
    }
    Ok(None)
}

/// A worker gets its batch while slow readers hold more than `maxmemory-clients`, and those get all of their replies.
pub async fn serve_worker_beside_readers(node: u64) -> Finding {
    let mut worker = connect(node).await?;
    let usual = ask(&mut worker, &["CONFIG", "GET", "maxmemory-clients"]).await?.items()[1]
        .text()
        .unwrap_or_default();
    ask(&mut worker, &["CONFIG", "SET", "maxmemory-clients", BUDGET]).await?;
    ask(&mut worker, &["XGROUP", "CREATE", "large-jobs", "g", "0", "MKSTREAM"]).await?;
    ask(&mut worker, &["XADD", "large-jobs", "*", "body", &"x".repeat(JOB_BYTES)]).await?;
    let export = async |number| echo_slowly(node, &payload(number, EXPORT_BYTES), 30).await;
    let working = async {
        sleep(10 * READ_PAUSE).await;
        let began = Instant::now();
        let read =
            ["XREADGROUP", "GROUP", "g", "c", "COUNT", "1", "BLOCK", "1000", "STREAMS", "large-jobs", ">"];
        ensure!(!ask(&mut worker, &read).await?.is_null(), "the worker got no job");
        Result::<_>::Ok((began.elapsed(), spooled_bytes(node).await?))
    };
    let (findings, (waited, spooled)) = try_join(try_join_all((0..READERS).map(export)), working).await?;
    ask(&mut worker, &["CONFIG", "SET", "maxmemory-clients", &usual]).await?;
    ask(&mut worker, &["DEL", "large-jobs"]).await?;
    Ok(if waited > BATCH_WITHIN {
        Some(format!("beside slow readers, a worker waited {waited:?} for its batch"))
    } else if spooled == 0 {
        Some("the node reports no spool while slow readers hold more than maxmemory-clients".to_owned())
    } else {
        findings.into_iter().flatten().next()
    })
}
