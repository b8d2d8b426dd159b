//! Commands on values, and those for the scripts of locks.

use rivermark_commands::value::ValueType::{self, Hash, List, Set, SortedSet, String};

use super::super::spec::{AclCategories, CommandFlags, CommandGroup, CommandSpec, KeySpec, Parse};
use crate::commands::values::{hashes, lists, sets, sorted_sets, strings};
use crate::commands::{container, scripts};

const READ: CommandFlags = CommandFlags::READONLY;
const FAST_READ: CommandFlags = READ.with(CommandFlags::FAST);
const WRITE: CommandFlags = CommandFlags::WRITE;
const FAST_WRITE: CommandFlags = WRITE.with(CommandFlags::FAST);
const GROWS: CommandFlags = WRITE.with(CommandFlags::DENYOOM);
const FAST_GROWS: CommandFlags = GROWS.with(CommandFlags::FAST);
const NOSCRIPT: CommandFlags = CommandFlags::NOSCRIPT;
const STALE: CommandFlags = CommandFlags::STALE;

type Words = &'static [&'static str];

const COUNTS: Words = &["RO"];
const READS: Words = &["RO", "access"];
const UPDATES: Words = &["RW", "update"];
const INSERTS: Words = &["RW", "insert"];
const DELETES: Words = &["RW", "delete"];
const INCREMENTS: Words = &["RW", "access", "update"];
const TAKES: Words = &["RW", "access", "delete"];

const ANY_ORDER: Words = &["nondeterministic_output_order"];
const NONDETERMINISTIC: Words = &["nondeterministic_output"];
const ALL_NODES: Words = &["request_policy:all_nodes", "response_policy:all_succeeded"];

const CONSTANT: &str = "O(1)";
const LOOKUP: &str = "O(log N) for N members";
const EACH: &str = "O(log N) for each member that it names or removes";
const RANGE: &str = "O(log N + M) for M of N members";
const LINEAR: &str = "O(N) for N members";

const fn row(
    kind: ValueType,
    name: &'static str,
    arity: i32,
    flags: CommandFlags,
    access: Words,
    parse: Parse,
) -> CommandSpec {
    let category = match kind {
        String => AclCategories::STRING,
        Hash => AclCategories::HASH,
        Set => AclCategories::SET,
        SortedSet => AclCategories::SORTED_SET,
        List => AclCategories::LIST,
    };
    CommandSpec::new(name, arity, CommandGroup::Value(kind), parse)
        .flags(flags)
        .also(category)
        .keys(1, 1, access)
}

const fn script(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Scripting, parse).flags(flags).also(AclCategories::SCRIPTING)
}

