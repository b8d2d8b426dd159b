//! A restore takes the queue of a job library whole, and counts the jobs that its workers held.

use std::process::Command;

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Reply};

use crate::backup::archiver::Archiver;
use crate::backup::operator::{Operator, ends, send};

/// Each library has a database, and its workers hold one job. `^` stands for Celery's separator.
const QUEUES: [(&str, &str); 6] = [
    (
        "it's",
        "SADD _kombu.binding.x x^^it's \n LPUSH it's a \n LPUSH it's^3 b \n HSET unacked tag c \n ZADD unacked_index 1 tag",
    ),
    (
        "{rq}:queue:*",
        "SADD {rq}:queues {rq}:queue:a \n RPUSH {rq}:queue:a 1 \n HSET {rq}:job:1 data x \n ZADD {rq}:wip:a 1 2",
    ),
    ("rq:job:*", "RPUSH rq:queue:a 1 \n HSET rq:job:1 data x \n ZADD rq:wip:a 1 2"),
    ("queues:a", "RPUSH queues:a job \n RPUSH queues:a:notify 1 \n ZADD queues:a:reserved 1 held"),
    (
        "bull:a:wait",
        "SET bull:a:id 2 \n LPUSH bull:a:wait 1 \n HSET bull:a:1 data x \n LPUSH bull:a:active 2",
    ),
    (
        r"b\\c:a:wait",
        r"SET b\c:a:id 2
          LPUSH b\c:a:wait 1
          HSET b\c:a:1 data x
          LPUSH b\c:a:active 2
          HSET b\c:a:meta version 1
          XADD b\c:a:events * event added",
    ),
];

#[test]
fn a_part_of_a_queue_is_refused_with_the_options_that_select_all_of_it() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    // A key that is gone by the time of the point is no part of its queue.
    send(&cluster, "SADD queues a \n LPUSH queue:a job \n ZADD retry 1 job \n ZADD schedule 1 job");
    let archiver = Archiver::start(operator.command(&cluster, "backup --follow archive --every 100ms"));
    archiver.catch_up(&cluster);
    send(&cluster, "DEL retry");
    for (database, (_, keys)) in (1..).zip(QUEUES) {
        send(&cluster, &format!("SELECT {database} \n {}", keys.replace('^', "\x06\x16")));
    }
    archiver.catch_up(&cluster);
    drop(archiver);
    operator.succeeds(&cluster, "backup file", "");
    for source in ["file", "--archive archive"] {
        send(&cluster, "FLUSHALL");
        for (database, (part, keys)) in (0..).zip([("queue:a", "")].into_iter().chain(QUEUES)) {
            let line = format!("restore {source} --merge --db {database} --match {part}");
            let refusal = ends(&mut operator.command(&cluster, &line), 1, "only a part of the");
            assert_eq!(send(&cluster, &format!("SELECT {database} \n DBSIZE")), Reply::Integer(0), "{line}");
            let (_, options) = refusal.trim_end().rsplit_once("select all of it, add ").expect("the options");
            let mut shell = Command::new("bash");
            let script = format!(
                "\"$0\" restore {source} --merge --address 127.0.0.1:{} {options}",
                cluster.http_port(0)
            );
            shell.args(["-c", &script]).arg(binary()).current_dir(operator.path(""));
            ends(&mut shell, 0, if database == 0 { "restored 2 values" } else { "workers held 1 job" });
            // The names of queues hold no jobs.
            for key in keys
                .lines()
                .filter_map(|line| line.split_whitespace().nth(1))
                .filter(|key| !key.starts_with("_kombu"))
            {
                let exists = format!("SELECT {database} \n EXISTS {}", key.replace('^', "\x06\x16"));
                assert_eq!(send(&cluster, &exists), Reply::Integer(1), "{key}");
            }
        }
        operator.succeeds(
            &cluster,
            &format!("restore {source} --match rq:job:* --into old:"),
            "restored 1 value",
        );
    }
}

#[test]
fn the_options_keep_every_selected_database_and_add_no_other_application() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let keys = "LPUSH {a}celery a \n LPUSH {a}celery\x06\x163 b \n HSET {a}unacked tag c \n ZADD {a}unacked_index 1 tag";
    send(
        &cluster,
        &format!(
            "{keys} \n HSET unacked tag c \n ZADD unacked_index 1 tag \n SELECT 2 \n LPUSH {{a}}celery a"
        ),
    );
    operator.succeeds(&cluster, "backup file", "");
    let refusal = ends(
        &mut operator.command(&cluster, "restore file --merge --match {a}celery"),
        1,
        "add --db 0 --db 2 --match",
    );
    assert!(refusal.contains("{a}unacked") && !refusal.contains("--match unacked"), "{refusal}");
}
