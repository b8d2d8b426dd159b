//! Commands for connections, including transactions.

use super::super::connection;
use super::super::spec::{AclCategories, Audit, CommandFlags, CommandGroup, CommandSpec, Parse};
use crate::commands::connection::{client, client_kill, hello, transaction};

const FAST: CommandFlags = CommandFlags::FAST;
const ANYTIME: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);
const NO_SCRIPT: CommandFlags = ANYTIME.with(CommandFlags::NOSCRIPT);
const ADMIN_ONLY: CommandFlags = NO_SCRIPT.with(CommandFlags::ADMIN);
const HANDSHAKE: CommandFlags =
    NO_SCRIPT.with(FAST).with(CommandFlags::NO_AUTH).with(CommandFlags::ALLOW_BUSY);
const TRANSACTION_CONTROL: CommandFlags = NO_SCRIPT.with(FAST).with(CommandFlags::ALLOW_BUSY);
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];

const fn row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Connection, parse)
        .flags(flags)
        .also(AclCategories::CONNECTION)
}

const fn transaction_row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Transactions, parse)
        .flags(flags)
        .also(AclCategories::TRANSACTION)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row("asking", 1, FAST, connection::asking).doc(
        "3.0.0",
        "O(1)",
        "Says that the next command follows an ASK redirection.",
    ),
    row("auth", -2, HANDSHAKE, connection::auth).doc("1.0.0", "O(1)", "Logs the connection in as a user."),
    CommandSpec::new("client", -2, CommandGroup::Connection, super::super::container)
        .doc("2.4.0", "Depends on the subcommand", "Manages connections.")
        .subcommands(CLIENT),
    transaction_row("discard", 1, TRANSACTION_CONTROL, transaction::discard).doc(
        "2.0.0",
        "O(N) for N queued commands",
        "Discards the queued commands of a transaction.",
    ),
    row("echo", 2, ANYTIME.with(FAST), connection::echo).doc("1.0.0", "O(1)", "Returns its argument."),
    transaction_row("exec", 1, NO_SCRIPT.with(CommandFlags::SKIP_SLOWLOG), transaction::exec).doc(
        "1.2.0",
        "Depends on the queued commands",
        "Runs all queued commands of a transaction, or none.",
    ),
    row("hello", -1, HANDSHAKE, hello::parse).doc(
        "6.0.0",
        "O(1)",
        "Chooses the version of the protocol and describes the server; can also log the connection in.",
    ),
    transaction_row("multi", 1, TRANSACTION_CONTROL, transaction::multi).doc(
        "1.2.0",
        "O(1)",
        "Starts a transaction.",
    ),
    row("ping", -1, FAST, connection::ping)
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .doc("1.0.0", "O(1)", "Returns PONG or the given message."),
    row("quit", -1, HANDSHAKE, connection::quit).doc("1.0.0", "O(1)", "Closes the connection."),
    row("readonly", 1, ANYTIME.with(FAST), connection::read_only).doc(
        "3.0.0",
        "O(1)",
        "Allows reads from a node that is not the leader.",
    ),
    row("readwrite", 1, ANYTIME.with(FAST), connection::read_write).doc("3.0.0", "O(1)", "Undoes READONLY."),
    row("reset", 1, HANDSHAKE, connection::reset).doc(
        "6.2.0",
        "O(1)",
        "Returns the connection to the state of a new one.",
    ),
    row("select", 2, ANYTIME.with(FAST), connection::select).doc("1.0.0", "O(1)", "Chooses a database."),
    transaction_row("unwatch", 1, TRANSACTION_CONTROL, transaction::unwatch).doc(
        "2.2.0",
        "O(1)",
        "Forgets the watched keys.",
    ),
    transaction_row("watch", -2, TRANSACTION_CONTROL, transaction::watch).keys(1, -1, &["RO"]).doc(
        "2.2.0",
        "O(N) for N keys",
        "Makes the next transaction run only if the keys have not changed by then.",
    ),
];

const CLIENT: &[CommandSpec] = &[
    row("client|caching", 3, NO_SCRIPT, client::caching).doc(
        "6.0.0",
        "O(1)",
        "Chooses whether the keys of the next command are tracked.",
    ),
    row("client|getname", 2, NO_SCRIPT, client::get_name).doc(
        "2.6.9",
        "O(1)",
        "Returns the connection's name.",
    ),
    row("client|getredir", 2, NO_SCRIPT, client::get_redirection).doc(
        "6.0.0",
        "O(1)",
        "Returns which connection receives the invalidation messages.",
    ),
    row("client|help", 2, ANYTIME, client::help).doc("5.0.0", "O(1)", "Lists the subcommands."),
    row("client|id", 2, NO_SCRIPT, client::id).doc("5.0.0", "O(1)", "Returns the connection's id."),
    row("client|info", 2, NO_SCRIPT, client::info).tips(NONDETERMINISTIC).doc(
        "6.2.0",
        "O(1)",
        "Describes the connection.",
    ),
    row("client|kill", -3, ADMIN_ONLY, client_kill::parse).doc(
        "2.4.0",
        "O(N) for N connections",
        "Closes connections.",
    ),
    row("client|list", -2, ADMIN_ONLY, client::list).tips(NONDETERMINISTIC).audit(Audit::Never).doc(
        "2.4.0",
        "O(N) for N connections",
        "Describes connections.",
    ),
    row("client|no-evict", 3, ADMIN_ONLY, client::no_evict).audit(Audit::Never).doc(
        "7.0.0",
        "O(1)",
        "Protects the connection from being closed when memory is short.",
    ),
    row("client|no-touch", 3, NO_SCRIPT, client::no_touch).doc(
        "7.2.0",
        "O(1)",
        "Keeps the connection's commands from counting as accesses to keys.",
    ),
    row("client|pause", -3, ADMIN_ONLY, client::pause).doc(
        "3.0.0",
        "O(1)",
        "Holds back the commands of clients for a time.",
    ),
    row("client|reply", 3, NO_SCRIPT, client::reply).doc(
        "3.2.0",
        "O(1)",
        "Chooses whether the connection gets replies.",
    ),
    row("client|setinfo", 4, NO_SCRIPT, client::set_info).doc(
        "7.2.0",
        "O(1)",
        "Says which library the client uses.",
    ),
    row("client|setname", 3, NO_SCRIPT, client::set_name).doc("2.6.9", "O(1)", "Names the connection."),
    row("client|tracking", -3, NO_SCRIPT, client::tracking).doc(
        "6.0.0",
        "O(1)",
        "Turns tracking for client-side caching on or off.",
    ),
    row("client|trackinginfo", 2, NO_SCRIPT, client::tracking_info).doc(
        "6.2.0",
        "O(1)",
        "Describes client-side caching of the connection.",
    ),
    row("client|unblock", -3, ADMIN_ONLY, client::unblock).doc(
        "5.0.0",
        "O(1)",
        "Ends the blocking command that a connection waits for.",
    ),
    row("client|unpause", 2, ADMIN_ONLY, client::unpause).doc("6.2.0", "O(1)", "Ends a pause."),
];
