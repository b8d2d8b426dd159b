//! Disk space comes back without further commands, and a full disk stops only the producers.

use std::process::Command;

use rivermark_tests::{Cluster, Reply};

use super::stream::{Stream, VALUE_BYTES, history_bytes, ok};
use super::{MIB, NODES, start};

#[test]
fn space_comes_back_and_a_full_disk_refuses_only_producers() {
    let cluster = start(MIB);
    trim_and_delete(&cluster);
    fill_and_drain(&cluster);
}

fn trim_and_delete(cluster: &Cluster) {
    let mut kept = Stream::new("kept");
    let mut trimmed = Stream::new("trimmed");
    // Every file has entries of both.
    for _ in 0..40 {
        kept.add(cluster, 10);
        trimmed.add(cluster, 190);
    }
    assert!(history_bytes(cluster, 0) > 5 * MIB);
    trimmed.trim_before(cluster, trimmed.last);
    let alive = kept.last * VALUE_BYTES;
    cluster.wait_until("files take at most twice what is alive", |cluster| {
        (0..NODES).all(|node| history_bytes(cluster, node) <= 2 * alive)
    });
    kept.deliver(cluster, "workers");
    trimmed.verify(cluster, 1);

    // Less than `snapshot-log-mib`, and no command follows.
    assert_eq!(ok(&mut cluster.connect(0), "DEL kept trimmed"), Reply::Integer(2));
    cluster
        .wait_until("the files are gone", |cluster| (0..NODES).all(|node| history_bytes(cluster, node) == 0));
    assert!((0..NODES).all(|node| used_bytes(cluster, node) < 200_000_000));
}

fn used_bytes(cluster: &Cluster, node: u16) -> u64 {
    let directory = cluster.data().join(format!("node-{}", node + 1));
    let output = Command::new("du").arg("-sb").arg(directory).output().expect("du runs");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split('\t').next().and_then(|bytes| bytes.parse().ok()).expect("du prints a size")
}

fn fill_and_drain(cluster: &Cluster) {
    let mut stream = Stream::new("jobs");
    ok(&mut cluster.connect(0), "XGROUP CREATE jobs workers 0 MKSTREAM");
    ok(&mut cluster.connect(0), "SET kept 1");
    stream.add(cluster, 1000);
    // One full node is enough. A third of a disk of this size is the reserve.
    let full = 2;
    let maxdisk = (cluster.metric(full, "rivermark_disk_used_bytes") as u64 + 6 * MIB) * 3 / 2;
    ok(&mut cluster.connect(full), &format!("CONFIG SET maxdisk {maxdisk}"));
    let refusal = stream.try_add(cluster, maxdisk / 3 / VALUE_BYTES).expect_err("the reserve is used up");
    assert!(refusal.starts_with("OOM A node's disk is nearly full"), "{refusal}");
    assert!(stream.live.len() > 4000, "refused after {} entries", stream.live.len());
    assert!(used_bytes(cluster, full) < maxdisk);
    cluster.wait_until("the status names the node", |cluster| {
        let status = cluster.status(0);
        let mut findings =
            status["findings"].as_array().expect("a list").iter().map(|found| found["what"].to_string());
        findings.any(|what| what.contains("node 3") && what.contains("disk"))
    });

    stream.read_with(cluster, "workers", |connection, batch| {
        let ids: Vec<String> = batch.iter().map(u64::to_string).collect();
        let acked = ok(connection, &format!("XACK jobs workers {}", ids.join(" ")));
        assert_eq!(acked, Reply::Integer(batch.len() as i64));
    });
    assert!(stream.try_add(cluster, 1).is_err(), "the disk is still full");
    let value = |line| rivermark_tests::keys::run(&mut cluster.connect(0), line);
    assert!(matches!(value("SET kept 2"), Reply::Error(text) if text.starts_with("OOM A node's disk")));
    assert_eq!([value("GET kept"), value("DEL kept")], [Reply::Bulk("1".into()), Reply::Integer(1)]);
    stream.trim_before(cluster, *stream.live.last().expect("there are entries") - 100);
    cluster.wait_until("XADD works again", |cluster| stream.try_add(cluster, 1).is_ok());
    for node in 0..NODES {
        stream.verify(cluster, node);
    }
    cluster.assert_replicas_agree();
}
