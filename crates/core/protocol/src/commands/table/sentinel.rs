//! Commands of Sentinel.

use super::super::container;
use super::super::spec::{CommandFlags, CommandGroup, CommandSpec, Parse};
use crate::commands::admin::sentinel;

const ANYTIME: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);

/// In a real Sentinel, these are admin commands. Here they reveal no more than CLUSTER SLOTS, and have its flags.
const fn row(name: &'static str, arity: i32, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Sentinel, parse).flags(CommandFlags::STALE)
}

pub(super) const COMMANDS: &[CommandSpec] =
    &[CommandSpec::new("sentinel", -2, CommandGroup::Sentinel, container)
        .doc("2.8.4", "Depends on the subcommand", "Names a node for clients that are set up for Sentinel.")
        .subcommands(SENTINEL)];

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
