//! Everything that waits for clients counts against `maxmemory-clients`.

use std::collections::BTreeSet;
use std::io::Read;
use std::thread::sleep;
use std::time::Duration;

use rivermark_tests::keys::{pipeline, run};
use rivermark_tests::{Cluster, Connection, Reply};

use super::{MIB, disconnections, expect, resident_mib};

const SYNTAX: &str = include_str!("../../../crates/core/protocol/src/tests/syntax.txt");
const BUDGET_MIB: usize = 64;
/// Each key has a MiB in one entry or member.
const FILLING: [&str; 6] =
    ["SET string @", "HSET hash 1 @", "SADD set @", "ZADD zset 1 @", "RPUSH list @", "XADD stream 1 1 @"];
const OPERANDS: [&str; 9] = ["", "0", "1", "0 -1", "0 9", "- +", "g c 0 1", "g c 0 0", "1 NX"];

fn numbers_after(connection: &mut Connection, line: &str, name: &str) -> Vec<usize> {
    let text = run(connection, line).text().expect("text");
    text.split_whitespace().filter_map(|field| field.strip_prefix(name)?.parse().ok()).collect()
}

fn held_bytes(connection: &mut Connection) -> usize {
    numbers_after(connection, "INFO memory", "mem_clients_output:")[0]
}

fn fill(connection: &mut Connection, bytes: usize) {
    let groups = ["XGROUP CREATE stream g 0", "XREADGROUP GROUP g c STREAMS stream >"];
    let lines = ["FLUSHALL"].iter().chain(&FILLING).chain(&groups);
    pipeline(connection, &lines.map(|line| line.replace('@', &"x".repeat(bytes))).collect::<Vec<_>>());
}

/// Each command or subcommand that has keys.
fn names_with_keys(described: &[Reply]) -> Vec<String> {
    let own =
        described.iter().filter(|it| !it.items()[8].items().is_empty()).filter_map(|it| it.items()[0].text());
    let own =
        own.filter(|name| !name.ends_with("subscribe")).map(|name| name.replace('|', " ").to_uppercase());
    own.chain(described.iter().flat_map(|it| names_with_keys(it.items()[9].items()))).collect()
}

/// A call that returns stored data, found by trying common operands with each keyword of the command's syntax.
fn call_with_data(connection: &mut Connection, name: &str) -> Option<String> {
    const BYTES: usize = 100;
    let syntax = SYNTAX.replace("\n  ", " ");
    let forms = syntax.lines().filter_map(|line| line.strip_prefix(&format!("{name} ")));
    let keywords: BTreeSet<_> =
        forms.flat_map(|form| form.split(|it: char| !it.is_ascii_uppercase())).chain([""]).collect();
    let mut calls = vec![
        format!("{name} BLOCK 1 STREAMS stream 0"),
        format!("{name} GROUP g c COUNT 1 STREAMS stream 0"),
    ];
    // The operands with NX come first, because they leave the value as it is.
    for operands in OPERANDS.iter().rev() {
        for key in FILLING.iter().filter_map(|line| line.split(' ').nth(1)) {
            calls.extend(keywords.iter().map(|keyword| format!("{name} {key} {operands} {keyword}")));
        }
    }
    fill(connection, BYTES);
    connection.send((calls.join("\r\n") + "\r\n").as_bytes()).expect("sent");
    calls.retain(|_| has_text_of(&connection.reply().expect("a reply"), BYTES));
    calls.into_iter().next()
}

fn has_text_of(reply: &Reply, bytes: usize) -> bool {
    match reply {
        Reply::Bulk(text) => text.len() >= bytes,
        Reply::Array(items) => items.iter().any(|item| has_text_of(item, bytes)),
        _ => false,
    }
}

