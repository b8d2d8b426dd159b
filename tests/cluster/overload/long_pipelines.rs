//! Clients that read only after they have sent their whole pipeline.

use std::io::ErrorKind;
use std::time::Duration;

use rivermark_tests::keys::{is_error, run};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

use super::{MIB, expect, resident_mib};

const SPOOLED: &str = "rivermark_client_spool_bytes";
const DISCONNECTED: &str = "rivermark_client_spool_disconnections_total";

fn connect(cluster: &Cluster) -> Connection {
    let client = cluster.connect(0);
    client.stream().set_write_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    client
}

/// Sends ECHOs of a MiB without reading. Returns how many the node took before it closed the connection.
fn send_echoes(client: &mut Connection, count: usize) -> usize {
    let request = encode(&["ECHO", &"x".repeat(MIB)]);
    for sent in 0..count {
        if let Err(error) = client.send(&request) {
            assert!(
                matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
                "after {sent} MiB: {error}"
            );
            return sent;
        }
    }
    count
}

fn read_echoes(client: &mut Connection, count: usize) {
    for _ in 0..count {
        assert!(matches!(client.reply().expect("a reply"), Reply::Bulk(echo) if echo.len() == MIB));
    }
}

fn log(cluster: &Cluster) -> String {
    std::fs::read_to_string(cluster.data().join("node-1.log")).expect("the node's log")
}

#[test]
fn every_command_of_a_long_pipeline_runs_once_in_bounded_memory() {
    const PAIRS: usize = 2000;
    let cluster = Cluster::start(1, 1);
    let mut client = connect(&cluster);
    let value = "x".repeat(100_000);
    expect(&mut client, &["SET", "large", &value]);
    let before = resident_mib(cluster.pid(0));
    let pair =
        [encode(&["GET", "large"]), encode(&["SET", "large", &value]), encode(&["INCR", "count"])].concat();
    for _ in 0..PAIRS {
        client.send(&pair).expect("the node goes on reading");
    }
    client.stream().shutdown(std::net::Shutdown::Write).expect("closed");
    assert!(cluster.metric(0, SPOOLED) > (100 * MIB) as f64);
    assert!(resident_mib(cluster.pid(0)) < before + 64);
    for count in 1..=PAIRS {
        assert_eq!(client.reply().expect("GET").text().as_ref(), Some(&value));
        assert!(!client.reply().expect("SET").is_error());
        assert_eq!(client.reply().expect("INCR"), Reply::Integer(count as i64));
    }
    assert_eq!(client.reply().expect_err("the end").kind(), ErrorKind::UnexpectedEof);
    cluster.wait_until("the spool is freed", |it| it.metric(0, SPOOLED) == 0.0);
}

#[test]
fn a_client_is_disconnected_beyond_its_limit_and_not_before() {
    let cluster = Cluster::start_with(1, 1, "client-spool-limit = \"64mb\"");
    let mut client = connect(&cluster);
    assert_eq!(send_echoes(&mut client, 64), 64);
    read_echoes(&mut client, 64);
    assert!((64..128).contains(&send_echoes(&mut client, 1000)));
    assert_eq!(cluster.metric(0, DISCONNECTED), 1.0);
    assert!(log(&cluster).contains("more than client-spool-limit"));
    cluster.wait_until("the spool is freed", |it| it.metric(0, SPOOLED) == 0.0);
}

#[test]
fn the_largest_spool_gives_way_to_other_clients_and_to_data() {
    let cluster = Cluster::start_with(1, 1, "maxdisk-clients = \"128mb\"");
    let [mut largest, mut other, mut operator] = [(); 3].map(|()| connect(&cluster));
    assert_eq!(send_echoes(&mut largest, 120), 120);
    assert_eq!(send_echoes(&mut other, 80), 80);
    assert!(send_echoes(&mut largest, 100) < 100);
    assert!(log(&cluster).contains("it has spooled the most"));

    // This leaves room for data, but less than twice the remaining spool.
    let used = cluster.metric(0, "rivermark_disk_used_bytes") as usize;
    expect(&mut operator, &["CONFIG", "SET", "maxdisk", &((used + 64 * MIB) * 3 / 2).to_string()]);
    cluster.wait_until("the spool has given way", |it| {
        expect(&mut operator, &["XADD", "s", "*", "f", "v"]);
        it.metric(0, DISCONNECTED) == 2.0 && it.metric(0, SPOOLED) == 0.0
    });
}

#[test]
fn a_client_that_has_not_logged_in_gets_no_spool() {
    let cluster = Cluster::start(1, 1);
    run(&mut cluster.connect(0), "ACL SETUSER default >secret");
    let mut stranger = connect(&cluster);
    let requests = b"GET k\r\n".repeat(MIB / 7);
    let sent = (0..100).take_while(|_| stranger.send(&requests).is_ok()).count();
    assert!(sent < 100 && log(&cluster).contains("has not logged in"), "{sent}");
}

#[test]
fn a_connection_that_is_closing_lets_its_client_come_to_read() {
    let cluster = Cluster::start(1, 1);
    let mut client = connect(&cluster);
    expect(&mut client, &["SET", "large", &"x".repeat(MIB)]);
    // The node decodes the malformed request before it knows how large the reply to MGET is.
    client.send(format!("MGET{}\r\n*x\r\n", " large".repeat(20)).as_bytes()).expect("sent");
    assert_eq!(send_echoes(&mut client, 64), 64);
    assert_eq!(client.reply().expect("MGET").items().len(), 20);
    assert!(is_error(&client.reply().expect("the reason"), "ERR"));
}

#[test]
fn a_crash_leaves_no_spool_behind() {
    let cluster = Cluster::start(1, 1);
    let names = || {
        let entries = std::fs::read_dir(cluster.data().join("node-1")).expect("the data directory");
        let names = entries.map(|entry| entry.expect("an entry").file_name());
        // The node writes this file in the background, some time after its start.
        let names = names.filter(|name| !name.as_encoded_bytes().starts_with(b"acknowledged"));
        names.collect::<std::collections::BTreeSet<_>>()
    };
    // The node writes this file in the background too.
    cluster.wait_until("the node has saved the history of its logs", |it| {
        it.data().join("node-1/history").exists()
    });
    let before = names();
    let mut client = connect(&cluster);
    assert_eq!(send_echoes(&mut client, 40), 40);
    assert!(cluster.metric(0, SPOOLED) > 0.0);
    cluster.kill(0);
    assert_eq!(names(), before);
}
