//! A scenario in which a live leader is deposed without noticing: it rejects connections, so its followers take it for dead and elect
//! another one at once. Its heartbeats are lost, so only the confirmation of reads keeps it from serving stale ones.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join, join_all};
use rivermark_tests::Reply;
use rivermark_types::Slot;
use tokio::time::{Instant, sleep};

use super::client::{cut_off_the_usual_clients, run_client};
use super::{ScenarioResult, expect, leader_of, wait};
use crate::clients::connect;
use crate::cluster::latest_topology;
use crate::final_checks::ask;
use crate::network::REJECTING;
use crate::world::World;

const KEY: &str = "false-alarm";
const ROUNDS: u32 = 6;
/// Followers notice with their next ping.
const ROUND: Duration = Duration::from_millis(900);
const WRITE_PAUSE: Duration = Duration::from_millis(10);

/// The usual clients are cut off, because the replication of their writes would tell the old leader about the new one.
pub(super) fn depose_live_leaders(world: &mut World) -> ScenarioResult {
    cut_off_the_usual_clients(world)?;
    let shard =
        latest_topology(&world.machines).shard_of(Slot::of(KEY.as_bytes())).ok_or("no shard has the key")?;
    for round in 0..ROUNDS {
        let (index, _) = expect(world, "the shard has a leader", |world| leader_of(world, shard))?;
        world.log(&format!("{} rejects connections", world.name(index)));
        let leader = world.machines[index].id;
        let nodes = world.machines.len() as u64;
        let stale = run_client(world, &format!("reader-{round}"), read_at(leader, nodes, round));
        REJECTING.set(None);
        if let Some(what) = stale? {
            world.machines[index].report(what);
        }
        wait(world, ROUND)?;
    }
    Ok(())
}

/// Reads through the leader while the other nodes take writes. Returns a stale read, if there is one.
async fn read_at(leader: u64, nodes: u64, round: u32) -> Option<String> {
    let key = format!("{{{KEY}}}{round}");
    let acknowledged = Cell::new(0);
    let end = Instant::now() + ROUND;
    let write = async |node| -> Result<()> {
        let mut connection = connect(node).await?;
        // The replication of an earlier write could tell the old leader about the new one.
        while REJECTING.get().is_none() && Instant::now() < end {
            sleep(WRITE_PAUSE).await;
        }
        while Instant::now() < end {
            ask(&mut connection, &["XADD", &key, "*", "field", "value"]).await?;
            acknowledged.set(acknowledged.get() + 1);
            sleep(WRITE_PAUSE).await;
        }
        Ok(())
    };
    let read = async {
        let mut connection = connect(leader).await.ok()?;
        // A leader asks for votes only from its second read on.
        ask(&mut connection, &["XLEN", &key]).await.ok()?;
        REJECTING.set(Some(leader));
        while Instant::now() < end {
            let before = acknowledged.get();
            if let Reply::Integer(length) = ask(&mut connection, &["XLEN", &key]).await.ok()?
                && length < before
            {
                return Some(format!(
                    "node {leader} found {length} entries in {key} after {before} were acknowledged"
                ));
            }
        }
        None
    };
    join(read, join_all((1..=nodes).filter(|node| *node != leader).map(write))).await.0
}
