//! The kinds of servers that streams come from.

use rivermark_tests::ports::free_base;
use rivermark_tests::{Cluster, RedisServer};

use crate::client::{Client, both_sides, wait_until};
use crate::program::{Import, import};

fn add_stream(client: &mut Client, key: &str) {
    client.fill(key, 1..=5);
    client.run(&format!("XGROUP CREATE {key} g 0; XREADGROUP GROUP g alice COUNT 2 STREAMS {key} >"));
}

#[test]
fn a_cluster_is_read_through_any_node_while_a_slot_migrates() {
    let servers = [(); 2].map(|()| RedisServer::start(&["--cluster-enabled", "yes"]));
    let [mut low, mut high] = servers.each_ref().map(|server| Client::open(server.port()));
    for (node, slots) in [(&mut low, 0..8192), (&mut high, 8192..16384)] {
        node.run(&format!(
            "CLUSTER ADDSLOTS {}",
            slots.map(|slot| slot.to_string()).collect::<Vec<_>>().join(" ")
        ));
    }
    low.run(&format!("CLUSTER MEET 127.0.0.1 {}", high.port));
    let cluster = Cluster::start(1, 2);
    let mut new = Client::open(cluster.port(0));
    for node in [&mut low, &mut high] {
        wait_until("the cluster is up", || node.text("CLUSTER INFO").contains("cluster_state:ok"));
    }
    add_stream(&mut high, "a");
    add_stream(&mut low, "{b}stays");
    add_stream(&mut low, "{b}moves");
    let slot = low.number("CLUSTER KEYSLOT b");
    high.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", low.text("CLUSTER MYID")));
    low.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", high.text("CLUSTER MYID")));
    low.run(&format!("MIGRATE 127.0.0.1 {} {{b}}moves 0 60000", high.port));

    import(&high, &new, "").ends(0, &["Equal: 3 streams, 15 entries, 3 groups, 6 pending entries"]);
    high.assert_copied(&mut new, "a");
    low.assert_copied(&mut new, "{b}stays");
    assert_eq!(new.ask("XRANGE {b}moves - +"), high.ask("XRANGE a - +"));
    import(&high, &low, "").ends(2, &["the same server or cluster"]);
    if high.is_at_least(6, 0) {
        high.run("ACL SETUSER default -cluster");
        import(&high, &new, "").ends(2, &["the user needs +cluster|slots"]);
    }
}

#[test]
fn a_replica_will_do_as_long_as_it_has_its_leader() {
    let (mut leader, mut new, (server, _cluster)) = both_sides();
    leader.run("CONFIG SET repl-diskless-sync-delay 0");
    add_stream(&mut leader, "s");
    let follower = RedisServer::start(&["--replicaof", "127.0.0.1", &leader.port.to_string()]);
    let mut replica = Client::open(follower.port());
    import(&replica, &new, "--follow --finish-when-idle 300ms").ends(0, &["Equal: 1 stream"]);
    leader.assert_copied(&mut new, "s");
    drop(server);
    wait_until("the replica notices", || replica.text("INFO replication").contains("link_status:down"));
    import(&replica, &new, "--retry-for 0").ends(2, &["not connected to its leader"]);
}

