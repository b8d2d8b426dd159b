//! Commands that consume are not sent for clients that have left.

use std::net::Shutdown;
use std::thread::sleep;
use std::time::Duration;

use rivermark_tests::keys::run;
use rivermark_tests::{Cluster, Connection, Reply};

const JOBS: i64 = 100;
/// Each is followed by a command that would delete all jobs.
const CONSUMING: [&str; 12] = [
    "LPOP list",
    "BRPOP list 0",
    "BLMOVE list taken LEFT LEFT 1",
    "RPOPLPUSH list taken",
    "LMPOP 1 list LEFT COUNT 2",
    "SPOP set",
    "ZPOPMIN zset",
    "BZPOPMAX zset 0",
    "XREADGROUP GROUP g c NOACK STREAMS stream >",
    "XREADGROUP GROUP g c COUNT 1 BLOCK 0 NOACK STREAMS stream >",
    "MULTI\r\nLPOP list\r\nEXEC",
    "LLEN list\r\nLPOP list",
];

fn fill(connection: &mut Connection) {
    run(connection, "XGROUP CREATE stream g 0 MKSTREAM");
    for job in 0..JOBS {
        for command in ["RPUSH list", "SADD set", "ZADD zset 1", "XADD stream * job"] {
            assert!(!run(connection, &format!("{command} {job}")).is_error());
        }
    }
}

#[test]
fn workers_that_give_up_during_an_outage_take_no_job() {
    let mut cluster = Cluster::start_with(3, 1, "retry-ms-max = 60000");
    let port = cluster.start_router();
    let connect = || Connection::open(port).expect("it listens");
    let patient = &mut connect();
    fill(patient);
    for node in 0..3 {
        cluster.kill(node);
        cluster.wait_for_exit(node);
    }
    sleep(Duration::from_secs(1));
    let mut workers = Vec::new();
    for command in CONSUMING {
        let mut worker = connect();
        worker.send(format!("{command}\r\nFLUSHALL\r\n").as_bytes()).expect("sent");
        workers.push(worker);
    }
    let mut writer = connect();
    writer.send(b"INCR before\r\nLPOP list\r\nINCR behind\r\n").expect("sent");
    patient.send(b"RPOP list\r\n").expect("sent");
    sleep(Duration::from_millis(500));
    drop((workers, writer));
    sleep(Duration::from_millis(500));
    for node in 0..3 {
        cluster.start_again(node);
    }
    assert_eq!(patient.reply().expect("a reply").text(), Some((JOBS - 1).to_string()));
    cluster.wait_until("the workers are gone", |_| {
        run(patient, "CLIENT LIST").text().is_some_and(|it| it.lines().count() == 1)
    });
    let counts = ["LLEN list", "SCARD set", "ZCARD zset", "EXISTS before", "EXISTS behind"]
        .map(|line| run(patient, line));
    assert_eq!(counts, [JOBS - 1, JOBS, JOBS, 1, 0].map(Reply::Integer));
    let read = run(patient, "XREADGROUP GROUP g c STREAMS stream >");
    assert_eq!(read.items()[0].items()[1].items().len() as i64, JOBS);
}

#[test]
fn a_client_that_closes_its_side_gets_its_pops_from_a_healthy_cluster() {
    let mut cluster = Cluster::start(3, 3);
    let port = cluster.start_router();
    fill(&mut cluster.connect(0));
    let mut client = Connection::open(port).expect("it listens");
    client.send(&b"LPOP list\r\nSPOP set\r\nBZPOPMIN zset 0\r\n".repeat(5)).expect("sent");
    client.stream().shutdown(Shutdown::Write).expect("closed");
    for _ in 0..15 {
        let reply = client.reply().expect("a reply");
        assert!(!reply.is_error() && !reply.is_null(), "{reply:?}");
    }
}

#[test]
fn a_worker_that_leaves_with_more_requests_than_the_node_reads_ahead_takes_no_job() {
    let cluster = Cluster::start(1, 1);
    let other = &mut cluster.connect(0);
    let mut worker = cluster.connect(0);
    let behind = format!("SET behind {}\r\n", "x".repeat(1000)).repeat(1100);
    worker.send(format!("BLPOP list 0\r\n{behind}").as_bytes()).expect("sent");
    cluster.wait_until("the worker waits", |it| it.metric(0, "rivermark_connections_blocked") == 1.0);
    drop(worker);
    cluster.wait_until("the worker is gone", |it| it.metric(0, "rivermark_connections_blocked") == 0.0);
    run(other, "RPUSH list job");
    assert_eq!(run(other, "EXISTS list list behind"), Reply::Integer(2));
}
