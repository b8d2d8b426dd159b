//! A keyspace with values of every type, and the check that a server still has it.

use crate::keys::{pipeline, run};
use crate::{Connection, Reply};

const PIPELINE: usize = 1000;
/// Enough for several records of a snapshot or backup.
const LARGE_MEMBERS: u64 = 20_000;
const DEADLINE_MS: u64 = 9_000_000_000_000;

/// Keys are `v:0`, `v:1` and so on, and one large collection of each type.
pub struct Values {
    pub count: u64,
}

impl Values {
    /// The number of keys.
    pub fn keys(&self) -> u64 {
        self.count + 4
    }

    pub fn write(&self, connection: &mut Connection) {
        let large = (0..LARGE_MEMBERS).step_by(500).flat_map(|first| {
            let members = move |each: fn(u64) -> String| (first..first + 500).map(each).collect::<String>();
            [
                format!("HSET large:hash{}", members(|n| format!(" f{n} {n}"))),
                format!("SADD large:set{}", members(|n| format!(" m{n}"))),
                format!("ZADD large:zset{}", members(|n| format!(" {} m{n}", n / 2))),
                format!("RPUSH large:list{}", members(|n| format!(" m{n}"))),
            ]
        });
        let expiry = format!("HPEXPIREAT large:hash {DEADLINE_MS} FIELDS 2 f0 f{}", LARGE_MEMBERS - 1);
        let lines: Vec<_> = (0..self.count).map(|n| small(n).0).chain(large).chain([expiry]).collect();
        for chunk in lines.chunks(PIPELINE) {
            let replies = pipeline(connection, chunk);
            assert_eq!(replies.iter().find(|reply| reply.is_error()), None);
        }
    }

    #[track_caller]
    pub fn verify(&self, connection: &mut Connection) {
        for first in (0..self.count).step_by(PIPELINE) {
            let numbers = first..self.count.min(first + PIPELINE as u64);
            let (reads, expected): (Vec<_>, Vec<_>) = numbers.map(small).map(|it| (it.1, it.2)).unzip();
            for ((read, reply), expected) in reads.iter().zip(pipeline(connection, &reads)).zip(expected) {
                assert_eq!(text(&reply), expected, "{read}");
            }
        }
        let last = LARGE_MEMBERS - 1;
        for (read, expected) in [
            ("PEXPIRETIME v:0".to_owned(), DEADLINE_MS.to_string()),
            ("HLEN large:hash".to_owned(), LARGE_MEMBERS.to_string()),
            (format!("HGET large:hash f{last}"), last.to_string()),
            (
                format!("HPEXPIRETIME large:hash FIELDS 3 f0 f1 f{last}"),
                format!("{DEADLINE_MS} -1 {DEADLINE_MS}"),
            ),
            ("SCARD large:set".to_owned(), LARGE_MEMBERS.to_string()),
            ("ZCOUNT large:zset 10 +inf".to_owned(), (LARGE_MEMBERS - 20).to_string()),
            (format!("ZRANGE large:zset {last} -1"), format!("m{last}")),
            (
                "LRANGE large:list 0 -1".to_owned(),
                Vec::from_iter((0..=last).map(|n| format!("m{n}"))).join(" "),
            ),
        ] {
            assert!(text(&run(connection, &read)) == expected, "{read}");
        }
    }
}

/// How a key is written, how it is read, and the reply.
fn small(n: u64) -> (String, String, String) {
    match n % 10 {
        0 => (format!("SET v:{n} token-{n} PXAT {DEADLINE_MS}"), format!("GET v:{n}"), format!("token-{n}")),
        1 => {
            (format!("HSET v:{n} state done by {n}"), format!("HGETALL v:{n}"), format!("state done by {n}"))
        }
        2 => (format!("SADD v:{n} m{n}"), format!("SMEMBERS v:{n}"), format!("m{n}")),
        3 => (
            format!("ZADD v:{n} {n} b 0.5 a"),
            format!("ZRANGE v:{n} 0 -1 WITHSCORES"),
            format!("a 0.5 b {n}"),
        ),
        4 => (format!("RPUSH v:{n} a {n} a"), format!("LRANGE v:{n} 0 -1"), format!("a {n} a")),
        5 => (
            format!("HSETEX v:{n} PXAT {DEADLINE_MS} FIELDS 1 f {n}"),
            format!("HPEXPIRETIME v:{n} FIELDS 1 f"),
            DEADLINE_MS.to_string(),
        ),
        6 => (format!("PFADD v:{n} a b c"), format!("PFCOUNT v:{n}"), "3".to_owned()),
        _ => (format!("SET v:{n} {n:032}"), format!("GET v:{n}"), format!("{n:032}")),
    }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Integer(number) => number.to_string(),
        Reply::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
        other => other.text().unwrap_or_else(|| format!("{other:?}")),
    }
}
