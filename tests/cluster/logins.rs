//! Named logins, with which backups and operators need no cluster secret.

use std::fs;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use rivermark_cluster::logins::{LoginRole, NamedLogin};
use rivermark_cluster::{Command as Change, Rejection};
use rivermark_raft::{AdminClient, AdminError};
use rivermark_server::security::login::{LoginDialer, LoginKey};
use rivermark_tests::Cluster;
use rivermark_tests::cluster::{binary, expect_success, http_get};
use rivermark_types::NodeId;

/// With a password, the command does not use the secret that it could find on this machine.
fn command(cluster: &Cluster, password: &str, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).args(["--address", &format!("localhost:{}", cluster.http_port(0))]);
    command.current_dir(cluster.data()).env("RIVERMARK_PASSWORD", password);
    command
}

fn run(cluster: &Cluster, password: &str, line: &str) -> Output {
    command(cluster, password, line).output().expect("the binary runs")
}

fn set(cluster: &Cluster, name: &str, role: &str) -> String {
    expect_success(&run(cluster, "", &format!("logins set {name} --role {role}")))
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(reason), "{stderr}");
}

fn logs(cluster: &Cluster) -> String {
    (1..=3)
        .map(|node| fs::read_to_string(cluster.data().join(format!("node-{node}.log"))).expect("a log"))
        .collect()
}

