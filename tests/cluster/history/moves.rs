//! RENAME and COPY between shards take no disk space that a node does not have.

use rivermark_tests::keys::{key_in, run};
use rivermark_tests::{Cluster, Reply};

use super::stream::{Stream, VALUE_BYTES, history_files, ok, save};
use super::{MIB, NODES, history};

const ENTRIES: u64 = 24_000;

/// Returns a stream in the first shard, and a key in the second.
pub(super) fn large_stream(cluster: &Cluster) -> (Stream, String) {
    let [from, to] = [1, 2].map(|shard| key_in(&mut cluster.connect(0), shard, 2));
    let mut stream = Stream::new(from.leak());
    stream.add(cluster, ENTRIES);
    for node in 0..NODES {
        save(cluster, node);
    }
    (stream, to)
}

#[test]
fn a_large_stream_shares_its_files_or_is_refused_for_lack_of_space() {
    let mut cluster = Cluster::start_with(NODES, 2, "history-memory = '16mb'");
    let (stream, renamed) = large_stream(&cluster);
    let written =
        |cluster: &Cluster| (0..NODES).map(|node| history(cluster, node, "written_bytes_total")).sum::<u64>();
    let before = written(&cluster);
    let key = stream.key;
    let mut connection = cluster.connect(0);
    ok(&mut connection, &format!("RENAME {key} {renamed}"));
    cluster.wait_until("the first shard has no files", |cluster| {
        (0..NODES)
            .flat_map(|node| history_files(cluster, node))
            .all(|path| path.parent().is_some_and(|of| of.ends_with("2")))
    });
    assert!(written(&cluster) - before < MIB, "{} bytes were written", written(&cluster) - before);
    cluster.kill_all();
    cluster.restart_all();
    cluster.wait_until_healthy();

    // Without one of the nodes the stream has to be copied. A third of a disk of this size is the reserve.
    cluster.kill(2);
    let used = cluster.metric(1, "rivermark_disk_used_bytes") as u64;
    let maxdisk = (used + ENTRIES * VALUE_BYTES / 2) * 3 / 2;
    ok(&mut cluster.connect(1), &format!("CONFIG SET maxdisk {maxdisk}"));
    let mut connection = cluster.connect(0);
    let back = format!("RENAME {renamed} {key}");
    cluster.wait_until("both shards serve", |_| {
        !run(&mut connection, &format!("EXISTS {key} {renamed}")).is_error()
    });
    for command in [&back, &format!("COPY {renamed} {key}")] {
        let refusal = format!("{:?}", run(&mut connection, command));
        assert!(refusal.contains("OOM") && refusal.contains("node 2"), "{refusal}");
    }
    assert_eq!(ok(&mut connection, &format!("XLEN {renamed}")), Reply::Integer(ENTRIES as i64));
    ok(&mut cluster.connect(1), "CONFIG SET maxdisk 0");
    ok(&mut connection, &back);
    cluster.restart(2);
    stream.verify(&cluster, 2);
    cluster.assert_replicas_agree();
    assert_eq!(cluster.metric(0, "rivermark_damage_found_total"), 0.0);
}
