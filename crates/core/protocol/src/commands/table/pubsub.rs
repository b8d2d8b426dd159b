//! Commands for channels and their subscribers.

use super::super::container;
use super::super::spec::{AclCategories, CommandFlags, CommandGroup, CommandSpec, KeySpec, Parse};
use crate::commands::connection::pubsub;

const ANYTIME: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);
const PUBSUB_FLAGS: CommandFlags = ANYTIME.with(CommandFlags::PUBSUB);
const SUBSCRIPTION: CommandFlags = PUBSUB_FLAGS.with(CommandFlags::NOSCRIPT);
const PUBLICATION: CommandFlags = PUBSUB_FLAGS.with(CommandFlags::FAST);
const NOT_KEY: &[&str] = &["not_key"];
const PER_NAME: &str = "O(N) for N names";
const PER_CHANNEL: &str = "O(N) for N channels with subscribers";

const fn row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::PubSub, parse).flags(flags).also(AclCategories::PUBSUB)
}

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    row("psubscribe", -2, SUBSCRIPTION, pubsub::subscribe).doc("2.0.0", PER_NAME, "Subscribes to the channels that match patterns."),
    row("publish", 3, PUBLICATION, pubsub::publish)
        .doc("2.0.0", "O(N + M) for N receivers and M patterns", "Sends a message to the subscribers of a channel."),
    CommandSpec::new("pubsub", -2, CommandGroup::PubSub, container)
        .doc("2.8.0", "Depends on the subcommand", "Describes the subscriptions of clients.")
        .subcommands(PUBSUB),
    row("punsubscribe", -1, SUBSCRIPTION, pubsub::unsubscribe).doc("2.0.0", PER_NAME, "Ends subscriptions to patterns."),
    row("spublish", 3, PUBLICATION, pubsub::publish).key_spec(KeySpec::Channels { last: 1 }, NOT_KEY)
        .doc("7.0.0", "O(N) for N receivers", "Sends a message to the subscribers of a shard channel."),
    row("ssubscribe", -2, SUBSCRIPTION, pubsub::subscribe).key_spec(KeySpec::Channels { last: -1 }, NOT_KEY)
        .doc("7.0.0", PER_NAME, "Subscribes to shard channels."),
    row("subscribe", -2, SUBSCRIPTION, pubsub::subscribe).doc("2.0.0", PER_NAME, "Subscribes to channels."),
    row("sunsubscribe", -1, SUBSCRIPTION, pubsub::unsubscribe).key_spec(KeySpec::Channels { last: -1 }, NOT_KEY)
        .doc("7.0.0", PER_NAME, "Ends subscriptions to shard channels."),
    row("unsubscribe", -1, SUBSCRIPTION, pubsub::unsubscribe).doc("2.0.0", PER_NAME, "Ends subscriptions to channels."),
];

#[rustfmt::skip]
const PUBSUB: &[CommandSpec] = &[
    row("pubsub|channels", -2, PUBSUB_FLAGS, pubsub::channels).doc("2.8.0", PER_CHANNEL, "Returns the channels that have subscribers."),
    CommandSpec::new("pubsub|help", 2, CommandGroup::PubSub, pubsub::help).flags(ANYTIME).doc("6.2.0", "O(1)", "Lists the subcommands."),
    row("pubsub|numpat", 2, PUBSUB_FLAGS, pubsub::patterns)
        .doc("2.8.0", "O(N) for N patterns", "Returns the number of patterns that have subscribers."),
    row("pubsub|numsub", -2, PUBSUB_FLAGS, pubsub::subscribers).doc("2.8.0", PER_NAME, "Returns the number of subscribers of each channel."),
    row("pubsub|shardchannels", -2, PUBSUB_FLAGS, pubsub::channels)
        .doc("7.0.0", PER_CHANNEL, "Returns the shard channels that have subscribers."),
    row("pubsub|shardnumsub", -2, PUBSUB_FLAGS, pubsub::subscribers)
        .doc("7.0.0", PER_NAME, "Returns the number of subscribers of each shard channel."),
];
