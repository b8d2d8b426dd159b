//! The kinds of servers that streams come from.

use rivermark_tests::ports::free_base;
use rivermark_tests::{Cluster, Flavor, RedisServer};

use crate::import::client::{Client, both_sides, wait_until};
use crate::import::program::{Import, import};
use crate::import::redis_cluster::RedisCluster;

fn add_stream(client: &mut Client, key: &str) {
    client.fill(key, 1..=5);
    client.run(&format!("XGROUP CREATE {key} g 0; XREADGROUP GROUP g alice COUNT 2 STREAMS {key} >"));
}

#[test]
fn a_cluster_is_read_through_any_node_while_a_slot_migrates() {
    let source = RedisCluster::start(Flavor::Distribution, 3, &[]);
    let [mut low, mut high] = [0, 1].map(|node| source.client(node));
    let cluster = Cluster::start(1, 2);
    let mut new = Client::open(cluster.port(0));
    add_stream(&mut high, "a");
    add_stream(&mut low, "{b}one");
    add_stream(&mut low, "{b}two");
    // The new node owns no slot, so CLUSTER SLOTS does not list it.
    let migration = source.begin_migration("b", 2);
    assert!(source.move_key(migration));

    import(&high, &new, "").exits_with(0, &["Equal: 3 streams, 15 entries, 3 groups, 6 pending entries"]);
    high.assert_copied(&mut new, "a");
    for key in ["{b}one", "{b}two"] {
        assert_eq!(new.send(&format!("XRANGE {key} - +")), high.send("XRANGE a - +"));
    }
    let mut running = import(&high, &new, "--follow");
    running.prints("press Enter");
    source.abort_migration(migration);
    running.prints("lost it in a migration");
    drop(running);
    assert_eq!(new.number("DBSIZE"), 3);
    for options in ["", "--check"] {
        import(&high, &new, options).exits_with(1, &["does not own its slot", "Not equal: 1 of 3"]);
    }
    import(&high, &low, "").exits_with(2, &["the same server or cluster"]);
    if high.is_at_least(6, 0) {
        high.run("ACL SETUSER default -cluster +cluster|slots");
        import(&high, &new, "").exits_with(2, &["the user needs +cluster|nodes"]);
        high.run("ACL SETUSER default -cluster");
        import(&high, &new, "").exits_with(2, &["the user needs +cluster|slots"]);
    }
}

#[test]
fn databases_used_only_on_another_valkey_node_are_found() {
    let source = RedisCluster::start(Flavor::Valkey, 2, &["--cluster-databases", "32"]);
    let cluster = Cluster::start(1, 1);
    let mut low = source.client(0);
    let high = source.client(1);
    let mut new = Client::open(cluster.port(0));
    low.run("SELECT 3; XADD {b}three 1-0 f v; SELECT 20; XADD {b}twenty 1-0 f v; SELECT 21; SET b 1");
    let named = [
        r#""{b}twenty" in database 20: Rivermark has no database 20"#,
        "--db 20 --to-db",
        "1 key of type string",
    ];
    import(&high, &new, "--dry-run").exits_with(1, &named);
    import(&high, &new, "--streams-only").exits_with(1, &named);
    import(&high, &new, "--db 3,20 --to-db 3,4")
        .exits_with(0, &["Equal: 2 streams", "database 21, which was not selected"]);
    new.run("SELECT 4");
    assert_eq!(new.number("XLEN {b}twenty"), 1);
}

#[test]
fn a_replica_works_as_a_source_while_its_link_is_up() {
    let (mut primary, mut new, (server, _cluster)) = both_sides();
    primary.run("CONFIG SET repl-diskless-sync-delay 0");
    add_stream(&mut primary, "s");
    let replica_server = RedisServer::start(&["--replicaof", "127.0.0.1", &primary.port.to_string()]);
    let mut replica = Client::open(replica_server.port());
    import(&replica, &new, "--follow --finish-when-idle 300ms").exits_with(0, &["Equal: 1 stream"]);
    primary.assert_copied(&mut new, "s");
    drop(server);
    wait_until("the replica notices", || replica.text("INFO replication").contains("link_status:down"));
    import(&replica, &new, "--retry-for 0").exits_with(2, &["not connected to its primary"]);
}

