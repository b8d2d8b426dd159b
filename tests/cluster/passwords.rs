//! A password that protects less than it seems to is reported, and one in a file can be changed.

use std::fs;
use std::process::Command;
use std::time::Duration;

use rivermark_tests::cluster::{expect_success, http_get};
use rivermark_tests::keys::{is_error, run};
use rivermark_tests::{Cluster, Reply};

use crate::backup::operator::{Operator, send};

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

#[test]
fn a_stored_password_that_the_nodes_do_not_have_is_reported() {
    let mut cluster = Cluster::start(1, 1);
    cluster.kill(0);
    cluster.configure(0, |config| drop(config.insert("requirepass".into(), "new".into())));
    cluster.start_again(0);
    let mut admin = cluster.connect(0);
    cluster.wait_until("the login works", |_| !run(&mut admin, "AUTH new").is_error());
    cluster.wait_until("the user is stored", |_| !run(&mut admin, "ACL SETUSER default >old").is_error());
    wait_for_hint(&cluster, "password-overridden");
}

#[test]
fn a_password_is_changed_through_its_files_without_a_restart() {
    let mut cluster = Cluster::start(3, 1);
    let files = tempfile::tempdir().expect("a directory");
    let [first, second] = ["first", "second"].map(|name| files.path().join(name));
    fs::write(&first, "old\n").expect("written");
    for node in 0..3 {
        cluster.kill(node);
        cluster.configure(node, |config| {
            config.insert("requirepass-file".into(), first.display().to_string().into());
            config.insert("requirepass-second-file".into(), second.display().to_string().into());
        });
        cluster.start_again(node);
    }
    let accepts = |expected: &[&str]| {
        cluster.wait_until(&format!("exactly {expected:?} are accepted"), |cluster| {
            (0..3).all(|node| {
                let works = |password: &&str| {
                    !run(&mut cluster.connect(node), &format!("AUTH {password}")).is_error()
                };
                ["old", "new"].into_iter().filter(works).eq(expected.iter().copied())
            })
        });
    };
    accepts(&["old"]);
    let mut logged_in = cluster.connect(0);
    run(&mut logged_in, "AUTH old");

    fs::write(&second, "new\r\n").expect("written");
    accepts(&["old", "new"]);
    wait_for_hint(&cluster, "a second password is in force on nodes 1, 2, 3");

    fs::write(&first, "\n").expect("written");
    wait_for_hint(&cluster, "blank or unreadable on nodes 1, 2, 3");
    fs::remove_file(&first).expect("removed");
    fs::remove_file(&second).expect("removed");
    std::thread::sleep(Duration::from_millis(2500));
    accepts(&["old", "new"]);
    assert!(run(&mut cluster.connect(1), "DBSIZE").is_error());

    fs::write(&first, "new \r\n").expect("written");
    wait_for_hint(&cluster, "a password file on nodes 1, 2, 3 looks like a mistake");
    assert!(cluster.log(0).contains("begins or ends with white space"));

    fs::write(&first, "new").expect("written");
    accepts(&["new"]);
    assert!(!run(&mut logged_in, "DBSIZE").is_error());
    cluster.wait_until("the hints are gone", |it| {
        let hints = it.status(0)["hints"].to_string();
        !hints.contains("second-password") && !hints.contains("password-file-")
    });

    let mut streams = Command::new(rivermark_tests::cluster::binary());
    streams.args(["streams", "--address", &format!("127.0.0.1:{}", cluster.http_port(0))]);
    assert!(!streams.output().expect("it runs").status.success());
    expect_success(&streams.env("RIVERMARK_PASSWORD_FILE", &first).output().expect("it runs"));
}

#[test]
fn a_restore_does_not_take_the_password_away() {
    let operator = Operator::new();
    let source = Cluster::start(1, 1);
    send(&source, "ACL SETUSER default -debug \n ACL SETUSER ann on >hers +@all ~* \n SET k v");
    operator.succeeds(&source, "backup file", "");
    let target = Cluster::start_with(1, 1, "requirepass = 'hunter2'");
    operator.succeeds(&target, "restore file", "`default` was left as it is");
    assert_eq!(send(&target, "AUTH ann hers \n GET k").text().as_deref(), Some("v"));
    assert!(is_error(&run(&mut target.connect(0), "GET k"), "NOAUTH"));
}
