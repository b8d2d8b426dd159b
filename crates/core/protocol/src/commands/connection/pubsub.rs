//! Subscriptions, PUBLISH and PUBSUB.

use bytes::Bytes;
use rivermark_types::limits::CHANNEL_BYTES_MAX;

use crate::commands::args::Arguments;
use crate::commands::channels::is_for_events_only;
use crate::commands::parsed::{ConnectionCommand, NodeCommand, Parsed, PubSubCommand, Publish, Topic};
use crate::reply_error::ReplyError;

/// `SUBSCRIBE | PSUBSCRIBE | SSUBSCRIBE name [name ...]`
pub(crate) fn subscribe(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let names = arguments.rest()?.into_iter().map(within_limit).collect::<Result<_, _>>()?;
    Ok(Parsed::Connection(ConnectionCommand::Subscribe(topic(&arguments), names)))
}

/// `UNSUBSCRIBE | PUNSUBSCRIBE | SUNSUBSCRIBE [name ...]`
pub(crate) fn unsubscribe(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Connection(ConnectionCommand::Unsubscribe(topic(&arguments), arguments.rest()?)))
}

/// `PUBLISH | SPUBLISH channel message`
pub(crate) fn publish(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let topic = topic(&arguments);
    let channel = within_limit(arguments.bytes()?)?;
    if is_for_events_only(topic, &channel) {
        return Err(ReplyError::ChannelReserved(channel));
    }
    let publish =
        Publish { is_for_shard: topic == Topic::ShardChannel, channel, payload: arguments.bytes()? };
    Ok(Parsed::Node(NodeCommand::Publish(publish)))
}

/// `PUBSUB CHANNELS | SHARDCHANNELS [pattern]`
pub(crate) fn channels(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    if arguments.left() > 1 {
        return Err(arguments.subcommand_syntax());
    }
    pubsub(PubSubCommand::Channels(topic(&arguments), arguments.bytes().ok().map(within_limit).transpose()?))
}

/// `PUBSUB NUMSUB | SHARDNUMSUB [channel ...]`
pub(crate) fn subscribers(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    pubsub(PubSubCommand::Subscribers(topic(&arguments), arguments.rest()?))
}

/// `PUBSUB NUMPAT`
pub(crate) fn patterns(_: Arguments<'_>) -> Result<Parsed, ReplyError> {
    pubsub(PubSubCommand::Patterns)
}

fn topic(arguments: &Arguments<'_>) -> Topic {
    match arguments.command() {
        "psubscribe" | "punsubscribe" => Topic::Pattern,
        "ssubscribe" | "sunsubscribe" | "spublish" | "pubsub|shardchannels" | "pubsub|shardnumsub" => {
            Topic::ShardChannel
        }
        _ => Topic::Channel,
    }
}

/// For channels and their patterns, and the patterns of HSCAN and SSCAN.
pub(crate) fn within_limit(name: Bytes) -> Result<Bytes, ReplyError> {
    if name.len() <= CHANNEL_BYTES_MAX { Ok(name) } else { Err(ReplyError::ChannelTooLong) }
}

fn pubsub(command: PubSubCommand) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Node(NodeCommand::PubSub(command)))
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
