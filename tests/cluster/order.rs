//! The order of a connection's commands and of cross-shard transactions, what errors guarantee, and memory limits on
//! every write path.

use std::time::{Duration, Instant};

use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

use rivermark_tests::keys::{exec, is_error, key_in, pipeline, run};

fn node_of(number: &serde_json::Value) -> Option<u16> {
    u16::try_from(number.as_u64()?.checked_sub(1)?).ok()
}

fn replicas_of(cluster: &Cluster, shard: usize) -> Vec<u16> {
    let status = cluster.status(0);
    status["shards"][shard]["replicas"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| node_of(&it["node"]))
        .collect()
}

/// Waits until each of three shards is led by a different node, and returns the leaders.
fn leaders(cluster: &Cluster) -> [u16; 3] {
    let mut found = [0; 3];
    cluster.wait_until("leaders are balanced", |cluster| {
        let status = cluster.status(0);
        found = [1, 2, 3].map(|shard| node_of(&status["shards"][shard]["leader"]).unwrap_or(u16::MAX));
        (0..3).all(|node| found.contains(&node))
    });
    found
}

fn deliver_jobs(connection: &mut Connection, key: &str, count: u32) {
    pipeline(connection, &(1..=count).map(|id| format!("XADD {key} {id} do it")).collect::<Vec<_>>());
    run(connection, &format!("XGROUP CREATE {key} g 0"));
    run(connection, &format!("XREADGROUP GROUP g w STREAMS {key} >"));
}

fn pending(connection: &mut Connection, key: &str) -> Reply {
    run(connection, &format!("XPENDING {key} g")).items()[0].clone()
}

/// The keys `b` and `c` belong to shards 1 and 2.
#[test]
fn a_command_does_not_overtake_one_for_a_shard_that_stalls() {
    let cluster = Cluster::start(3, 3);
    deliver_jobs(&mut cluster.connect(0), "b", 1);
    for (order, second, observed) in
        [("default", "XACK b g 1", "XPENDING b g"), ("strict", "XADD b * n 1", "XLEN b")]
    {
        let [jobs_leader, results_leader, _] = leaders(&cluster);
        let mut worker = cluster.connect(jobs_leader);
        let mut observer = cluster.connect(jobs_leader);
        assert!(!run(&mut worker, &format!("CONFIG SET pipeline-order {order}")).is_error());
        run(&mut worker, "DEL c");
        let before = run(&mut observer, observed);
        let deadline = Instant::now() + Duration::from_secs(30);
        cluster.signal(results_leader, Signal::STOP);
        worker.send(format!("XADD c * job 1\r\n{second}\r\n").as_bytes()).expect("sent");
        while run(&mut observer, observed) == before && Instant::now() < deadline {}
        // The first command has to wait for an election, and its reply is written together with the second one or
        // before it.
        let has_reply = (0..300).any(|_| {
            worker.has_input() || {
                std::thread::sleep(Duration::from_millis(1));
                false
            }
        });
        cluster.signal(results_leader, Signal::CONT);
        assert!(has_reply, "{second} took effect long before the XADD in front of it");
        assert!(!worker.reply().expect("a reply").is_error() && !worker.reply().expect("a reply").is_error());
    }
}

/// The log entries of shards 1 and 2.
fn log_entries(cluster: &Cluster) -> u64 {
    let status = cluster.status(0);
    let longest = |shard: usize| {
        status["shards"][shard]["replicas"].as_array()?.iter().filter_map(|it| it["last_log"].as_u64()).max()
    };
    [1, 2].into_iter().map(|shard| longest(shard).expect("a log")).sum()
}

