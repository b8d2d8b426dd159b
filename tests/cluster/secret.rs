//! Nodes that authenticate each other with the cluster secret.

use std::time::Duration;

use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

pub const SECRET: &str = "known-to-these-three-nodes";

/// Restarts one node after another with these settings, while a client of another node keeps writing.
pub fn rolling_restart(cluster: &mut Cluster, settings: &[(&str, Option<toml::Value>)]) {
    for node in 0..3 {
        cluster.configure(node, |config| {
            for (key, value) in settings {
                match value {
                    Some(value) => drop(config.insert((*key).to_owned(), value.clone())),
                    None => drop(config.remove(*key)),
                }
            }
        });
        cluster.signal(node, Signal::TERM);
        let reply =
            cluster.connect((node + 1) % 3).command(&["XADD", "s", "*", "f", "v"]).expect("an answer");
        assert!(!reply.is_error(), "{reply:?}");
        cluster.restart(node);
        cluster.wait_until_healthy();
    }
}

#[test]
fn a_secret_is_rolled_out_node_by_node_and_keeps_others_out() {
    let mut cluster = Cluster::start(3, 1);
    // As in a cluster from before `dev` generated secrets.
    cluster.kill_all();
    std::fs::remove_file(cluster.data().join("cluster-secret")).expect("dev made it");
    cluster.run_dev(1);
    let secret = ("cluster-secret", Some(SECRET.into()));
    rolling_restart(&mut cluster, &[secret.clone(), ("cluster-secret-optional", Some(true.into()))]);
    rolling_restart(&mut cluster, &[("cluster-secret-optional", None)]);

    let mut router = |secret: Option<&str>| {
        cluster.start_router_with(|config| {
            config.remove("cluster-secret");
            config.extend(secret.map(|secret| ("cluster-secret".to_owned(), secret.into())));
        })
    };
    let outsiders = [router(None), router(Some("what-somebody-guessed"))];
    // A node that can join does so at once. This one, started after the others, shows that there was time for
    // that.
    let insider = router(Some(SECRET));
    let length = |port: u16| Connection::open(port).and_then(|mut client| client.command(&["XLEN", "s"]));
    cluster
        .wait_until("a router with the secret joins", |_| matches!(length(insider), Ok(Reply::Integer(6))));
    std::thread::sleep(Duration::from_secs(1));
    for port in outsiders {
        assert!(!matches!(length(port), Ok(Reply::Integer(_))), "an outsider got in");
    }

    // The other nodes could not talk to it, so it would belong to the cluster and be of no use.
    let without_secret = cluster.start_router_with(|config| {
        config.insert("node-id".to_owned(), 4.into());
        config.insert("role".to_owned(), "replica".into());
        config.remove("cluster-secret");
    });
    let configuration = cluster.data().join("node-1.toml").display().to_string();
    let address = format!("127.0.0.1:{}", without_secret + 2000);
    let added = cluster.operate(&["add-node", &address, "--config", &configuration]);
    let stderr = String::from_utf8_lossy(&added.stderr);
    assert!(!added.status.success() && stderr.contains("Give it the same `cluster-secret`"), "{stderr}");
    assert_eq!(cluster.status(0)["nodes"].as_array().map(Vec::len), Some(3));
}
