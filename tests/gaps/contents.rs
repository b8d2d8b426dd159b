//! Random keys, and what a client can read of them.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_tests::Reply;

use crate::import::client::Client;

/// By database and name.
pub type Contents = BTreeMap<(u8, String), String>;

/// Adds a stream, or else a value of any type.
pub fn add_key(client: &mut Client, key: &str, is_stream: bool, random: &mut StdRng) {
    let kind = if is_stream { 0 } else { random.random_range(1..=5) };
    for number in 1..=random.random_range(1..30) {
        let item = random.random::<u16>();
        client.run(&match kind {
            0 => format!("XADD {key} {number}-0 item {item}"),
            1 => format!("APPEND {key} {item}"),
            2 => format!("RPUSH {key} {item}"),
            3 => format!("SADD {key} {item}"),
            4 => format!("ZADD {key} {number} {item}"),
            _ => format!("HSET {key} {item} {number}"),
        });
    }
}

pub fn texts(reply: &Reply) -> Vec<String> {
    reply.items().iter().filter_map(Reply::text).collect()
}

/// The keys of databases 0 and 1. Each description begins with the key's type.
pub fn contents(client: &mut Client) -> Contents {
    let mut all = Contents::new();
    for database in [1, 0] {
        client.run(&format!("SELECT {database}"));
        for key in texts(&client.send("KEYS *")) {
            all.insert((database, key.clone()), describe(client, &key));
        }
    }
    all
}

fn describe(client: &mut Client, key: &str) -> String {
    let kind = client.text(&format!("TYPE {key}"));
    let mut parts = Vec::new();
    match &*kind {
        "stream" => {
            parts.extend(
                client.send(&format!("XRANGE {key} - +")).items().iter().map(|entry| {
                    format!("{:?} {}", entry.items()[0].text(), texts(&entry.items()[1]).join(" "))
                }),
            )
        }
        "string" => parts.push(client.text(&format!("GET {key}"))),
        "list" => parts = texts(&client.send(&format!("LRANGE {key} 0 -1"))),
        "zset" => parts = texts(&client.send(&format!("ZRANGE {key} 0 -1 WITHSCORES"))),
        "set" => parts = texts(&client.send(&format!("SMEMBERS {key}"))),
        "hash" => {
            for field in texts(&client.send(&format!("HKEYS {key}"))) {
                let expires =
                    client.send(&format!("HPTTL {key} FIELDS 1 {field}")).items() != [Reply::Integer(-1)];
                parts.push(format!("{field} {} {expires}", client.text(&format!("HGET {key} {field}"))));
            }
        }
        _ => {}
    }
    if kind == "set" || kind == "hash" {
        parts.sort();
    }
    format!("{kind} {}", parts.join(" "))
}

/// The keys that the copy lacks, or has with other contents.
pub fn differences(original: &Contents, copy: &Contents) -> Vec<String> {
    let differing = original.iter().filter(|(key, description)| copy.get(key) != Some(description));
    differing.map(|((database, name), _)| format!("{name} in database {database}")).collect()
}
