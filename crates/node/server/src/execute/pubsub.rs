//! Subscriptions, PUBLISH and PUBSUB.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_protocol::commands::channels::is_for_events_only;
use rivermark_protocol::commands::parsed::{PubSubCommand, Publish, Topic};
use rivermark_protocol::commands::{CommandGroup, CommandSpec};
use rivermark_protocol::{Frame, ReplyError, Request};

use crate::clients::Client;
use crate::clients::connection_state::{ConnectionState, Subscriber};
use crate::clients::pubsub::{PubSub, Receives, Subscriptions};
use crate::execute::task::{Next, Task};
use crate::node::Node;

/// # Errors
/// The connection or its user would have too many subscriptions.
pub fn subscribe(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    topic: Topic,
    names: &[Bytes],
) -> Result<Next, ReplyError> {
    if let Some(share) = &state.share {
        share.admit_subscriptions(&state.account, || match &state.subscriber {
            Some(subscriber) => subscriber.subscriptions.count_new(topic, names),
            None => BTreeSet::from_iter(names).len(),
        })?;
    }
    // With `sentinel-open`, a client that has not logged in gets here too.
    let account = state.may_run_commands().then(|| Arc::clone(&state.account));
    let receives = |name: &[u8]| match account.as_ref().filter(|_| !is_for_events_only(topic, name)) {
        Some(account) if account.permissions().may_receive(topic, name) => Receives::Yes,
        Some(_) => Receives::OncePermitted,
        None => Receives::Never,
    };
    let (confirmations, any_receives) =
        change(node, state, client, |all| (all.add(topic, names, receives), all.receives()));
    let reply = Frame::Several(confirmations?);
    // The subscription may end before the next periodic check.
    if names.iter().any(|name| name.starts_with(b"__key")) {
        node.health.check_client_hints();
    }
    Ok(if any_receives && !node.pubsub.is_ready() {
        Next::Exclusive(Task::Confirm(reply))
    } else {
        Next::Reply(reply)
    })
}

/// Holds a confirmation back until the subscription gets every message.
pub async fn confirm(pubsub: &PubSub, client: &Client, confirmation: Frame) -> Frame {
    if !pubsub.ready().await {
        client.kill();
    }
    confirmation
}

/// Returns the messages that have been waiting, and the confirmations.
pub fn unsubscribe(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    topic: Topic,
    names: Vec<Bytes>,
) -> [Vec<Frame>; 2] {
    change(node, state, client, |all| all.remove(topic, names))
}

/// A connection is a subscriber for as long as it has subscriptions.
fn change<T>(
    node: &Node,
    state: &mut ConnectionState,
    client: &Arc<Client>,
    change: impl FnOnce(&mut Subscriptions) -> T,
) -> T {
    let new = || {
        let subscriptions = Subscriptions::new(node.pubsub.subscribers(), client);
        Box::new(Subscriber { subscriptions, events: node.sentinel.subscribe(client.transport) })
    };
    let result = change(&mut state.subscriber.get_or_insert_with(new).subscriptions);
    state.subscriber.take_if(|subscriber| subscriber.subscriptions.is_empty());
    state.publish_usage();
    result
}

/// Whether `holds` is true of every channel or pattern that a request publishes or subscribes to.
#[inline]
pub fn all_channels(spec: &CommandSpec, request: &Request, holds: fn(Topic, &[u8]) -> bool) -> bool {
    spec.group != CommandGroup::PubSub
        || spec.channels_of(request).is_none_or(|(topic, indexes)| {
            indexes.filter_map(|index| request.get(index)).all(|name| holds(topic, name))
        })
}

/// # Errors
/// The command's reply could be mistaken for a message.
pub fn allow_for_resp2_subscriber(spec: &'static CommandSpec) -> Result<(), ReplyError> {
    let is_allowed = spec.name.ends_with("subscribe") || matches!(spec.name, "ping" | "quit" | "reset");
    if is_allowed { Ok(()) } else { Err(ReplyError::NotAllowedWhileSubscribed(spec.name.into())) }
}

/// The reply to PING for a subscriber in RESP2.
pub fn pong(request: &Request) -> Frame {
    Frame::Array(vec![Frame::literal("pong"), Frame::Bulk(request.bytes(1).unwrap_or_default())])
}

/// Publishes one message of a transaction.
pub async fn publish(node: &Node, message: Publish) -> Result<Frame, ReplyError> {
    Ok(published(node.pubsub.publish(vec![message]).await.remove(0)))
}

pub fn published(receivers: Result<u64, ReplyError>) -> Frame {
    receivers.map_or_else(Frame::Error, |count| Frame::Integer(count.cast_signed()))
}

pub async fn execute(pubsub: &PubSub, command: PubSubCommand) -> Frame {
    let any = || Bytes::from_static(b"*");
    match command {
        PubSubCommand::Channels(topic, pattern) => {
            let counts = pubsub.count(topic, Some(pattern.unwrap_or_else(any)), Vec::new()).await;
            Frame::Array(counts.into_keys().map(Frame::Bulk).collect())
        }
        PubSubCommand::Subscribers(topic, names) => {
            let counts = pubsub.count(topic, None, Vec::from_iter(BTreeSet::from_iter(names.clone()))).await;
            let counted = |name: Bytes| {
                let count = counts.get(&name).copied().unwrap_or(0);
                [Frame::Bulk(name), Frame::Integer(count.cast_signed())]
            };
            Frame::Array(names.into_iter().flat_map(counted).collect())
        }
        PubSubCommand::Patterns => {
            Frame::Integer(pubsub.count(Topic::Pattern, Some(any()), Vec::new()).await.len() as i64)
        }
    }
}
