//! A password that protects less than it seems to is reported.

use rivermark_tests::cluster::http_get;
use rivermark_tests::keys::run;
use rivermark_tests::{Cluster, Reply};

fn wait_for_hint(cluster: &Cluster, kind: &str) {
    cluster.wait_until(kind, |cluster| cluster.status(0)["hints"].to_string().contains(kind));
}

#[test]
fn a_node_without_the_password_is_reported_and_cannot_remove_it() {
    let mut cluster = Cluster::start(3, 1);
    cluster.kill(2);
    cluster.configure(2, |config| drop(config.insert("requirepass".into(), "long-and-random".into())));
    cluster.start_again(2);
    wait_for_hint(&cluster, "passwords-differ");
    for change in ["ACL SETUSER default -flushall", "CONFIG SET requirepass other"] {
        let reply = run(&mut cluster.connect(0), change);
        assert!(matches!(&reply, Reply::Error(text) if text.contains("the password of node 3")), "{reply:?}");
    }
    let mut protected = cluster.connect(2);
    assert!(run(&mut protected, "DBSIZE").is_error());
    cluster.wait_until("the login works", |_| !run(&mut protected, "AUTH long-and-random").is_error());
    assert!(!run(&mut protected, "ACL SETUSER default nopass").is_error());
    wait_for_hint(&cluster, "password-overridden");
}

#[test]
fn different_passwords_and_one_that_is_not_in_force_are_reported() {
    let mut cluster = Cluster::start(3, 1);
    for (node, password) in [(0, "old-password"), (1, "new-password"), (2, "old-password")] {
        cluster.kill(node);
        cluster.configure(node, |config| drop(config.insert("requirepass".into(), password.into())));
        cluster.start_again(node);
    }
    wait_for_hint(&cluster, "the password on node 2 is not that on nodes 1, 3");
    let mut admin = cluster.connect(0);
    cluster.wait_until("the login works", |_| !run(&mut admin, "AUTH old-password").is_error());
    cluster
        .wait_until("the user is stored", |_| !run(&mut admin, "ACL SETUSER default -flushall").is_error());
    wait_for_hint(&cluster, "the password that is configured on node 2 has no effect");
    assert!(!cluster.status(0).to_string().contains("fingerprint"));
    cluster.wait_until("the metric has it", |it| {
        http_get(it.http_port(0), "/metrics")
            .is_ok_and(|text| text.contains(r#"hints{kind="password-overridden"} 1"#))
    });
}
