//! SHUTDOWN stops a node as SIGTERM does: clients of the other nodes see no error.

use std::path::Path;
use std::time::{Duration, Instant};

use rivermark_tests::{Cluster, Connection};

use rivermark_tests::load::{Load, verify};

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
