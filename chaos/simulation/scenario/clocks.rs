//! The scenario in which clocks are wrong. Its client knows true time, and holds ids, locks, delays and retention to it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join_all;
use rand::RngExt;
use rivermark_cluster::Topology;
use rivermark_fs::Unsynced;
use rivermark_inspect::status::ClusterStatus;
use rivermark_raft::AdminClient;
use rivermark_server::process::clock::unix_ms;
use rivermark_tests::Reply;
use tokio::time::sleep;

use super::client::{operator, run_client};
use super::{SETTLE_TIME, ScenarioResult, expect, is_healthy, slow_down, wait};
use crate::calls::{RETRY_PAUSE, retry};
use crate::cluster::latest_topology;
use crate::final_checks::get_json;
use crate::trials::hash_tags;
use crate::world::World;

const MONTH_MS: i64 = 30 * 86_400_000;
/// How far a shard's time may be from true time, with the resolution of the simulation. A duration may lose twice as much.
const TOLERANCE_MS: u64 = 255;
const DURATION_MS: u64 = 1_000;
/// Less than any time to live of the usual clients that must outlast the run.
const ALL_AHEAD_MS: u64 = 30_000;

pub(super) fn set_clocks_wrong(world: &mut World) -> ScenarioResult {
    let tags = hash_tags(&latest_topology(&world.machines));
    let is_over = Rc::new(Cell::new(false));
    let verdict = Rc::new(RefCell::new(None));
    let watching = try_join_all(tags.iter().map(|tag| watch_time(tag.clone(), Rc::clone(&is_over))));
    let reported = Rc::clone(&verdict);
    world.sim.client("time-watcher", async move {
        reported.replace(Some(watching.await));
        Ok(())
    });
    wait(world, SETTLE_TIME)?;
    for skew_ms in [MONTH_MS, -MONTH_MS] {
        restart_with_one_wrong_clock(world, skew_ms)?;
    }
    delay_heartbeats(world)?;
    is_over.set(true);
    expect(world, "the time watcher is done", |_| verdict.take())??;
    set_all_clocks_ahead(world, tags)
}

/// The clock jumps, its node restarts with it, and then all nodes do.
fn restart_with_one_wrong_clock(world: &mut World, skew_ms: i64) -> ScenarioResult {
    let wrong = world.random_machine();
    world.log(&format!("the clock of {} jumps to {skew_ms:+} ms", world.name(wrong)));
    world.machines[wrong].set_skew(skew_ms);
    wait(world, RETRY_PAUSE * 3)?;
    for restarted in [wrong..wrong + 1, 0..world.machines.len()] {
        for index in restarted {
            world.go_down(index, Unsynced::Random);
            let down_for = world.random_duration(400);
            world.start_after(index, down_for);
        }
        wait(world, SETTLE_TIME * 2)?;
    }
    world.heal();
    wait(world, SETTLE_TIME)
}

fn delay_heartbeats(world: &mut World) -> ScenarioResult {
    world.log("the latency between the nodes rises to 400 ms");
    for latency_ms in [100, 200, 300, 400] {
        slow_down(world, Duration::from_millis(latency_ms));
        wait(world, RETRY_PAUSE * 3)?;
    }
    wait(world, SETTLE_TIME * 2)?;
    let status = run_client(world, "clock-reader", status())?;
    if let Some(node) = status.nodes.iter().find(|node| node.clock_ahead_ms != 0) {
        return Err(format!(
            "node {} takes late heartbeats for a skew of {} ms",
            node.id, node.clock_ahead_ms
        ));
    }
    world.heal();
    Ok(())
}

fn set_all_clocks_ahead(world: &mut World, tags: Vec<String>) -> ScenarioResult {
    world.log("all clocks jump ahead");
    for machine in &world.machines {
        machine.set_skew(ALL_AHEAD_MS.cast_signed());
    }
    wait(world, SETTLE_TIME)?;
    let timers =
        try_join_all(tags.clone().into_iter().map(async |tag| check_durations(&format!("{tag}ahead")).await));
    run_client(world, "writer-ahead", timers)??;
    world.heal();
    if world.random.random() {
        for index in 0..world.machines.len() {
            world.stop(index, Unsynced::Random);
        }
    }
    wait(world, SETTLE_TIME * 2)?;
    expect(world, "every replica is healthy", |world| is_healthy(world).then_some(()))?;
    let operator = operator(world);
    let topology = latest_topology(&world.machines);
    run_client(world, "time-resetter", async move { reset_time(&operator(), &topology, &tags).await })?
}

