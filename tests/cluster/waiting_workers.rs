//! What it costs to hand a job to a worker that waits, and that the saved commits change no reply.

use std::net::Shutdown;
use std::thread::sleep;
use std::time::Duration;

use rivermark_tests::cluster::text_of;
use rivermark_tests::keys::{is_error, pipeline, run, words};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

const NODES: u16 = 3;
const WORKERS: u16 = 32;

fn leader(cluster: &Cluster) -> u16 {
    cluster.wait_until_balanced();
    let slots = run(&mut cluster.connect(0), "CLUSTER SLOTS");
    let leads =
        |node: &u16| slots.items()[0].items()[2].items()[1] == Reply::Integer(cluster.port(*node).into());
    (0..NODES).find(leads).expect("a node leads")
}

fn info(connection: &mut Connection, section: &str, name: &str) -> u64 {
    let text = text_of(&run(connection, &format!("INFO {section}")));
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.parse().ok()).expect("INFO has the field")
}

fn log_entries(connection: &mut Connection) -> u64 {
    info(connection, "replication", "master_repl_offset")
}

/// Returns once so many reads wait at the leader.
fn block(cluster: &Cluster, worker: &mut Connection, read: &str, waiting: u16) {
    let parked = |it: &Cluster| {
        (0..NODES).map(|node| it.metric(node, "rivermark_blocked_readers_parked")).sum::<f64>()
    };
    cluster.wait_until("earlier waits have ended", |it| parked(it) < f64::from(waiting));
    worker.send(&encode(&words(read))).expect("sent");
    cluster.wait_until("the worker waits", |it| parked(it) == f64::from(waiting));
}

#[test]
fn the_pops_of_a_burst_share_commits_and_those_of_a_node_are_served_in_order() {
    let cluster = Cluster::start_with(NODES, 1, "io-threads = 1");
    let leader = leader(&cluster);
    let producer = &mut cluster.connect(leader);
    // The node of each worker, as its distance from the leader.
    let at_leader: fn(u16) -> u16 = |_| 0;
    for (place, entries_max) in [(at_leader, 4), (|_| 1, 4), (|worker| worker, 8)] {
        let mut workers: Vec<_> =
            (0..WORKERS).map(|it| cluster.connect((leader + place(it)) % NODES)).collect();
        for (waiting, worker) in (1..).zip(&mut workers) {
            block(&cluster, worker, "BLPOP jobs 0", waiting);
        }
        let before = log_entries(producer);
        pipeline(producer, &Vec::from_iter((0..WORKERS).map(|job| format!("RPUSH jobs {job}"))));
        let mut served = Vec::new();
        for (number, worker) in (0..).zip(&mut workers) {
            let job: u16 = text_of(&worker.reply().expect("a job").items()[1]).parse().expect("a number");
            served.push((place(number) % NODES, job));
        }
        served.sort_by_key(|(node, _)| *node);
        assert!(served.is_sorted_by(|one, next| one < next), "{served:?}");
        let entries = log_entries(producer) - before;
        assert!(entries <= entries_max, "{entries} log entries, instead of at most {entries_max}");
    }
}

/// A connection whose next BLPOP of `jobs` expects to wait.
fn worker_that_has_waited(cluster: &Cluster, node: u16) -> Connection {
    let mut worker = cluster.connect(node);
    block(cluster, &mut worker, "BLPOP jobs 0", 1);
    run(&mut cluster.connect(node), "RPUSH jobs first");
    worker.reply().expect("a job");
    worker
}

#[test]
fn a_read_that_expects_to_wait_gets_the_same_replies() {
    let cluster = Cluster::start(NODES, 1);
    let pop = encode(&words("BLPOP jobs 0"));
    for node in 0..NODES {
        let other = &mut cluster.connect(node);

        let mut worker = worker_that_has_waited(&cluster, node);
        run(other, "RPUSH jobs waiting");
        worker.send(&pop).expect("sent");
        worker.stream().shutdown(Shutdown::Write).expect("closed");
        assert_eq!(text_of(&worker.reply().expect("a reply after the end of input").items()[1]), "waiting");

        let mut worker = worker_that_has_waited(&cluster, node);
        run(other, "SET jobs text");
        assert!(is_error(&run(&mut worker, "BLPOP jobs 0"), "WRONGTYPE"));
        run(other, "DEL jobs");

        let mut worker = worker_that_has_waited(&cluster, node);
        let Reply::Integer(id) = run(&mut worker, "CLIENT ID") else { panic!("an id is a number") };
        worker.send(&pop).expect("sent");
        while run(other, &format!("CLIENT UNBLOCK {id} ERROR")) != Reply::Integer(1) {}
        assert!(is_error(&worker.reply().expect("a reply"), "UNBLOCKED"));

        let mut worker = worker_that_has_waited(&cluster, node);
        worker.send(&pop).expect("sent");
        while info(other, "clients", "blocked_clients") == 0 {}
        drop(worker);
        while info(other, "clients", "blocked_clients") > 0 {
            sleep(Duration::from_millis(1));
        }
        run(other, "RPUSH jobs kept");
        assert_eq!(text_of(&run(other, "LPOP jobs")), "kept");
    }
}

