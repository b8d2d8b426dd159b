//! Subscriptions to Sentinel's events, and PUBSUB.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_protocol::commands::parsed::{PubSubCommand, Topic};
use rivermark_protocol::{CommandSpec, Frame, ReplyError, Request};
use rivermark_types::glob::glob_matches;

use crate::clients::connection_state::ConnectionState;
use crate::clients::sentinel::Sentinel;
use crate::clients::{Client, Clients};

/// # Errors
/// The connection would have too many subscriptions.
pub fn subscribe(
    sentinel: &Sentinel,
    state: &mut ConnectionState,
    client: &Client,
    topic: Topic,
    names: &[Bytes],
) -> Result<Frame, ReplyError> {
    let confirmations = client.update_info(|info| info.subscriptions.add(topic, names))?;
    state.subscriber.get_or_insert_with(|| Box::new(sentinel.subscribe(client.transport)));
    Ok(Frame::Several(confirmations))
}

pub fn unsubscribe(state: &mut ConnectionState, client: &Client, topic: Topic, names: Vec<Bytes>) -> Frame {
    client.update_info(|info| {
        let confirmations = info.subscriptions.remove(topic, names);
        state.subscriber.take_if(|_| info.subscriptions.is_empty());
        Frame::Several(confirmations)
    })
}

/// # Errors
/// The command's reply could be mistaken for a message.
pub fn allow_for_resp2_subscriber(spec: &'static CommandSpec) -> Result<(), ReplyError> {
    match spec.name {
        "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" | "ping" | "quit" | "reset" => Ok(()),
        name => Err(ReplyError::NotAllowedWhileSubscribed(Bytes::from_static(name.as_bytes()))),
    }
}

/// The reply to PING for a subscriber in RESP2.
pub fn pong(request: &Request) -> Frame {
    Frame::Array(vec![Frame::literal("pong"), Frame::Bulk(request.bytes(1).unwrap_or_default())])
}

pub fn execute(clients: &Clients, command: PubSubCommand) -> Frame {
    match command {
        PubSubCommand::Channels(pattern) => {
            let matches = |name: &Bytes| pattern.as_ref().is_none_or(|pattern| glob_matches(pattern, name));
            Frame::Array(
                subscribers(clients, Topic::Channel).into_keys().filter(matches).map(Frame::Bulk).collect(),
            )
        }
        PubSubCommand::Subscribers(names) => {
            let counts = subscribers(clients, Topic::Channel);
            let counted = |name: Bytes| {
                let count = counts.get(&name).copied().unwrap_or(0);
                [Frame::Bulk(name), Frame::Integer(count)]
            };
            Frame::Array(names.into_iter().flat_map(counted).collect())
        }
        PubSubCommand::Patterns => Frame::Integer(subscribers(clients, Topic::Pattern).len() as i64),
    }
}

/// The number of subscribers of each channel or pattern that has any.
pub(super) fn subscribers(clients: &Clients, topic: Topic) -> BTreeMap<Bytes, i64> {
    let mut counts = BTreeMap::new();
    for client in clients.all() {
        for name in client.update_info(|info| info.subscriptions.of(topic).clone()) {
            *counts.entry(name).or_default() += 1;
        }
    }
    counts
}