#[test]
fn users_need_only_the_documented_permissions() {
    let (mut old, mut new, _servers) = both_sides();
    add_stream(&mut old, "orders");
    let has_users = old.is_at_least(6, 0);
    old.run("XADD private 1-0 f v; CONFIG SET requirepass p@ss/wörd; AUTH p@ss/wörd");
    let manual = include_str!("../../docs/getting-started/migration.md");
    let definition = |user| manual.lines().find(|line| line.starts_with(user)).expect("the manual has it");
    new.run(definition("ACL SETUSER writer"));
    let ports = (old.port, new.port);
    let run = |login: &str, password, options: &str| {
        let line =
            format!("redis://{login}127.0.0.1:{} --to writer@127.0.0.1:{} {options}", ports.0, ports.1);
        Import::start(&line, &[("RIVERMARK_SOURCE_PASSWORD", password), ("RIVERMARK_PASSWORD", "PASSWORD")])
    };
    run("", "", "").exits_with(2, &["NOAUTH", "RIVERMARK_SOURCE_PASSWORD"]);
    assert!(!run(":hunter2@", "", "").exits_with(2, &["RIVERMARK_SOURCE_PASSWORD"]).contains("hunter2"));
    run("default:p%40ss%2Fwörd@", "", "--dry-run").exits_with(0, &["2 streams"]);
    if has_users {
        old.run(definition("ACL SETUSER reader"));
        old.run("ACL SETUSER bare on nopass ~orders* +@read");
        run("bare@", "", "").exits_with(2, &[r#""private""#, "NOPERM", "--match"]);
        if old.is_at_least(7, 0) {
            run("bare@", "", "--match orders*").exits_with(1, &["+function|list"]);
        }
        run("bare@", "", "--match orders* --accept permissions")
            .exits_with(0, &["Only database 0", "Equal: 1 stream"]);
        old.run("ACL LOG RESET; EXPIRE orders 9999");
        run("reader@", "PASSWORD", "").exits_with(0, &["Equal: 2 streams"]);
        assert_eq!([old.send("ACL LOG").items(), new.send("ACL LOG").items()], [[], []]);
    }
    run("", "p@ss/wörd", "").exits_with(0, &[]);
    old.assert_copied(&mut new, "orders private");
}

#[test]
fn certificates_are_verified_on_both_sides() {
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
    run(identity.clone()).exits_with(2, &["the source", "invalid peer certificate", "--cacert"]);
    run(format!("--cacert {authority}")).exits_with(2, &["the source", "--cert and --key"]);
    run(format!("{identity} --cacert {authority}"))
        .exits_with(2, &["the target", "invalid peer certificate"]);
    run(format!("{identity} --cacert {authority} --to-cacert {authority}")).exits_with(0, &["Equal"]);
    old.assert_copied(&mut Client::open(cluster.port(0)), "s");
}

#[test]
fn released_entries_and_settings_of_the_newest_redis_are_copied() {
    let server = RedisServer::start_flavor(Flavor::Newest, &[]);
    let cluster = Cluster::start(1, 1);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    add_stream(&mut old, "s");
    old.run("XNACK s g FATAL IDS 1 1-0; XCFGSET s IDMP-DURATION 5000 IDMP-MAXSIZE 7; XADD s IDMP p 1 * f v");
    import(&old, &new, "").exits_with(0, &[r#""s": 1 idempotent id"#]);
    old.assert_copied(&mut new, "s");
    assert_eq!(new.send("XPENDING s g - + 1"), old.send("XPENDING s g - + 1"));
}