const fn evaluation(name: &'static str) -> CommandSpec {
    let flags =
        CommandFlags::SKIP_MONITOR.with(CommandFlags::NO_MANDATORY_KEYS).with(CommandFlags::MOVABLE_KEYS);
    script(name, -3, flags.with(NOSCRIPT).with(STALE), scripts::evaluate)
        .key_spec(KeySpec::Counted { count: 2 }, INCREMENTS)
}

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    row(String, "set", -3, GROWS, &["RW", "access", "update", "variable_flags"], strings::set)
        .doc("1.0.0", CONSTANT, "Sets a string, optionally with a condition and a time to live."),
    row(String, "setnx", 3, FAST_GROWS, &["OW", "insert"], strings::set_if_missing)
        .doc("1.0.0", CONSTANT, "Sets a string unless the key exists."),
    row(String, "setex", 4, GROWS, &["OW", "update"], strings::set_for_seconds)
        .doc("2.0.0", CONSTANT, "Sets a string that expires after some seconds."),
    row(String, "psetex", 4, GROWS, &["OW", "update"], strings::set_for_millis)
        .doc("2.6.0", CONSTANT, "Sets a string that expires after some milliseconds."),
    row(String, "get", 2, FAST_READ, READS, strings::get)
        .doc("1.0.0", CONSTANT, "Returns a string."),
    row(String, "getdel", 2, FAST_WRITE, TAKES, strings::take)
        .doc("6.2.0", CONSTANT, "Returns a string and deletes it."),
    row(String, "mget", -2, FAST_READ, READS, strings::get_many).keys(1, -1, READS).tips(&["request_policy:multi_shard"])
        .doc("1.0.0", "O(N) for N keys", "Returns the strings of several keys."),
    row(String, "delex", -2, FAST_WRITE, &["RW", "delete", "variable_flags"], strings::delete_if)
        .doc("8.4.0", CONSTANT, "Deletes a key, optionally only if its string equals another."),
    row(String, "incr", 2, FAST_GROWS, INCREMENTS, strings::increment)
        .doc("1.0.0", CONSTANT, "Adds one to an integer."),
    row(String, "incrby", 3, FAST_GROWS, INCREMENTS, strings::increment_by)
        .doc("1.0.0", CONSTANT, "Adds a number to an integer."),
    row(String, "decr", 2, FAST_GROWS, INCREMENTS, strings::decrement)
        .doc("1.0.0", CONSTANT, "Subtracts one from an integer."),
    row(String, "decrby", 3, FAST_GROWS, INCREMENTS, strings::decrement_by)
        .doc("1.0.0", CONSTANT, "Subtracts a number from an integer."),
    row(Hash, "hset", -4, FAST_GROWS, UPDATES, hashes::set)
        .doc("2.0.0", EACH, "Sets fields and returns how many are new."),
    row(Hash, "hmset", -4, FAST_GROWS, UPDATES, hashes::set)
        .doc("2.0.0", EACH, "Sets fields."),
    row(Hash, "hget", 3, FAST_READ, READS, hashes::get)
        .doc("2.0.0", LOOKUP, "Returns the value of a field."),
    row(Hash, "hmget", -3, FAST_READ, READS, hashes::get_many)
        .doc("2.0.0", EACH, "Returns the values of several fields."),
    row(Hash, "hgetall", 2, READ, READS, hashes::get_all).tips(ANY_ORDER)
        .doc("2.0.0", LINEAR, "Returns all fields and their values."),
    row(Hash, "hdel", -3, FAST_WRITE, DELETES, hashes::delete)
        .doc("2.0.0", EACH, "Deletes fields."),
    row(Hash, "hexists", 3, FAST_READ, COUNTS, hashes::exists)
        .doc("2.0.0", LOOKUP, "Returns whether a field exists."),
    row(Hash, "hlen", 2, FAST_READ, COUNTS, hashes::length)
        .doc("2.0.0", CONSTANT, "Returns the number of fields."),
    row(Hash, "hincrby", 4, FAST_GROWS, INCREMENTS, hashes::increment_by)
        .doc("2.0.0", LOOKUP, "Adds a number to the integer in a field."),
    row(Hash, "hscan", -3, READ, READS, hashes::scan).tips(NONDETERMINISTIC)
        .doc("2.8.0", RANGE, "Iterates over fields and their values."),
    row(SortedSet, "zadd", -4, FAST_GROWS, UPDATES, sorted_sets::add)
        .doc("1.2.0", EACH, "Adds members or changes their scores."),
    row(SortedSet, "zrem", -3, FAST_WRITE, DELETES, sorted_sets::remove)
        .doc("1.2.0", EACH, "Removes members."),
    row(SortedSet, "zscore", 3, FAST_READ, READS, sorted_sets::score)
        .doc("1.2.0", LOOKUP, "Returns the score of a member."),
    row(SortedSet, "zcard", 2, FAST_READ, COUNTS, sorted_sets::length)
        .doc("1.2.0", CONSTANT, "Returns the number of members."),
    row(SortedSet, "zcount", 4, FAST_READ, READS, sorted_sets::count)
        .doc("2.0.0", RANGE, "Counts the members in a range of scores."),
    row(SortedSet, "zrange", -4, READ, READS, sorted_sets::range)
        .doc("1.2.0", RANGE, "Returns the members in a range of ranks or scores."),
    row(SortedSet, "zrangebyscore", -4, READ, READS, sorted_sets::range)
        .doc("1.0.5", RANGE, "Returns the members in a range of scores."),
    row(SortedSet, "zremrangebyscore", 4, WRITE, DELETES, sorted_sets::remove_range)
        .doc("1.2.0", EACH, "Removes the members in a range of scores."),
    row(SortedSet, "zpopmin", -2, FAST_WRITE, TAKES, sorted_sets::pop_min)
        .doc("5.0.0", EACH, "Removes and returns the members with the lowest scores."),
    row(Set, "sadd", -3, FAST_GROWS, INSERTS, sets::add)
        .doc("1.0.0", EACH, "Adds members."),
    row(Set, "srem", -3, FAST_WRITE, DELETES, sets::remove)
        .doc("1.0.0", EACH, "Removes members."),
    row(Set, "smembers", 2, READ, READS, sets::members).tips(ANY_ORDER)
        .doc("1.0.0", LINEAR, "Returns all members."),
    row(Set, "sismember", 3, FAST_READ, COUNTS, sets::is_member)
        .doc("1.0.0", LOOKUP, "Returns whether a member exists."),
    row(Set, "scard", 2, FAST_READ, COUNTS, sets::length)
        .doc("1.0.0", CONSTANT, "Returns the number of members."),
    row(Set, "sscan", -3, READ, READS, sets::scan).tips(NONDETERMINISTIC)
        .doc("2.8.0", RANGE, "Iterates over the members."),
    row(List, "lpush", -3, FAST_GROWS, INSERTS, lists::push_front)
        .doc("1.0.0", EACH, "Adds items at the front."),
    row(List, "rpush", -3, FAST_GROWS, INSERTS, lists::push_back)
        .doc("1.0.0", EACH, "Adds items at the end."),
    row(List, "llen", 2, FAST_READ, COUNTS, lists::length)
        .doc("1.0.0", CONSTANT, "Returns the number of items."),
    row(List, "lrange", 4, READ, READS, lists::range)
        .doc("1.0.0", LINEAR, "Returns the items in a range of indexes."),
    row(List, "lindex", 3, READ, READS, lists::index)
        .doc("1.0.0", LINEAR, "Returns the item at an index."),
    row(List, "lset", 4, GROWS, UPDATES, lists::set)
        .doc("1.0.0", LINEAR, "Replaces the item at an index."),
    row(List, "lrem", 4, WRITE, DELETES, lists::remove)
        .doc("1.0.0", LINEAR, "Removes items that equal a given one."),
    row(List, "ltrim", 4, WRITE, DELETES, lists::trim)
        .doc("1.0.0", EACH, "Removes the items outside a range of indexes."),
    evaluation("eval").doc("2.6.0", "O(N) for N keys", "Runs the lock script of a known library."),
    evaluation("evalsha").doc("2.6.0", "O(N) for N keys", "Runs the lock script of a known library by its hash."),
    CommandSpec::new("script", -2, CommandGroup::Scripting, container)
        .doc("2.6.0", "Depends on the subcommand", "Describes the known lock scripts.")
        .subcommands(SCRIPT),
];

const SCRIPT: &[CommandSpec] = &[
    script("script|exists", -3, NOSCRIPT, scripts::exists)
        .tips(&["request_policy:all_shards", "response_policy:agg_logical_and"])
        .doc("2.6.0", "O(N) for N hashes", "Returns whether each hash is that of a known lock script."),
    script("script|flush", -2, NOSCRIPT, scripts::flush).tips(ALL_NODES).doc(
        "2.6.0",
        CONSTANT,
        "Does nothing.",
    ),
    script("script|help", 2, CommandFlags::LOADING.with(STALE), scripts::help).doc(
        "5.0.0",
        CONSTANT,
        "Lists the subcommands.",
    ),
    script("script|load", 3, NOSCRIPT.with(STALE), scripts::load).tips(ALL_NODES).doc(
        "2.6.0",
        "O(N) for N bytes",
        "Returns the hash of a known lock script.",
    ),
];
