//! The scenario in which the cluster is first a source and then a standby, while its nodes lose power. Its client plays the follower.

use std::cell::Cell;

use rivermark_control::health::status::ClusterStatus;
use rivermark_tests::Reply;
use tokio::time::sleep;

use super::client::{RETRY_PAUSE, cut_off_the_usual_clients, retry};
use super::power_cuts::run_with_power_cuts;
use super::{SETTLE_TIME, ScenarioResult};
use crate::clients::connect;
use crate::final_checks::get_json;
use crate::world::World;

const FOLLOWER: &str = "7";
const COUNTERS: [&str; 3] = ["{a}copied", "{b}copied", "{c}copied"];

pub(super) fn follow_and_promote(world: &mut World) -> ScenarioResult {
    cut_off_the_usual_clients(world)?;
    run_with_power_cuts(world, "change-reader", read_changes())?;
    run_with_power_cuts(world, "follower", follow())
}

/// Every acknowledged write is in the next list of changes, whichever node is asked, unless a shard says that it has no list.
async fn read_changes() -> ScenarioResult {
    let mut cursor: Vec<String> = Vec::new();
    let mut listed = 0;
    while listed < 20 {
        let key = format!("changed:{}", listed % 7);
        let write: &[&str] = if listed / 7 == 1 { &["DEL", &key] } else { &["XADD", &key, "*", "n", "1"] };
        let has_changed = retry(1 + listed % 3, write).await != Reply::Integer(0);
        let request: Vec<&str> =
            ["XSTANDBY", "CHANGES"].into_iter().chain(cursor.iter().map(String::as_str)).collect();
        let reply = retry(1 + listed % 2, &request).await;
        let shards = field(&reply, "shards")?.items();
        if shards.iter().any(|row| row.items()[5] != Reply::Integer(0)) {
            return Err(format!(
                "a shard that has lost nothing reports a rollback after {cursor:?}: {reply:?}"
            ));
        }
        cursor = shards.iter().flat_map(|row| cursor_of(row.items())).collect();
        let lists = || shards.iter().map(|row| &row.items()[3]);
        if lists().all(|list| matches!(list, Reply::Array(_))) {
            if has_changed
                && !lists().flat_map(Reply::items).any(|pair| pair.items()[1].text().as_ref() == Some(&key))
            {
                return Err(format!("{write:?} is missing from the changes: {reply:?}"));
            }
            listed += 1;
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

fn cursor_of(row: &[Reply]) -> [String; 2] {
    let stamp = row[4].text().map(|stamp| format!("@{stamp}")).unwrap_or_default();
    [integer(&row[0]).to_string(), format!("{}{stamp}", integer(&row[1]))]
}

/// Only the follower writes until the promotion, and only clients after it.
async fn follow() -> ScenarioResult {
    retry(1, &["XSTANDBY", "FOLLOW", FOLLOWER, "0", "east:6379", "id", "", "v1"]).await;
    while !matches!(copy(&[&["XIMPORT", "BEGIN", "queue"]]).await, Some(Reply::Array(_))) {
        sleep(RETRY_PAUSE).await;
    }
    retry(2, &["XSTANDBY", "REPORT", FOLLOWER, "1234", "60000", ""]).await;
    let shows_copy = |status: ClusterStatus| {
        status.standby.is_some_and(|it| it.complete_at_ms == Some(1234))
            && status.findings.iter().any(|it| it.kind == "standby-behind" || it.kind == "follower-gone")
    };
    while !get_json(3, "/v1/status").await.is_ok_and(shows_copy) {
        sleep(RETRY_PAUSE).await;
    }
    let is_over = Cell::new(false);
    let promoting = async {
        let result = promote().await;
        is_over.set(true);
        result
    };
    let copying = async {
        let [a, b, c] = COUNTERS.map(|key| ["INCR", key]);
        while !is_over.get() {
            copy(&[&a, &b, &c]).await;
            sleep(RETRY_PAUSE / 10).await;
        }
    };
    tokio::join!(promoting, copying).0
}

async fn promote() -> ScenarioResult {
    for (node, key) in (1..).zip(COUNTERS) {
        while retry(node, &["EXISTS", key]).await == Reply::Integer(0) {
            sleep(RETRY_PAUSE).await;
        }
        if let Ok(mut connection) = connect(node).await
            && connection.command(&["DEL", key]).await.is_ok_and(|reply| !reply.is_error())
        {
            return Err(format!("a standby has let a client delete {key}"));
        }
        sleep(RETRY_PAUSE * 3).await;
    }
    let complete_at = retry(2, &["XSTANDBY", "PROMOTE"]).await;
    if complete_at != Reply::Integer(1234) {
        return Err(format!("the promotion names the time {complete_at:?}"));
    }
    let read = [&["MGET"][..], &COUNTERS].concat();
    let before = retry(3, &read).await;
    sleep(SETTLE_TIME).await;
    if retry(3, &read).await != before {
        return Err("the follower has written after the promotion".to_owned());
    }
    if *field(&retry(1, &["XINFO", "POLICY", "queue"]).await, "suspended")? != Reply::Integer(0) {
        return Err("a stream is suspended after the promotion".to_owned());
    }
    retry(1, &[&["DEL", "queue"][..], &COUNTERS].concat()).await;
    Ok(())
}

/// Sends commands, each of which ends with its key, as one transaction of the follower. Returns the reply to EXEC.
async fn copy(commands: &[&[&str]]) -> Option<Reply> {
    let mut connection = connect(1).await.ok()?;
    connection.command(&["MULTI"]).await.ok().filter(|reply| !reply.is_error())?;
    for command in commands {
        connection.command(&["XIMPORT", "WRITE", command.last()?, FOLLOWER]).await.ok()?;
        connection.command(command).await.ok()?;
    }
    connection.command(&["EXEC"]).await.ok()
}

fn field<'a>(reply: &'a Reply, name: &str) -> ScenarioResult<&'a Reply> {
    let pair = reply.items().chunks_exact(2).find(|pair| pair[0].text().as_deref() == Some(name));
    pair.map(|pair| &pair[1]).ok_or_else(|| format!("{reply:?} lacks {name}"))
}

fn integer(reply: &Reply) -> i64 {
    let Reply::Integer(number) = reply else { panic!("{reply:?} is not a number") };
    *number
}
