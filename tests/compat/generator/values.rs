//! Commands on strings, hashes, sets, sorted sets and lists.

use rand::RngExt;

use super::Generator;

const TEXTS: &[&str] = &["1", "1", "-7", "one", "one", "two", "", "01", "9223372036854775807"];
const MEMBERS: &[&str] = &["m", "m", "n", "o", "p", "1", "2", ""];
const INTEGERS: &[&str] = &["1", "5", "-3", "0", "9223372036854775807", "-9223372036854775808"];
const INDEXES: &[&str] = &["0", "0", "1", "2", "-1", "-1", "-2", "9", "-9"];
const SCORES: &[&str] = &["1", "1", "2", "2.5", "-1", "0", "0.1", "1e20", "inf", "-inf"];
const SCORE_BOUNDS: &[&str] = &["-inf", "-inf", "+inf", "+inf", "1", "(1", "2", "(2.5", "0", "(inf"];

/// In a template, `K` is the key, and `T`, `M`, `N`, `I`, `S` and `B` are one of the lists above, in that order. `a|b` is a choice,
/// in which `_` stands for a space.
const STRING: &[&str] = &[
    "SET K T",
    "SET K T |NX|XX|IFEQ_T|IFNE_T |GET |EX_1000|PX_900000|KEEPTTL|EXAT_9999999999|PXAT_1|EX_0",
    // Redis refuses NX and XX only before IFEQ, and Rivermark also after it.
    "SET K T |NX|XX |NX|XX|IFEQ_T|GET|KEEPTTL |EX_1000",
    "SETNX K T",
    "SETEX|PSETEX K 900000|900000|0|-1 T",
    "GET|GET|GETDEL K",
    "MGET K K K",
    "INCR|DECR K",
    "INCRBY|DECRBY K N",
    "DELEX K |IFEQ_T|IFNE_T",
    "APPEND|GETSET K T",
    "STRLEN|BITCOUNT K",
    "GETRANGE K I I",
    "SETRANGE K 0|1|30 T",
    "INCRBYFLOAT K S",
    "GETEX K |PERSIST|EX_1000",
    "MSET K T K T",
    "SETBIT K 7|15 0|1",
    "BITPOS K 0|1|1|2 |I|I_I|I_I_BIT",
    "DIGEST K",
    // With GET and a malformed digest, Redis sends two replies.
    "SET K T IFDEQ|IFDNE 65cd25028f98f158|65cd25028f98f158_GET|1",
    "DELEX K IFDEQ|IFDNE 65cd25028f98f158|65CD25028F98F158|1",
    "MSETEX 1 K T |NX|XX |EX_1000|KEEPTTL|PXAT_1|EX_0",
    "INCREX K |BYINT_N|BYFLOAT_S ||LBOUND_I ||UBOUND_I |SATURATE ||EX_1000|PERSIST|EX_1000_ENX",
    "BITFIELD K |OVERFLOW_SAT|OVERFLOW_FAIL SET|INCRBY u3|i3 5|13 I",
];
const HASH: &[&str] = &[
    "HSET|HSET|HMSET K M T |M_T",
    "HSET K M T M T",
    "HGET|HEXISTS K M",
    "HMGET|HDEL K M M",
    "HGETALL|HLEN K",
    "HINCRBY K M N",
    "HINCRBYFLOAT K M S",
    "HSETNX K M T",
    "HSTRLEN K M",
    "HSCAN K 0 |MATCH_[mn] |COUNT_100 ||NOVALUES",
    "HEXPIRE K 1000|5000|0 ||NX|XX FIELDS 2 M M",
    "HPEXPIREAT K 9000000000000|9000000000001|1 |NX|XX|GT|LT FIELDS 2|2|2|1|3 M M",
    "HTTL|HPEXPIRETIME|HPERSIST|HGETDEL K FIELDS 2 M M",
    "HGETEX K |PERSIST|EX_1000|PXAT_1|PXAT_9000000000000 FIELDS 2 M M",
    "HSETEX K ||FNX|FXX |KEEPTTL|EX_1000|PXAT_1|EXAT_9000000000 FIELDS 1_M_T|2_M_T_M_T",
];
/// Their key has a name of its own. GET is left out, because PFCOUNT stores no count in the string here.
const HYPERLOGLOG: &[&str] = &["PFADD K |M |M", "PFADD K M M M", "PFCOUNT K", "STRLEN K"];
const SET: &[&str] = &[
    "SADD|SADD|SREM K M |M |M",
    "SMEMBERS|SCARD K",
    "SISMEMBER K M",
    "SMISMEMBER K M M",
    "SSCAN K 0 |MATCH_[mn] |COUNT_100",
];
const SORTED_SET: &[&str] = &[
    "ZADD K S M S M",
    "ZADD K ||NX|XX ||GT|LT |CH |INCR S M ||S_M",
    "ZREM K M |M",
    "ZSCORE K M",
    "ZCARD K",
    "ZCOUNT|ZCOUNT|ZREMRANGEBYSCORE K B B",
    "ZRANGE K I I |REV |WITHSCORES |||LIMIT_I_I",
    "ZRANGE K B B BYSCORE |REV |LIMIT_I_I |WITHSCORES",
    "ZRANGEBYSCORE K B B |WITHSCORES |LIMIT_I_I",
    "ZPOPMIN|ZPOPMAX K ||I",
    "ZINCRBY K S M",
    "ZMSCORE K M M",
    "ZRANK|ZREVRANK K M |WITHSCORE",
    "ZREVRANGE K I I |WITHSCORES",
    "ZREVRANGEBYSCORE K B B |LIMIT_I_I",
    "ZREMRANGEBYRANK K I I",
];
const LIST: &[&str] = &[
    "LPUSH|RPUSH K M |M |M",
    "RPUSH K M M M",
    "LLEN K",
    "LRANGE|LRANGE|LTRIM K I I",
    "LINDEX K I",
    "LSET|LREM K I M",
    "LPUSHX|RPUSHX K M",
    "LPOP|RPOP K ||I",
    "LINSERT K BEFORE|AFTER M M",
    "LPOS K M |RANK_I |COUNT_I |MAXLEN_I",
];
/// Commands whose keys must be on one shard, each with its type.
const WITH_SEVERAL_KEYS: &[(&str, &str)] = &[
    ("string", "MSETNX K T K T"),
    ("string", "MSETEX 2 K T K T |NX|XX |EX_1000|KEEPTTL"),
    ("string", "BITOP AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE K K |K"),
    ("distinct", "PFMERGE|PFCOUNT K |K |K"),
    ("set", "SUNIONSTORE|SINTERSTORE|SDIFFSTORE K K K"),
    ("set", "SMOVE K K M"),
    ("zset", "ZUNION|ZINTER 2 K K |WEIGHTS_S_S |AGGREGATE_MIN|AGGREGATE_MAX WITHSCORES"),
    ("zset", "ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE K 2 K K"),
    ("zset", "ZRANGESTORE K K I I |REV"),
    ("zset", "ZMPOP 2 K K MIN|MAX |COUNT_2"),
    ("list", "LMOVE K K LEFT|RIGHT LEFT|RIGHT"),
    ("list", "LMPOP 2 K K LEFT|RIGHT |COUNT_2"),
];
const LARGE: &str = "large";
const TYPES: [(&str, &[&str]); 5] =
    [("string", STRING), ("hash", HASH), ("set", SET), ("zset", SORTED_SET), ("list", LIST)];

