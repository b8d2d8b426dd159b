//! Pub/sub over nodes and a router. A subscriber gets every message that was answered, in order, or is disconnected.

use std::io::ErrorKind;
use std::thread::{self, sleep};
use std::time::Duration;

use rivermark_tests::cluster::expect_success;
use rivermark_tests::keys::{exec, is_error, pipeline, run};
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

use crate::cluster::history::stream::ok;

const MESSAGES: u64 = 100_000;
const PIPELINE: u64 = 500;

fn subscribe(port: u16, line: &str) -> Connection {
    let mut connection = Connection::open(port).expect("it listens");
    assert_eq!(run(&mut connection, line).items().get(2), Some(&Reply::Integer(1)));
    connection
}

/// Reads `PUBLISHER:NUMBER` until both publishers have ended. Returns false if the server closes the connection first.
fn gets_all_in_order(mut subscriber: Connection) -> bool {
    let mut next = [0; 2];
    while next != [MESSAGES / 2; 2] {
        let message = match subscriber.reply() {
            Ok(message) => message.items().last().and_then(Reply::text).expect("a message"),
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return false;
            }
            Err(error) => panic!("connected, but without the messages from {next:?} on: {error}"),
        };
        let publisher = usize::from(message.starts_with('1'));
        assert_eq!(message, format!("{publisher}:{}", next[publisher]));
        next[publisher] += 1;
    }
    true
}

/// Publishes through the first node and a router. Returns for each node, and for the router, whether its subscriber got all.
fn publish_with(fault: impl FnOnce(&Cluster)) -> [bool; 4] {
    let mut cluster = Cluster::start(3, 1);
    let ports = [cluster.port(0), cluster.port(1), cluster.port(2), cluster.start_router()];
    let publish = |publisher: usize, port, numbers: std::ops::Range<u64>| {
        let mut connection = Connection::open(port).expect("it listens");
        for first in numbers.step_by(PIPELINE as usize) {
            let lines: Vec<_> =
                (first..first + PIPELINE).map(|n| format!("PUBLISH news {publisher}:{n}")).collect();
            assert_eq!(pipeline(&mut connection, &lines).iter().find(|reply| reply.is_error()), None);
        }
    };
    let lines = ["SUBSCRIBE news", "PSUBSCRIBE n*"];
    let subscribers = [0, 1, 2, 3].map(|index| subscribe(ports[index], lines[index % 2]));
    thread::scope(|scope| {
        let readers = subscribers.map(|subscriber| scope.spawn(|| gets_all_in_order(subscriber)));
        publish(1, ports[3], 0..MESSAGES / 4);
        scope.spawn(|| publish(0, ports[0], 0..MESSAGES / 2));
        scope.spawn(|| publish(1, ports[1], MESSAGES / 4..MESSAGES / 2));
        fault(&cluster);
        readers.map(|reader| reader.join().expect("no gap and no duplicate"))
    })
}

#[test]
fn subscribers_on_three_nodes_and_a_router_get_every_message_in_order() {
    assert_eq!(publish_with(|_| {}), [true; 4]);
}

#[test]
fn the_subscribers_of_a_node_that_was_cut_off_are_disconnected_and_the_others_get_all() {
    let got_all = publish_with(|cluster| {
        cluster.signal(2, Signal::STOP);
        sleep(Duration::from_secs(4));
        cluster.signal(2, Signal::CONT);
    });
    // The router may have listened to that node.
    assert_eq!(got_all[..3], [true, true, false]);
}

#[test]
fn a_node_without_a_majority_refuses_messages_and_disconnects_its_subscribers() {
    let cluster = Cluster::start(3, 1);
    let subscriber = subscribe(cluster.port(0), "SUBSCRIBE news");
    for node in 1..3 {
        cluster.kill(node);
    }
    assert!(!gets_all_in_order(subscriber));
    assert!(is_error(&run(&mut cluster.connect(0), "PUBLISH news hello"), "CLUSTERDOWN"));
}

#[test]
fn a_slow_subscriber_is_disconnected_at_32_mib_and_holds_nobody_up() {
    let cluster = Cluster::start(3, 1);
    let mut publisher = cluster.connect(0);
    let message = format!("PUBLISH news {}", "x".repeat(1 << 20));
    let _stalled = subscribe(cluster.port(1), "SUBSCRIBE news");
    let is_received = |_: &u32| {
        ok(&mut publisher, "XADD s * f v");
        run(&mut publisher, &message) == Reply::Integer(1)
    };
    // The sockets hold a few MiB too.
    let received = (0..100).take_while(is_received).count();
    assert!((31..50).contains(&received), "{received}");
    let info = run(&mut cluster.connect(1), "INFO stats").text().expect("a text");
    assert!(info.contains("client_output_buffer_limit_disconnections:1\r\n"), "{info}");
}

