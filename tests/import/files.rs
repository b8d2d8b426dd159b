//! RDB files as the source.

use std::process::Command;

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Flavor, RedisServer};

use crate::import::client::{Client, number, wait_until};
use crate::import::program::Import;

/// Keys of each type and encoding, and records that are not keys. Errors for unsupported commands are ignored.
fn add_other_keys(old: &mut Client) -> i64 {
    let long = "x".repeat(9000);
    let script = format!(
        "SET text {long};SET number 12345;RPUSH list a 1 {long};SADD ints 1 2;SADD set a;SADD large-set {long};\
         ZADD zset 1.5 a;ZADD large-zset inf {long};HSET hash f v;HSET large-hash f {long};PFADD hll a;\
         HSET fields f v g v;HEXPIRE fields 9999 FIELDS 1 f;HSET large-fields f {long} g v;\
         HEXPIRE large-fields 9999 FIELDS 1 f;ARSET array 7 a 12 1.5 {long};ARINSERT array z;EXPIRE set 9999;\
         CONFIG SET maxmemory-policy allkeys-lfu"
    );
    for line in script.split(';') {
        drop(old.send(line));
    }
    let function = "#!lua name=f\nredis.register_function('f', function() return 1 end)";
    old.connection.command(&["FUNCTION", "LOAD", function]).expect("a reply");
    old.number("DBSIZE")
}

fn a_dump_is_imported(flavor: Flavor) {
    let server = RedisServer::start_flavor(flavor, &[]);
    let cluster = Cluster::start(1, 2);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    let others = add_other_keys(&mut old);
    old.fill("orders", 1..=1500);
    old.run(
        "XADD orders 2000-1 other fields and 7; XGROUP CREATE orders g 0; EXPIRE orders 7200;
         XREADGROUP GROUP g alice COUNT 120 STREAMS orders >; XCLAIM orders g bob 0 110-0 IDLE 3600000 RETRYCOUNT 9;
         XDEL orders 200-0 1500-0; XGROUP CREATE empty g $ MKSTREAM; SELECT 3; XADD three 1-1 f v; SELECT 0",
    );
    old.send("XNACK orders g FAIL IDS 1 7-0");
    old.run("XADD brief 1-1 f v; PEXPIRE brief 500; SAVE");
    wait_until("a stream has expired", || old.number("EXISTS brief") == 0);
    let line = format!(
        "{} --to 127.0.0.1:{} --streams-only",
        server.directory().join("dump.rdb").display(),
        new.port
    );

    Import::start(&format!("{line} --dry-run"), &[]).exits_with(0, &["Would copy 3 streams, 1,500 entries"]);
    let printed = Import::start(&line, &[])
        .exits_with(0, &["The file was saved", "Equal: 3 streams, 1,500 entries, 2 groups"]);
    let counts =
        printed.lines().filter(|line| line.contains(" of type ")).map(|line| line.split_whitespace().next());
    assert_eq!(counts.flatten().flat_map(str::parse::<i64>).sum::<i64>(), others);
    old.assert_copied(&mut new, "orders empty");
    assert!((6600..=7202).contains(&new.number("TTL orders")));
    assert!(number(&new.send("XPENDING orders g 110 110 1").items()[0].items()[2]) >= 3_598_000);
    Import::start(&format!("{line} --check=sample"), &[]).exits_with(0, &["Equal"]);
    Import::start(&format!("{line} --db 3 --to-db 5"), &[])
        .exits_with(0, &["database 0, which was not selected"]);
    new.run("SELECT 5");
    assert_eq!(new.number("XLEN three"), 1);
}

#[test]
fn a_dump_from_the_distributions_redis_is_imported() {
    a_dump_is_imported(Flavor::Distribution);
}

#[test]
fn a_dump_of_the_newest_redis_is_imported() {
    a_dump_is_imported(Flavor::Newest);
}

#[test]
fn a_dump_of_valkey_is_imported() {
    a_dump_is_imported(Flavor::Valkey);
}

#[test]
fn invalid_files_write_nothing_and_suggest_a_fix() {
    let server = RedisServer::start(&[]);
    let cluster = Cluster::start(1, 1);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    old.run("CONFIG SET rdbcompression no; XADD s 1-0 f precious; SAVE");
    let dump = std::fs::read(server.directory().join("dump.rdb")).unwrap();
    let mut flipped = dump.clone();
    flipped[dump.windows(8).position(|text| text == b"precious").unwrap()] ^= 1;
    let files: [(&str, &[u8]); 4] = [
        ("cut.rdb", &dump[..dump.len() - 9]),
        ("flipped.rdb", &flipped),
        ("saved", &dump),
        ("a.rdb.gz", b"\x1f\x8b"),
    ];
    for (name, bytes) in files.into_iter() {
        std::fs::write(server.directory().join(name), bytes).unwrap();
    }
    let to = format!("--to=127.0.0.1:{}", new.port);
    let run = |arguments: &[&str]| {
        let output = Command::new(binary()).args(arguments).current_dir(server.directory()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for (arguments, expected) in [
        (&["cut.rdb"][..], "cut.rdb is truncated"),
        (&["flipped.rdb"], "its checksum is invalid"),
        (&["a.rdb.gz"], "decompress it first"),
        (&["missing.rdb"], "cannot read missing.rdb"),
        (&["."], "specify the RDB file itself"),
        (&["dump.rdb", "--follow"], "remove --follow"),
    ] {
        let (status, error) = run(&[&["import", &to], arguments].concat());
        assert!(status == Some(2) && error.contains(expected), "{error}");
    }
    assert_eq!(new.number("DBSIZE"), 0);
    let (_, error) =
        run(&["restore", "dump.rdb", "--address", &format!("127.0.0.1:{}", cluster.http_port(0))]);
    assert!(error.contains("rivermark import"), "{error}");
    assert_eq!(run(&["import", &to, "saved"]).0, Some(0));
}
