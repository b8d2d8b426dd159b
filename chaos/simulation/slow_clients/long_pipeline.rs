//! A client that sends its whole pipeline before it reads, as redis-py does.

use anyhow::ensure;
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;
use rivermark_workload::Connection;

use super::{Finding, payload};
use crate::clients::{REPLY_TIMEOUT, connect, open_socket};
use crate::final_checks::ask;

const BUFFER_BYTES: usize = 512 * 1024;
const ECHO_BYTES: usize = 512 * 1024;
/// Together, more than the node holds in its output and its input, and the sockets in their buffers.
const PAIRS: u64 = 20;

/// Sends pairs of a large ECHO and an XADD. Every reply must arrive in its place, and every entry be added once.
pub async fn send_then_read(node: u64, round: u64) -> Finding {
    let key = format!("long-pipeline-{round}");
    let mut client = Connection::new(open_socket(node).await?.with_buffers(BUFFER_BYTES), REPLY_TIMEOUT);
    for number in 0..PAIRS {
        client.send(&encode(&[b"ECHO".to_vec(), payload(number, ECHO_BYTES)])).await?;
        client.send(&encode(&["XADD", &key, "*", "number", &number.to_string()])).await?;
    }
    let mut ids = Vec::new();
    for number in 0..PAIRS {
        if !matches!(client.reply().await?, Wire::Bulk(echo) if echo == payload(number, ECHO_BYTES)) {
            return Ok(Some(format!("{key}: ECHO {number} of a long pipeline got another reply")));
        }
        let id = client.reply().await?;
        ensure!(!id.is_error(), "XADD {number}: {id:?}");
        ids.push(id);
    }
    let mut other = connect(node).await?;
    let stored = ask(&mut other, &["XRANGE", &key, "-", "+"]).await?;
    ask(&mut other, &["DEL", &key]).await?;
    let stored: Vec<_> = stored.items().iter().map(|entry| entry.items()[0].clone()).collect();
    Ok((stored != ids).then(|| format!("{key}: a long pipeline was told {ids:?}, but has added {stored:?}")))
}
