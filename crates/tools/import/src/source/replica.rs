//! Proves that a single server has all that was acknowledged: as a replica, or as a leader that may have been replaced.
//!
//! A replica reports its link as up until `repl-timeout`, however silent it is. So its offset must reach the one that the leader has
//! now. Where the leader cannot be asked, a PING that arrives alone shows that nothing is waiting on the link.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::endpoint::Address;
use crate::fault::{Fault, Result};
use crate::progress::{note, time};
use crate::server::{Fields, Server};

const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);
/// The least time to wait, even with `--retry-for 0`.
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
    /// `None` for a leader.
    leader: Option<Address>,
    id: Option<String>,
    offset: u64,
}

/// Fails for a replica that knows it has lost its leader. It may be in the middle of loading another data set.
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

/// Fails if one of the replicas that the server has lost was promoted. Sentinel demotes the old leader only seconds later, and
/// until then it looks idle.
pub(super) async fn ensure_not_superseded(server: &Server, replicas: &BTreeSet<Address>) -> Result<()> {
    let node = server.address();
    let own = server.info(&(node.clone(), 0), &["replication"]).await?;
    let linked: BTreeSet<Address> = linked_replicas(&own).collect();
    for replica in replicas.difference(&linked).filter(|_| !own.contains_key("master_host")) {
        let place = (replica.clone(), 0);
        let Ok(Ok(info)) = timeout(LEADER_TIMEOUT, server.info(&place, &["replication"])).await else {
            continue;
        };
        if !info.contains_key("master_host") && info.get("master_replid2") == own.get("master_replid") {
            return Err(Fault::Unavailable(format!(
                "{} may no longer get the writes: its replica {replica} was promoted. If programs use that server, import \
                 from there",
                server.describe(node)
            )));
        }
    }
    Ok(())
}

/// Returns at once if the server is no replica.
pub(super) async fn catch_up(server: &Server, patience: Duration) -> Result<()> {
    let node = server.address();
    let first = replication(server, node).await?;
    let Some(leader) = &first.leader else { return Ok(()) };
    let goal = timeout(LEADER_TIMEOUT, leader_offset(server, leader.clone(), &first)).await.ok().flatten();
    if goal.is_none() {
        note(&format!(
            "The source is a replica, and its primary {leader} cannot be asked: waiting for its next PING."
        ));
    }
    let (start, patience) = (Instant::now(), patience.max(WAIT_MIN));
    let (mut offset, mut changed) = (replication(server, node).await?.offset, start);
    while goal.is_none_or(|goal| offset < goal) {
        if start.elapsed() > patience {
            let lag = goal.map_or_else(
                || "has had no PING on an idle link".to_owned(),
                |goal| format!("is still {} bytes behind", goal - offset),
            );
            return Err(Fault::Refused(format!(
                "{} is a replica that may be out of date: after {}, it {lag}. Repair its link to {leader}, or import \
                 from there",
                server.describe(node),
                time(patience.as_secs_f64())
            )));
        }
        sleep(POLL).await;
        let now = replication(server, node).await?;
        if (&now.id, &now.leader) != (&first.id, &first.leader) {
            return Err(Fault::Unavailable(format!("{} has changed its primary", server.describe(node))));
        }
        if goal.is_none() && now.offset == offset + PING_BYTES && changed.elapsed() >= SILENCE_BEFORE_PING {
            break;
        }
        if now.offset != offset {
            (offset, changed) = (now.offset, Instant::now());
        }
    }
    Ok(())
}

/// The offset of the server that takes the writes. `None` if it cannot be asked, or another server answers at its address.
async fn leader_offset(server: &Server, mut node: Address, replica: &Replication) -> Option<u64> {
    for _ in 0..HOPS_MAX {
        let upstream = replication(server, &node).await.ok()?;
        match upstream.leader {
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
        leader: info.remove("master_host").map(|host| Address { host, port: port.unwrap_or(0) }),
        id: info.remove("master_replid"),
        offset: info.get("master_repl_offset").and_then(|offset| offset.parse().ok()).unwrap_or(0),
    })
}
