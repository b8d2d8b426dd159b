//! Verifies that a standalone server has every acknowledged write: as a replica, or as a primary that may have been
//! replaced.
//!
//! A replica reports its link as up until `repl-timeout`, even if the link is stalled. So its replication offset must
//! reach the primary's current one. If the primary cannot be queried, a PING that arrives alone shows that nothing is
//! queued on the link.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::endpoint::Address;
use crate::fault::{Fault, Result};
use crate::progress::{note, time};
use crate::server::{Fields, Server};

const PRIMARY_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The minimum time to wait, even with `--retry-for 0`.
const WAIT_MIN: Duration = Duration::from_secs(2);
/// Replicas can have replicas.
const HOPS_MAX: usize = 8;
/// A replica reports its offset every second.
const REPORT_LAG_MAX_S: u32 = 2;
/// `*1\r\n$4\r\nPING\r\n`
const PING_BYTES: u64 = 14;
const SILENCE_BEFORE_PING: Duration = Duration::from_millis(200);

/// INFO REPLICATION.
struct Replication {
    /// `None` for a primary.
    primary: Option<Address>,
    id: Option<String>,
    offset: u64,
}

/// Fails for a replica that reports its link as down. It may be in the middle of loading another data set.
pub(super) fn ensure_linked(server: &Server, node: &Address, info: &Fields) -> Result<()> {
    match info.get("master_link_status") {
        Some(status) if status != "up" => Err(Fault::Unavailable(format!(
            "{} is a replica that is not connected to its primary, so it may be out of date",
            server.describe(node)
        ))),
        _ => Ok(()),
    }
}

/// The replicas in INFO that have reported within the last seconds.
pub(super) fn linked_replicas(info: &Fields) -> impl Iterator<Item = Address> {
    info.iter().filter(|(name, _)| name.starts_with("slave")).filter_map(|(_, fields)| {
        let field = |name| fields.split(',').find_map(|field| field.strip_prefix(name));
        let replica = Address { host: field("ip=")?.to_owned(), port: field("port=")?.parse().ok()? };
        (field("lag=")?.parse::<u32>().ok()? <= REPORT_LAG_MAX_S).then_some(replica)
    })
}

/// Fails if one of the server's former replicas was promoted. Sentinel demotes the old primary only seconds later, and
/// until then it looks idle.
pub(super) async fn ensure_not_superseded(server: &Server, replicas: &BTreeSet<Address>) -> Result<()> {
    let node = server.address();
    let own = server.info(&(node.clone(), 0), &["replication"]).await?;
    let linked: BTreeSet<Address> = linked_replicas(&own).collect();
    for replica in replicas.difference(&linked).filter(|_| !own.contains_key("master_host")) {
        let node_db = (replica.clone(), 0);
        let Ok(Ok(info)) = timeout(PRIMARY_TIMEOUT, server.info(&node_db, &["replication"])).await else {
            continue;
        };
        if !info.contains_key("master_host") && info.get("master_replid2") == own.get("master_replid") {
            return Err(Fault::Unavailable(format!(
                "{} may no longer be the primary: its replica {replica} was promoted. If your applications use that \
                 server, import from there",
                server.describe(node)
            )));
        }
    }
    Ok(())
}

/// Waits until a replica has caught up with its primary. Returns at once if the server is not a replica.
pub(super) async fn catch_up(server: &Server, max_wait: Duration) -> Result<()> {
    let node = server.address();
    let first = replication(server, node).await?;
    let Some(primary) = &first.primary else { return Ok(()) };
    let target_offset =
        timeout(PRIMARY_TIMEOUT, primary_offset(server, primary.clone(), &first)).await.ok().flatten();
    if target_offset.is_none() {
        note(&format!(
            "The source is a replica, and its primary {primary} cannot be queried: waiting for its next PING."
        ));
    }
    let start = Instant::now();
    let max_wait = max_wait.max(WAIT_MIN);
    let mut offset = replication(server, node).await?.offset;
    let mut changed = start;
    while target_offset.is_none_or(|target_offset| offset < target_offset) {
        if start.elapsed() > max_wait {
            let lag = target_offset.map_or_else(
                || "has received no PING on an idle replication link".to_owned(),
                |target_offset| format!("is still {} bytes behind", target_offset - offset),
            );
            return Err(Fault::Refused(format!(
                "{} is a replica that may be out of date: after {}, it {lag}. Fix its replication link to {primary}, \
                 or import from there",
                server.describe(node),
                time(max_wait.as_secs_f64())
            )));
        }
        sleep(POLL_INTERVAL).await;
        let now = replication(server, node).await?;
        if (&now.id, &now.primary) != (&first.id, &first.primary) {
            return Err(Fault::Unavailable(format!(
                "{} has switched to another primary",
                server.describe(node)
            )));
        }
        if target_offset.is_none()
            && now.offset == offset + PING_BYTES
            && changed.elapsed() >= SILENCE_BEFORE_PING
        {
            break;
        }
        if now.offset != offset {
            offset = now.offset;
            changed = Instant::now();
        }
    }
    Ok(())
}

/// The primary's replication offset. `None` if it cannot be queried, or its address has another replication ID.
async fn primary_offset(server: &Server, mut node: Address, replica: &Replication) -> Option<u64> {
    for _ in 0..HOPS_MAX {
        let upstream = replication(server, &node).await.ok()?;
        match upstream.primary {
            Some(next) => node = next,
            None => return (upstream.id == replica.id).then_some(upstream.offset),
        }
    }
    None
}

async fn replication(server: &Server, node: &Address) -> Result<Replication> {
    let mut info = server.info(&(node.clone(), 0), &["replication"]).await?;
    ensure_linked(server, node, &info)?;
    let port = info.get("master_port").and_then(|port| port.parse().ok());
    Ok(Replication {
        primary: info.remove("master_host").map(|host| Address { host, port: port.unwrap_or(0) }),
        id: info.remove("master_replid"),
        offset: info.get("master_repl_offset").and_then(|offset| offset.parse().ok()).unwrap_or(0),
    })
}
