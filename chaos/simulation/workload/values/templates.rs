//! The commands of sequences. A word with `$` is drawn at random.

use rivermark_checkers::values::DUMP;

use crate::workload::values::locks::RELEASE;

pub type Template = &'static [&'static str];

pub const KEY: &str = "$key";
/// Another key than [`KEY`].
pub const OTHER: &str = "$other";
pub const WORD: &str = "$word";
pub const NUMBER: &str = "$number";
/// A time that no run reaches, whether in seconds or milliseconds.
const LONG: &str = "100000000";
/// A Unix time in seconds that no run reaches.
const LATE: &str = "9000000000";

pub const XADD: Template = &["XADD", KEY, "1-*", "field", "value"];

pub const REFILL: Template = &["RPUSH", KEY, "1", "2", "3", "4", "5", "6", "7", "8"];
pub const MOVE: Template = &["RPOPLPUSH", KEY, OTHER];
pub const MSET: Template = &["MSET", KEY, WORD, OTHER, WORD];

/// For each type its name, the command that reads all of it, and its other commands. The first of those creates it.
#[rustfmt::skip]
pub const TYPES: [(&str, Template, &[Template]); 6] = [
    ("string", &["GET", KEY], &[
        &["SET", KEY, WORD], &["SET", KEY, WORD, "NX", "PX", LONG], &["SET", KEY, WORD, "XX", "KEEPTTL"],
        &["SET", KEY, WORD, "GET"], &["SET", KEY, WORD, "IFEQ", WORD], &["SETNX", KEY, WORD], &["SETEX", KEY, LONG, WORD],
        &["PSETEX", KEY, LONG, WORD], &["GETDEL", KEY], &["DELEX", KEY, "IFEQ", WORD], &["INCRBY", KEY, NUMBER],
        &["EVALSHA", RELEASE, "1", KEY, WORD],
    ]),
    ("hash", &["HGETALL", KEY], &[
        &["HSET", KEY, WORD, WORD, WORD, WORD], &["HMSET", KEY, WORD, WORD], &["HGET", KEY, WORD], &["HMGET", KEY, WORD, WORD],
        &["HDEL", KEY, WORD, WORD], &["HEXISTS", KEY, WORD], &["HLEN", KEY], &["HINCRBY", KEY, WORD, NUMBER],
        &["HSCAN", KEY, "0", "COUNT", "100"],
    ]),
    ("set", &["SMEMBERS", KEY], &[
        &["SADD", KEY, WORD, WORD], &["SREM", KEY, WORD, WORD], &["SISMEMBER", KEY, WORD], &["SCARD", KEY],
        &["SSCAN", KEY, "0", "COUNT", "100"],
    ]),
    ("zset", &["ZRANGE", KEY, "0", "-1", "WITHSCORES"], &[
        &["ZADD", KEY, NUMBER, WORD, NUMBER, WORD, NUMBER, WORD], &["ZREM", KEY, WORD], &["ZSCORE", KEY, WORD], &["ZCARD", KEY],
        &["ZCOUNT", KEY, NUMBER, "2"], &["ZRANGE", KEY, NUMBER, NUMBER, "WITHSCORES"], &["ZRANGEBYSCORE", KEY, NUMBER, "2"],
        &["ZREMRANGEBYSCORE", KEY, "-2", NUMBER], &["ZPOPMIN", KEY],
    ]),
    ("list", &["LRANGE", KEY, "0", "-1"], &[
        &["RPUSH", KEY, WORD, WORD, WORD], &["LPUSH", KEY, WORD, WORD], &["LLEN", KEY], &["LRANGE", KEY, NUMBER, NUMBER],
        &["LINDEX", KEY, NUMBER], &["LSET", KEY, NUMBER, WORD], &["LREM", KEY, NUMBER, WORD], &["LTRIM", KEY, NUMBER, "-1"],
    ]),
    ("stream", &["XLEN", KEY], &[XADD]),
];

/// For keys of any type. None of them is sent in a transaction, where some would get CROSSSLOT.
#[rustfmt::skip]
pub const GENERIC: &[Template] = &[
    &["RENAME", KEY, OTHER], &["RENAMENX", KEY, OTHER], &["COPY", KEY, OTHER], &["COPY", KEY, OTHER, "REPLACE"], &["DUMP", KEY],
    &["RESTORE", KEY, "0", DUMP, "REPLACE"], &["MGET", KEY, OTHER], &["EXISTS", KEY, OTHER], &["DEL", KEY], &["TYPE", KEY],
    &["EXPIRE", KEY, LONG], &["PERSIST", KEY], &["TTL", KEY],
];

