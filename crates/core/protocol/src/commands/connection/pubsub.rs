//! Subscriptions and PUBSUB. The only channels are those of Sentinel's events.

use bytes::Bytes;
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::SENTINEL_NAME_BYTES_MAX;

use crate::commands::args::Arguments;
use crate::commands::parsed::{ConnectionCommand, NodeCommand, Parsed, PubSubCommand, Topic};
use crate::commands::resolve::unsupported;
use crate::reply_error::ReplyError;
use crate::resp::Frame;

/// Sentinel's events are named `+…` or `-…`, but clients also subscribe to these.
const UNSIGNED_EVENTS: [&str; 5] =
    ["failover-end", "failover-end-for-timeout", "fix-slave-config", "no-good-slave", "switch-master"];
/// The events that clients subscribe to by patterns such as `*` and `[-+]sdown`.
const MATCHED_EVENTS: [&str; 7] =
    ["+switch-master", "+sdown", "-sdown", "+odown", "-odown", "+sentinel", "+slave"];

/// `SUBSCRIBE channel [channel ...]`
pub(crate) fn subscribe(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    subscription(Topic::Channel, arguments)
}

/// `PSUBSCRIBE pattern [pattern ...]`
pub(crate) fn subscribe_to_patterns(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    subscription(Topic::Pattern, arguments)
}

/// `UNSUBSCRIBE [channel ...]`
pub(crate) fn unsubscribe(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Unsubscribe(Topic::Channel, names(&mut arguments)?)))
}

/// `PUNSUBSCRIBE [pattern ...]`
pub(crate) fn unsubscribe_from_patterns(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Unsubscribe(Topic::Pattern, names(&mut arguments)?)))
}

/// A client that subscribes to any other channel would wait forever, so it gets the unknown-command error.
fn subscription(topic: Topic, mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let names = names(&mut arguments)?;
    if !names.iter().all(|name| names_event(topic, name)) {
        let note = "Rivermark stores only streams and has no channels but the events of Sentinel";
        return Err(unsupported(arguments.request(), Some(note)));
    }
    Ok(Parsed::Connection(ConnectionCommand::Subscribe(topic, names)))
}

fn names_event(topic: Topic, name: &[u8]) -> bool {
    let is_event =
        || matches!(name, [b'+' | b'-', ..]) || UNSIGNED_EVENTS.iter().any(|event| event.as_bytes() == name);
    let matches_event = || MATCHED_EVENTS.iter().any(|event| glob_matches(name, event.as_bytes()));
    name.len() <= SENTINEL_NAME_BYTES_MAX && (is_event() || (topic == Topic::Pattern && matches_event()))
}

fn names(arguments: &mut Arguments<'_>) -> Result<Vec<Bytes>, ReplyError> {
    (0..arguments.left()).map(|_| arguments.bytes()).collect()
}

fn pubsub(command: PubSubCommand) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::PubSub(command)))
}

/// `PUBSUB CHANNELS [pattern]`
pub(crate) fn channels(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    if arguments.left() > 1 {
        return Err(arguments.subcommand_syntax());
    }
    pubsub(PubSubCommand::Channels(arguments.bytes().ok()))
}

/// `PUBSUB NUMSUB [channel ...]`
pub(crate) fn subscribers(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    pubsub(PubSubCommand::Subscribers(names(&mut arguments)?))
}

/// `PUBSUB NUMPAT`
pub(crate) fn patterns(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    pubsub(PubSubCommand::Patterns)
}

/// `PUBSUB SHARDCHANNELS [pattern]`
pub(crate) fn shard_channels(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    channels(arguments).map(|_| Parsed::Reply(Frame::Array(Vec::new())))
}

/// `PUBSUB SHARDNUMSUB [channel ...]`: each channel, followed by the number of its subscribers.
pub(crate) fn shard_subscribers(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let counts = names(&mut arguments)?.into_iter().flat_map(|name| [Frame::Bulk(name), Frame::Integer(0)]);
    Ok(Parsed::Reply(Frame::Array(counts.collect())))
}

pub(crate) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    crate::commands::help::reply(
        &arguments,
        &[
            "CHANNELS [<pattern>]",
            "    Return the channels with subscribers.",
            "NUMPAT",
            "    Return how many patterns have subscribers.",
            "NUMSUB [<channel> ...]",
            "    Return how many subscribers each channel has.",
            "SHARDCHANNELS [<pattern>]",
            "    As CHANNELS, for channels of shards.",
            "SHARDNUMSUB [<channel> ...]",
            "    As NUMSUB, for channels of shards.",
        ],
    )
}