#[test]
fn no_command_lets_stalled_clients_grow_a_node_beyond_twice_the_budget() {
    let cluster = Cluster::start(1, 1);
    let connection = &mut cluster.connect(0);
    let names = names_with_keys(run(connection, "COMMAND").items());
    // A blocking pop would wait forever with some of the operands.
    let tried = names.iter().filter(|name| !["BL", "BR", "BZ"].iter().any(|start| name.starts_with(start)));
    let mut calls: Vec<_> = tried.filter_map(|name| call_with_data(connection, name)).collect();
    calls.extend(
        ["BRPOPLPUSH list list 0", "EVAL return(redis.call([[GET]],KEYS[1])) 1 string"].map(String::from),
    );
    assert!(calls.len() >= 20 && calls.contains(&"SET string 1 NX GET".into()), "{calls:?}");
    for call in calls {
        fill(connection, MIB);
        let before = resident_mib(cluster.pid(0));
        let mut stalled: Vec<_> = (0..40).map(|_| cluster.connect(0)).collect();
        let forms = [format!("{call}\r\n"), format!("MULTI\r\n{call}\r\nEXEC\r\n")];
        for (client, form) in stalled.iter_mut().zip(forms.iter().cycle()) {
            client.send(form.repeat(200).as_bytes()).expect("sent");
        }
        for _ in 0..10 {
            sleep(Duration::from_millis(80));
            let held = held_bytes(connection) / MIB;
            let grown = resident_mib(cluster.pid(0)).saturating_sub(before);
            assert!(
                held.max(grown) <= 2 * BUDGET_MIB + 1,
                "{call}: {held} MiB are held, and the node grew by {grown}"
            );
        }
        run(connection, "CLIENT KILL TYPE normal");
        cluster.wait_until("nothing is held", |_| held_bytes(connection) == 0);
    }
}

#[test]
fn a_shared_message_counts_once_and_only_stalled_subscribers_are_disconnected() {
    let cluster = Cluster::start(1, 1);
    let connection = &mut cluster.connect(0);
    let payload = "x".repeat(MIB);
    let mut subscribers: Vec<_> = (0..20).map(|_| cluster.connect(0)).collect();
    for subscriber in &mut subscribers {
        run(subscriber, "SUBSCRIBE video");
    }
    for _ in 0..28 {
        assert_eq!(expect(connection, &["PUBLISH", "video", &payload]), Reply::Integer(20));
    }
    cluster.wait_until("all reports agree", |_| {
        let listed = numbers_after(connection, "CLIENT LIST TYPE pubsub", "omem=");
        let held = held_bytes(connection);
        let exported = cluster.metric(0, "rivermark_client_output_buffer_bytes") as usize;
        held > 16 * MIB
            && held == exported
            && listed.iter().max().is_some_and(|most| most.abs_diff(held) < 2 * MIB)
    });
    let read_slowly = || {
        subscribers[0].stream().read_exact(&mut vec![0; MIB / 16]).expect("it stays connected");
        sleep(Duration::from_millis(20));
    };
    for _ in 0..100 {
        read_slowly();
    }
    run(connection, "CONFIG SET maxmemory-clients 10mb");
    for _ in 0..100 {
        read_slowly();
    }
    let reader = subscribers[0].stream().local_addr().expect("an address").to_string();
    assert!(run(connection, "CLIENT LIST").text().is_some_and(|list| list.contains(&reader)));
    cluster.wait_until("stalled ones are disconnected", |_| disconnections(connection) > 0);
}

#[test]
fn the_lines_of_a_stalled_monitor_count() {
    let cluster = Cluster::start_with(1, 1, "maxmemory-clients = 1000000");
    let connection = &mut cluster.connect(0);
    let mut monitors = [(); 3].map(|()| cluster.connect(0));
    for monitor in &mut monitors {
        run(monitor, "MONITOR");
    }
    // Together they stay below the limit of one monitor.
    for _ in 0..1900 {
        expect(connection, &["ECHO", &"x".repeat(4096)]);
    }
    cluster.wait_until("some are disconnected", |_| disconnections(connection) >= 2);
}

#[test]
fn one_large_entry_reaches_many_blocked_groups_within_the_budget() {
    let cluster = Cluster::start(1, 1);
    let connection = &mut cluster.connect(0);
    let mut consumers: Vec<_> = (0..100).map(|_| cluster.connect(0)).collect();
    for (group, consumer) in consumers.iter_mut().enumerate() {
        run(consumer, &format!("XGROUP CREATE s {group} 0 MKSTREAM"));
        consumer
            .send(format!("XREADGROUP GROUP {group} c BLOCK 0 STREAMS s >\r\n").as_bytes())
            .expect("sent");
    }
    cluster.wait_until("all wait", |it| it.metric(0, "rivermark_blocked_readers_parked") == 100.0);
    let pid = cluster.pid(0);
    let before = resident_mib(cluster.pid(0));
    std::thread::scope(|scope| {
        for mut consumer in consumers {
            scope.spawn(move || {
                assert!(has_text_of(&consumer.reply().expect("a reply"), 4 * MIB));
                assert!(resident_mib(pid) < before + 3 * BUDGET_MIB);
            });
        }
        expect(connection, &["XADD", "s", "*", "value", &"x".repeat(4 * MIB)]);
    });
}
