//! Commands for scripts and functions.

use super::super::spec::{AclCategories, Audit, CommandFlags, CommandGroup, CommandSpec, KeySpec, Parse};
use crate::commands::{container, scripts};

const NOSCRIPT: CommandFlags = CommandFlags::NOSCRIPT;
const WRITE: CommandFlags = NOSCRIPT.with(CommandFlags::WRITE);
const GROWS: CommandFlags = WRITE.with(CommandFlags::DENYOOM);
const WHILE_BUSY: CommandFlags = NOSCRIPT.with(CommandFlags::ALLOW_BUSY);
const HELP: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);

const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

const CONSTANT: &str = "O(1)";
const BYTES: &str = "O(N) for N bytes of code";
const OF_CODE: &str = "Depends on the code";
const OF_SUBCOMMAND: &str = "Depends on the subcommand";

const fn row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Scripting, parse).flags(flags).also(AclCategories::SCRIPTING)
}

const fn evaluation(name: &'static str) -> CommandSpec {
    let flags =
        CommandFlags::SKIP_MONITOR.with(CommandFlags::NO_MANDATORY_KEYS).with(CommandFlags::MOVABLE_KEYS);
    row(name, -3, flags.with(NOSCRIPT).with(CommandFlags::STALE), scripts::evaluate)
        .key_spec(KeySpec::Counted { count: 2 }, &["RW", "access", "update"])
}

/// As in Redis, `+@read` does not allow it.
const fn read_only(name: &'static str) -> CommandSpec {
    let mut spec = evaluation(name);
    spec.flags = spec.flags.with(CommandFlags::READONLY);
    spec.key_access = &["RO", "access"];
    spec
}

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    evaluation("eval").doc("2.6.0", OF_CODE, "Runs a Lua script."),
    evaluation("evalsha").doc("2.6.0", OF_CODE, "Runs a cached script."),
    evaluation("fcall").doc("7.0.0", OF_CODE, "Runs a function of a library."),
    read_only("eval_ro").doc("7.0.0", OF_CODE, "Runs a Lua script that only reads."),
    read_only("evalsha_ro").doc("7.0.0", OF_CODE, "Runs a cached script that only reads."),
    read_only("fcall_ro").doc("7.0.0", OF_CODE, "Runs a function that only reads."),
    CommandSpec::new("script", -2, CommandGroup::Scripting, container).subcommands(SCRIPT)
        .doc("2.6.0", OF_SUBCOMMAND, "Manages the cache of scripts."),
    CommandSpec::new("function", -2, CommandGroup::Scripting, container).subcommands(FUNCTION)
        .doc("7.0.0", OF_SUBCOMMAND, "Manages libraries of functions."),
];

#[rustfmt::skip]
const SCRIPT: &[CommandSpec] = &[
    row("script|exists", -3, NOSCRIPT, scripts::exists).tips(&["request_policy:all_shards", "response_policy:agg_logical_and"])
        .doc("2.6.0", "O(N) for N hashes", "Returns whether each script is cached."),
    row("script|flush", -2, NOSCRIPT, scripts::flush).tips(ALL_NODES).audit(Audit::Always).doc("2.6.0", CONSTANT, "Empties the cache."),
    row("script|help", 2, HELP, scripts::help).doc("5.0.0", CONSTANT, "Lists the subcommands."),
    row("script|kill", 2, WHILE_BUSY, scripts::kill).audit(Audit::Always).doc("2.6.0", CONSTANT, "Ends long scripts and functions, which then write nothing."),
    row("script|load", 3, NOSCRIPT.with(CommandFlags::STALE), scripts::load).tips(ALL_NODES)
        .doc("2.6.0", BYTES, "Caches a script and returns its hash."),
];

#[rustfmt::skip]
const FUNCTION: &[CommandSpec] = &[
    row("function|delete", 3, WRITE, scripts::delete_library).audit(Audit::Always).doc("7.0.0", CONSTANT, "Deletes a library."),
    row("function|dump", 2, NOSCRIPT, scripts::dump_libraries).doc("7.0.0", BYTES, "Returns all libraries as a payload."),
    row("function|flush", -2, WRITE, scripts::flush_libraries).audit(Audit::Always).doc("7.0.0", CONSTANT, "Deletes all libraries."),
    row("function|help", 2, HELP, scripts::function_help).doc("7.0.0", CONSTANT, "Lists the subcommands."),
    row("function|kill", 2, WHILE_BUSY, scripts::kill).audit(Audit::Always).doc("7.0.0", CONSTANT, "Ends long scripts and functions, which then write nothing."),
    row("function|list", -2, NOSCRIPT, scripts::list_libraries).tips(&["nondeterministic_output_order"])
        .doc("7.0.0", "O(N) for N functions", "Describes the libraries."),
    row("function|load", -3, GROWS, scripts::load_library).audit(Audit::Always).doc("7.0.0", BYTES, "Stores a library."),
    row("function|restore", -3, GROWS, scripts::restore_libraries).audit(Audit::Always).doc("7.0.0", BYTES, "Stores the libraries of a payload."),
    row("function|stats", 2, WHILE_BUSY, scripts::statistics).tips(&["nondeterministic_output"])
        .doc("7.0.0", CONSTANT, "Counts the libraries and functions."),
];