#[test]
fn doctor_suggests_relaxed_pipelines_in_which_expiries_and_trims_take_a_few_log_entries() {
    let cluster = Cluster::start(3, 3);
    let mut client = cluster.connect(0);
    let round = ["XADD b * n 1", "EXPIRE b 900", "XADD c * n 1", "XTRIM c MAXLEN 3"].map(str::to_owned);
    let mut send = |lines: &[String]| {
        let before = log_entries(&cluster);
        assert!(!pipeline(&mut client, lines).iter().any(Reply::is_error));
        log_entries(&cluster) - before
    };
    let lines: Vec<String> = round.into_iter().cycle().take(200).collect();
    cluster.wait_until("doctor suggests the setting", |it| {
        assert!(send(&lines) >= 100);
        it.doctor(1).is_some_and(|report| report["hints"].to_string().contains("pipeline-order relaxed"))
    });
    send(&["CONFIG SET pipeline-order relaxed".to_owned()]);
    let taken = send(&lines);
    assert!((2..=12).contains(&taken), "{taken} log entries");
    assert_eq!(run(&mut client, "XLEN c"), Reply::Integer(3));
    assert!(matches!(run(&mut client, "TTL b"), Reply::Integer(1..)));
}

#[test]
fn pairs_of_xadd_and_xack_take_a_few_log_entries() {
    let cluster = Cluster::start(3, 3);
    let mut worker = cluster.connect(0);
    deliver_jobs(&mut worker, "b", 100);
    let before = log_entries(&cluster);
    let pairs: Vec<_> =
        (1..=100).flat_map(|id| [format!("XADD c * job {id}"), format!("XACK b g {id}")]).collect();
    assert!(!pipeline(&mut worker, &pairs).iter().any(Reply::is_error));
    let taken = log_entries(&cluster) - before;
    assert!((2..=12).contains(&taken), "{taken} log entries");
    assert_eq!(
        (pending(&mut worker, "b"), run(&mut worker, "XLEN c")),
        (Reply::Integer(0), Reply::Integer(100))
    );
}

#[test]
fn concurrent_transactions_take_effect_in_the_order_of_their_first_shard() {
    let cluster = Cluster::start(3, 3);
    std::thread::scope(|scope| {
        for client in 0..9 {
            let mut connection = cluster.connect(client % 3);
            scope.spawn(move || {
                for number in 0..40 {
                    let adds = ["a", "b", "c"].map(|key| format!("XADD {key} * t {client}-{number}"));
                    assert_eq!(exec(&mut connection, &adds).items().len(), 3);
                }
            });
        }
    });
    let [first, second, third] = ["a", "b", "c"].map(|key| {
        let entries = run(&mut cluster.connect(0), &format!("XRANGE {key} - +"));
        entries.items().iter().map(|entry| entry.items()[1].clone()).collect::<Vec<_>>()
    });
    assert!(first.len() == 360 && first == second && first == third);
}

#[test]
fn with_a_shard_down_a_refusal_means_that_nothing_was_changed() {
    let mut cluster = Cluster::start(5, 5);
    cluster.configure(0, |config| drop(config.insert("retry-ms-max".to_owned(), 2_000.into())));
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    let all: Vec<_> = (0..=5).map(|shard| replicas_of(&cluster, shard)).collect();
    let victims: Vec<u16> = all[2].iter().copied().filter(|node| *node != 0).rev().take(2).collect();
    let alive = (1..=5)
        .find(|shard| !victims.iter().all(|node| all[*shard].contains(node)))
        .expect("a shard is left");
    let mut client = cluster.connect(0);
    let here = key_in(&mut client, alive as i64, 5);
    let away = key_in(&mut client, 2, 5);
    deliver_jobs(&mut client, &here, 1);
    for node in victims.iter() {
        cluster.kill(*node);
    }
    cluster.wait_until("the other shard serves", |cluster| {
        !run(&mut cluster.connect(0), &format!("XLEN {here}")).is_error()
    });
    let lines = [
        vec![format!("DEL {here} {away}")],
        vec!["FLUSHDB".to_owned()],
        vec!["FLUSHALL".to_owned()],
        vec![format!("RENAME {here} {away}")],
        vec!["MULTI".to_owned(), format!("DEL {here}"), format!("XADD {away} * n 1"), "EXEC".to_owned()],
    ];
    std::thread::scope(|scope| {
        for lines in &lines {
            let mut connection = cluster.connect(0);
            scope.spawn(move || {
                let reply = pipeline(&mut connection, lines).pop().expect("a reply");
                assert!(is_error(&reply, "CLUSTERDOWN"), "{lines:?}: {reply:?}");
            });
        }
    });
    let replies = pipeline(
        &mut client,
        &[format!("XADD {away} * job 1"), format!("XACK {here} g 1"), format!("DEL {here}")],
    );
    assert!(
        replies[0].is_error() && replies[1..].iter().all(|reply| is_error(reply, "TRYAGAIN")),
        "{replies:?}"
    );
    let guarded = [&format!("WATCH {away}"), "MULTI", &format!("DEL {here}"), "EXEC"].map(str::to_owned);
    assert!(is_error(&pipeline(&mut client, &guarded)[3], "TRYAGAIN"));
    assert_eq!(pending(&mut client, &here), Reply::Integer(1));
    assert_eq!(
        run(&mut client, &format!("XACK {here} g 1")),
        Reply::Integer(1),
        "the connection serves again"
    );
    for node in victims.iter() {
        cluster.restart(*node);
    }
}