/// The commands that each type has from version 10 on, apart from those in `pops.rs`. Their keys must be on one shard.
#[rustfmt::skip]
pub const NEWER_COMMANDS: [(&str, &[Template]); 5] = [
    ("string", &[
        &["APPEND", KEY, "z"], &["SETRANGE", KEY, "0", "y"], &["GETSET", KEY, WORD], &["GETEX", KEY, "PERSIST"],
        &["INCRBYFLOAT", KEY, NUMBER], &["MSETNX", OTHER, WORD], &["SETBIT", KEY, "7", "1"], &["BITFIELD", KEY, "SET", "u1", "7", "1"],
        &["STRLEN", KEY], &["GETRANGE", KEY, "1", "2"], &["SUBSTR", KEY, "0", "-1"], &["GETBIT", KEY, "7"], &["BITCOUNT", KEY],
        &["BITFIELD_RO", KEY, "GET", "u1", "7"],
    ]),
    ("hash", &[
        &["HSETNX", KEY, WORD, WORD], &["HINCRBYFLOAT", KEY, WORD, NUMBER], &["HKEYS", KEY], &["HVALS", KEY], &["HSTRLEN", KEY, WORD],
        &["HRANDFIELD", KEY, "100"],
    ]),
    ("set", &[
        &["SMOVE", KEY, OTHER, WORD], &["SUNIONSTORE", OTHER, KEY, OTHER], &["SINTERSTORE", OTHER, KEY, OTHER],
        &["SDIFFSTORE", OTHER, KEY, OTHER], &["SMISMEMBER", KEY, WORD, WORD], &["SRANDMEMBER", KEY, "100"], &["SUNION", KEY, OTHER],
        &["SINTER", KEY, OTHER], &["SDIFF", KEY, OTHER], &["SINTERCARD", "2", KEY, OTHER],
    ]),
    ("zset", &[
        &["ZINCRBY", KEY, NUMBER, WORD], &["ZREMRANGEBYRANK", KEY, NUMBER, NUMBER], &["ZREMRANGEBYLEX", KEY, "-", "+"],
        &["ZRANGESTORE", OTHER, KEY, "0", "-1"], &["ZUNIONSTORE", OTHER, "2", KEY, OTHER], &["ZINTERSTORE", OTHER, "2", KEY, OTHER],
        &["ZDIFFSTORE", OTHER, "2", KEY, OTHER], &["ZMSCORE", KEY, WORD, WORD], &["ZRANK", KEY, WORD], &["ZREVRANK", KEY, WORD],
        &["ZLEXCOUNT", KEY, "-", "+"], &["ZRANGEBYLEX", KEY, "-", "+"], &["ZREVRANGEBYLEX", KEY, "+", "-"],
        &["ZREVRANGE", KEY, NUMBER, NUMBER], &["ZREVRANGEBYSCORE", KEY, "2", NUMBER], &["ZRANDMEMBER", KEY, "100"],
        &["ZSCAN", KEY, "0", "COUNT", "100"], &["ZUNION", "2", KEY, OTHER, "WITHSCORES"], &["ZINTER", "2", KEY, OTHER, "WITHSCORES"],
        &["ZDIFF", "2", KEY, OTHER, "WITHSCORES"], &["ZINTERCARD", "2", KEY, OTHER],
    ]),
    ("list", &[
        &["LPUSHX", OTHER, WORD], &["RPUSHX", KEY, WORD], &["LINSERT", KEY, "BEFORE", WORD, WORD], MOVE, &["LPOS", KEY, WORD],
    ]),
];

/// The commands that each type has from version 12 on. Their keys must be on one shard.
#[rustfmt::skip]
pub const NEWEST_COMMANDS: [(&str, &[Template]); 3] = [
    ("string", &[
        &["MSETEX", "2", KEY, WORD, OTHER, WORD, "NX", "PX", LONG], &["MSETEX", "2", OTHER, WORD, OTHER, WORD, "NX", "PX", LONG],
        &["INCREX", KEY, "BYINT", NUMBER, "EX", LONG], &["BITOP", "OR", OTHER, KEY], &["BITPOS", KEY, "1"], &["DIGEST", KEY],
    ]),
    ("hash", &[
        &["HSETEX", KEY, "PX", LONG, "FIELDS", "1", WORD, WORD], &["HEXPIRE", KEY, LONG, "NX", "FIELDS", "1", WORD],
        &["HPEXPIRE", KEY, "0", "FIELDS", "1", WORD], &["HPERSIST", KEY, "FIELDS", "1", WORD], &["HTTL", KEY, "FIELDS", "1", WORD],
        &["HGETEX", KEY, "EX", LONG, "FIELDS", "1", WORD], &["HGETDEL", KEY, "FIELDS", "1", WORD],
        &["HEXPIREAT", KEY, LATE, "NX", "FIELDS", "1", WORD], &["HPEXPIREAT", KEY, "0", "FIELDS", "1", WORD],
        &["HPTTL", KEY, "FIELDS", "1", WORD], &["HEXPIRETIME", KEY, "FIELDS", "1", WORD], &["HPEXPIRETIME", KEY, "FIELDS", "1", WORD],
    ]),
    ("set", &[&["SUNIONCARD", "2", KEY, OTHER], &["SDIFFCARD", "2", KEY, OTHER]]),
];

/// For a sequence whose keys hold only HyperLogLogs, and are on one shard.
#[rustfmt::skip]
pub const HYPERLOGLOG_COMMANDS: &[Template] = &[
    &["PFADD", KEY, WORD], &["PFADD", KEY, NUMBER], &["PFCOUNT", KEY], &["PFCOUNT", KEY, OTHER], &["PFMERGE", OTHER, KEY], &["DEL", KEY],
];