#[test]
fn a_consumer_whose_attempt_was_deferred_does_not_overtake_an_older_one() {
    let cluster = Cluster::start(NODES, 1);
    cluster.wait_until_balanced();
    let producer = &mut cluster.connect(0);
    let read = |consumer| format!("XREADGROUP GROUP g {consumer} COUNT 1 BLOCK 0 STREAMS jobs >");
    run(producer, "XGROUP CREATE jobs g $ MKSTREAM");
    // The entry arrives about when the deferred attempt is made.
    for delay_ms in 44..56 {
        let (older, newer) = (&mut cluster.connect(0), &mut cluster.connect(0));
        block(&cluster, newer, &read("newer"), 1);
        run(producer, "XADD jobs * job 0");
        newer.reply().expect("an entry");
        block(&cluster, older, &read("older"), 1);
        newer.send(&encode(&words(&read("newer")))).expect("sent");
        sleep(Duration::from_millis(delay_ms));
        for consumer in [older, newer] {
            let id = run(producer, "XADD jobs * job 1");
            assert_eq!(consumer.reply().expect("an entry").items()[0].items()[1].items()[0].items()[0], id);
        }
    }
}

#[test]
fn a_round_of_request_and_reply_logs_no_empty_reads() {
    const ROUNDS: u64 = 50;
    let cluster = Cluster::start(NODES, 1);
    let leader = leader(&cluster);
    let (client, server) = (&mut cluster.connect(leader), &mut cluster.connect(leader));
    let before = log_entries(client);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..ROUNDS {
                run(server, "BLPOP requests 30");
                run(server, "RPUSH replies reply");
            }
        });
        for _ in 0..ROUNDS {
            run(client, "RPUSH requests request");
            assert!(!run(client, "BLPOP replies 30").is_null());
        }
    });
    let entries = log_entries(client) - before;
    assert!(entries < ROUNDS * 9 / 2, "{entries} log entries for {ROUNDS} rounds");
}

#[test]
fn the_oldest_workers_get_the_jobs_also_after_a_failover() {
    let cluster = Cluster::start(NODES, 1);
    let leader = leader(&cluster);
    let follower = |number: u16| (leader + 1 + number % 2) % NODES;
    let mut workers: Vec<_> = (0..8).map(|number| cluster.connect(follower(number))).collect();
    for (waiting, worker) in (1..).zip(&mut workers) {
        block(&cluster, worker, "BLPOP jobs 0", waiting);
    }
    let producer = &mut cluster.connect(follower(0));
    for (job, oldest) in ["before", "after"].into_iter().zip(workers.chunks_mut(3)) {
        if job == "after" {
            cluster.kill(leader);
            let parked =
                |it: &Cluster, number| it.metric(follower(number), "rivermark_blocked_readers_parked");
            cluster.wait_until("all wait at the new leader", |it| parked(it, 0) + parked(it, 1) == 5.0);
        }
        assert_eq!(run(producer, &format!("RPUSH jobs {job} {job} {job}")), Reply::Integer(3));
        for worker in oldest {
            assert_eq!(text_of(&worker.reply().expect("a job").items()[1]), job);
        }
    }
}

#[test]
fn a_new_pop_does_not_overtake_a_worker_of_its_node() {
    let cluster = Cluster::start(NODES, 1);
    let node = (leader(&cluster) + 1) % NODES;
    let [worker, newcomer] = &mut [node, node].map(|node| cluster.connect(node));
    for _ in 0..10 {
        block(&cluster, worker, "BLPOP jobs 0", 1);
        let replies = pipeline(newcomer, &["RPUSH jobs job".to_owned(), "BLPOP jobs 0.05".to_owned()]);
        assert!(replies[1].is_null(), "{replies:?}");
        assert_eq!(text_of(&worker.reply().expect("a job").items()[1]), "job");
    }
}

#[test]
fn a_push_that_is_refused_leaves_a_move_waiting() {
    let cluster = Cluster::start(NODES, 1);
    let leader = leader(&cluster);
    let [worker, producer] = &mut [leader, leader].map(|node| cluster.connect(node));
    block(&cluster, worker, "BLMOVE jobs taken LEFT LEFT 0", 1);
    let replies = pipeline(producer, &["SET jobs text".to_owned(), "LPUSH jobs refused".to_owned()]);
    assert!(is_error(&replies[1], "WRONGTYPE"));
    cluster.wait_until("the move waits again", |it| {
        it.metric(leader, "rivermark_blocked_readers_parked") == 1.0
    });
    run(producer, "DEL jobs");
    run(producer, "LPUSH jobs job");
    assert_eq!(text_of(&worker.reply().expect("a job")), "job");
}
