//! Clients that read long replies slowly hold up no other client.

use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use rivermark_tests::keys::run;
use rivermark_tests::{Cluster, Connection};

use super::{MIB, add, disconnections, expect, resident_mib};

const EXPORT_MIB: usize = 24;

/// Calls `beside` once `served` of the exports have begun. They read a MB a second until it returns, and must then get all the rest.
fn with_slow_exports(cluster: &Cluster, exports: usize, served: usize, beside: impl FnOnce(&mut Connection)) {
    let connection = &mut cluster.connect(0);
    let mut reference = cluster.connect(0);
    reference.send(b"XRANGE audit - +\r\nQUIT\r\n").expect("sent");
    let mut expected = Vec::new();
    reference.stream().read_to_end(&mut expected).expect("the reply");
    let clients: Vec<_> = (0..exports).map(|_| cluster.connect(0)).collect();
    let is_slow = AtomicBool::new(true);
    scope(|scope| {
        for mut client in clients {
            client.send(b"XRANGE audit - +\r\nQUIT\r\n").expect("sent");
            let (is_slow, expected) = (&is_slow, &expected);
            scope.spawn(move || {
                let mut received = vec![0; 50_000];
                for expected in expected.chunks(received.len()) {
                    let received = &mut received[..expected.len()];
                    client.stream().read_exact(received).expect("it stays connected");
                    assert!(received == expected);
                    if is_slow.load(Ordering::Relaxed) {
                        sleep(Duration::from_millis(50));
                    }
                }
            });
        }
        cluster.wait_until("the exports have begun", |_| {
            let clients = run(connection, "CLIENT LIST").text().expect("text");
            clients.lines().filter(|line| !line.contains(" obl=0 ")).count() >= served
        });
        beside(connection);
        is_slow.store(false, Ordering::Relaxed);
    });
    assert_eq!(disconnections(connection), 0);
}

fn start(settings: &str) -> Cluster {
    let cluster = Cluster::start_with(1, 1, settings);
    let connection = &mut cluster.connect(0);
    for _ in 0..4 * EXPORT_MIB {
        add(connection, "audit", usize::MAX / 2, MIB / 4);
    }
    expect(connection, &["XGROUP", "CREATE", "audit", "g", "0"]);
    cluster
}

/// Reads a batch of so many quarters of a MiB, and checks that no export has ended meanwhile.
fn take_batch(connection: &mut Connection, count: usize, exports: usize) {
    let batch = run(connection, &format!("XREADGROUP GROUP g c COUNT {count} BLOCK 1000 STREAMS audit >"));
    assert_eq!(batch.items()[0].items()[1].items().len(), count);
    let clients = run(connection, "CLIENT LIST").text().expect("text");
    assert_eq!(clients.lines().count(), exports + 1, "the worker has waited for an export");
}

#[test]
fn slow_readers_give_their_memory_to_whoever_needs_it() {
    const EXPORTS: usize = 12;
    let cluster = start("");
    let before = resident_mib(cluster.pid(0));
    with_slow_exports(&cluster, EXPORTS, EXPORTS, |connection| {
        take_batch(connection, 80, EXPORTS);
        cluster.wait_until("the replies take no memory", |it| {
            it.metric(0, "rivermark_client_output_buffer_bytes") == 0.0
                && resident_mib(it.pid(0)) < before + EXPORTS * EXPORT_MIB / 2
        });
    });
    cluster.wait_until("the spools are freed", |it| it.metric(0, "rivermark_client_spool_bytes") == 0.0);
}

#[test]
fn without_space_for_spools_a_worker_still_gets_its_batch() {
    let cluster = start("maxdisk-clients = 0");
    with_slow_exports(&cluster, 4, 2, |connection| take_batch(connection, 8, 4));
}

#[test]
fn the_soft_limit_spares_a_client_until_it_stops_reading() {
    let cluster = start("client-output-buffer-limit = 'normal 0 1mb 2'");
    let connection = &mut cluster.connect(0);
    let mut client = cluster.connect(0);
    client.send(b"XRANGE audit - +\r\n").expect("sent");
    // At this rate, the node's socket has no room for more bytes for longer than the limit.
    for _ in 0..120 {
        client.stream().read_exact(&mut [0; 10_000]).expect("it stays connected");
        sleep(Duration::from_millis(50));
    }
    assert_eq!(disconnections(connection), 0);
    cluster.wait_until("the client that has stopped is disconnected", |_| disconnections(connection) == 1);
}
