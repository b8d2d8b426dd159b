//! The audit log has each administrative action once, and no secret.

use std::process::Command;

use rivermark_tests::Cluster;
use rivermark_tests::cluster::{binary, expect_success};
use rivermark_tests::keys::run;

fn events(cluster: &Cluster) -> Vec<String> {
    let log = std::fs::read_to_string(cluster.data().join("node-1.log")).expect("the node's log");
    assert!(!log.contains("hunter2") && !log.contains("\nforged"), "{log}");
    log.lines().filter(|line| line.contains("rivermark_audit")).map(str::to_owned).collect()
}

#[test]
fn changes_and_failed_logins_are_logged_with_user_address_and_outcome() {
    let cluster = Cluster::start(1, 1);
    let mut client = cluster.connect(0);
    client.command(&["XCFGSET", "missing\nforged", "RETAIN-AGE", "60"]).expect("a reply");
    client.command(&["CONFIG", "SET", "requirepass hunter2", "now"]).expect("a reply");
    for line in [
        "ACL SETUSER ann on >hunter2 +@read",
        "ACL SETUSER bob hunter2",
        "CONFIG SET requirepas hunter2",
        "CONFIG SET maxclients 99",
        "MULTI",
        "FLUSHDB",
        "DISCARD",
        "MULTI",
        "FLUSHDB",
        "EXEC",
        "XADD jobs * f hunter2",
        "AUTH ann wrong",
        "AUTH ann wrong",
        "AUTH hunter2 ann",
        "AUTH ann hunter2",
        "FLUSHALL",
    ] {
        run(&mut client, line);
    }
    let address = format!("--address=127.0.0.1:{}", cluster.http_port(0));
    for line in ["add jobs f=hunter2", "backup all.backup", "restore all.backup --merge", "cluster reshard 2"]
    {
        let output =
            Command::new(binary()).args(line.split(' ')).arg(&address).current_dir(cluster.data()).output();
        expect_success(&output.expect("the binary runs"));
    }
    cluster.wait_until("the log is written", |cluster| events(cluster).concat().contains("reshard 2"));
    let events = events(&cluster);
    for (user, what, outcome) in [
        ("default", r#"subject="missing\nforged""#, "ERR"),
        ("default", r#"subject="ann" details="on (redacted) +@read""#, "ok"),
        ("default", r#"subject="bob""#, "ERR"),
        ("default", r#"subject="maxclients" details="99""#, "ok"),
        ("default", "flushdb", "ok"),
        ("default", "xadd", "ok"),
        ("ann", "login", "WRONGPASS"),
        ("unknown user", "login", "WRONGPASS"),
        ("ann", "flushall", "NOPERM"),
        ("cluster operator", "backup end", "ok"),
        ("cluster operator", "restore merge", "ok"),
        ("cluster operator", "reshard 2", "ok"),
    ] {
        let who = format!(r#"user="{user}" address="127.0.0.1:"#);
        let found: Vec<_> =
            events.iter().filter(|event| event.contains(&who) && event.contains(what)).collect();
        assert!(
            matches!(found[..], [event] if event.ends_with(&format!(r#"outcome="{outcome}""#))),
            "{what}: {events:#?}"
        );
    }
}
