//! The scenario in which the cluster is first a source and then a standby, while its nodes lose power. Its client sends the released
//! commands with which a program can copy key by key.

use std::cell::Cell;

use rivermark_inspect::status::ClusterStatus;
use rivermark_tests::Reply;
use tokio::time::sleep;

use super::client::cut_off_the_usual_clients;
use super::power_cuts::run_with_power_cuts;
use super::{SETTLE_TIME, ScenarioResult};
use crate::calls::{RETRY_PAUSE, field, integer, retry, send_once};
use crate::clients::connect;
use crate::final_checks::get_json;
use crate::world::World;

const FOLLOWER: &str = "7";
const COUNTERS: [&str; 3] = ["{a}copied", "{b}copied", "{c}copied"];
/// The names that one stream has in turn. Some share a shard, and others do not.
const NAMES: [&str; 4] = ["{a}moved", "{a}renamed", "{b}moved", "{c}moved"];
const IDENTITY: &str = "5-1";
const REDRIVEN: &str = "{a}redriven";
const DEAD_LETTERS: &str = "{b}redriven";

pub(super) fn follow_and_promote(world: &mut World) -> ScenarioResult {
    cut_off_the_usual_clients(world)?;
    run_with_power_cuts(world, "change-reader", read_changes())?;
    run_with_power_cuts(world, "rename-reader", read_renames())?;
    run_with_power_cuts(world, "count-reader", read_counts())?;
    run_with_power_cuts(world, "dead-letter-reader", read_blocking_values())?;
    run_with_power_cuts(world, "redrive-reader", read_redrive())?;
    run_with_power_cuts(world, "follower", follow())
}

