//! Commands on values. Each operation on one value has its row in `commands/src/value/operations.rs`. The rows here are other
//! spellings of those operations, and the commands for several keys or types.

use rivermark_commands::command::{HashWrite, ListWrite, SetWrite, SortedSetWrite, StringWrite, ValueWrite};
use rivermark_commands::operations;
use rivermark_commands::query::{HashRead, ListRead, SetRead, SortedSetRead, StringRead, ValueRead};
use rivermark_commands::value::ValueType;

use super::super::spec::{AclCategories, CommandFlags, CommandGroup, CommandSpec, KeySpec, Parse};
use crate::commands::values::positional::Positional;
use crate::commands::values::{
    bits, combinations, field_expiry, hashes, hyperloglogs, increx, lists, pops, read, sets, sorted_sets,
    strings, write,
};

const READ: CommandFlags = CommandFlags::READONLY;
const FAST_READ: CommandFlags = READ.with(CommandFlags::FAST);
const WRITE: CommandFlags = CommandFlags::WRITE;
const FAST_WRITE: CommandFlags = WRITE.with(CommandFlags::FAST);
const GROWS: CommandFlags = WRITE.with(CommandFlags::DENYOOM);
const FAST_GROWS: CommandFlags = GROWS.with(CommandFlags::FAST);
const BLOCKING: CommandFlags = CommandFlags::BLOCKING;
const MOVABLE: CommandFlags = CommandFlags::MOVABLE_KEYS;

type Words = &'static [&'static str];

const COUNTS: Words = &["RO"];
const READS: Words = &["RO", "access"];
const UPDATES: Words = &["RW", "update"];
const INSERTS: Words = &["RW", "insert"];
const DELETES: Words = &["RW", "delete"];
const INCREMENTS: Words = &["RW", "access", "update"];
const REPLACES: Words = &["OW", "update"];
const TAKES: Words = &["RW", "access", "delete"];

const ANY_ORDER: Words = &["nondeterministic_output_order"];
const NONDETERMINISTIC: Words = &["nondeterministic_output"];

const CONSTANT: &str = "O(1)";
const LOOKUP: &str = "O(log N) for N members";
const EACH: &str = "O(log N) for each member that it names or removes";
const RANGE: &str = "O(log N + M) for M of N members";
const RETURNED: &str = "O(log N) for each member that it returns";
const COMBINED: &str = "O(N log N) for N members of all keys";
const BYTES: &str = "O(N) for N bytes";
const KEYS: &str = "O(N) for N keys";
const FIELDS: &str = "O(1) for each operation";
const LINEAR: &str = "O(N) for N members";

type Kind = (CommandGroup, AclCategories);

const STRING: Kind = (CommandGroup::Value(ValueType::String), AclCategories::STRING);
const BITMAP: Kind = (CommandGroup::Bitmap, AclCategories::BITMAP);
const HYPERLOGLOG: Kind = (CommandGroup::HyperLogLog, AclCategories::HYPERLOGLOG);
const HASH: Kind = (CommandGroup::Value(ValueType::Hash), AclCategories::HASH);
const SET: Kind = (CommandGroup::Value(ValueType::Set), AclCategories::SET);
const SORTED_SET: Kind = (CommandGroup::Value(ValueType::SortedSet), AclCategories::SORTED_SET);
const LIST: Kind = (CommandGroup::Value(ValueType::List), AclCategories::LIST);

const fn row(
    (group, category): Kind,
    name: &'static str,
    arity: i32,
    flags: CommandFlags,
    access: Words,
    parse: Parse,
) -> CommandSpec {
    CommandSpec::new(name, arity, group, parse).flags(flags).also(category).keys(1, 1, access)
}

/// The commands of one enum of operations. `$with_key` parses the key, and `$of_type` wraps the operation.
macro_rules! commands {
    (($with_key:ident, $of_type:path) $enum:ident: $(
        $tag:literal => $variant:ident $(($($field:ident: $type:ty),+))?, $function:path, $cell:expr, $grammar:tt, $name:literal,
            { row($kind:expr, $arity:expr, $flags:expr, $access:expr) $($details:tt)+ };
    )+) => {
        &[$(
            row($kind, $name, $arity, $flags, $access, parser!($grammar, |arguments| $with_key(arguments, |_rest| {
                $($(let $field = Positional::take(_rest)?;)+)?
                Ok($of_type($enum::$variant $(($($field),+))?))
            }))) $($details)+,
        )+]
    };
}

macro_rules! parser {
    (positional, $positional:expr) => {
        $positional
    };
    ([$own:path], $positional:expr) => {
        $own
    };
}