#[test]
fn a_connection_has_at_most_65536_subscriptions() {
    let cluster = Cluster::start(1, 1);
    let mut subscriber = cluster.connect(0);
    run(&mut subscriber, &format!("SUBSCRIBE{}", (0..65_536).map(|n| format!(" c{n}")).collect::<String>()));
    let last = (1..65_536).map(|_| subscriber.reply().expect("a confirmation")).last();
    assert_eq!(last.expect("many").items()[2], Reply::Integer(65_536));
    assert!(is_error(&run(&mut subscriber, "SUBSCRIBE more"), "ERR A connection may have at most 65536"));
    assert_eq!(run(&mut cluster.connect(0), "PUBLISH c65535 hello"), Reply::Integer(1));
    assert_eq!(subscriber.reply().expect("a message").items()[2].text().as_deref(), Some("hello"));
}

fn next_kind(subscriber: &mut Connection) -> String {
    subscriber.reply().expect("a message").items()[0].text().expect("its kind")
}

#[test]
fn a_message_does_not_wait_for_a_write_of_its_subscriber() {
    let cluster = Cluster::start(1, 1);
    let mut subscriber = cluster.connect(0);
    pipeline(&mut subscriber, &["HELLO 3", "SUBSCRIBE news"].map(String::from));
    let mut publisher = cluster.connect(0);
    subscriber.send(&b"INCR writes\r\nGET writes\r\n".repeat(5000)).expect("sent");
    subscriber.reply().expect("a reply");
    run(&mut publisher, "PUBLISH news hello");
    let is_message = |_| matches!(subscriber.reply().expect("a reply"), Reply::Push(_));
    assert!((0..9000).any(is_message));
}

#[test]
fn subscriptions_work_without_replies_in_transactions_and_once_permitted() {
    let cluster = Cluster::start(1, 1);
    let mut operator = cluster.connect(0);
    let mut subscriber = cluster.connect(0);
    run(&mut operator, "ACL SETUSER app on >secret +@all ~*");
    run(&mut subscriber, "HELLO 3 AUTH app secret");
    subscriber.send(b"CLIENT REPLY OFF\r\nPSUBSCRIBE *\r\n").expect("sent");
    assert_eq!(next_kind(&mut subscriber), "psubscribe");
    assert_eq!(run(&mut operator, "PUBLISH news 1"), Reply::Integer(0));
    run(&mut operator, "ACL SETUSER app allchannels");
    cluster.wait_until("it receives", |_| run(&mut operator, "PUBLISH news 2") == Reply::Integer(1));
    assert_eq!(next_kind(&mut subscriber), "pmessage");
    pipeline(&mut subscriber, &["CLIENT REPLY ON", "WATCH k", "SET k 1"].map(String::from));
    assert!(exec(&mut subscriber, &["PUNSUBSCRIBE".into()]).is_null());
    assert_eq!(run(&mut operator, "PUBSUB NUMPAT"), Reply::Integer(1));
    assert_eq!(exec(&mut subscriber, &["PUNSUBSCRIBE".into()]).items()[0].items()[2], Reply::Integer(0));
    assert_eq!(run(&mut operator, "PUBSUB NUMPAT"), Reply::Integer(0));
}

#[test]
fn with_redirects_only_the_leader_keeps_a_shard_subscription() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let mut subscribers = [0, 1, 2].map(|node| subscribe(cluster.port(node), "SSUBSCRIBE room"));
    assert_eq!(run(&mut cluster.connect(0), "SPUBLISH room 1"), Reply::Integer(3));
    run(&mut cluster.connect(0), "CONFIG SET cluster-redirects yes");
    let leader = cluster.status(0)["shards"][1]["leader"].as_u64().expect("a leader");
    expect_success(&cluster.operate(&["transfer-leader", "1", &(leader % 3 + 1).to_string()]));
    for subscriber in &mut subscribers {
        assert_eq!([next_kind(subscriber), next_kind(subscriber)], ["smessage", "sunsubscribe"]);
        assert_eq!(run(subscriber, "ECHO free").text().as_deref(), Some("free"));
    }
}

#[test]
fn what_can_never_work_is_a_hint() {
    let mut cluster = Cluster::start(1, 1);
    let has_hint = |cluster: &Cluster, kind| cluster.status(0)["hints"].to_string().contains(kind);
    let subscriber = subscribe(cluster.start_router(), "PSUBSCRIBE __keyevent@*__:expired");
    cluster.wait_until("the hint comes", |it| has_hint(it, "keyspace-notifications"));
    drop(subscriber);
    cluster.wait_until("the hint goes", |it| !has_hint(it, "keyspace-notifications"));
    for (name, is_hint) in [("cache", false), ("cache", false), ("mymaster", true)] {
        run(&mut cluster.connect(0), &format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"));
        assert_eq!(has_hint(&cluster, "sentinel-names"), is_hint);
    }
}
