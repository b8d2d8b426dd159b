//! No replica is deleted while those that stay are damaged.

use rivermark_tests::cluster::expect_success;

use super::damage::{flip, stop};
use super::stream::{Stream, history_files, ok};
use super::{MIB, NODES, start};

#[test]
fn the_survivor_of_a_recovery_is_repaired_from_the_nodes_that_return() {
    let mut cluster = start(MIB);
    let mut stream = Stream::new("old");
    stream.add(&cluster, 2000);
    stop(&mut cluster);
    flip(&cluster, 0, &stream, 500);
    cluster.start_again(0);
    let mut warnings = String::new();
    let mut shard = 0;
    while shard == 0 || cluster.status(0)["shards"][shard].is_object() {
        cluster.wait_until("the shard is recovered", |cluster| {
            let output = cluster.operate(&["recover", &shard.to_string(), "--accept-data-loss"]);
            warnings = String::from_utf8_lossy(&output.stdout).into_owned();
            output.status.success()
        });
        shard += 1;
    }
    assert!(warnings.contains("fencing tokens") && warnings.contains("must stay stopped"), "{warnings}");
    for node in 1..NODES {
        cluster.start_again(node);
    }
    cluster.wait_until_healthy();
    stream.verify(&cluster, 1);
}

#[test]
fn the_replication_is_not_lowered_until_damaged_entries_are_given_up() {
    let mut cluster = start(MIB);
    let mut stream = Stream::new("old");
    stream.add(&cluster, 2000);
    stop(&mut cluster);
    for node in 0..NODES {
        flip(&cluster, node, &stream, 500);
    }
    cluster.restart_all();
    cluster.operate(&["set-replication", "1", "--force", "--wait-seconds", "0"]);
    cluster.wait_until("the status says why the copies stay", |cluster| {
        cluster.status(0)["findings"].to_string().contains("replicas-unverified")
    });
    assert!((0..NODES).all(|node| !history_files(&cluster, node).is_empty()));
    ok(&mut cluster.connect(0), "XDELDAMAGED old - +");
    expect_success(&cluster.operate(&["set-replication", "1", "--force", "--wait-seconds", "120"]));
    cluster.wait_until("one copy is left", |cluster| {
        (0..NODES).filter(|node| !history_files(cluster, *node).is_empty()).count() == 1
    });
}
