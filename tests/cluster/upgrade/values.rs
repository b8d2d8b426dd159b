//! Values and pub/sub need every node to be upgraded.

use std::path::Path;

use rivermark_tests::cluster::binary;
use rivermark_tests::keys::{exec, is_error, run};
use rivermark_tests::{Cluster, Reply};
use rustix::process::Signal;

use super::{for_builds, wait_for_version};
use crate::cluster::history::stream::ok;

#[test]
fn reads_find_nothing_until_the_first_write_completes_the_upgrade() {
    for_builds(|release| release.protocol_version == 8, upgrade_to_values);
}

fn upgrade_to_values(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    ok(&mut cluster.connect(0), "XADD s 1 f v");
    super::set_pipeline_order(&cluster);
    let router = cluster.start_node_with(4, |config| drop(config.insert("role".to_owned(), "router".into())));
    cluster.use_build(&binary());
    for node in 0..3 {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
        let mut connection = cluster.connect(0);
        assert!(run(&mut connection, "GET k").is_null());
        assert_eq!(run(&mut connection, "HLEN k"), Reply::Integer(0));
        assert!(is_error(&run(&mut connection, "GET s"), "WRONGTYPE"));
        assert_eq!(run(&mut connection, "SCAN 0 COUNT 100 TYPE string").items()[1].items(), []);
        for write in ["SET k v", "PUBLISH news hello"].iter().filter(|_| node < 2) {
            let refusal = run(&mut connection, write);
            assert!(
                matches!(&refusal, Reply::Error(text) if text.contains("earlier release")),
                "{refusal:?}"
            );
        }
    }
    cluster.wait_until("the old router is the reason", |cluster| {
        let refusal = exec(&mut cluster.connect(0), &["GET k".to_owned()]);
        assert!(refusal.is_error() && run(&mut cluster.connect(0), "SET k v").is_error());
        matches!(refusal, Reply::Error(text) if text.contains("router 4 runs an earlier release"))
    });
    cluster.end(router);
    wait_for_version(&cluster, 8);
    let mut subscriber = cluster.connect(2);
    run(&mut subscriber, "SUBSCRIBE news");
    cluster.wait_until("the write is taken", |it| !run(&mut it.connect(0), "SET k v").is_error());
    assert_eq!(run(&mut cluster.connect(1), "GET k").text().as_deref(), Some("v"));
    wait_for_version(&cluster, 9);
    assert_eq!(run(&mut cluster.connect(0), "PUBLISH news hello"), Reply::Integer(1));
    assert_eq!(subscriber.reply().expect("a message").items()[2].text().as_deref(), Some("hello"));
    cluster.assert_replicas_agree();
}
