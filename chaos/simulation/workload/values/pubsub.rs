//! Publishers and subscribers, one of each for every node.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rivermark_checkers::pubsub::{Committed, Message, Subscriber};
use rivermark_resp::Reply as Wire;
use rivermark_workload::{Connection, Nodes};
use tokio::time::sleep;

use crate::workload::values::ValueClients;
use crate::workload::values::caller::{Caller, Outcome};

const PAUSE_MS_MAX: u64 = 200;
const PING_INTERVAL: Duration = Duration::from_millis(250);

/// The number of lists in which scripts and transactions record their messages.
const LOGS: usize = 2;

/// Its arguments are the command, the channel and the messages.
const PUBLISH_AND_RECORD: &str = "\
local time = redis.call('TIME')
for i = 3, #ARGV do
  redis.call(ARGV[1], ARGV[2], ARGV[i])
  redis.call('RPUSH', KEYS[1], i == 3 and string.format('%s %s%06d', ARGV[i], time[1], time[2]) or ARGV[i])
end
return 0";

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

        let is_in_commit = clients.has_logged_messages && caller.random.random();
        let count = if is_in_commit { caller.random.random_range(1..=2) } else { 1 };
        let first = clients.pubsub.borrow().messages.len();
        let payloads = Vec::from_iter((first..first + count).map(|number| number.to_string()));
        let publisher = caller.session.connection_number().expect("the session is connected");
        let message = Message { publisher, is_in_commit, invoked_ns: clients.now_ns(), answered_ns: None };
        clients.pubsub.borrow_mut().messages.extend(vec![message; count]);

        let outcome = if is_in_commit {
            let log = log_key(clients, caller.random.random_range(0..LOGS));
            publish_in_commit(&mut caller, &log, [command, channel], &payloads).await
        } else {
            caller.call(&[command, channel, &payloads[0]]).await
        };
        match outcome {
            Ok(Wire::Integer(_) | Wire::Array(_)) => {
                for message in &mut clients.pubsub.borrow_mut().messages[first..first + count] {
                    message.answered_ns = Some(caller.ended_ns);
                }
            }
            Ok(other) => bail!("{command}: {other:?}"),
            Err(_) => {}
        }
    }
    Ok(())
}

async fn publish_in_commit(
    caller: &mut Caller,
    log: &str,
    [command, channel]: [&str; 2],
    payloads: &[String],
) -> Outcome {
    let payloads = payloads.iter().map(String::as_str);
    if caller.random.random() {
        let call = ["EVAL", PUBLISH_AND_RECORD, "1", log, command, channel];
        return caller.call(&Vec::from_iter(call.into_iter().chain(payloads))).await;
    }
    let steps = Vec::from_iter(payloads.flat_map(|it| [[command, channel, it], ["RPUSH", log, it]]));
    caller.transact(&Vec::from_iter(steps.iter().map(|step| &step[..]))).await
}

fn log_key(clients: &ValueClients, number: usize) -> String {
    format!("{}published-{number}", clients.tags[number % clients.tags.len()])
}

/// Records in which order the messages were committed. Nobody may publish meanwhile.
pub async fn read_logs(clients: &ValueClients, connection: &mut Connection) -> Result<()> {
    let parse = |element: &Wire| {
        let text = element.text()?;
        let mut words = text.split(' ');
        let message = words.next()?.parse().ok()?;
        Some(Committed { message, script_time_us: words.next().map(str::parse).transpose().ok()? })
    };
    for number in 0..LOGS {
        let list = connection.command(&["LRANGE", &log_key(clients, number), "0", "-1"]).await?;
        let log = list.items().iter().map(parse).collect::<Option<_>>().filter(|_| !list.is_error());
        clients.pubsub.borrow_mut().logs.push(log.with_context(|| format!("LRANGE gave {list:?}"))?);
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
