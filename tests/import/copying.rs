//! What one run copies, leaves behind and checks.

use std::time::{Duration, Instant};

use rivermark_tests::Reply;

use crate::import::client::{Client, both_sides, fields, number, wait_until};
use crate::import::program::{Import, import};

#[test]
fn streams_are_copied_with_their_groups_counters_and_ttls() {
    let (mut old, mut new, _servers) = both_sides();
    old.fill("orders", 1..=1500);
    old.fill("holes", 1..=9);
    old.run(
        "XGROUP CREATE orders billing 0; XREADGROUP GROUP billing alice COUNT 1200 STREAMS orders >;
         XACK orders billing 2-0; XCLAIM orders billing bob 0 1-0 IDLE 3600000 RETRYCOUNT 9;
         XREADGROUP GROUP billing idler STREAMS orders 0; XGROUP CREATE orders late $; EXPIRE orders 7200;
         XTRIM holes MAXLEN 7; XDEL holes 5-0 9-0; XGROUP CREATE holes future 99-0;
         XGROUP CREATE empty g $ MKSTREAM; XADD drained 5-5 f v; XDEL drained 5-5;
         XADD größe\x1b 18446744073709551615-18446744073709551615 f 1 f 2 \0 \r\nx;
         SELECT 3; XADD orders 1-1 in three; SELECT 0",
    );
    old.connection.command(&[&b"XADD"[..], b"\xff \0", b"1-1", b"", b"\xfe"]).expect("a reply");
    let totals = "Equal: 7 streams, 1,508 entries, 4 groups, 1,199 pending entries";
    import(&old, &new, "").exits_with(0, &[totals]);

    old.assert_copied(&mut new, "orders holes empty drained größe\x1b");
    let binary = [&b"XRANGE"[..], b"\xff \0", b"-", b"+"];
    assert_eq!(new.connection.command(&binary).unwrap(), old.connection.command(&binary).unwrap());
    assert!((6600..=7202).contains(&new.number("TTL orders")));
    let idle = number(&new.send("XPENDING orders billing - + 1").items()[0].items()[2]);
    assert!((3_598_000..4_200_000).contains(&idle), "{idle}");
    if old.is_at_least(7, 0) {
        assert_eq!(fields(&new.send("XINFO GROUPS orders").items()[0])["lag"], Reply::Integer(300));
    }
    import(&old, &new, "").exits_with(0, &["Copied 0 entries", totals]);
    old.run("SELECT 3");
    new.run("SELECT 3");
    old.assert_copied(&mut new, "orders");
}

#[test]
fn uncopied_data_is_listed_by_a_dry_run_and_by_the_import() {
    let (mut old, mut new, _servers) = both_sides();
    old.run("SET lock\x1b[2J 1; HSET a f v; HSET b f v; XADD s 1-0 f v; XGROUP CREATE s g 0");
    old.run("XREADGROUP GROUP g alice STREAMS s >; XDEL s 1-0");
    for (id, bytes) in [("2-0", (16 << 20) - 70_000), ("3-0", (16 << 20) - 10), ("4-0", 17 << 20), ("5-0", 1)]
    {
        old.connection.command(&["XADD", "s", id, "f", &"x".repeat(bytes)]).expect("a reply");
    }
    let listed = [
        "2 keys of type hash",
        r#"1 key of type string: "lock\x1b[2J""#,
        r#""s": entry 3-0, which exceeds the limit of 16 MiB"#,
        r#""s": entry 4-0, which exceeds"#,
        r#""s": 1 pending entry whose data is deleted"#,
        "1 stream, 2 entries, 1 group, 0 pending entries",
    ];
    import(&old, &new, "--dry-run").exits_with(1, &listed);
    assert_eq!(new.number("DBSIZE"), 0);
    import(&old, &new, "--streams-only").exits_with(1, &listed);
    import(&old, &new, "--streams-only --accept entries").exits_with(0, &listed);
    assert_eq!(new.number("XLEN s"), 2);
}

