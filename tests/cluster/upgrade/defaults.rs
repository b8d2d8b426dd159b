//! A cluster that relies on the defaults of release 0.7.0, some of which have changed.

use super::*;
use crate::cluster::secret::{SECRET, rolling_restart};

fn has_old_defaults(release: &Release) -> bool {
    release.commit == "6157036"
}

/// Starts three nodes with new data. Their files have only this change, and none of the settings that `dev` has chosen for them.
fn start_with_defaults(old: &Path, change: impl Fn(&mut toml::Table)) -> Cluster {
    let mut cluster = Cluster::start_build(old, 3, 1);
    cluster.kill_all();
    for node in 0..3 {
        wipe(&cluster, node);
        cluster.configure(node, |config| {
            config.remove("shards").expect("`dev` sets it");
            change(config);
        });
    }
    cluster.restart_all();
    cluster
}

fn remove_secret(config: &mut toml::Table) {
    config.retain(|setting, _| !setting.starts_with("cluster-secret"));
}

fn wipe(cluster: &Cluster, node: u16) {
    fs::remove_dir_all(cluster.data().join(format!("node-{}", node + 1))).expect("the directory is ours");
}

fn assert_three_shards(cluster: &Cluster) {
    cluster.wait_until_healthy();
    for node in 0..3 {
        let status = cluster.status(node);
        // The first is the metadata shard.
        assert_eq!(status["shards"].as_array().map(Vec::len), Some(4), "{status:#}");
        assert!(status["goal"].is_null(), "{status:#}");
    }
}

#[test]
fn three_shards_outlast_the_upgrade_a_wiped_node_and_a_restart_of_all_nodes() {
    for_builds(has_old_defaults, |old| {
        let mut cluster = start_with_defaults(old, |_| {});
        assert_three_shards(&cluster);
        let mut kept = Stream::new("kept");
        kept.add(&cluster, 100);
        cluster.use_build(&binary());
        for node in 0..3 {
            replace_under_load(&mut cluster, node, "upgraded");
        }
        cluster.wait_until("the upgrade is finished", |it| it.operate(&["finish-upgrade"]).status.success());
        assert_three_shards(&cluster);

        // The first node is the one that creates a new cluster.
        cluster.kill(0);
        cluster.wait_for_exit(0);
        wipe(&cluster, 0);
        cluster.restart(0);
        assert_three_shards(&cluster);
        cluster.kill_all();
        cluster.restart_all();
        assert_three_shards(&cluster);
        kept.verify(&cluster, 0);
    });
}

#[test]
fn a_cluster_without_a_secret_gets_one_before_the_upgrade() {
    for_builds(has_old_defaults, |old| {
        let mut cluster = start_with_defaults(old, remove_secret);
        let file = cluster.data().join("node-1.toml");
        // The nodes of a test listen only on loopback.
        let check = || {
            let mut command = Command::new(binary());
            command
                .args(["server", "--check", "--rpc-address", "10.0.0.1:16379", "--config"])
                .arg(&file)
                .output()
        };
        let refused = check().expect("it runs");
        let printed = String::from_utf8_lossy(&refused.stderr);
        assert!(
            !refused.status.success() && printed.contains("add the secret under 0.7.0 first"),
            "{printed}"
        );

        let load = Load::start(
            2,
            &[cluster.start_router_with(|config| {
                config.insert("cluster-secret".to_owned(), SECRET.into());
                config.insert("cluster-secret-optional".to_owned(), true.into());
            })],
        );
        let secret = ("cluster-secret", Some(SECRET.into()));
        rolling_restart(&mut cluster, &[secret, ("cluster-secret-optional", Some(true.into()))]);
        expect_success(&check().expect("it runs"));
        cluster.use_build(&binary());
        rolling_restart(&mut cluster, &[("cluster-secret-optional", None)]);
        load.wait_for_acks(ENTRIES);
        for (key, written) in load.finish() {
            assert_eq!(written.errors, Vec::<String>::new(), "{key}");
            verify(&mut cluster.connect(0), &key, &written);
        }
    });
}

#[test]
fn nodes_of_one_user_on_loopback_are_upgraded_without_a_secret() {
    for_builds(has_old_defaults, |old| {
        let mut cluster = start_with_defaults(old, remove_secret);
        cluster.use_build(&binary());
        for node in 0..3 {
            replace_under_load(&mut cluster, node, "upgraded");
        }
        cluster.assert_replicas_agree();
    });
}
