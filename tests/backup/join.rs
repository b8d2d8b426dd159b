//! `rivermark restore --merge --join`.

use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::scope;
use std::time::{Duration, Instant};

use rivermark_tests::{Cluster, Reply};

use crate::backup::operator::{Operator, ends, send};

fn items(cluster: &Cluster, list: &str) -> String {
    Vec::from_iter(send(cluster, &format!("LRANGE {list} 0 -1")).items().iter().filter_map(Reply::text))
        .join(" ")
}

#[test]
fn a_merge_prints_the_command_that_joins_what_it_has_left_out() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    send(
        &cluster,
        "LPUSH celery 1 2 3\nRPUSH it's* 1 2\nHSET session a 1\nSET lock 1\nSELECT 2\nZADD schedule 1 a",
    );
    operator.succeeds(&cluster, "backup file", "5 values");
    send(&cluster, "FLUSHALL\nLPUSH celery 4\nRPUSH it's* 3\nHSET session a 2\nSELECT 2\nZADD schedule 2 b");
    let printed = ends(
        &mut operator.command(&cluster, "restore file --merge"),
        1,
        "of 3 keys that exist\n  celery: up to 3 members\n  it's*: up to 2",
    );
    send(&cluster, "DEL lock");
    for line in printed.lines().filter_map(|line| line.strip_prefix("  rivermark ")) {
        let program = operator.command(&cluster, "restore").get_program().to_owned();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("\"$0\" {line}")]).arg(program).current_dir(operator.path(""));
        ends(&mut shell, 0, "joined");
    }
    assert_eq!([items(&cluster, "celery"), items(&cluster, "it's*")], ["4 3 2 1", "1 2 3"]);
    assert_eq!(
        [send(&cluster, "SELECT 2\nZCARD schedule"), send(&cluster, "EXISTS lock")],
        [2, 0].map(Reply::Integer)
    );
}

#[test]
fn the_record_of_a_join_outlasts_a_restart_and_resharding() {
    let mut cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    let each = |command: &str| {
        Vec::from_iter((0..20).map(|list| command.replace('#', &list.to_string()))).join("\n")
    };
    send(&cluster, &each("RPUSH jobs:# same"));
    operator.succeeds(&cluster, "backup file", "20 values");
    send(&cluster, &format!("FLUSHALL\n{}", each("RPUSH jobs:# same")));
    assert!(cluster.operate(&["reshard", "4", "--wait-seconds", "60"]).status.success());
    operator.succeeds(&cluster, "restore file --merge --join --dry-run", "would join up to 20 members");
    let printed =
        operator.succeeds(&cluster, "restore file --merge --join", "joined 20 members into 20 keys");
    assert!(!printed.contains("overlap"), "{printed}");
    send(&cluster, &each("LPOP jobs:# 2"));
    assert!(cluster.operate(&["reshard", "3", "--wait-seconds", "60"]).status.success());
    cluster.kill(0);
    cluster.restart(0);
    operator.succeeds(&cluster, "restore file --merge --join", "skipped 20 keys");
    assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(0));
}

#[test]
fn without_a_flush_a_list_gets_only_the_items_that_it_lacks_and_the_command_warns() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    send(&cluster, "RPUSH jobs a a b c\nRPUSH same x");
    operator.succeeds(&cluster, "backup file", "2 values");
    send(&cluster, "LPOP jobs\nRPUSH jobs d");
    let printed = operator.succeeds(
        &cluster,
        "restore file --merge --join",
        "jobs: 1 member; skipped 3 that the live list has",
    );
    assert!(printed.contains("runs again"), "{printed}");
    assert_eq!([items(&cluster, "jobs"), items(&cluster, "same")], ["a a b c d", "x"]);
}

#[test]
#[ignore = "a measurement"]
fn a_join_of_a_million_jobs_holds_up_no_writer() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let fill = |first: usize, count: usize| {
        for start in (first..first + count).step_by(1000) {
            let words = |pair: &str| {
                Vec::from_iter((start..start + 1000).map(|job| format!("{pair} {job:0100}"))).concat()
            };
            send(
                &cluster,
                &format!("LPUSH list{}\nZADD sorted{}\nSADD set{}", words(""), words(" 1"), words("")),
            );
        }
    };
    fill(0, 1_000_000);
    operator.succeeds(&cluster, "backup file", "3 values");
    send(&cluster, "FLUSHALL");
    fill(1_000_000, 10_000);
    for options in ["--into copy:", "--merge --join"] {
        let is_over = AtomicBool::new(false);
        let write = || {
            let mut connection = cluster.connect(0);
            let mut longest = Duration::ZERO;
            while !is_over.load(Relaxed) {
                let sent = Instant::now();
                connection.command(&["INCR", "counter"]).expect("a reply");
                longest = longest.max(sent.elapsed());
            }
            longest
        };
        let longest = scope(|scope| {
            let writer = scope.spawn(write);
            let restored = operator.command(&cluster, &format!("restore file {options}")).status();
            is_over.store(true, Relaxed);
            assert!(restored.expect("the binary runs").success());
            writer.join().expect("it writes")
        });
        println!("restore {options}: the longest write took {longest:?}");
    }
    for length in ["LLEN list", "ZCARD sorted", "SCARD set"] {
        assert_eq!(send(&cluster, length), Reply::Integer(1_010_000));
    }
}
