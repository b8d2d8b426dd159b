//! How long clients of the other nodes wait when a node dies.
//!
//! This test is a program of its own, so that it runs alone. Beside the clusters of other tests, unoptimised nodes lack the CPU time
//! to answer heartbeats, and go through several elections.

use std::time::{Duration, Instant};

use rivermark_tests::load::{Load, verify};
use rivermark_tests::{Cluster, Connection, Reply};

/// The design allows about a second. Here it is twice that, because the load and the tests share the machine.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A failover takes several syncs and round trips, and a busy machine may delay each as much as a write elsewhere.
const FAILOVER_STEPS: u32 = 5;

/// Entries that each writer must add before a node is killed, and again after it.
const ENTRIES: u64 = 20;

#[test]
fn killing_a_node_only_pauses_clients_of_other_nodes() {
    let mut cluster = Cluster::start(3, 3);
    let undisturbed = Cluster::start(1, 1);
    for victim in [1, 0, 2] {
        let survivors: Vec<u16> = (0..3).filter(|node| *node != victim).collect();
        let ports: Vec<u16> = survivors.iter().map(|node| cluster.port(*node)).collect();
        let mut connection = cluster.connect(survivors[0]);
        connection.command(&["FLUSHALL"]).expect("an answer");
        let control = Load::start(1, &[undisturbed.port(0)]);
        let load = Load::start(6, &ports);
        load.wait_for_acks(ENTRIES);
        cluster.kill(victim);
        let read_time = time_of_read(&mut connection);
        load.wait_for_acks(ENTRIES);
        let writers = load.finish();
        let pause_max = PAUSE_MAX + control.finish()[0].1.longest_pause * FAILOVER_STEPS;
        assert!(read_time < pause_max, "a read took {read_time:?}");
        for (key, written) in writers {
            assert_eq!(written.errors, Vec::<String>::new(), "{key}");
            assert!(written.longest_pause < pause_max, "{key} paused for {:?}", written.longest_pause);
            verify(&mut connection, &key, &written);
        }
        cluster.restart(victim);
        cluster.wait_until_caught_up(victim);
    }
}

fn time_of_read(connection: &mut Connection) -> Duration {
    let start = Instant::now();
    let reply = connection.command(&["XLEN", "load:0"]).expect("an answer");
    assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
    start.elapsed()
}
