//! The scenario in which a client flushes and restores all scripts and functions, which no other client could tolerate.

use rivermark_tests::Reply;
use tokio::time::sleep;

use super::ScenarioResult;
use super::power_cuts::run_with_power_cuts;
use crate::calls::{RETRY_PAUSE, retry};
use crate::clients::connect;
use crate::world::World;

const ROUNDS: u64 = 8;

pub(super) fn flush_and_restore(world: &mut World) -> ScenarioResult {
    run_with_power_cuts(world, "function-manager", async {
        for round in 0..ROUNDS {
            let nodes = [0, 1, 2].map(|offset| 1 + (round + offset) % 3);
            replace_functions(nodes, round).await?;
            flush_scripts(nodes, round).await?;
            sleep(RETRY_PAUSE * 3).await;
        }
        Ok(())
    })
}

/// Checks that each acknowledged change is in force on the other nodes.
async fn replace_functions([first, second, third]: [u64; 3], round: u64) -> ScenarioResult {
    let library =
        format!("#!lua name=rounds\nredis.register_function('round', function() return {round} end)");
    let call = ["FCALL", "round", "1", "key"];
    retry(first, &["FUNCTION", "LOAD", "REPLACE", &library]).await;
    expect_reply(third, &call, &Reply::Integer(round as i64)).await?;
    let Reply::Bulk(payload) = retry(second, &["FUNCTION", "DUMP"]).await else {
        return Err("FUNCTION DUMP has returned no payload".to_owned());
    };
    retry(third, &["FUNCTION", "FLUSH"]).await;
    expect_reply(first, &["FUNCTION", "LIST"], &Reply::Array(Vec::new())).await?;
    while !restore(second, &payload).await {
        sleep(RETRY_PAUSE).await;
    }
    expect_reply(first, &call, &Reply::Integer(round as i64)).await
}

async fn restore(node: u64, payload: &[u8]) -> bool {
    let Ok(mut connection) = connect(node).await else { return false };
    let words: [&[u8]; 4] = [b"FUNCTION", b"RESTORE", payload, b"REPLACE"];
    connection.command(&words).await.is_ok_and(|reply| !reply.is_error())
}

async fn flush_scripts([first, second, third]: [u64; 3], round: u64) -> ScenarioResult {
    let hash = retry(first, &["SCRIPT", "LOAD", &format!("return {round}")]).await.text().unwrap_or_default();
    expect_reply(second, &["EVALSHA", &hash, "1", "key"], &Reply::Integer(round as i64)).await?;
    retry(third, &["SCRIPT", "FLUSH"]).await;
    expect_reply(second, &["SCRIPT", "EXISTS", &hash], &Reply::Array(vec![Reply::Integer(0)])).await
}

async fn expect_reply(node: u64, words: &[&str], expected: &Reply) -> ScenarioResult {
    let reply = retry(node, words).await;
    if reply == *expected {
        Ok(())
    } else {
        Err(format!("node {node} has answered {words:?} with {reply:?}, not {expected:?}"))
    }
}