/// Checks that every acknowledged write is in the next list of changes, whichever node is asked, unless a shard says that it has no list.
async fn read_changes() -> ScenarioResult {
    let mut cursor: Vec<String> = Vec::new();
    let mut listed = 0;
    while listed < 20 {
        let key = format!("changed:{}", listed % 7);
        let write: &[&str] = if listed / 7 == 1 { &["DEL", &key] } else { &["XADD", &key, "*", "n", "1"] };
        let has_changed = retry(1 + listed % 3, write).await != Reply::Integer(0);
        let shards = next_changes(1 + listed % 2, &mut cursor).await?;
        let lists = || shards.iter().map(|row| &row.items()[3]);
        if lists().all(|list| matches!(list, Reply::Array(_))) {
            if has_changed
                && !lists().flat_map(Reply::items).any(|pair| pair.items()[1].text().as_ref() == Some(&key))
            {
                return Err(format!("{write:?} is missing from the changes: {shards:?}"));
            }
            listed += 1;
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// A renamed stream keeps its identity, and is in the next list of renames unless a shard says that it has no list.
async fn read_renames() -> ScenarioResult {
    let mut cursor = Vec::new();
    next_changes(1, &mut cursor).await?;
    retry(1, &["XADD", NAMES[0], "*", "n", "1"]).await;
    let identity = retry(1, &["XINFO", "IDENTITY", NAMES[0]]).await;
    let uid =
        identity.text().and_then(|text| Some(text.split_once('-')?.0.to_owned())).ok_or("no identity")?;
    for (node, names) in (1..).zip(NAMES.windows(2)) {
        while retry(node, &["EXISTS", names[1]]).await == Reply::Integer(0) {
            send_once(node, &["RENAME", names[0], names[1]]).await;
            sleep(RETRY_PAUSE).await;
        }
        let shards = next_changes(node, &mut cursor).await?;
        let lists = || shards.iter().map(|row| &row.items()[6]);
        let is_listed =
            lists().flat_map(Reply::items).any(|row| row.items()[2].text().as_ref() == Some(&uid));
        if !is_listed && lists().all(|list| matches!(list, Reply::Array(_))) {
            return Err(format!("{names:?} is missing from the renames: {shards:?}"));
        }
        if retry(node, &["XINFO", "IDENTITY", names[1]]).await != identity {
            return Err(format!("renaming {names:?} has changed the stream's identity"));
        }
    }
    retry(1, &[&["DEL"][..], &NAMES].concat()).await;
    Ok(())
}

/// Checks that every node counts the entries of a range without those whose deletion was acknowledged.
async fn read_counts() -> ScenarioResult {
    const KEY: &str = "{a}counted";
    for id in 1..=6 {
        retry(1, &["XADD", KEY, &id.to_string(), "n", "1"]).await;
    }
    for (node, id, left) in [(1, "2", 3), (2, "6", 3), (3, "4", 2)] {
        retry(1, &["XDEL", KEY, id]).await;
        let count = retry(node, &["XINFO", "COUNT", KEY, "2", "5"]).await;
        if count != Reply::Integer(left) {
            return Err(format!("node {node} counts {count:?} instead of {left} entries"));
        }
    }
    retry(1, &["DEL", KEY]).await;
    Ok(())
}

/// A dead letter is listed as a transfer, unless a shard says that it has no list. Once no shard has it in transit, it is reported to wait
/// behind a value.
async fn read_blocking_values() -> ScenarioResult {
    const FAILURE: [&str; 5] = [
        "XGROUP CREATE {a}failing g 0 MKSTREAM",
        "XGROUP SETPOLICY {a}failing g ACKWAIT 1000 MAXDELIVER 1 DEADLETTER {b}blocking",
        "XADD {a}failing 1 n 1",
        "XREADGROUP GROUP g ann STREAMS {a}failing >",
        "XNACK {a}failing g FATAL IDS 1 1",
    ];
    retry(1, &["SET", "{b}blocking", "value"]).await;
    let mut cursor = Vec::new();
    next_changes(1, &mut cursor).await?;
    loop {
        for line in FAILURE {
            send_once(1, &line.split(' ').collect::<Vec<_>>()).await;
        }
        let policy = send_once(1, &["XINFO", "POLICY", "{a}failing", "g"]).await;
        if policy.is_some_and(|policy| field(&policy, "dead-lettered") == Ok(&Reply::Integer(1))) {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    let mut shards = next_changes(2, &mut cursor).await?;
    ensure_transfer_is_listed(&shards, ["{a}failing", "{b}blocking"], false)?;
    while shards.iter().flat_map(|row| &row.items()[9].items()[1..]).any(|list| !list.items().is_empty()) {
        sleep(RETRY_PAUSE).await;
        shards = next_changes(2, &mut cursor).await?;
    }
    // It may have been queued at its receiver.
    while next_changes(2, &mut cursor).await?.iter().any(|row| !row.items()[9].items()[2].items().is_empty())
    {
        sleep(RETRY_PAUSE).await;
    }
    let shards = next_changes(3, &mut cursor).await?;
    let mut listed = shards.iter().flat_map(|row| row.items()[7].items());
    if !listed.any(|key| key.items()[1].text().as_deref() == Some("{b}blocking")) {
        return Err(format!("a waiting dead letter is not reported: {shards:?}"));
    }
    // The dead letter's stream takes the place of the deleted value.
    retry(1, &["DEL", "{b}blocking"]).await;
    retry(1, &["DEL", "{a}failing", "{b}blocking"]).await;
    Ok(())
}

/// A redrive is listed as a transfer too. Its job stays, for [`delete_redriven_entry`].
async fn read_redrive() -> ScenarioResult {
    let failure: [&[&str]; 5] = [
        &["XGROUP", "CREATE", REDRIVEN, "g", "0", "MKSTREAM"],
        &["XGROUP", "SETPOLICY", REDRIVEN, "g", "ACKWAIT", "1000", "DEADLETTER", DEAD_LETTERS],
        &["XADD", REDRIVEN, "1", "n", "1"],
        &["XREADGROUP", "GROUP", "g", "ann", "STREAMS", REDRIVEN, ">"],
        &["XNACK", REDRIVEN, "g", "FATAL", "IDS", "1", "1"],
    ];
    while retry(1, &["XLEN", DEAD_LETTERS]).await == Reply::Integer(0) {
        for command in failure {
            send_once(1, command).await;
        }
        sleep(RETRY_PAUSE).await;
    }
    let mut cursor = Vec::new();
    next_changes(1, &mut cursor).await?;
    while redriven_jobs(1).await.items().is_empty() {
        send_once(1, &["XGROUP", "REDRIVE", REDRIVEN, "g"]).await;
        sleep(RETRY_PAUSE).await;
    }
    ensure_transfer_is_listed(&next_changes(2, &mut cursor).await?, [DEAD_LETTERS, REDRIVEN], true)
}

async fn redriven_jobs(node: u64) -> Reply {
    retry(node, &["XINFO", "EXPORT", REDRIVEN, "JOBS", "g", "-"]).await
}

fn ensure_transfer_is_listed(shards: &[Reply], names: [&str; 2], is_redrive: bool) -> ScenarioResult {
    let lists = || shards.iter().map(|row| &row.items()[9].items()[0]);
    let is_expected = |row: &Reply| {
        row.items()[1..3].iter().filter_map(Reply::text).eq(names)
            && integer(&row.items()[3]) == i64::from(is_redrive)
    };
    if lists().all(|list| matches!(list, Reply::Array(_))) && !lists().flat_map(Reply::items).any(is_expected)
    {
        return Err(format!("{names:?} is missing from the transfers: {shards:?}"));
    }
    Ok(())
}

/// Returns the row of each shard, and advances the cursor.
async fn next_changes(node: u64, cursor: &mut Vec<String>) -> ScenarioResult<Vec<Reply>> {
    let request: Vec<&str> =
        ["XSTANDBY", "CHANGES"].into_iter().chain(cursor.iter().map(String::as_str)).collect();
    let reply = retry(node, &request).await;
    let shards = field(&reply, "shards")?.items();
    let has_dead_letters =
        |row: &Reply| row.items()[9].items()[1..3].iter().any(|list| !list.items().is_empty());
    if shards.iter().any(|row| has_dead_letters(row) && row.items()[8] == Reply::Integer(0)) {
        return Err(format!("a shard with a dead letter in transit reports no messages: {reply:?}"));
    }
    if shards.iter().any(|row| row.items()[5] != Reply::Integer(0)) {
        return Err(format!("a shard that has lost nothing reports a rollback after {cursor:?}: {reply:?}"));
    }
    *cursor = shards.iter().flat_map(|row| cursor_of(row.items())).collect();
    Ok(shards.to_vec())
}

fn cursor_of(row: &[Reply]) -> [String; 2] {
    let stamp = row[4].text().map(|stamp| format!("@{stamp}")).unwrap_or_default();
    [integer(&row[0]).to_string(), format!("{}{stamp}", integer(&row[1]))]
}

/// Checks that only the follower writes until the promotion, and only clients after it.
async fn follow() -> ScenarioResult {
    retry(1, &["XSTANDBY", "FOLLOW", FOLLOWER, "0", "east:6379", "id", "", "v1"]).await;
    let create: [&[&str]; 4] = [
        &["XIMPORT", "BEGIN", NAMES[0]],
        &["XIMPORT", "IDENTITY", NAMES[0], IDENTITY],
        &["XGROUP", "CREATE", NAMES[0], "g", "0"],
        // Only an import may name the group's own stream.
        &["XGROUP", "SETPOLICY", NAMES[0], "g", "ACKWAIT", "1000", "DEADLETTER", NAMES[0]],
    ];
    while !matches!(copy(&NAMES[..1], &create).await, Some(Reply::Array(_))) {
        sleep(RETRY_PAUSE).await;
    }
    delete_redriven_entry().await?;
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
            copy(&COUNTERS, &[&a, &b, &c]).await;
            sleep(RETRY_PAUSE / 10).await;
        }
    };
    let renaming = async {
        for (from, to) in
            NAMES.iter().cycle().zip(NAMES.iter().cycle().skip(1)).take_while(|_| !is_over.get())
        {
            send_once(1, &["XSTANDBY", "RENAME", from, to, FOLLOWER]).await;
            sleep(RETRY_PAUSE / 10).await;
        }
    };
    tokio::join!(promoting, copying, renaming).0
}

/// A follower's XDEL leaves the group's own copy of the entry.
async fn delete_redriven_entry() -> ScenarioResult {
    let before = redriven_jobs(1).await;
    // A second XDEL would delete the job itself, so it is sent only once.
    copy(&[REDRIVEN], &[&["XIMPORT", "BEGIN", REDRIVEN], &["XDEL", REDRIVEN, "1"]]).await;
    let after = redriven_jobs(2).await;
    if after != before {
        return Err(format!("a follower's XDEL has changed a redriven job from {before:?} to {after:?}"));
    }
    Ok(())
}

async fn promote() -> ScenarioResult {
    for (node, key) in (1..).zip(COUNTERS) {
        while retry(node, &["EXISTS", key]).await == Reply::Integer(0) {
            sleep(RETRY_PAUSE).await;
        }
        if send_once(node, &["DEL", key]).await.is_some_and(|reply| !reply.is_error()) {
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
    let name = name_of_stream().await?;
    sleep(SETTLE_TIME).await;
    if retry(3, &read).await != before || name_of_stream().await? != name {
        return Err("the follower has written after the promotion".to_owned());
    }
    if *field(&retry(1, &["XINFO", "POLICY", name]).await, "suspended")? != Reply::Integer(0) {
        return Err("a stream is suspended after the promotion".to_owned());
    }
    let policy = retry(1, &["XINFO", "POLICY", name, "g"]).await;
    if field(&policy, "deadletter")?.text().as_deref() != Some(NAMES[0]) {
        return Err(format!("the group lacks the policy that the follower has set: {policy:?}"));
    }
    retry(1, &[&["DEL", name, REDRIVEN, DEAD_LETTERS][..], &COUNTERS].concat()).await;
    Ok(())
}

/// The stream that the follower has been renaming must have exactly one name.
async fn name_of_stream() -> ScenarioResult<&'static str> {
    let mut found = Vec::new();
    for name in NAMES {
        if retry(3, &["XINFO", "IDENTITY", name]).await.text().as_deref() == Some(IDENTITY) {
            found.push(name);
        }
    }
    if let [name] = found[..] { Ok(name) } else { Err(format!("the renamed stream has the names {found:?}")) }
}

/// Sends commands for these keys as one transaction of the follower. Returns the reply to EXEC.
async fn copy(keys: &[&str], commands: &[&[&str]]) -> Option<Reply> {
    let mut connection = connect(1).await.ok()?;
    connection.command(&["MULTI"]).await.ok().filter(|reply| !reply.is_error())?;
    for key in keys {
        connection.command(&["XIMPORT", "WRITE", key, FOLLOWER]).await.ok()?;
    }
    for command in commands {
        connection.command(command).await.ok()?;
    }
    connection.command(&["EXEC"]).await.ok()
}