#[test]
fn options_choose_streams_databases_and_entries() {
    let (mut old, mut new, _servers) = both_sides();
    old.run("SELECT 1; XADD orders:one 1-0 f v; SELECT 2; XADD orders:two 1-0 f v; SELECT 0");
    old.run("XADD orders:tmp 1-0 f v; XADD other 1-0 f v; XADD jobs 1-0 f v");
    old.fill("orders:eu", 86_399_900..=86_400_199);
    let options = "--match orders:* --match jobs --exclude *:tmp --db 0,2-3 --since 1970-01-02";
    import(&old, &new, options)
        .exits_with(0, &["Equal: 3 streams, 200 entries", "database 1, which was not selected"]);
    assert_eq!([new.number("EXISTS orders:eu jobs"), new.number("DBSIZE")], [2, 2]);
    old.run("XDEL orders:eu 86400100-0");
    import(&old, &new, options).exits_with(0, &["Equal: 3 streams, 199 entries"]);
    assert_eq!(new.send("XRANGE orders:eu - +"), old.send("XRANGE orders:eu 86400000 +"));
    let one_database = format!("127.0.0.1:{}/1 --to 127.0.0.1:{}", old.port, new.port);
    Import::start(&one_database, &[]).exits_with(0, &["Equal: 1 stream, 1 entry"]);
    Import::start(&format!("{one_database}/7"), &[]).exits_with(0, &["Equal: 1 stream, 1 entry"]);
    new.run("SELECT 7");
    assert_eq!(new.number("XLEN orders:one"), 1);
    for options in ["--match orders", "--match jobs --match orders --check", "--match orders --dry-run"] {
        import(&old, &new, options).exits_with(2, &["--match orders selects no stream"]);
    }
    import(&old, &new, "--db 9").exits_with(2, &["No streams found"]);
}

/// Only Redis 7.0 lets XSETID go below a deleted entry in one step. Later ones load such streams from its files.
#[test]
fn a_last_id_that_was_set_back_is_copied_unchanged() {
    let (mut old, mut new, _servers) = both_sides();
    old.run("XADD s 1000-0 n 1; XADD s 99999999999999-0 n 2; XDEL s 99999999999999-0");
    if old.send("XSETID s 2000-0").is_error() {
        old.run("XSETID s 99999999999999-0 MAXDELETEDID 1-0; XSETID s 2000-0");
    }
    for change in ["XGROUP CREATE s g 0", "XADD s 3000-0 n 3; XADD s 4000-0 n 4; XDEL s 4000-0"] {
        old.run(change);
        import(&old, &new, "").exits_with(0, &["Equal"]);
        old.assert_copied(&mut new, "s");
        let Reply::Bulk(payload) = old.send("DUMP s") else { panic!("no payload") };
        let restored = new.connection.command(&[&b"RESTORE"[..], b"s", b"0", &payload, b"REPLACE"]).unwrap();
        assert!(!restored.is_error(), "{restored:?}");
        old.assert_copied(&mut new, "s");
    }
    old.run("FLUSHALL");
    import(&new, &old, "").exits_with(0, &["Equal: 1 stream, 2 entries"]);
}

/// A server closes the connection of a client whose reply exceeds the limit.
#[test]
fn pages_stay_small_when_entries_grow() {
    let (mut old, mut new, _servers) = both_sides();
    old.fill("s", 1..=3000);
    old.run_all((3001..=3100).map(|id| format!("XADD s {id}-0 n {}", "x".repeat(256 << 10))));
    old.fill("s", 3101..=3101);
    let limit = |side: &mut Client, limit| {
        let set = ["CONFIG", "SET", "client-output-buffer-limit", &format!("normal {limit} 0 0")];
        assert!(!side.connection.command(&set).unwrap().is_error());
    };
    limit(&mut old, "2mb");
    limit(&mut new, "4mb");
    import(&old, &new, "--retry-for 0 --rate 500MB").exits_with(0, &["Equal: 1 stream, 3,101 entries"]);
    old.run("FLUSHALL");
    import(&new, &old, "--retry-for 0").exits_with(0, &["Equal: 1 stream, 3,101 entries"]);
    limit(&mut old, "16mb");
    old.run("ACL SETUSER default -@scripting");
    import(&old, &new, "--retry-for 0 --dry-run --rate 1000MB").exits_with(0, &["3,101 entries"]);
}