#[test]
fn a_full_shard_refuses_cross_shard_writes() {
    let cluster = Cluster::start(3, 3);
    let [full_leader, other_leader, _] = leaders(&cluster);
    let mut client = cluster.connect(other_leader);
    let value = "x".repeat(100_000);
    run(&mut client, &format!("XADD c * v {value}"));
    run(&mut cluster.connect(full_leader), "CONFIG SET maxmemory 1mb");
    cluster.wait_until("the shard is full", |_| {
        is_error(&run(&mut client, &format!("XADD b * v {value}")), "OOM")
    });
    let refused = exec(&mut client, &["XADD c * n 1".to_owned(), format!("XADD b * v {value}")]);
    assert!(is_error(&refused, "OOM"), "{refused:?}");
    assert!(is_error(&run(&mut client, "COPY c {b}copy"), "OOM"));
    assert_eq!(run(&mut client, "XLEN c"), Reply::Integer(1));
    // Neither needs more memory on any node.
    assert_eq!(run(&mut client, "RENAME c {b}renamed"), Reply::Simple("OK".to_owned()));
    assert_eq!(exec(&mut client, &["DEL c".to_owned(), "DEL b".to_owned()]).items().len(), 2);
}

#[test]
fn concurrent_moves_neither_share_free_memory_nor_count_twice() {
    let cluster = Cluster::start(1, 8);
    let mut client = cluster.connect(0);
    let keys: Vec<_> = (1..=8).map(|shard| key_in(&mut client, shard, 8)).collect();
    pipeline(&mut client, &vec![format!("XADD {} * v {}", keys[0], "x".repeat(500_000)); 80]);
    run(&mut client, "CONFIG SET maxmemory 100mb");
    let mut copiers: Vec<_> = keys[1..].iter().map(|key| (cluster.connect(0), key)).collect();
    // Lets the shards learn their bounds, which would otherwise be computed after the reservations.
    std::thread::sleep(Duration::from_millis(500));
    for (copier, key) in &mut copiers {
        copier.send(format!("COPY {} {key}\r\n", keys[0]).as_bytes()).expect("sent");
    }
    for (copier, _) in copiers.iter_mut() {
        drop(copier.reply().expect("a reply"));
    }
    assert!(matches!(run(&mut client, "DBSIZE"), Reply::Integer(1..=2)), "only one copy of 40 MB fits");
    run(&mut client, &format!("DEL {}", keys[1..].join(" ")));
    run(&mut client, "CONFIG SET maxmemory 60mb");
    let add = format!("XADD {} * n 1", keys[2]);
    cluster.wait_until("writes are taken", |_| !run(&mut client, &add).is_error());
    let mut mover = cluster.connect(0);
    mover.send(format!("RENAME {} {}\r\n", keys[0], keys[1]).as_bytes()).expect("sent");
    let mut sent = 0;
    let mut refused = 0;
    while !mover.has_input() {
        sent += 1;
        refused += u32::from(run(&mut client, &add).is_error());
    }
    // Between its arrival and the sender's next commit, the stream is at both shards.
    assert!(refused <= sent / 2, "{refused} of {sent} writes to another key were refused");
}
