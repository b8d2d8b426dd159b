//! A password that protects less than it seems to is reported.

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
