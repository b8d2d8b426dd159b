//! Publishers and subscribers, one of each for every node.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rivermark_checkers::pubsub::{Message, Subscriber};
use rivermark_resp::Reply as Wire;
use rivermark_workload::{Connection, Exchange, Nodes};
use tokio::time::sleep;

use crate::workload::values::ValueClients;

const PAUSE_MS_MAX: u64 = 200;
const PING_INTERVAL: Duration = Duration::from_millis(250);

/// A way in which a message reaches a subscriber.
struct Route {
    subscribe: [&'static str; 2],
    publish: [&'static str; 2],
    unsubscribe: [&'static str; 1],
}

const ROUTES: [Route; 3] = [
    Route { subscribe: ["SUBSCRIBE", "news"], publish: ["PUBLISH", "news"], unsubscribe: ["UNSUBSCRIBE"] },
    Route {
        subscribe: ["PSUBSCRIBE", "room:*"],
        publish: ["PUBLISH", "room:1"],
        unsubscribe: ["PUNSUBSCRIBE"],
    },
    Route {
        subscribe: ["SSUBSCRIBE", "local"],
        publish: ["SPUBLISH", "local"],
        unsubscribe: ["SUNSUBSCRIBE"],
    },
];

pub async fn publish(clients: &ValueClients, home: u64, is_over: &dyn Fn() -> bool) -> Result<()> {
    let mut caller = clients.caller(Some(home));
    while !is_over() {
        caller.pause(PAUSE_MS_MAX).await;
        if !caller.session.connect().await {
            continue;
        }
        let [command, channel] = ROUTES[caller.random.random_range(0..ROUTES.len())].publish;

        let number = clients.pubsub.borrow().messages.len();
        let note = |open: &Exchange| {
            let message =
                Message { publisher: open.connection, invoked_ns: open.invoked_ns, answered_ns: None };
            clients.pubsub.borrow_mut().messages.push(message);
        };
        let exchange = caller.session.call_noting(&[command, channel, &number.to_string()], note).await;
        match caller.finish(exchange) {
            Ok(Wire::Integer(_)) => {
                clients.pubsub.borrow_mut().messages[number].answered_ns = Some(caller.ended_ns)
            }
            Ok(other) => bail!("{command}: {other:?}"),
            Err(_) => {}
        }
    }
    Ok(())
}

/// Stays with its node, because the subscribers of a node that is cut off are those that miss messages.
pub async fn subscribe(clients: &ValueClients, node: u64, is_over: &dyn Fn() -> bool) -> Result<()> {
    while !is_over() {
        let mut subscriber = Subscriber::default();
        // Any failure is a disconnection.
        let _ = listen(clients, node, &mut subscriber, is_over).await;
        if subscriber.subscribed_ns > 0 {
            clients.pubsub.borrow_mut().subscribers.push(subscriber);
        }
        sleep(PING_INTERVAL).await;
    }
    Ok(())
}

async fn listen(
    clients: &ValueClients,
    node: u64,
    subscriber: &mut Subscriber,
    is_over: &dyn Fn() -> bool,
) -> io::Result<()> {
    let mut connection = clients.nodes.connect(node).await?;
    if node.is_multiple_of(2) {
        ask(&mut connection, &["HELLO", "3"], &mut subscriber.received).await?;
    }
    for route in &ROUTES {
        ask(&mut connection, &route.subscribe, &mut subscriber.received).await?;
    }
    subscriber.subscribed_ns = clients.now_ns();
    while !is_over() {
        sleep(PING_INTERVAL).await;
        let sent_ns = clients.now_ns();
        ask(&mut connection, &["PING"], &mut subscriber.received).await?;
        subscriber.connected_ns = sent_ns;
    }
    Ok(())
}

/// Sends a command, and collects the messages that come before its reply.
async fn ask(connection: &mut Connection, words: &[&str], received: &mut Vec<usize>) -> io::Result<()> {
    let mut reply = connection.command(words).await?;
    while let Some(number) = message(&reply) {
        received.push(number);
        reply = connection.reply().await?;
    }
    if reply.is_error() { Err(io::Error::other(format!("{words:?}: {reply:?}"))) } else { Ok(()) }
}

/// A payload that is no number counts as a message that nobody sent.
fn message(reply: &Wire) -> Option<usize> {
    let [kind, .., payload] = reply.items() else { return None };
    kind.text()?
        .ends_with("message")
        .then(|| payload.text().and_then(|text| text.parse().ok()).unwrap_or(usize::MAX))
}

pub async fn check_delivery(nodes: &dyn Nodes) -> Result<()> {
    let mut publisher = nodes.connect(1).await?;
    let mut subscribers = Vec::new();
    for node in 1..=nodes.count() {
        subscribers.push(nodes.connect(node).await?);
    }
    for Route { subscribe, publish, unsubscribe } in &ROUTES {
        // Fresh names, because a node may not have noticed that earlier subscribers are gone.
        let [subscription, channel] = [subscribe[1], publish[1]].map(|name| format!("last-{name}"));
        for subscriber in &mut subscribers {
            ask(subscriber, &[subscribe[0], &subscription], &mut Vec::new()).await?;
        }
        let all = Wire::Integer(nodes.count() as i64);
        if subscribe[0] == "SUBSCRIBE" {
            let counted = publisher.command(&["PUBSUB", "NUMSUB", &channel]).await?;
            ensure!(counted.items().last() == Some(&all), "PUBSUB NUMSUB gave {counted:?}, not {all:?}");
        }
        let receivers = publisher.command(&[publish[0], &channel, "7"]).await?;
        ensure!(receivers == all, "{} {channel} gave {receivers:?}, not {all:?}", publish[0]);
        for (node, subscriber) in (1..).zip(&mut subscribers) {
            let first = subscriber.reply().await.with_context(|| format!("{channel} on node {node}"))?;
            ensure!(message(&first) == Some(7), "a subscriber of {channel} on node {node} got {first:?}");
            ask(subscriber, unsubscribe, &mut Vec::new()).await?;
        }
        let receivers = publisher.command(&[publish[0], &channel, "8"]).await?;
        ensure!(
            receivers == Wire::Integer(0),
            "after {unsubscribe:?}, {channel} has {receivers:?} receivers"
        );
    }
    Ok(())
}