#[test]
fn small_streams_share_their_transactions() {
    let (mut old, mut new, _servers) = both_sides();
    old.run_all((0..2000).map(|key| format!("XADD {key} 1-0 f v")));
    import(&old, &new, "").exits_with(0, &["Equal: 2,000 streams"]);
    let statistics = new.text("INFO commandstats");
    let calls = statistics.split("cmdstat_exec:calls=").nth(1).and_then(|rest| rest.split(',').next());
    assert!(calls.unwrap().parse::<u32>().unwrap() < 500, "{calls:?}");
}

#[test]
fn a_rate_limit_slows_reads() {
    let (mut old, new, _servers) = both_sides();
    old.fill("s", 1..=1000);
    let start = Instant::now();
    import(&old, &new, "--rate 100kB").exits_with(0, &["Equal"]);
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[test]
fn the_check_names_each_kind_of_difference() {
    let (mut old, mut new, _servers) = both_sides();
    let cases = [
        ("DEL {}", "it is missing at the target"),
        ("XADD {} 9-0 f v", "the last id is 5-0 at the source and 9-0 at the target"),
        ("XDEL {} 4-0", "entry 4-0 is missing at the target"),
        ("EXPIRE {} 9999", "the TTL differs"),
        ("XGROUP DESTROY {} g", r#"group "g" is missing at the target"#),
        ("XGROUP CREATE {} h 0", r#"group "h" exists only at the target"#),
        ("XGROUP SETID {} g 1-0", r#"the last-delivered-id of group "g" is 2-0 at the source and 1-0"#),
        ("XGROUP SETID {} g 2-0 ENTRIESREAD 1", r#"entries-read of group "g" differs"#),
        ("XGROUP CREATECONSUMER {} g bob", r#"only one side has consumer "bob""#),
        ("XACK {} g 1-0", "pending entry 1-0"),
        ("XCLAIM {} g alice 0 3-0 FORCE", "pending entry 3-0"),
        ("XCLAIM {} g alice 0 2-0 RETRYCOUNT 7", "pending entry 2-0"),
        ("XCLAIM {} g alice 0 2-0 IDLE 3600000 JUSTID", "pending entry 2-0"),
    ];
    for key in 0..cases.len() {
        old.fill(&key.to_string(), 1..=5);
        old.run(&format!("XGROUP CREATE {key} g 0; XREADGROUP GROUP g alice COUNT 2 STREAMS {key} >"));
    }
    import(&old, &new, "").exits_with(0, &[]);
    new.run_all(cases.iter().enumerate().map(|(key, (change, _))| change.replace("{}", &key.to_string())));
    new.run("XADD own 1-0 f v");
    let printed =
        import(&old, &new, "--check").exits_with(1, &["Not equal: 13 of 13", r#"1 stream, such as "own""#]);
    for (key, (_, expected)) in cases.iter().enumerate() {
        assert!(printed.contains(&format!("\"{key}\": {expected}")), "{expected}");
    }

    for (side, value) in [(&mut old, "a"), (&mut new, "b")] {
        side.run_all((1..=700).map(|id| format!("XADD one {id} f {}", if id == 555 { value } else { "x" })));
        side.run_all(
            (1..=700).map(|id| format!("XADD most {id} f {}", if id % 680 > 20 { value } else { "x" })),
        );
    }
    import(&old, &new, "--match one --check=full")
        .exits_with(1, &["entry 555-0 has different fields or values"]);
    import(&old, &new, "--match most --check=sample")
        .exits_with(1, &["entry 21-0 has different fields or values"]);
}

#[test]
fn a_full_target_stops_the_import_until_it_has_free_memory() {
    let (mut old, mut new, _servers) = both_sides();
    old.fill("s", 1..=300);
    new.run("CONFIG SET maxmemory 1");
    wait_until("writes are refused", || new.send("XADD probe * f v").is_error());
    import(&old, &new, "").exits_with(2, &["OOM", "Raise its maxmemory", "Run the same command again"]);
    new.run("CONFIG SET maxmemory 0");
    wait_until("writes are taken", || !new.send("XADD probe * f v").is_error());
    import(&old, &new, "").exits_with(0, &[]);
    old.assert_copied(&mut new, "s");
}
