//! SHUTDOWN stops a node as SIGTERM does: clients of the other nodes see no error.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use rivermark_tests::keys::run;
use rivermark_tests::load::{Load, verify};
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

#[test]
fn shutdown_causes_no_errors_on_other_nodes() {
    let mut cluster = Cluster::start(3, 3);
    let ports = [cluster.port(0), cluster.port(2)];
    let load = Load::start(4, &ports);
    load.wait_for_acks(20);
    let mut operator = cluster.connect(1);
    let reply = operator.command(&["SHUTDOWN", "NOSAVE"]);
    assert!(reply.is_err(), "a successful SHUTDOWN sends no reply: {reply:?}");
    let pid = cluster.pid(1);
    let requested_at = Instant::now();
    cluster.wait_until("the node is gone", |_| !Path::new(&format!("/proc/{pid}")).exists());
    // A shutdown takes a second or two; container engines kill after ten.
    assert!(requested_at.elapsed() < Duration::from_secs(8), "it took {:?}", requested_at.elapsed());
    assert!(Connection::open(cluster.port(1)).is_err());
    load.wait_for_acks(20);
    let mut connection = cluster.connect(0);
    for (key, written) in load.finish() {
        assert_eq!(written.errors, Vec::<String>::new(), "{key}");
        verify(&mut connection, &key, &written);
    }
    cluster.restart(1);
    cluster.wait_until_caught_up(1);
}