#[test]
fn a_login_does_only_what_its_role_allows_until_it_is_revoked() {
    let mut cluster = Cluster::start(3, 2);
    cluster.connect(0).command(&["XADD", "s", "*", "f", "v"]).expect("an answer");
    let (nightly, ann) = (set(&cluster, "nightly", "backup"), set(&cluster, "ann", "operator"));
    cluster.kill_all();
    cluster.run_dev(2);
    cluster.wait_until_healthy();
    assert!(expect_success(&run(&cluster, "", "logins list")).contains("nightly  backup"));

    expect_success(&run(&cluster, &nightly, "backup first.backup"));
    expect_success(&run(&cluster, &nightly, "backup --since first.backup second.backup"));
    let added = cluster.start_node(4);
    for line in [
        &format!("add-node 127.0.0.1:{}", added.http_port),
        "reshard 3",
        "drain 4",
        "undrain 4",
        "remove-node 4",
    ] {
        expect_success(&run(&cluster, &ann, &format!("cluster {line}")));
    }
    assert_refused(&run(&cluster, &nightly, "cluster reshard 2"), "needs the role operator");
    assert_refused(&run(&cluster, &ann, "backup third.backup"), "needs the role backup");
    for line in ["restore first.backup", "cluster recover 1", "erase-deleted", "logins set own --role backup"]
    {
        assert_refused(&run(&cluster, &ann, line), "needs the cluster secret");
    }
    let logged = logs(&cluster);
    assert!(logged.contains(r#"user="login nightly""#) && logged.contains(r#"user="login ann""#), "{logged}");
    assert!(!logged.contains(ann.trim()));

    let renewed = set(&cluster, "nightly", "backup");
    expect_success(&run(&cluster, "", "logins delete ann"));
    for (password, line) in [(&nightly, "backup third.backup"), (&ann, "cluster rebalance")] {
        cluster.wait_until("the password is refused", |cluster| {
            String::from_utf8_lossy(&run(cluster, password, line).stderr)
                .contains("no login has this password")
        });
    }
    assert_refused(&run(&cluster, &renewed[..40], "backup fourth.backup"), "incomplete or mistyped");
    expect_success(&run(&cluster, &renewed, "backup fourth.backup"));
    fs::write(cluster.data().join("empty"), "").expect("it is written");
    let output = run(&cluster, "", "backup fifth.backup --password-file empty");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("empty has no password of a login"),
        "{output:?}"
    );
}

#[test]
fn an_operator_does_not_separate_keys_that_are_used_together() {
    let cluster = Cluster::start(1, 1);
    let ann = set(&cluster, "ann", "operator");
    cluster.connect(0).command(&["LMOVE", "a", "b", "LEFT", "LEFT"]).expect("an answer");
    assert_refused(&run(&cluster, &ann, "cluster reshard 3"), "--force");
}

fn client_of(cluster: &Cluster, key: LoginKey) -> AdminClient {
    let cluster_id =
        cluster.status(0)["cluster_id"].as_str().and_then(|id| u128::from_str_radix(id, 16).ok());
    let address = |node: u16| format!("127.0.0.1:{}", cluster.port(node) + 10_000);
    let nodes = (0..3).map(|node| (NodeId::new(u64::from(node) + 1), address(node))).collect();
    let dialer = LoginDialer { key: Arc::new(key), tls: None };
    AdminClient::new(Arc::new(dialer), cluster_id.expect("an id"), &nodes)
}

#[tokio::test]
async fn only_a_backup_gets_the_hashes_of_the_passwords() {
    let cluster = Cluster::start(3, 1);
    cluster.connect(0).command(&["ACL", "SETUSER", "billing", "on", ">guessable"]).expect("an answer");
    for (role, users) in [("backup", 1), ("operator", 0)] {
        let key = LoginKey::of(set(&cluster, role, role).as_bytes()).expect("a password");
        let topology = client_of(&cluster, key).current_topology().await.expect("each role reads it");
        assert_eq!(topology.users().iter().count(), users, "{role}");
    }
}

/// The subcommands check the role first, so this calls the nodes directly.
#[tokio::test]
async fn the_nodes_enforce_the_role_and_close_the_connections_of_a_revoked_login() {
    let cluster = Cluster::start(3, 1);
    let key = LoginKey::of(set(&cluster, "nightly", "backup").as_bytes()).expect("a password");
    let own =
        NamedLogin { name: "nightly".into(), role: LoginRole::Operator, public_key: key.public_key().into() };
    let client = client_of(&cluster, key);

    client.current_topology().await.expect("a backup reads it");
    for change in [Change::SetLogin(own), Change::RemoveNode(NodeId::new(3)), Change::BeginRestore(1)] {
        assert_eq!(client.propose(&change).await, Err(AdminError::Rejected(Rejection::LoginForbidden)));
    }
    assert_eq!(client.read_clock(NodeId::new(1)).await, None, "that call is for operators");

    expect_success(&run(&cluster, "", "logins delete nightly"));
    for _ in 0..50 {
        if client.topology().await.is_err() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("the revoked login still reads the topology");
}

#[test]
fn an_archiver_needs_only_a_login_and_the_authority_of_a_cluster_with_tls() {
    let cluster = Cluster::start_tls(3, 1);
    let password = set(&cluster, "archiver", "backup");
    assert_refused(
        &run(&cluster, &password, "backup one.backup"),
        "name the certificate authority with --cacert",
    );
    expect_success(&run(&cluster, &password, "backup one.backup --cacert tls/ca.crt"));
    let mut archiver = command(&cluster, &password, "backup --follow archive --cacert tls/ca.crt");
    let mut archiver = archiver.stdout(Stdio::null()).spawn().expect("the binary runs");
    let has_point = cluster.poll_until(|cluster| {
        http_get(cluster.http_port(0), "/metrics")
            .is_ok_and(|text| text.contains("rivermark_archive_age_seconds"))
    });
    archiver.kill().and_then(|()| archiver.wait()).expect("it ends");
    assert!(has_point, "{}", cluster.status(0));
}

#[test]
fn an_archiver_reads_a_password_that_is_replaced_while_it_waits_for_its_predecessor() {
    let cluster = Cluster::start(1, 1);
    let renew = || {
        fs::write(cluster.data().join("password"), set(&cluster, "archiver", "backup"))
            .expect("it is written")
    };
    let log = |name: &str| fs::read_to_string(cluster.data().join(name)).expect("it exists");
    let start = |name: &str| {
        let mut archiver = command(&cluster, "", "backup --follow archive --password-file password");
        archiver
            .stdout(fs::File::create(cluster.data().join(name)).expect("a file"))
            .spawn()
            .expect("the binary runs")
    };
    let registrations = || log("node-1.log").matches("archive begin").count();
    renew();
    let mut first = start("first.log");
    let has_begun = cluster.poll_until(|_| registrations() == 1);
    first.kill().and_then(|()| first.wait()).expect("it ends");
    let mut second = start("second.log");
    let has_waited = cluster.poll_until(|_| log("second.log").contains("waiting to see"));
    renew();
    let before = registrations();
    let has_taken_over = cluster.poll_until(|_| registrations() > before);
    second.kill().and_then(|()| second.wait()).expect("it ends");
    assert_eq!([has_begun, has_waited, has_taken_over], [true; 3], "{}", log("second.log"));
}
