//! Acknowledged writes outlive a `kill -9` of all nodes at once.

use rivermark_tests::Cluster;
use rivermark_tests::load::{Load, verify};

#[test]
fn all_nodes_killed_under_load_lose_nothing_acknowledged() {
    let mut cluster = Cluster::start(3, 3);
    for round in 0..3 {
        let ports: Vec<u16> = (0..3).map(|node| cluster.port(node)).collect();
        let load = Load::start(6, &ports);
        load.wait_for_acks(30);
        cluster.kill_all();
        let written = load.finish();
        cluster.run_dev(3);
        let mut connection = cluster.connect(round % 3);
        for (key, written) in &written {
            verify(&mut connection, key, written);
        }
        connection.command(&["FLUSHALL"]).expect("an answer");
    }
}
