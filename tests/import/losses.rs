//! When the source loses data, the copy may be the only one. When it is out of date, it must not be mistaken for idle.

use rivermark_tests::{Cluster, RedisServer};

use crate::import::client::{Client, both_sides, wait_until};
use crate::import::link::Link;
use crate::import::program::{Import, import};

const STOPPED: [&str; 3] =
    ["the source seems to have lost data", "has deleted none of that data", "You can:"];

fn follow(old: &Client, new: &Client, options: &str) -> Import {
    let mut running = import(old, new, &format!("--follow {options}"));
    running.prints("press Enter");
    running
}

#[test]
fn a_source_that_restarts_empty_or_is_flushed_stops_the_import() {
    let (mut old, mut new, (mut server, _cluster)) = both_sides();
    for (cause, options) in [("has restarted", "--replace"), ("has run FLUSHALL", "")] {
        new.run("FLUSHALL");
        for key in ["a", "b"].into_iter() {
            old.fill(key, 1..=5);
        }
        let running = follow(&old, &new, options);
        if options.is_empty() {
            old.run("FLUSHALL");
        } else {
            server.restart();
            old = Client::open(server.port());
        }
        let printed =
            running.exits_with(2, &[&STOPPED[..], &[cause, r#"2 streams is missing: "a", "b""#]].concat());
        assert!(!printed.contains("Start producers"));
        import(&old, &new, options).exits_with(2, &["No streams found"]);
        assert_eq!([new.number("XLEN a"), new.number("XLEN b")], [5, 5]);
    }
}

#[test]
fn without_info_no_stream_is_deleted() {
    let mut server = RedisServer::start(&["--rename-command", "INFO", ""]);
    let cluster = Cluster::start(1, 1);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    for key in ["s", "gone"].into_iter() {
        old.fill(key, 1..=5);
    }
    let mut running = follow(&old, &new, "");
    old.run("DEL gone");
    running.prints(r#"Left alone: "gone""#);
    server.restart();
    running.exits_with(2, &["does not allow INFO", "may have restarted"]);
    assert_eq!([new.number("XLEN s"), new.number("XLEN gone")], [5, 5]);
}

#[test]
fn entries_missing_from_an_older_snapshot_are_not_treated_as_deleted() {
    let (mut old, mut new, (mut server, _cluster)) = both_sides();
    old.run("XADD s 1-0 f v; XADD calm 1-0 f v; SAVE");
    let link = Link::to(old.port);
    let mut running =
        Import::start(&format!("127.0.0.1:{} --to 127.0.0.1:{} --follow", link.port, new.port), &[]);
    running.prints("press Enter");
    server.restart();
    running.prints("has restarted, or was replaced. No copied data was lost");
    Client::open(old.port).fill("s", 2..=3);
    wait_until("the entries are copied", || new.number("XLEN s") == 3);

    // By the time that the import is back, the stream has grown past the copy.
    link.route_to(0);
    server.restart();
    wait_until("the snapshot is loaded", || !Client::open(old.port).send("XLEN s").is_error());
    Client::open(old.port).fill("s", 4..=9);
    link.route_to(old.port);
    running.exits_with(2, &[&STOPPED[..], &[r#"1 stream is missing: "s""#]].concat());
    import(&old, &new, "").exits_with(1, &[r#"Left alone: "s""#]);
    assert_eq!([new.number("XLEN s"), new.send("XRANGE s 2 3").items().len() as i64], [3, 2]);
}

#[test]
fn a_ttl_restored_by_an_older_snapshot_is_not_copied() {
    let (mut old, mut new, (mut server, _cluster)) = both_sides();
    // A restart that interrupts the read of a stream is noticed only after that stream has been read again.
    for interrupted in ["SCAN", "XINFO"] {
        new.run("FLUSHALL");
        old.run("FLUSHALL; XADD s 1-0 f v; EXPIRE s 600; SAVE; PERSIST s");
        let link = Link::to(old.port);
        let mut running =
            Import::start(&format!("127.0.0.1:{} --to 127.0.0.1:{} --follow", link.port, new.port), &[]);
        running.prints("press Enter");
        link.hold_at(interrupted);
        server.restart();
        old = Client::open(server.port());
        wait_until("the snapshot is loaded", || !old.send("XLEN s").is_error());
        link.hold(false);
        running.exits_with(2, &STOPPED);
        assert_eq!(new.number("TTL s"), -1, "{interrupted}");
    }
}

#[test]
fn the_verdict_is_about_the_server_now_behind_the_address() {
    let (mut old, mut new, _servers) = both_sides();
    let promoted = RedisServer::start(&[]);
    old.run("XADD s 1-0 f v");
    Client::open(promoted.port()).run("XADD s 1-0 f v; XADD later 1-0 f v");
    let link = Link::to(old.port);
    let mut running =
        Import::start(&format!("127.0.0.1:{} --to 127.0.0.1:{} --follow", link.port, new.port), &[]);
    running.prints("press Enter");
    link.route_to(promoted.port());
    assert_eq!(running.finish(|| {}), 0);
    assert_eq!(new.number("XLEN later"), 1);
}

#[test]
fn a_primary_whose_replica_was_promoted_is_not_mistaken_for_idle() {
    let (mut primary, new, _servers) = both_sides();
    primary.run("CONFIG SET repl-diskless-sync-delay 0; XADD s 1-0 f v");
    let replica_server = RedisServer::start(&["--replicaof", "127.0.0.1", &primary.port.to_string()]);
    wait_until("the replica is linked", || primary.text("INFO replication").contains("state=online"));
    let mut replica = Client::open(replica_server.port());
    wait_until("the replica has loaded", || replica.text("INFO replication").contains("link_status:up"));
    let mut running = follow(&primary, &new, "--retry-for 0");
    replica.run("REPLICAOF NO ONE; XADD s 2-0 f v");
    wait_until("the primary notices", || primary.text("INFO replication").contains("connected_slaves:0"));
    running.press_enter();
    running.exits_with(2, &[&format!("its replica 127.0.0.1:{} was promoted", replica.port)]);
}

#[test]
fn an_evicted_stream_is_kept() {
    let (mut old, mut new, _servers) = both_sides();
    old.run("XADD kept 1-0 f v; XADD evicted 1-0 f v; EXPIRE evicted 9999");
    let mut running = follow(&old, &new, "");
    old.run("CONFIG SET maxmemory-policy volatile-random; CONFIG SET maxmemory 1");
    running.prints(r#"Left alone: "evicted": the source may have evicted it"#);
    running.press_enter();
    running.exits_with(1, &["Not equal: 1 of 2"]);
    assert_eq!(new.number("XLEN evicted"), 1);
}

#[test]
fn a_replica_must_prove_that_it_is_up_to_date() {
    let (mut primary, mut new, _servers) = both_sides();
    primary.run("CONFIG SET repl-diskless-sync-delay 0; CONFIG SET repl-ping-replica-period 1");
    primary.fill("s", 1..=100);
    let link = Link::to(primary.port);
    let replica_server = RedisServer::start(&["--replicaof", "127.0.0.1", &link.port.to_string()]);
    let mut replica = Client::open(replica_server.port());
    wait_until("the replica is linked", || replica.text("INFO replication").contains("link_status:up"));
    link.hold(true);
    primary.fill("s", 101..=150);
    // The import cannot reach the primary either.
    link.route_to(0);
    let printed = import(&replica, &new, "--follow --finish-when-idle 1ms --retry-for 0")
        .exits_with(2, &["may be out of date", "has received no PING"]);
    assert!(!printed.contains("Equal"));
    link.hold(false);
    import(&replica, &new, "").exits_with(0, &["waiting for its next PING", "Equal: 1 stream, 150 entries"]);

    // Now it can, and finds the replica behind.
    link.route_to(primary.port);
    link.hold_open_connections();
    primary.fill("s", 151..=151);
    import(&replica, &new, "--check --retry-for 0").exits_with(2, &["bytes behind"]);
    assert_eq!(new.number("XLEN s"), 150);
}

#[test]
fn the_final_check_finds_a_stream_that_was_rebuilt_with_the_same_ends() {
    let (mut old, mut new, _servers) = both_sides();
    old.fill("s", 1..=2000);
    let mut running = follow(&old, &new, "--match s");
    old.fill("rebuilt", 1..=1233);
    old.run("XADD rebuilt 1234-0 n other");
    old.fill("rebuilt", 1235..=2000);
    old.run("RENAME rebuilt s");
    running.press_enter();
    running.exits_with(1, &["entry 1234-0 has different fields or values", "--replace"]);
    import(&old, &new, "--check").exits_with(1, &["entry 1234-0"]);
    import(&old, &new, "--replace").exits_with(0, &["Equal"]);
    old.assert_copied(&mut new, "s");
    import(&old, &new, "--final-check sample").exits_with(0, &["only a sample"]);
}
