//! Commands of Sentinel, and those for the channels of its events.

use super::super::container;
use super::super::spec::{AclCategories, CommandFlags, CommandGroup, CommandSpec, Parse};
use crate::commands::admin::sentinel;
use crate::commands::connection::pubsub;

const ANYTIME: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);
const PUBSUB_FLAGS: CommandFlags = ANYTIME.with(CommandFlags::PUBSUB);
const SUBSCRIPTION: CommandFlags = PUBSUB_FLAGS.with(CommandFlags::NOSCRIPT);
const PER_CONNECTION: &str = "O(N) for N connections";

const fn channel_row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::PubSub, parse).flags(flags).also(AclCategories::PUBSUB)
}

/// In a real Sentinel, these are admin commands. Here they reveal no more than CLUSTER SLOTS, and have its flags.
const fn row(name: &'static str, arity: i32, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Sentinel, parse).flags(CommandFlags::STALE)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    channel_row("psubscribe", -2, SUBSCRIPTION, pubsub::subscribe_to_patterns).doc(
        "2.0.0",
        "O(N) for N patterns",
        "Subscribes to the events of Sentinel that match patterns.",
    ),
    CommandSpec::new("pubsub", -2, CommandGroup::PubSub, container)
        .doc("2.8.0", "Depends on the subcommand", "Describes the subscriptions of this node's clients.")
        .subcommands(PUBSUB),
    channel_row("punsubscribe", -1, SUBSCRIPTION, pubsub::unsubscribe_from_patterns).doc(
        "2.0.0",
        "O(N) for N patterns",
        "Ends subscriptions to patterns.",
    ),
    CommandSpec::new("sentinel", -2, CommandGroup::Sentinel, container)
        .doc("2.8.4", "Depends on the subcommand", "Names a node for clients that are set up for Sentinel.")
        .subcommands(SENTINEL),
    channel_row("subscribe", -2, SUBSCRIPTION, pubsub::subscribe).doc(
        "2.0.0",
        "O(N) for N channels",
        "Subscribes to events of Sentinel.",
    ),
    channel_row("unsubscribe", -1, SUBSCRIPTION, pubsub::unsubscribe).doc(
        "2.0.0",
        "O(N) for N channels",
        "Ends subscriptions to channels.",
    ),
];

const PUBSUB: &[CommandSpec] = &[
    channel_row("pubsub|channels", -2, PUBSUB_FLAGS, pubsub::channels).doc(
        "2.8.0",
        PER_CONNECTION,
        "Returns the channels that have subscribers.",
    ),
    CommandSpec::new("pubsub|help", 2, CommandGroup::PubSub, pubsub::help).flags(ANYTIME).doc(
        "6.2.0",
        "O(1)",
        "Lists the subcommands.",
    ),
    channel_row("pubsub|numpat", 2, PUBSUB_FLAGS, pubsub::patterns).doc(
        "2.8.0",
        PER_CONNECTION,
        "Returns the number of patterns that have subscribers.",
    ),
    channel_row("pubsub|numsub", -2, PUBSUB_FLAGS, pubsub::subscribers).doc(
        "2.8.0",
        PER_CONNECTION,
        "Returns the number of subscribers of each channel.",
    ),
    channel_row("pubsub|shardchannels", -2, PUBSUB_FLAGS, pubsub::shard_channels).doc(
        "7.0.0",
        "O(1)",
        "Returns the channels of shards, of which there are none.",
    ),
    channel_row("pubsub|shardnumsub", -2, PUBSUB_FLAGS, pubsub::shard_subscribers).doc(
        "7.0.0",
        "O(N) for N channels",
        "Returns the number of subscribers of each channel of a shard, which is 0.",
    ),
];

const SENTINEL: &[CommandSpec] = &[
    row("sentinel|ckquorum", 3, sentinel::check_quorum).doc(
        "2.8.4",
        "O(N) for N nodes",
        "Checks that this node reaches enough of the others to name a master.",
    ),
    row("sentinel|get-master-addr-by-name", 3, sentinel::master_address).doc(
        "2.8.4",
        "O(N) for N nodes",
        "Returns the host and port of the node that clients should use.",
    ),
    row("sentinel|help", 2, sentinel::help).flags(ANYTIME).doc("6.2.0", "O(1)", "Lists the subcommands."),
    row("sentinel|master", 3, sentinel::master).doc(
        "2.8.4",
        "O(N) for N nodes",
        "Describes the node that clients should use.",
    ),
    row("sentinel|masters", 2, sentinel::masters).doc(
        "2.8.4",
        "O(N) for N nodes",
        "Describes that node under each of its names.",
    ),
    row("sentinel|myid", 2, sentinel::my_id).doc("6.2.0", "O(1)", "Returns the id of this node."),
    row("sentinel|replicas", 3, sentinel::replicas).doc("5.0.0", "O(1)", "Lists the master's replicas."),
    row("sentinel|sentinels", 3, sentinel::sentinels).doc(
        "2.8.4",
        "O(N) for N nodes",
        "Lists the other sentinels.",
    ),
    row("sentinel|slaves", 3, sentinel::replicas).doc("2.8.0", "O(1)", "Lists the master's replicas."),
];
