//! Commands on values.

use rivermark_commands::value::ValueType::{self, Hash, List, Set, SortedSet, String};

use super::super::spec::{AclCategories, CommandFlags, CommandGroup, CommandSpec, KeySpec, Parse};
use crate::commands::values::{bits, combinations, hashes, lists, pops, sets, sorted_sets, strings};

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

const fn bitmap(
    name: &'static str,
    arity: i32,
    flags: CommandFlags,
    access: Words,
    parse: Parse,
) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Bitmap, parse)
        .flags(flags)
        .also(AclCategories::BITMAP)
        .keys(1, 1, access)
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
        .doc("1.0.0", KEYS, "Returns the strings of several keys."),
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
    row(String, "append", 3, FAST_GROWS, INSERTS, strings::append)
        .doc("2.0.0", BYTES, "Appends to a string."),
    row(String, "getex", -2, FAST_WRITE, INCREMENTS, strings::get_and_expire)
        .doc("6.2.0", CONSTANT, "Returns a string and changes its time to live."),
    row(String, "getset", 3, FAST_GROWS, INCREMENTS, strings::get_and_set)
        .doc("1.0.0", CONSTANT, "Sets a string and returns the previous one."),
    row(String, "getrange", 4, READ, READS, strings::get_range)
        .doc("2.4.0", BYTES, "Returns a part of a string."),
    row(String, "substr", 4, READ, READS, strings::get_range)
        .doc("1.0.0", BYTES, "Returns a part of a string."),
    row(String, "setrange", 4, GROWS, UPDATES, strings::set_range)
        .doc("2.2.0", BYTES, "Overwrites a part of a string."),
    row(String, "strlen", 2, FAST_READ, COUNTS, strings::length)
        .doc("2.2.0", CONSTANT, "Returns the length of a string."),
    row(String, "incrbyfloat", 3, FAST_GROWS, INCREMENTS, strings::increment_by_float)
        .doc("2.6.0", CONSTANT, "Adds a decimal number to another."),
    row(String, "mset", -3, GROWS, REPLACES, strings::set_many)
        .key_spec(KeySpec::Pairs, REPLACES).tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .doc("1.0.1", KEYS, "Sets several strings."),
    row(String, "msetnx", -3, GROWS, &["OW", "insert"], strings::set_many)
        .key_spec(KeySpec::Pairs, &["OW", "insert"])
        .doc("1.0.1", KEYS, "Sets several strings unless any of the keys exists."),
    bitmap("setbit", 4, GROWS, INCREMENTS, bits::set)
        .doc("2.2.0", CONSTANT, "Sets a bit and returns the previous one."),
    bitmap("getbit", 3, FAST_READ, READS, bits::get)
        .doc("2.2.0", CONSTANT, "Returns a bit."),
    bitmap("bitcount", -2, READ, READS, bits::count)
        .doc("2.6.0", BYTES, "Counts the bits that are set."),
    bitmap("bitfield", -2, GROWS, &["RW", "access", "update", "variable_flags"], bits::fields)
        .doc("3.2.0", FIELDS, "Reads, sets and increments integers within a string."),
    bitmap("bitfield_ro", -2, FAST_READ, READS, bits::fields)
        .doc("6.0.0", FIELDS, "Reads integers within a string."),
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
    row(Hash, "hsetnx", 4, FAST_GROWS, INSERTS, hashes::set_if_missing)
        .doc("2.0.0", LOOKUP, "Sets a field unless it exists."),
    row(Hash, "hincrbyfloat", 4, FAST_GROWS, INCREMENTS, hashes::increment_by_float)
        .doc("2.6.0", LOOKUP, "Adds a decimal number to that in a field."),
    row(Hash, "hkeys", 2, READ, READS, hashes::fields).tips(ANY_ORDER)
        .doc("2.0.0", LINEAR, "Returns all fields."),
    row(Hash, "hvals", 2, READ, READS, hashes::values).tips(ANY_ORDER)
        .doc("2.0.0", LINEAR, "Returns the values of all fields."),
    row(Hash, "hstrlen", 3, FAST_READ, COUNTS, hashes::value_length)
        .doc("3.2.0", LOOKUP, "Returns the length of a field's value."),
    row(Hash, "hrandfield", -2, READ, READS, hashes::random).tips(NONDETERMINISTIC)
        .doc("6.2.0", RETURNED, "Returns random fields."),
    row(SortedSet, "zadd", -4, FAST_GROWS, UPDATES, sorted_sets::add)
        .doc("1.2.0", EACH, "Adds members or changes their scores."),
    row(SortedSet, "zrem", -3, FAST_WRITE, DELETES, sorted_sets::remove)
        .doc("1.2.0", EACH, "Removes members."),
    row(SortedSet, "zscore", 3, FAST_READ, READS, sorted_sets::score)
        .doc("1.2.0", LOOKUP, "Returns the score of a member."),
    row(SortedSet, "zcard", 2, FAST_READ, COUNTS, sorted_sets::length)
        .doc("1.2.0", CONSTANT, "Returns the number of members."),
    row(SortedSet, "zcount", 4, FAST_READ, READS, sorted_sets::count)
        .doc("2.0.0", LOOKUP, "Counts the members in a range of scores."),
    row(SortedSet, "zrange", -4, READ, READS, sorted_sets::range)
        .doc("1.2.0", RANGE, "Returns the members in a range of ranks, scores or names."),
    row(SortedSet, "zrangebyscore", -4, READ, READS, sorted_sets::range)
        .doc("1.0.5", RANGE, "Returns the members in a range of scores."),
    row(SortedSet, "zremrangebyscore", 4, WRITE, DELETES, sorted_sets::remove_range)
        .doc("1.2.0", EACH, "Removes the members in a range of scores."),
    row(SortedSet, "zpopmin", -2, FAST_WRITE, TAKES, sorted_sets::pop_min)
        .doc("5.0.0", EACH, "Removes and returns the members with the lowest scores."),
    row(SortedSet, "zincrby", 4, FAST_GROWS, INCREMENTS, sorted_sets::increment_by)
        .doc("1.2.0", LOOKUP, "Adds a number to a score."),
    row(SortedSet, "zmscore", -3, FAST_READ, READS, sorted_sets::several_scores)
        .doc("6.2.0", EACH, "Returns the scores of several members."),
    row(SortedSet, "zrank", -3, FAST_READ, READS, sorted_sets::rank)
        .doc("2.0.0", LOOKUP, "Returns a member's rank from the lowest score."),
    row(SortedSet, "zrevrank", -3, FAST_READ, READS, sorted_sets::rank)
        .doc("2.0.0", LOOKUP, "Returns a member's rank from the highest score."),
    row(SortedSet, "zlexcount", 4, FAST_READ, READS, sorted_sets::count_names)
        .doc("2.8.9", LOOKUP, "Counts the members in a range of names."),
    row(SortedSet, "zrangebylex", -4, READ, READS, sorted_sets::range)
        .doc("2.8.9", RANGE, "Returns the members in a range of names."),
    row(SortedSet, "zrevrange", -4, READ, READS, sorted_sets::range)
        .doc("1.2.0", RANGE, "Returns a range of ranks in reverse."),
    row(SortedSet, "zrevrangebyscore", -4, READ, READS, sorted_sets::range)
        .doc("2.2.0", RANGE, "Returns a range of scores in reverse."),
    row(SortedSet, "zrevrangebylex", -4, READ, READS, sorted_sets::range)
        .doc("2.8.9", RANGE, "Returns a range of names in reverse."),
    row(SortedSet, "zrangestore", -5, GROWS, REPLACES, sorted_sets::store_range)
        .keys(1, 2, REPLACES).destination(READS)
        .doc("6.2.0", RANGE, "Stores a range under another key."),
    row(SortedSet, "zremrangebyrank", 4, WRITE, DELETES, sorted_sets::remove_ranks)
        .doc("2.0.0", EACH, "Removes the members in a range of ranks."),
    row(SortedSet, "zremrangebylex", 4, WRITE, DELETES, sorted_sets::remove_names)
        .doc("2.8.9", EACH, "Removes the members in a range of names."),
    row(SortedSet, "zpopmax", -2, FAST_WRITE, TAKES, sorted_sets::pop_max)
        .doc("5.0.0", EACH, "Removes and returns the members with the highest scores."),
    row(SortedSet, "zmpop", -4, WRITE.with(MOVABLE), TAKES, pops::pop_many)
        .key_spec(KeySpec::Counted { count: 1 }, TAKES)
        .doc("7.0.0", EACH, "Pops from the first of several keys that exists."),
    row(SortedSet, "bzpopmin", -3, FAST_WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("5.0.0", LOOKUP, "Like ZPOPMIN, but waits for a member."),
    row(SortedSet, "bzpopmax", -3, FAST_WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("5.0.0", LOOKUP, "Like ZPOPMAX, but waits for a member."),
    row(SortedSet, "bzmpop", -5, WRITE.with(BLOCKING).with(MOVABLE), TAKES, pops::pop_many_blocking)
        .key_spec(KeySpec::Counted { count: 2 }, TAKES)
        .doc("7.0.0", EACH, "Like ZMPOP, but waits for a member."),
    row(SortedSet, "zrandmember", -2, READ, READS, sorted_sets::random).tips(NONDETERMINISTIC)
        .doc("6.2.0", RETURNED, "Returns random members."),
    row(SortedSet, "zscan", -3, READ, READS, sorted_sets::scan).tips(NONDETERMINISTIC)
        .doc("2.8.0", RANGE, "Iterates over the members and their scores."),
    row(SortedSet, "zunion", -3, READ.with(MOVABLE), READS, combinations::members)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("6.2.0", COMBINED, "Returns the union."),
    row(SortedSet, "zinter", -3, READ.with(MOVABLE), READS, combinations::members)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("6.2.0", COMBINED, "Returns the intersection."),
    row(SortedSet, "zdiff", -3, READ.with(MOVABLE), READS, combinations::members)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("6.2.0", COMBINED, "Returns the members that only the first key has."),
    row(SortedSet, "zintercard", -3, READ.with(MOVABLE), READS, combinations::count)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("7.0.0", COMBINED, "Counts the intersection."),
    row(SortedSet, "zunionstore", -4, GROWS.with(MOVABLE), READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: true }, READS).destination(REPLACES)
        .doc("2.0.0", COMBINED, "Stores the union."),
    row(SortedSet, "zinterstore", -4, GROWS.with(MOVABLE), READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: true }, READS).destination(REPLACES)
        .doc("2.0.0", COMBINED, "Stores the intersection."),
    row(SortedSet, "zdiffstore", -4, GROWS.with(MOVABLE), READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: true }, READS).destination(REPLACES)
        .doc("6.2.0", COMBINED, "Stores the members that only the first key has."),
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
    row(Set, "smismember", -3, FAST_READ, READS, sets::are_members)
        .doc("6.2.0", EACH, "Returns whether each member exists."),
    row(Set, "spop", -2, FAST_WRITE, TAKES, sets::pop).tips(NONDETERMINISTIC)
        .doc("1.0.0", EACH, "Removes and returns random members."),
    row(Set, "srandmember", -2, READ, READS, sets::random).tips(NONDETERMINISTIC)
        .doc("1.0.0", RETURNED, "Returns random members."),
    row(Set, "smove", 4, FAST_WRITE, TAKES, sets::move_member).keys(1, 2, TAKES).destination(INSERTS)
        .doc("1.0.0", LOOKUP, "Moves a member to another set."),
    row(Set, "sunion", -2, READ, READS, combinations::members).keys(1, -1, READS).tips(ANY_ORDER)
        .doc("1.0.0", COMBINED, "Returns the union."),
    row(Set, "sinter", -2, READ, READS, combinations::members).keys(1, -1, READS).tips(ANY_ORDER)
        .doc("1.0.0", COMBINED, "Returns the intersection."),
    row(Set, "sdiff", -2, READ, READS, combinations::members).keys(1, -1, READS).tips(ANY_ORDER)
        .doc("1.0.0", COMBINED, "Returns the members that only the first key has."),
    row(Set, "sintercard", -3, READ.with(MOVABLE), READS, combinations::count)
        .key_spec(KeySpec::Counted { count: 1 }, READS)
        .doc("7.0.0", COMBINED, "Counts the intersection."),
    row(Set, "sunionstore", -3, GROWS, READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(REPLACES)
        .doc("1.0.0", COMBINED, "Stores the union."),
    row(Set, "sinterstore", -3, GROWS, READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(REPLACES)
        .doc("1.0.0", COMBINED, "Stores the intersection."),
    row(Set, "sdiffstore", -3, GROWS, READS, combinations::store)
        .key_spec(KeySpec::Stored { is_counted: false }, READS).destination(REPLACES)
        .doc("1.0.0", COMBINED, "Stores the members that only the first key has."),
    row(List, "lpush", -3, FAST_GROWS, INSERTS, lists::push_front)
        .doc("1.0.0", EACH, "Adds items at the front."),
    row(List, "rpush", -3, FAST_GROWS, INSERTS, lists::push_back)
        .doc("1.0.0", EACH, "Adds items at the end."),
    row(List, "llen", 2, FAST_READ, COUNTS, lists::length)
        .doc("1.0.0", CONSTANT, "Returns the number of items."),
    row(List, "lrange", 4, READ, READS, lists::range)
        .doc("1.0.0", RANGE, "Returns the items in a range of indexes."),
    row(List, "lindex", 3, READ, READS, lists::index)
        .doc("1.0.0", LOOKUP, "Returns the item at an index."),
    row(List, "lset", 4, GROWS, UPDATES, lists::set)
        .doc("1.0.0", LOOKUP, "Replaces the item at an index."),
    row(List, "lrem", 4, WRITE, DELETES, lists::remove)
        .doc("1.0.0", LINEAR, "Removes items that equal a given one."),
    row(List, "ltrim", 4, WRITE, DELETES, lists::trim)
        .doc("1.0.0", EACH, "Removes the items outside a range of indexes."),
    row(List, "lpushx", -3, FAST_GROWS, INSERTS, lists::push_if_exists)
        .doc("2.2.0", EACH, "Adds items at the front of a list that exists."),
    row(List, "rpushx", -3, FAST_GROWS, INSERTS, lists::push_if_exists)
        .doc("2.2.0", EACH, "Adds items at the end of a list that exists."),
    row(List, "linsert", 5, GROWS, INSERTS, lists::insert)
        .doc("2.2.0", LINEAR, "Adds an item beside another."),
    row(List, "lpos", -3, READ, READS, lists::find)
        .doc("6.0.6", LINEAR, "Returns the indexes of an item."),
    row(List, "lpop", -2, FAST_WRITE, TAKES, lists::pop)
        .doc("1.0.0", EACH, "Removes and returns the first items."),
    row(List, "rpop", -2, FAST_WRITE, TAKES, lists::pop)
        .doc("1.0.0", EACH, "Removes and returns the last items."),
    row(List, "lmpop", -4, WRITE.with(MOVABLE), TAKES, pops::pop_many)
        .key_spec(KeySpec::Counted { count: 1 }, TAKES)
        .doc("7.0.0", EACH, "Pops from the first of several keys that exists."),
    row(List, "lmove", 5, GROWS, TAKES, pops::move_item).keys(1, 2, TAKES).destination(INSERTS)
        .doc("6.2.0", LOOKUP, "Moves an item from an end of one list to an end of another."),
    row(List, "rpoplpush", 3, GROWS, TAKES, pops::move_item).keys(1, 2, TAKES).destination(INSERTS)
        .doc("1.2.0", LOOKUP, "Moves the last item of one list to the front of another."),
    row(List, "blpop", -3, WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("2.0.0", LOOKUP, "Like LPOP, but waits for an item."),
    row(List, "brpop", -3, WRITE.with(BLOCKING), TAKES, pops::pop_one).keys(1, -2, TAKES)
        .doc("2.0.0", LOOKUP, "Like RPOP, but waits for an item."),
    row(List, "blmpop", -5, WRITE.with(BLOCKING).with(MOVABLE), TAKES, pops::pop_many_blocking)
        .key_spec(KeySpec::Counted { count: 2 }, TAKES)
        .doc("7.0.0", EACH, "Like LMPOP, but waits for an item."),
    row(List, "blmove", 6, GROWS.with(BLOCKING), TAKES, pops::move_item).keys(1, 2, TAKES).destination(INSERTS)
        .doc("6.2.0", LOOKUP, "Like LMOVE, but waits for an item."),
    row(List, "brpoplpush", 4, GROWS.with(BLOCKING), TAKES, pops::move_item)
        .keys(1, 2, TAKES).destination(INSERTS)
        .doc("2.2.0", LOOKUP, "Like RPOPLPUSH, but waits for an item."),
];