#[test]
fn a_stopping_node_closes_blocked_connections_without_a_reply() {
    let cluster = Cluster::start(3, 1);
    run(&mut cluster.connect(0), "XGROUP CREATE s g 0 MKSTREAM");
    let reads =
        ["BLMOVE a b LEFT RIGHT 0", "XREAD BLOCK 0 STREAMS s $", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"];
    let workers = reads.map(|read| {
        let mut worker = cluster.connect(1);
        worker.send(format!("{read}\r\nSET behind 1\r\n").as_bytes()).expect("sent");
        worker
    });
    cluster.wait_until("all are blocked", |it| it.metric(1, "rivermark_connections_blocked") == 3.0);
    cluster.signal(1, Signal::TERM);
    for mut worker in workers {
        assert_eq!(worker.reply().expect_err("no reply").kind(), ErrorKind::UnexpectedEof);
    }
    assert_eq!(run(&mut cluster.connect(0), "EXISTS behind"), Reply::Integer(0));
}

#[test]
fn a_stopping_node_delivers_the_elements_that_it_has_popped() {
    let cluster = Cluster::start(3, 1);
    let producer = &mut cluster.connect(0);
    let work = |mut worker: Connection| {
        let replies = std::iter::from_fn(move || worker.command(&["BLPOP", "jobs", "0"]).ok());
        replies.inspect(|reply| assert!(!reply.is_error(), "{reply:?}")).count() as i64
    };
    let workers = [(); 8].map(|()| {
        let worker = cluster.connect(1);
        std::thread::spawn(move || work(worker))
    });
    let mut pushed = 0;
    while pushed <= 200 || workers.iter().any(|worker| !worker.is_finished()) {
        assert!(!run(producer, "RPUSH jobs a b c d").is_error());
        pushed += 4;
        if pushed == 200 {
            cluster.signal(1, Signal::TERM);
        }
    }
    let received: i64 = workers.into_iter().map(|worker| worker.join().expect("no error")).sum();
    assert_eq!(run(producer, "LLEN jobs"), Reply::Integer(pushed - received));
}

/// Starts a router that has more time to stop than the nodes of `rivermark dev`, and returns its port.
fn start_patient_router(cluster: &mut Cluster) -> u16 {
    let port = cluster.start_router_with(|config| _ = config.insert("shutdown-ms-max".into(), 60_000.into()));
    cluster.wait_until("the router serves", |_| !run(&mut connect(port), "DBSIZE").is_error());
    port
}

fn connect(port: u16) -> Connection {
    Connection::open(port).expect("it listens")
}

/// As Celery's worker does, which drops the job otherwise.
#[test]
fn a_worker_can_record_the_last_job_that_a_stopping_node_has_given_it() {
    let mut cluster = Cluster::start(1, 1);
    let [mut popping, mut recording, mut operator] = [start_patient_router(&mut cluster); 3].map(connect);
    run(&mut recording, "RPUSH jobs a");
    let mut taken = 0;
    while let Ok(job) = popping.command(&["BRPOPLPUSH", "jobs", "jobs", "0"]) {
        assert_eq!(job.text().as_deref(), Some("a"));
        taken += 1;
        if taken == 10 {
            operator.send(b"SHUTDOWN\r\n").expect("sent");
        }
    }
    assert_eq!(recording.command(&["HSET", "unacked", "a", "1"]).expect("a reply"), Reply::Integer(1));
}

/// Celery's worker reads its job only once an earlier command is answered, which may wait for an election.
#[test]
fn a_stopping_node_serves_a_worker_until_it_comes_back_for_another_job() {
    let mut cluster = Cluster::start(1, 1);
    let [mut popping, mut recording, mut operator] = [start_patient_router(&mut cluster); 3].map(connect);
    run(&mut recording, "RPUSH jobs a");
    assert_eq!(run(&mut popping, "BRPOP jobs 0").items().len(), 2);
    operator.send(b"SHUTDOWN\r\n").expect("sent");
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(recording.command(&["HSET", "unacked", "a", "1"]).expect("a reply"), Reply::Integer(1));
    let came_back_at = Instant::now();
    assert!(popping.command(&["BRPOP", "jobs", "0"]).is_err());
    cluster.wait_until("the router is gone", |_| recording.command(&["PING"]).is_err());
    assert!(came_back_at.elapsed() < Duration::from_secs(15), "the router has waited for its deadline");
}

/// Such a pop shares a commit with the write before it.
#[test]
fn a_worker_can_record_the_last_job_that_it_has_popped_in_a_pipeline() {
    let mut cluster = Cluster::start(1, 1);
    let [mut popping, mut recording, mut operator] = [start_patient_router(&mut cluster); 3].map(connect);
    let mut push_and_pop = || {
        popping.send(b"RPUSH jobs a\r\nBRPOP jobs 0\r\n")?;
        popping.reply()?;
        popping.reply()
    };
    let mut taken = 0;
    while let Ok(job) = push_and_pop() {
        assert_eq!(job.items()[1].text().as_deref(), Some("a"));
        taken += 1;
        if taken == 10 {
            operator.send(b"SHUTDOWN\r\n").expect("sent");
        }
    }
    assert_eq!(recording.command(&["HSET", "unacked", "a", "1"]).expect("a reply"), Reply::Integer(1));
}

/// Otherwise a slow transfer would use up the time in which workers record their jobs.
#[test]
fn a_stopping_node_ends_blocking_pops_while_it_transfers_leadership() {
    let cluster = Cluster::start_with(2, 2, "shutdown-ms-max = 60000");
    cluster.wait_until_balanced();
    let [mut popping, mut other] = [0; 2].map(|node| cluster.connect(node));
    popping.send(b"BRPOP jobs 0\r\n").expect("sent");
    cluster.wait_until("it is blocked", |it| it.metric(0, "rivermark_connections_blocked") == 1.0);
    cluster.signal(1, Signal::STOP);
    cluster.signal(0, Signal::TERM);
    assert_eq!(popping.reply().expect_err("no reply").kind(), ErrorKind::UnexpectedEof);
    std::thread::sleep(Duration::from_millis(100));
    let reply = other.command(&["PING"]);
    cluster.signal(1, Signal::CONT);
    assert_eq!(reply.expect("the node still serves").text().as_deref(), Some("PONG"));
}

#[test]
fn a_stopping_node_waits_until_a_slow_worker_has_received_its_elements() {
    const ELEMENTS: i64 = 20;
    let cluster = Cluster::start(3, 1);
    let producer = &mut cluster.connect(0);
    for _ in 0..ELEMENTS {
        producer.command(&["RPUSH", "jobs", &"x".repeat(100_000)]).expect("a reply");
    }
    let mut worker = cluster.connect(1);
    worker.send(&b"BLPOP jobs 0\r\n".repeat(ELEMENTS as usize)).expect("sent");
    cluster.wait_until("all are popped", |_| run(producer, "LLEN jobs") == Reply::Integer(0));
    cluster.signal(1, Signal::TERM);
    let mut received = 0;
    while let Ok(reply) = worker.reply() {
        received += i64::from(reply.items().len() == 2);
        std::thread::sleep(Duration::from_millis(50));
        // A closed socket answers this with a reset, and discards the replies that it still holds.
        let _ = worker.send(b"PING\r\n");
    }
    assert_eq!(received, ELEMENTS);
}

#[test]
fn a_stopping_node_waits_for_a_worker_that_reads_nothing_for_some_seconds() {
    let mut cluster = Cluster::start(1, 1);
    let [mut worker, mut operator] = [start_patient_router(&mut cluster); 2].map(connect);
    let producer = &mut cluster.connect(0);
    // The node's socket takes all of it, but the worker's does not.
    let element = "x".repeat(1 << 20);
    producer.command(&["RPUSH", "jobs", &element]).expect("a reply");
    worker.send(b"BLPOP jobs 0\r\n").expect("sent");
    cluster.wait_until("it is popped", |_| run(producer, "LLEN jobs") == Reply::Integer(0));
    // Without NOW, the node would keep the connection open for the worker's next request.
    operator.send(b"SHUTDOWN NOW\r\n").expect("sent");
    std::thread::sleep(Duration::from_secs(4));
    worker.send(b"PING\r\n").expect("sent");
    assert_eq!(worker.reply().expect("the element").items()[1].text(), Some(element));
}

#[test]
fn a_router_stops_although_it_has_nothing_to_save() {
    let mut cluster = Cluster::start(1, 1);
    let router = cluster.start_router();
    let reply = connect(router).command(&["SHUTDOWN", "SAVE"]);
    assert!(reply.is_err(), "a successful SHUTDOWN sends no reply: {reply:?}");
    cluster.wait_until("the router is gone", |_| Connection::open(router).is_err());
}