pub(super) const FAMILIES: [&[CommandSpec]; 11] = [
    operations!(StringWrite => commands!(write, ValueWrite::String)),
    operations!(StringRead => commands!(read, ValueRead::Substring)),
    operations!(HashWrite => commands!(write, ValueWrite::Hash)),
    operations!(HashRead => commands!(read, ValueRead::Hash)),
    operations!(SetWrite => commands!(write, ValueWrite::Set)),
    operations!(SetRead => commands!(read, ValueRead::Set)),
    operations!(SortedSetWrite => commands!(write, ValueWrite::SortedSet)),
    operations!(SortedSetRead => commands!(read, ValueRead::SortedSet)),
    operations!(ListWrite => commands!(write, ValueWrite::List)),
    operations!(ListRead => commands!(read, ValueRead::List)),
    OTHERS,
];

#[rustfmt::skip]
const OTHERS: &[CommandSpec] = &[
    row(STRING, "setnx", 3, FAST_GROWS, &["OW", "insert"], strings::set_if_missing)
        .doc("1.0.0", CONSTANT, "Sets a string unless the key exists."),
    row(STRING, "setex", 4, GROWS, &["OW", "update"], strings::set_for_seconds)
        .doc("2.0.0", CONSTANT, "Sets a string that expires after some seconds."),
    row(STRING, "psetex", 4, GROWS, &["OW", "update"], strings::set_for_millis)
        .doc("2.6.0", CONSTANT, "Sets a string that expires after some milliseconds."),
    row(STRING, "get", 2, FAST_READ, READS, strings::get)
        .doc("1.0.0", CONSTANT, "Returns a string."),
    row(STRING, "mget", -2, FAST_READ, READS, strings::get_many).keys(1, -1, READS).tips(&["request_policy:multi_shard"])
        .doc("1.0.0", KEYS, "Returns the strings of several keys."),
    row(STRING, "incr", 2, FAST_GROWS, INCREMENTS, strings::increment)
        .doc("1.0.0", CONSTANT, "Adds one to an integer."),
    row(STRING, "decr", 2, FAST_GROWS, INCREMENTS, strings::decrement)
        .doc("1.0.0", CONSTANT, "Subtracts one from an integer."),
    row(STRING, "decrby", 3, FAST_GROWS, INCREMENTS, strings::decrement_by)
        .doc("1.0.0", CONSTANT, "Subtracts a number from an integer."),
    row(STRING, "getset", 3, FAST_GROWS, INCREMENTS, strings::get_and_set)
        .doc("1.0.0", CONSTANT, "Sets a string and returns the previous one."),
    row(STRING, "substr", 4, READ, READS, strings::get_range)
        .doc("1.0.0", BYTES, "Returns a part of a string."),
    row(STRING, "mset", -3, GROWS, REPLACES, strings::set_many)
        .key_spec(KeySpec::Pairs, REPLACES).tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .doc("1.0.1", KEYS, "Sets several strings."),
    row(STRING, "msetnx", -3, GROWS, &["OW", "insert"], strings::set_many)
        .key_spec(KeySpec::Pairs, &["OW", "insert"])
        .doc("1.0.1", KEYS, "Sets several strings unless any of the keys exists."),
    row(STRING, "msetex", -4, GROWS.with(MOVABLE), REPLACES, strings::set_many_expiring)
        .key_spec(KeySpec::CountedPairs, REPLACES)
        .doc("8.4.0", KEYS, "Sets several strings, optionally with a condition and a time to live."),
    row(BITMAP, "bitop", -4, GROWS, READS, bits::combine)
        .key_spec(KeySpec::StoredAfterOperator, READS).destination(REPLACES)
        .doc("2.6.0", BYTES, "Stores a bitwise combination of strings."),
    row(HYPERLOGLOG, "pfcount", -2, READ, &["RW", "access"], hyperloglogs::count).keys(1, -1, &["RW", "access"])
        .doc("2.8.9", KEYS, "Estimates how many different elements some HyperLogLogs have got."),
    row(HYPERLOGLOG, "pfmerge", -2, GROWS, READS, hyperloglogs::merge)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(&["RW", "access", "insert"])
        .doc("2.8.9", KEYS, "Adds the elements of some HyperLogLogs to another."),
    row(HASH, "hpexpire", -6, FAST_WRITE, UPDATES, field_expiry::expire)
        .doc("7.4.0", EACH, "Lets fields expire after some milliseconds."),
    row(HASH, "hexpireat", -6, FAST_WRITE, UPDATES, field_expiry::expire)
        .doc("7.4.0", EACH, "Lets fields expire at a Unix time in seconds."),
    row(HASH, "hpexpireat", -6, FAST_WRITE, UPDATES, field_expiry::expire)
        .doc("7.4.0", EACH, "Lets fields expire at a Unix time in milliseconds."),
    row(HASH, "hpttl", -5, FAST_READ, READS, field_expiry::time_to_live).tips(NONDETERMINISTIC)
        .doc("7.4.0", EACH, "Returns the time to live of fields in milliseconds."),
    row(HASH, "hexpiretime", -5, FAST_READ, READS, field_expiry::time_to_live)
        .doc("7.4.0", EACH, "Returns when fields expire, in Unix seconds."),
    row(HASH, "hpexpiretime", -5, FAST_READ, READS, field_expiry::time_to_live)
        .doc("7.4.0", EACH, "Returns when fields expire, in Unix milliseconds."),
    row(HASH, "hmset", -4, FAST_GROWS, UPDATES, hashes::set)
        .doc("2.0.0", EACH, "Sets fields."),
    row(HASH, "hlen", 2, FAST_READ, COUNTS, hashes::length)
        .doc("2.0.0", CONSTANT, "Returns the number of fields."),
    row(HASH, "hrandfield", -2, READ, READS, hashes::random).tips(NONDETERMINISTIC)
        .doc("6.2.0", RETURNED, "Returns random fields."),
    row(SORTED_SET, "zcard", 2, FAST_READ, COUNTS, sorted_sets::length)
        .doc("1.2.0", CONSTANT, "Returns the number of members."),
    row(SORTED_SET, "zrangebyscore", -4, READ, READS, sorted_sets::range)
        .doc("1.0.5", RANGE, "Returns the members in a range of scores."),
    row(SORTED_SET, "zincrby", 4, FAST_GROWS, INCREMENTS, sorted_sets::increment_by)
        .doc("1.2.0", LOOKUP, "Adds a number to a score."),
    row(SORTED_SET, "zrevrank", -3, FAST_READ, READS, sorted_sets::rank)
        .doc("2.0.0", LOOKUP, "Returns a member's rank from the highest score."),
    row(SORTED_SET, "zrangebylex", -4, READ, READS, sorted_sets::range)
        .doc("2.8.9", RANGE, "Returns the members in a range of names."),
    row(SORTED_SET, "zrevrange", -4, READ, READS, sorted_sets::range)
        .doc("1.2.0", RANGE, "Returns a range of ranks in reverse."),
    row(SORTED_SET, "zrevrangebyscore", -4, READ, READS, sorted_sets::range)
        .doc("2.2.0", RANGE, "Returns a range of scores in reverse."),
    row(SORTED_SET, "zrevrangebylex", -4, READ, READS, sorted_sets::range)
        .doc("2.8.9", RANGE, "Returns a range of names in reverse."),
    row(SORTED_SET, "zrangestore", -5, GROWS, REPLACES, sorted_sets::store_range)
        .keys(1, 2, REPLACES).destination(READS)
        .doc("6.2.0", RANGE, "Stores a range under another key."),
    row(SORTED_SET, "zremrangebylex", 4, WRITE, DELETES, sorted_sets::remove_names)
        .doc("2.8.9", EACH, "Removes the members in a range of names."),
    row(SORTED_SET, "zmpop", -4, WRITE.with(MOVABLE), TAKES, pops::pop_many)
        .key_spec(KeySpec::Counted { count: 1 }, TAKES)
        .doc("7.0.0", EACH, "Pops from the first of several keys that exists."),
    row(SORTED_SET, "bzpopmin", -3, FAST_WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("5.0.0", LOOKUP, "Like ZPOPMIN, but waits for a member."),
    row(SORTED_SET, "bzpopmax", -3, FAST_WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("5.0.0", LOOKUP, "Like ZPOPMAX, but waits for a member."),
    row(SORTED_SET, "bzmpop", -5, WRITE.with(BLOCKING).with(MOVABLE), TAKES, pops::pop_many_blocking)
        .key_spec(KeySpec::Counted { count: 2 }, TAKES)
        .doc("7.0.0", EACH, "Like ZMPOP, but waits for a member."),
    row(SORTED_SET, "zrandmember", -2, READ, READS, sorted_sets::random).tips(NONDETERMINISTIC)
        .doc("6.2.0", RETURNED, "Returns random members."),
    row(SORTED_SET, "zunion", -3, READ.with(MOVABLE), READS, combinations::members)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("6.2.0", COMBINED, "Returns the union."),
    row(SORTED_SET, "zinter", -3, READ.with(MOVABLE), READS, combinations::members)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("6.2.0", COMBINED, "Returns the intersection."),
    row(SORTED_SET, "zdiff", -3, READ.with(MOVABLE), READS, combinations::members)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("6.2.0", COMBINED, "Returns the members that only the first key has."),
    row(SORTED_SET, "zintercard", -3, READ.with(MOVABLE), READS, combinations::count)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("7.0.0", COMBINED, "Counts the intersection."),
    row(SORTED_SET, "zunionstore", -4, GROWS.with(MOVABLE), READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: true }, READS).destination(REPLACES)
        .doc("2.0.0", COMBINED, "Stores the union."),
    row(SORTED_SET, "zinterstore", -4, GROWS.with(MOVABLE), READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: true }, READS).destination(REPLACES)
        .doc("2.0.0", COMBINED, "Stores the intersection."),
    row(SORTED_SET, "zdiffstore", -4, GROWS.with(MOVABLE), READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: true }, READS).destination(REPLACES)
        .doc("6.2.0", COMBINED, "Stores the members that only the first key has."),
    row(SET, "scard", 2, FAST_READ, COUNTS, sets::length)
        .doc("1.0.0", CONSTANT, "Returns the number of members."),
    row(SET, "srandmember", -2, READ, READS, sets::random).tips(NONDETERMINISTIC)
        .doc("1.0.0", RETURNED, "Returns random members."),
    row(SET, "smove", 4, FAST_WRITE, TAKES, sets::move_member).keys(1, 2, TAKES).destination(INSERTS)
        .doc("1.0.0", LOOKUP, "Moves a member to another set."),
    row(SET, "sunion", -2, READ, READS, combinations::members).keys(1, -1, READS).tips(ANY_ORDER)
        .doc("1.0.0", COMBINED, "Returns the union."),
    row(SET, "sinter", -2, READ, READS, combinations::members).keys(1, -1, READS).tips(ANY_ORDER)
        .doc("1.0.0", COMBINED, "Returns the intersection."),
    row(SET, "sdiff", -2, READ, READS, combinations::members).keys(1, -1, READS).tips(ANY_ORDER)
        .doc("1.0.0", COMBINED, "Returns the members that only the first key has."),
    row(SET, "sintercard", -3, READ.with(MOVABLE), READS, combinations::count)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("7.0.0", COMBINED, "Counts the intersection."),
    row(SET, "sunioncard", -3, READ.with(MOVABLE), READS, combinations::count)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("8.10.0", COMBINED, "Counts the union."),
    row(SET, "sdiffcard", -3, READ.with(MOVABLE), READS, combinations::count)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("8.10.0", COMBINED, "Counts the members that only the first key has."),
    row(SET, "sunionstore", -3, GROWS, READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(REPLACES)
        .doc("1.0.0", COMBINED, "Stores the union."),
    row(SET, "sinterstore", -3, GROWS, READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(REPLACES)
        .doc("1.0.0", COMBINED, "Stores the intersection."),
    row(SET, "sdiffstore", -3, GROWS, READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(REPLACES)
        .doc("1.0.0", COMBINED, "Stores the members that only the first key has."),
    row(LIST, "llen", 2, FAST_READ, COUNTS, lists::length)
        .doc("1.0.0", CONSTANT, "Returns the number of items."),
    row(LIST, "rpushx", -3, FAST_GROWS, INSERTS, lists::push_if_exists)
        .doc("2.2.0", EACH, "Adds items at the end of a list that exists."),
    row(LIST, "rpop", -2, FAST_WRITE, TAKES, lists::pop)
        .doc("1.0.0", EACH, "Removes and returns the last items."),
    row(LIST, "lmpop", -4, WRITE.with(MOVABLE), TAKES, pops::pop_many)
        .key_spec(KeySpec::Counted { count: 1 }, TAKES)
        .doc("7.0.0", EACH, "Pops from the first of several keys that exists."),
    row(LIST, "lmove", 5, GROWS, TAKES, pops::move_item).keys(1, 2, TAKES).destination(INSERTS)
        .doc("6.2.0", LOOKUP, "Moves an item from an end of one list to an end of another."),
    row(LIST, "rpoplpush", 3, GROWS, TAKES, pops::move_item).keys(1, 2, TAKES).destination(INSERTS)
        .doc("1.2.0", LOOKUP, "Moves the last item of one list to the front of another."),
    row(LIST, "blpop", -3, WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("2.0.0", LOOKUP, "Like LPOP, but waits for an item."),
    row(LIST, "brpop", -3, WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("2.0.0", LOOKUP, "Like RPOP, but waits for an item."),
    row(LIST, "blmpop", -5, WRITE.with(BLOCKING).with(MOVABLE), TAKES, pops::pop_many_blocking)
        .key_spec(KeySpec::Counted { count: 2 }, TAKES)
        .doc("7.0.0", EACH, "Like LMPOP, but waits for an item."),
    row(LIST, "blmove", 6, GROWS.with(BLOCKING), TAKES, pops::move_item).keys(1, 2, TAKES).destination(INSERTS)
        .doc("6.2.0", LOOKUP, "Like LMOVE, but waits for an item."),
    row(LIST, "brpoplpush", 4, GROWS.with(BLOCKING), TAKES, pops::move_item)
        .keys(1, 2, TAKES).destination(INSERTS)
        .doc("2.2.0", LOOKUP, "Like RPOPLPUSH, but waits for an item."),
];
