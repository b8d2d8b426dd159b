//! Clients that write to every shard and read the status all the time, for [`rivermark_checkers::availability`].

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::{join, join_all};
use rivermark_checkers::availability::{Availability, StatusSample};
use rivermark_cluster::Topology;
use rivermark_inspect::status::{ClusterStatus, Health};
use tokio::time::sleep;

use crate::clients::connect;
use crate::final_checks::{get_json, get_text};
use crate::trials::hash_tag_where;

const WRITE_PAUSE: Duration = Duration::from_millis(150);
const STATUS_PAUSE: Duration = Duration::from_millis(500);

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Runs while `goes_on`.
pub async fn record(seen: &RefCell<Availability>, topology: &Topology, goes_on: impl Fn() -> bool + Copy) {
    let nodes = topology.nodes().len() as u64;
    let writers = topology.slot_owners().map(|shard| {
        let key = format!("{}available", hash_tag_where(|slot| shard.slots.contains(slot)));
        write(seen, shard.id.get(), key, nodes, goes_on)
    });
    join(join_all(writers), read_statuses(seen, nodes, goes_on)).await;
}

/// Takes the nodes in turn, because one whose disk hangs must still route.
async fn write(
    seen: &RefCell<Availability>,
    shard: u32,
    key: String,
    nodes: u64,
    goes_on: impl Fn() -> bool,
) {
    seen.borrow_mut().acknowledged.insert(shard, Vec::new());
    for node in (1..=nodes).cycle().take_while(|_| goes_on()) {
        if let Ok(mut connection) = connect(node).await
            && let Ok(reply) = connection.command(&["XADD", &key, "MAXLEN", "20", "*", "n", "1"]).await
            && !reply.is_error()
        {
            seen.borrow_mut().acknowledged.entry(shard).or_default().push(now());
        }
        sleep(WRITE_PAUSE).await;
    }
}

async fn read_statuses(seen: &RefCell<Availability>, nodes: u64, goes_on: impl Fn() -> bool) {
    for node in (1..=nodes).cycle().take_while(|_| goes_on()) {
        let began = now();
        let (status, probe) =
            join(get_json::<ClusterStatus>(node, "/v1/status"), get_text(node, "/readyz")).await;
        if let Ok(status) = status {
            let findings = status.findings.iter().filter(|finding| {
                status.health == Health::Down && matches!(&*finding.kind, "shard-stalled" | "no-leader")
            });
            let down = findings.filter_map(|finding| finding.shard).collect();
            let is_ready = probe.is_ok_and(|text| text.starts_with("ready"));
            seen.borrow_mut().statuses.push(StatusSample { during: began..now(), down, is_ready });
        }
        sleep(STATUS_PAUSE).await;
    }
}
