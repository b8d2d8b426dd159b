//! What client libraries assume of WAIT and of subscriptions.

use std::time::Duration;

use anyhow::{Result, ensure};
use rivermark_tests::Reply as Wire;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::connect;
use crate::cluster::{ClusterSpec, name};
use crate::final_checks::{ask, send};

/// Within this time, every node knows a new setting and has acted on it.
const SETTLE_TIME: Duration = Duration::from_millis(1_500);

/// # Errors
/// Says what the cluster did wrong.
pub async fn check(spec: ClusterSpec) -> Result<()> {
    unsubscribe_in_transaction().await?;
    only_the_leader_keeps_its_subscriber(spec.nodes).await?;
    if spec.nodes == 3 && spec.replication == 3 {
        wait_without_one_replica().await?;
    }
    Ok(())
}

async fn unsubscribe_in_transaction() -> Result<()> {
    let mut client = connect(1).await?;
    for command in ["MULTI", "UNSUBSCRIBE"] {
        ask(&mut client, &[command]).await?;
    }
    let replies = ask(&mut client, &["EXEC"]).await?;
    ensure!(
        replies.items().first().and_then(kind_of).as_deref() == Some("unsubscribe"),
        "UNSUBSCRIBE in MULTI returned {replies:?}"
    );
    Ok(())
}

async fn only_the_leader_keeps_its_subscriber(nodes: u64) -> Result<()> {
    let mut subscribers = Vec::new();
    for node in 1..=nodes {
        let mut subscriber = connect(node).await?;
        ask(&mut subscriber, &["SSUBSCRIBE", "room"]).await?;
        subscribers.push(subscriber);
    }
    send(&["CONFIG", "SET", "cluster-redirects", "yes"]).await?;
    let mut kept = 0;
    for subscriber in &mut subscribers {
        match timeout(SETTLE_TIME, subscriber.reply()).await {
            Ok(reply) => {
                ensure!(kind_of(&reply?).as_deref() == Some("sunsubscribe"), "a subscriber got a message")
            }
            Err(_) => kept += 1,
        }
    }
    send(&["CONFIG", "SET", "cluster-redirects", "no"]).await?;
    sleep(SETTLE_TIME).await;
    // The leader may have changed meanwhile.
    ensure!(kept <= 1, "{kept} nodes have kept a subscription to one shard channel");
    Ok(())
}

async fn wait_without_one_replica() -> Result<()> {
    let mut client = connect(1).await?;
    for other in [1, 2] {
        turmoil::hold(name(3), name(other));
    }
    let written = client.command(&["SET", "awaited", "1", "PX", "1"]).await?;
    let began = Instant::now();
    let count = ask(&mut client, &["WAIT", "2", "0"]).await?;
    let waited = began.elapsed();
    for other in [1, 2] {
        turmoil::release(name(3), name(other));
    }
    sleep(SETTLE_TIME * 2).await;
    ensure!(
        written.is_error() || count == Wire::Integer(1),
        "WAIT returned {count:?} while one of three nodes was cut off"
    );
    ensure!(waited < SETTLE_TIME, "WAIT took {waited:?}");
    Ok(())
}

fn kind_of(reply: &Wire) -> Option<String> {
    reply.items().first()?.text()
}