impl Generator<'_> {
    /// Most go to a key that is named after their type.
    pub(super) fn value_command(&mut self) -> Vec<String> {
        if self.tagged && self.chance(0.15) {
            let (kind, template) = WITH_SEVERAL_KEYS[self.random.random_range(0..WITH_SEVERAL_KEYS.len())];
            return self.fill(template, kind);
        }
        let (kind, templates) = if self.chance(0.1) {
            ("distinct", HYPERLOGLOG)
        } else {
            TYPES[self.random.random_range(0..TYPES.len())]
        };
        let template = self.pick(templates);
        self.fill(&template, kind)
    }

    /// Fills a collection beyond the size at which it is stored in another way, and works on it.
    pub fn large_collection(&mut self) -> Vec<Vec<String>> {
        let (_, templates) = TYPES[self.random.random_range(1..TYPES.len())];
        let (add, member) = templates[0].split_once(" K").expect("it has a key");
        let member = member.split(" |").next().unwrap_or_default().repeat(self.random.random_range(20..300));
        // The order of a large hash, and the pages of a scan, are not defined.
        let ordered: Vec<_> =
            templates.iter().copied().filter(|it| !it.contains("SCAN") && !it.contains("HGETALL")).collect();
        let mut chosen = vec![format!("{add} K{member}")];
        chosen.extend((0..12).map(|_| self.pick(&ordered)));
        chosen.push("DEL K".to_owned());
        chosen.iter().map(|template| self.fill(template, LARGE)).collect()
    }

    /// The command may or may not change the key, and never removes it.
    pub fn value_addition(&mut self) -> Vec<String> {
        let template =
            self.pick(&["SETNX K T", "INCR K", "HSET K M T", "SADD K M", "ZADD K S M", "RPUSH K M"]);
        self.fill(&template, "a")
    }

    pub(super) fn value_key(&mut self) -> &'static str {
        TYPES[self.random.random_range(0..TYPES.len())].0
    }

    fn fill(&mut self, template: &str, name: &str) -> Vec<String> {
        let mut command = Vec::new();
        for choices in template.split(' ') {
            let chosen = self.pick(&choices.split('|').collect::<Vec<_>>());
            command.extend(chosen.split('_').filter(|word| !word.is_empty()).map(|word| match word {
                "M" if name == LARGE => format!("m{}", self.random.random_range(0..400)),
                "I" if name == LARGE && self.chance(0.7) => self.random.random_range(-300..300).to_string(),
                "S" | "B" if name == LARGE && self.chance(0.8) => self.random.random_range(0..90).to_string(),
                "K" if name == "distinct" => {
                    let name = self.pick(&["distinct", "distinct2", "list"]);
                    self.key_named(&name)
                }
                "K" if name != LARGE && self.chance(0.2) => self.key(),
                "K" => self.key_named(name),
                "T" => self.pick(TEXTS),
                "M" => self.pick(MEMBERS),
                "N" => self.pick(INTEGERS),
                "I" => self.pick(INDEXES),
                "S" => self.pick(SCORES),
                "B" => self.pick(SCORE_BOUNDS),
                other => other.to_owned(),
            }));
        }
        command
    }
}