#[test]
fn users_need_only_the_rights_that_the_manual_lists() {
    let (mut old, mut new, _servers) = both_sides();
    add_stream(&mut old, "orders");
    let has_users = old.is_at_least(6, 0);
    old.run("XADD private 1-0 f v; CONFIG SET requirepass p@ss/wörd; AUTH p@ss/wörd");
    let manual = include_str!("../../docs/coming-from-redis.md");
    let definition = |user| manual.lines().find(|line| line.starts_with(user)).expect("the manual has it");
    new.run(definition("ACL SETUSER writer"));
    let ports = (old.port, new.port);
    let run = |login: &str, password, options: &str| {
        let line =
            format!("redis://{login}127.0.0.1:{} --to writer@127.0.0.1:{} {options}", ports.0, ports.1);
        Import::start(&line, &[("RIVERMARK_SOURCE_PASSWORD", password), ("RIVERMARK_PASSWORD", "PASSWORD")])
    };
    run("", "", "").ends(2, &["NOAUTH", "RIVERMARK_SOURCE_PASSWORD"]);
    assert!(!run(":hunter2@", "", "").ends(2, &["RIVERMARK_SOURCE_PASSWORD"]).contains("hunter2"));
    run("default:p%40ss%2Fwörd@", "", "--dry-run").ends(0, &["2 streams"]);
    if has_users {
        old.run(definition("ACL SETUSER reader"));
        old.run("ACL SETUSER bare on nopass ~orders* +@read");
        run("bare@", "", "").ends(2, &[r#""private""#, "NOPERM", "--match"]);
        run("bare@", "", "--match orders*").ends(0, &["Only database 0", "Equal: 1 stream"]);
        old.run("ACL LOG RESET; EXPIRE orders 9999");
        run("reader@", "PASSWORD", "").ends(0, &["Equal: 2 streams"]);
        assert_eq!([old.ask("ACL LOG").items(), new.ask("ACL LOG").items()], [[], []]);
    }
    run("", "p@ss/wörd", "").ends(0, &[]);
    old.assert_copied(&mut new, "orders private");
}

#[test]
fn certificates_are_verified_on_both_sides() {
    let probe = RedisServer::start(&[]);
    if Client::open(probe.port()).ask("CONFIG GET tls-port").items().is_empty() {
        println!("skipped: this redis-server was built without TLS");
        return;
    }
    let cluster = Cluster::start_tls(1, 1);
    let file = |name| cluster.data().join("tls").join(name).display().to_string();
    let [authority, cert, key, server_cert, server_key] =
        ["ca.crt", "client.crt", "client.key", "node-1.crt", "node-1.key"].map(file);
    let port = free_base(&[0]);
    let settings = format!(
        "--tls-port {port} --tls-cert-file {server_cert} --tls-key-file {server_key} --tls-ca-cert-file {authority}"
    );
    let server = RedisServer::start(&settings.split(' ').collect::<Vec<_>>());
    let mut old = Client::open(server.port());
    add_stream(&mut old, "s");
    let run = |options: String| {
        let target = format!("rediss://127.0.0.1:{} --to-cert {cert} --to-key {key}", cluster.tls_port(0));
        Import::start(&format!("rediss://127.0.0.1:{port} --to {target} {options}"), &[])
    };
    let identity = format!("--cert {cert} --key {key}");
    run(identity.clone()).ends(2, &["the source", "invalid peer certificate", "--cacert"]);
    run(format!("--cacert {authority}")).ends(2, &["the source", "--cert and --key"]);
    run(format!("{identity} --cacert {authority}")).ends(2, &["the target", "invalid peer certificate"]);
    run(format!("{identity} --cacert {authority} --to-cacert {authority}")).ends(0, &["Equal"]);
    old.assert_copied(&mut Client::open(cluster.port(0)), "s");
}

/// A second Rivermark stands in for a redis-server that is too old.
#[test]
fn entries_that_were_given_back_and_settings_of_redis_8_come_along() {
    let (mut old, mut new, _servers) = both_sides();
    let stand_in = (!old.is_at_least(8, 8)).then(|| Cluster::start(1, 1));
    if let Some(cluster) = &stand_in {
        old = Client::open(cluster.port(0));
    }
    add_stream(&mut old, "s");
    old.run("XNACK s g FATAL IDS 1 1-0; XCFGSET s IDMP-DURATION 5000 IDMP-MAXSIZE 7; XADD s IDMP p 1 * f v");
    import(&old, &new, "").ends(0, &[r#""s": 1 idempotent id"#]);
    old.assert_copied(&mut new, "s");
    assert_eq!(new.ask("XPENDING s g - + 1"), old.ask("XPENDING s g - + 1"));
}
