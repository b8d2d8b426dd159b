//! Capacity grows with the number of nodes.

use rivermark_tests::Cluster;
use rivermark_tests::keys::pipeline;

const STREAMS: usize = 600;
const VALUE_BYTES: usize = 4000;

/// The bytes that the busiest node logs for one write.
fn logged_per_write(nodes: u16) -> f64 {
    let cluster = Cluster::start(nodes, nodes);
    let logged =
        || Vec::from_iter((0..nodes).map(|node| cluster.metric(node, "rivermark_replica_log_bytes")));
    let value = "x".repeat(VALUE_BYTES);
    let adds: Vec<String> = (0..STREAMS).map(|stream| format!("XADD stream-{stream} * f {value}")).collect();
    let before = logged();
    let replies = pipeline(&mut cluster.connect(0), &adds);
    assert!(replies.iter().all(|reply| !reply.is_error()), "{replies:?}");
    let added = || logged().into_iter().zip(&before).map(|(after, before)| after - before);
    let in_three_replicas = (3 * STREAMS * VALUE_BYTES) as f64;
    cluster.wait_until("all replicas have the writes", |_| added().sum::<f64>() >= in_three_replicas);
    added().fold(0.0, f64::max) / STREAMS as f64
}

#[test]
fn with_twice_the_nodes_and_shards_the_busiest_node_logs_half_as_much() {
    let [three, six] = [3, 6].map(logged_per_write);
    println!("bytes logged for a write by the busiest of three nodes: {three:.0}; of six: {six:.0}");
    assert!(three >= VALUE_BYTES as f64, "each of three nodes logs every write, not {three} bytes");
    assert!((0.45..0.6).contains(&(six / three)), "{six} bytes with six nodes, and {three} with three");
}