/// Durations must run before the reset and through it, and the status must say whether the time is ahead.
async fn reset_time(operator: &AdminClient, topology: &Topology, tags: &[String]) -> ScenarioResult {
    for (shard, tag) in topology.slot_owners().zip(tags) {
        let is_reported = async || {
            status()
                .await
                .findings
                .iter()
                .any(|it| it.kind == "time-ahead" && it.shard == Some(shard.id.get()))
        };
        check_durations(&format!("{tag}before")).await?;
        while !is_reported().await {
            sleep(RETRY_PAUSE).await;
        }
        let resetting = async {
            sleep(RETRY_PAUSE * 3).await;
            while operator.reset_time(topology, shard.id).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        let name = format!("{tag}during");
        tokio::join!(check_durations(&name), resetting).0?;
        check_id(&format!("{tag}after")).await?;
        if is_reported().await {
            return Err(format!("the time of shard {} is reported as ahead after its reset", shard.id));
        }
    }
    Ok(())
}

async fn status() -> ClusterStatus {
    loop {
        if let Ok(status) = get_json(1, "/v1/status").await {
            return status;
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn watch_time(tag: String, is_over: Rc<Cell<bool>>) -> ScenarioResult {
    let retained = format!("{tag}retained");
    retry(1, &["XADD", &retained, "*", "n", "1"]).await;
    retry(1, &["XCFGSET", &retained, "RETAIN-AGE", "3600"]).await;
    let ids = async {
        while !is_over.get() {
            check_id(&format!("{tag}id")).await?;
            sleep(RETRY_PAUSE).await;
        }
        ScenarioResult::Ok(())
    };
    let durations = async {
        while !is_over.get() {
            check_durations(&format!("{tag}{}", unix_ms())).await?;
        }
        Ok(())
    };
    tokio::try_join!(ids, durations)?;
    if retry(1, &["XLEN", &retained]).await == Reply::Integer(0) {
        return Err(format!("a retention of an hour has emptied {retained} within seconds"));
    }
    Ok(())
}

async fn check_id(key: &str) -> ScenarioResult {
    let earliest = unix_ms() - TOLERANCE_MS;
    let id = retry(1, &["XADD", key, "MAXLEN", "1", "*", "n", "1"]).await.text().unwrap_or_default();
    let allowed = earliest..=unix_ms() + TOLERANCE_MS;
    match id.split('-').next().and_then(|ms| ms.parse().ok()) {
        Some(ms) if allowed.contains(&ms) => Ok(()),
        _ => Err(format!("{key} got the id {id}, but true time allows only {allowed:?}")),
    }
}

/// Takes a lock and delays an entry. Both must end, and neither early.
async fn check_durations(name: &str) -> ScenarioResult {
    let [lock, jobs] = ["lock", "jobs"].map(|kind| format!("{name}:{kind}"));
    retry(1, &["XADD", &jobs, "MAXLEN", "0", "*", "n", "1"]).await;
    retry(1, &["XCFGSET", &jobs, "DELAY-FIELD", "at"]).await;
    let began = unix_ms();
    retry(1, &["SET", &lock, "token", "PX", &DURATION_MS.to_string()]).await;
    retry(1, &["XADD", &jobs, "*", "at", &format!("+{DURATION_MS}ms")]).await;
    loop {
        let is_free = retry(1, &["EXISTS", &lock]).await == Reply::Integer(0);
        let is_due = retry(1, &["XLEN", &jobs]).await != Reply::Integer(0);
        let lasted_ms = unix_ms() - began;
        if (is_free || is_due) && lasted_ms < DURATION_MS - 2 * TOLERANCE_MS {
            return Err(format!(
                "the lock or the delay of {name} has ended after {lasted_ms} of {DURATION_MS} ms"
            ));
        }
        if is_free && is_due {
            return Ok(());
        }
        sleep(RETRY_PAUSE).await;
    }
}
