//! `--values`: strings, hashes, sets, sorted sets and lists.

use rivermark_tests::{Cluster, Flavor, RedisServer, Reply};

use crate::import::client::{Client, both_sides, number, wait_until};
use crate::import::program::{Import, import};
use crate::import::redis_cluster::RedisCluster;

const SMALL: &str =
    "SET text a; HSET hash f 1 g 2; SADD set a b; ZADD zset 0.1 a -inf b 1e300 c; RPUSH list a b a";
const LARGE: &str = "large-hash large-set large-zset large-list";

/// Adds members to each of the [`LARGE`] collections.
fn fill(client: &mut Client, numbers: std::ops::Range<u32>) {
    client.run_all(numbers.flat_map(|n| {
        [
            format!("HSET large-hash f{n} {n}"),
            format!("SADD large-set m{n}"),
            format!("ZADD large-zset {n}.1 m{n}"),
            format!("RPUSH large-list {}", n % 7),
        ]
    }));
}

/// The type and the members, read without the import's paging.
fn contents(client: &mut Client, key: &str) -> (String, Vec<String>) {
    let kind = client.text(&format!("TYPE {key}"));
    let mut texts =
        |line: String| client.send(&line).items().iter().filter_map(Reply::text).collect::<Vec<_>>();
    let scored = |pair: &[String]| format!("{} {}", pair[0], pair[1].parse::<f64>().expect("a score"));
    let mut members = match kind.as_str() {
        "hash" => texts(format!("HGETALL {key}")).chunks(2).map(|pair| pair.join(" ")).collect(),
        "set" => texts(format!("SMEMBERS {key}")),
        "zset" => texts(format!("ZRANGE {key} 0 -1 WITHSCORES")).chunks(2).map(scored).collect(),
        "list" => texts(format!("LRANGE {key} 0 -1")),
        _ => texts(format!("MGET {key}")),
    };
    if kind != "list" {
        members.sort();
    }
    (kind, members)
}

fn are_copied(old: &mut Client, new: &mut Client, keys: &str) -> bool {
    keys.split(' ').all(|key| contents(old, key) == contents(new, key))
}

#[test]
fn values_are_copied_only_on_request_and_with_their_deadlines() {
    let (mut old, mut new, (server, _cluster)) = both_sides();
    old.run(SMALL);
    fill(&mut old, 0..2500);
    old.run("XADD s 1-0 f v; EXPIRE text 900; EXPIRE hash 900; EXPIRE large-set 900; SET cache:1 x");
    old.run("SELECT 3; SET three 3; SELECT 0; SAVE");
    old.connection.command(&["SET", "empty", ""]).expect("a reply");
    let file = format!("{} --to 127.0.0.1:{}", server.directory().join("dump.rdb").display(), new.port);
    Import::start(&file, &[]).exits_with(1, &["11 values. Add --values or --streams-only"]);
    assert_eq!(new.number("DBSIZE"), 0);
    Import::start(&format!("{file} --streams-only"), &[]).exits_with(0, &["11 values", "Equal: 1 stream"]);
    import(&old, &new, "--streams-only --follow --finish-when-idle 1s")
        .exits_with(0, &["12 values", r#"of type list: "large-list", "list""#, "Equal: 1 stream"]);
    import(&old, &new, "--values --dry-run").exits_with(0, &["Would copy 1 stream", "12 values"]);
    import(&old, &new, "--values --check").exits_with(1, &["Not equal: 0 of 1 stream, 12 of 12 values"]);
    assert_eq!(new.number("DBSIZE"), 1);

    import(&old, &new, "--values --match cache").exits_with(2, &["selects no stream or value"]);
    import(&old, &new, "--values --match three --db 3 --to-db 5")
        .exits_with(0, &["Equal: 0 streams", "1 value"]);
    import(&old, &new, "--values --exclude cache:*").exits_with(0, &["0 pending entries, 11 values"]);
    assert!(are_copied(&mut old, &mut new, &format!("text empty hash set zset list {LARGE}")));
    for key in ["text", "hash", "large-set"] {
        assert!((700..=901).contains(&new.number(&format!("TTL {key}"))), "{key}");
    }
    assert_eq!([new.number("TTL list"), new.number("EXISTS cache:1")], [-1, 0]);

    new.run("LSET large-list 2000 x; PERSIST text; SET mine 1");
    let differences =
        [r#""large-list": the contents differ"#, r#""text": the TTL differs"#, r#"2 values, such as "mine""#];
    import(&old, &new, "--values --check").exits_with(1, &differences);
    new.run("SELECT 5");
    assert_eq!(new.text("GET three"), "3");
}

#[test]
fn following_mirrors_changes_deletions_and_new_types() {
    let (mut old, mut new, _servers) = both_sides();
    old.run(SMALL);
    fill(&mut old, 0..1500);
    old.run("XADD s 1-0 f v; SET early 1; EXPIRE large-zset 900");
    let mut running = import(&old, &new, "--values --follow");
    running.prints("press Enter");
    old.run(
        "MULTI; DEL text hash set; RPUSH hash a; XADD set 1-0 f v; SET s 1; EXPIRE zset 900; LPUSH list c; SET fresh 1;
         HDEL large-hash f7; HSET large-hash f8 x; SREM large-set m7; ZREMRANGEBYSCORE large-zset 0 20;
         ZADD large-zset 9999 m100; PERSIST large-zset; LPOP large-list; EXEC",
    );
    let keys = format!("text hash set s zset list fresh {LARGE}");
    fill(&mut old, 1500..1600);
    wait_until("the changes are copied", || {
        new.text("TYPE set") == "stream" && are_copied(&mut old, &mut new, &keys)
    });
    assert!(!running.printed().contains("Left alone"));

    new.run("SET early mine");
    old.run("SET early 2; RPUSH large-list last");
    running.prints(r#"Left alone: "early": another client changed it"#);
    assert_eq!(running.finish(|| ()), 1);
    running.prints("Not equal: 0 of 1 stream, 1 of 10 values");
    assert!(are_copied(&mut old, &mut new, &keys));
    assert!(new.number("TTL zset") > 0 && new.number("TTL large-zset") == -1);
    assert_eq!(new.text("GET early"), "mine");
}

#[test]
fn foreign_values_are_overwritten_only_on_request_and_not_after_the_switch() {
    let (mut old, mut new, _servers) = both_sides();
    old.run(&format!("{SMALL}; XADD s 1-0 f v"));
    fill(&mut old, 0..1500);
    // As an interrupted import leaves them.
    fill(&mut new, 0..700);
    new.run("SET text mine; HSET hash own 1; SET list mine");
    let named = [
        r#"Left alone: "text""#,
        r#"Left alone: "hash""#,
        "add --replace",
        r#""list": the key holds a different"#,
    ];
    import(&old, &new, "--values --dry-run").exits_with(1, &named);
    import(&old, &new, "--values --dry-run --replace").exits_with(1, &["Would replace 2 values"]);
    import(&old, &new, "--values").exits_with(1, &[&named[..], &["3 of 9 values"]].concat());
    assert!(are_copied(&mut old, &mut new, LARGE) && new.text("GET text") == "mine");
    import(&old, &new, "--values --replace").exits_with(1, &["1 of 9 values", "differed at the target: 2."]);
    assert!(are_copied(&mut old, &mut new, "text hash") && new.text("GET list") == "mine");

    new.run("XADD s 2-0 f v; SET text newer; SREM large-set m1");
    import(&old, &new, "--values --replace").exits_with(1, &["programs have switched over"]);
    assert_eq!((new.text("GET text"), new.number("SCARD large-set")), ("newer".to_owned(), 1499));
    import(&new, &old, "--values --replace --exclude list").exits_with(0, &["8 values"]);
    assert!(are_copied(&mut old, &mut new, &format!("text hash set zset {LARGE}")));
}

#[test]
fn values_that_only_the_target_has_are_saved_and_deleted_on_request() {
    let (mut old, mut new, (server, _cluster)) = both_sides();
    old.run("RPUSH q:jobs a b; ZADD q:later 1 c; HSET q:job f v; SET q:count 1");
    import(&old, &new, "--values").exits_with(0, &["4 values"]);
    old.run("DEL q:jobs q:later q:job");
    new.run("RPUSH other a");
    let options = "--values --match q:* --follow --finish-when-idle 1s";
    let printed =
        import(&old, &new, options).exits_with(0, &[r#"only at the target: "q:jobs", "q:later""#, "--prune"]);
    assert!(!printed.contains("Start producers"), "{printed}");
    import(&old, &new, "--values --match q:* --prune --dry-run")
        .exits_with(0, &["Would save and delete at the target", r#""q:job""#, r#""q:later""#]);
    assert_eq!(new.number("DBSIZE"), 5);

    let saved = server.directory().join("saved.jsonl");
    import(&old, &new, &format!("{options} --prune --save {}", saved.display()))
        .exits_with(0, &["Deleted 3 values that only the target had", "Start producers"]);
    assert_eq!([new.number("DBSIZE"), new.number("EXISTS other q:count")], [2, 2]);
    let saved = std::fs::read_to_string(saved.with_added_extension("values")).expect("the file was written");
    assert!(["q:jobs", "q:later", "q:job\r\n"].iter().all(|key| saved.contains(key)), "{saved}");
}

#[test]
fn an_empty_queue_may_be_selected_but_a_mistyped_pattern_or_source_is_noticed() {
    let (mut old, mut new, _servers) = both_sides();
    new.run("SET kept 1");
    import(&old, &new, "--values --prune").exits_with(2, &["the source has no keys"]);
    old.run("RPUSH mail a; XADD kept 1-0 f v");
    let options = "--values --prune --follow --finish-when-idle 1s";
    import(&old, &new, &format!("{options} --match mail --match empty")).exits_with(0, &["Start producers"]);
    old.run("ZADD later 1 a");
    let printed = import(&old, &new, &format!("{options} --match mail --match ltaer")).exits_with(
        0,
        &[r#"a --match selects no key, and these lists and sorted sets are not selected: "later""#],
    );
    assert!(!printed.contains("Start producers"), "{printed}");
    import(&old, &new, options).exits_with(1, &[r#"Left alone: "kept""#]);
    assert_eq!(new.text("GET kept"), "1");
}

#[test]
fn a_queue_whose_workers_keep_up_is_not_taken_for_idle() {
    let (mut old, new, _servers) = both_sides();
    old.run("SET result 1");
    let mut all = import(&old, &new, "--values --follow --finish-when-idle 1s");
    let some = import(&old, &new, "--values --follow --finish-when-idle 1s --match result");
    wait_until("both have noticed", || {
        old.run("MULTI; RPUSH jobs a; LPOP jobs; EXEC");
        all.printed().contains("clients push to lists") && some.printed().contains("clients still push")
    });
    assert!(!some.exits_with(0, &["Equal"]).contains("Start producers"));
    all.prints("Start producers");
}

#[test]
fn nothing_is_pruned_while_programs_use_the_target() {
    let (mut old, mut new, (server, _cluster)) = both_sides();
    old.run("SET count 1");
    new.run("RPUSH jobs a");
    let options = format!("--values --prune --save {}", server.directory().join("saved.jsonl").display());
    let mut running = import(&old, &new, &options);
    assert_eq!(running.finish(|| new.run("RPUSH jobs b")), 2);
    running.prints(r#"another client has written "jobs""#);

    let mut worker = Client::open(new.port);
    let waiting = std::thread::spawn(move || worker.send("BLPOP wake 0"));
    wait_until("the worker waits", || new.text("INFO clients").contains("blocked_clients:1"));
    import(&old, &new, &options).exits_with(2, &["clients are waiting there for jobs"]);
    new.run("RPUSH wake a");
    waiting.join().expect("it is woken");
    assert_eq!([new.number("EXISTS jobs"), new.number("EXISTS count")], [1, 0]);
}

fn values_come_from_a_file_and_from_dumps(flavor: Flavor) {
    let server = RedisServer::start_flavor(flavor, &[]);
    let cluster = Cluster::start(1, 2);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    old.run(SMALL);
    fill(&mut old, 0..2500);
    let long = "ab".repeat(5000);
    old.run(&format!(
        "SET compressed {long}; SET number -70000; SADD numbers 1 -300 5000000000; EXPIRE hash 900"
    ));
    old.run(&format!("CONFIG SET list-compress-depth 1; RPUSH deep {long} 7 {long} {long} -9 {long}"));
    let library = "#!lua name=own\nredis.register_function('greet', function() return 'hello' end)";
    old.connection.command(&["FUNCTION", "LOAD", library]).expect("a reply");
    old.run("SAVE");
    let keys = format!("text hash set zset list compressed number numbers deep {LARGE}");

    let file =
        format!("{} --to 127.0.0.1:{} --values", server.directory().join("dump.rdb").display(), new.port);
    Import::start(&format!("{file} --dry-run"), &[]).exits_with(0, &["13 values"]);
    Import::start(&file, &[]).exits_with(0, &["Equal", "13 values"]);
    assert!(are_copied(&mut old, &mut new, &keys));
    assert!((700..=901).contains(&new.number("TTL hash")));
    assert_eq!(new.text("FCALL greet 0"), "hello");

    new.run("FLUSHALL");
    for key in keys.split(' ') {
        let Reply::Bulk(dump) = old.send(&format!("DUMP {key}")) else { panic!("no dump of {key}") };
        let mut restore = |dump: Vec<u8>| {
            let command = vec![b"RESTORE".to_vec(), key.into(), b"0".to_vec(), dump];
            new.connection.pipeline(&[command]).expect("a reply").remove(0)
        };
        assert!(restore(dump[1..].to_vec()).is_error(), "{key}");
        assert!(!restore(dump.to_vec()).is_error(), "{key}");
    }
    assert!(are_copied(&mut old, &mut new, &keys));
}

#[test]
fn values_come_from_a_file_and_from_dumps_of_the_distributions_redis() {
    values_come_from_a_file_and_from_dumps(Flavor::Distribution);
}

#[test]
fn values_come_from_a_file_and_from_dumps_of_the_newest_redis() {
    values_come_from_a_file_and_from_dumps(Flavor::Newest);
}

#[test]
fn values_come_from_a_file_and_from_dumps_of_valkey() {
    values_come_from_a_file_and_from_dumps(Flavor::Valkey);
}

#[test]
fn a_source_that_is_flushed_stops_the_import_of_values() {
    let (mut old, mut new, _servers) = both_sides();
    old.run(SMALL);
    let mut running = import(&old, &new, "--values --follow --replace");
    running.prints("press Enter");
    old.run("MULTI; FLUSHALL; SET text older; EXEC");
    running.exits_with(2, &["the source seems to have lost data", "5 values is missing"]);
    assert_eq!((new.number("DBSIZE"), new.text("GET text")), (5, "a".to_owned()));
}

#[test]
fn a_value_that_is_too_large_does_not_stop_the_others() {
    let (mut old, mut new, _servers) = both_sides();
    let fitting = (16 << 20) - 2048;
    let limit = 16 << 20;
    old.run(&format!("SETRANGE huge {} x; SETRANGE fits {fitting} x; EXPIRE fits 900", 3 * limit));
    old.run(&format!(
        "RPUSH long a {}; RPUSH queue a {} b; EXPIRE queue 900",
        "x".repeat(limit),
        "x".repeat(fitting)
    ));
    let failures =
        [r#""huge": the string is too large"#, r#""long": one of its members is too large"#, "2 of 4 values"];
    import(&old, &new, "--values").exits_with(1, &failures);
    assert!(are_copied(&mut old, &mut new, "fits queue") && new.number("EXISTS huge long") == 0);
}

#[test]
fn values_come_from_every_node_of_a_cluster_without_memory_usage() {
    let source = RedisCluster::start(Flavor::Distribution, 2, &["--rename-command", "MEMORY", ""]);
    let cluster = Cluster::start(1, 2);
    source.client(1).run("SET {a}text 1; RPUSH {a}list a b c d e f");
    source.client(0).run("HSET {b}hash f v; ZADD {b}zset 1 a");
    let mut new = Client::open(cluster.port(0));
    import(&source.client(0), &new, "--values").exits_with(0, &["4 values"]);
    assert!(are_copied(&mut source.client(1), &mut new, "{a}text {a}list"));
    assert!(are_copied(&mut source.client(0), &mut new, "{b}hash {b}zset"));
}

#[test]
fn what_rivermark_lacks_is_reported_as_left_behind() {
    let server = RedisServer::start_flavor(Flavor::Newest, &[]);
    let cluster = Cluster::start(1, 1);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    old.run("HSET fields f v g v; HSET plain f v");
    let mut expected = vec!["2 values"];
    // Older versions refuse it.
    if !old.send("ARSET array 7 a").is_error() {
        expected.push("1 key of type array");
    }
    import(&old, &new, "--values --dry-run").exits_with(expected.len() as i32 - 1, &expected);
    import(&old, &new, "--values --accept types").exits_with(0, &expected);
    assert!(are_copied(&mut old, &mut new, "fields plain"));
}

/// Returns whether each field has about this many seconds left, or -1.
fn have_seconds_left(client: &mut Client, key: &str, fields: &[(&str, i64)]) -> bool {
    fields.iter().all(|(field, seconds)| {
        let left = number(&client.send(&format!("HTTL {key} FIELDS 1 {field}")).items()[0]);
        if *seconds < 0 { left == *seconds } else { (seconds - 120..=seconds + 2).contains(&left) }
    })
}

fn fields_keep_their_deadlines(flavor: Flavor) {
    let server = RedisServer::start_flavor(flavor, &[]);
    let cluster = Cluster::start(1, 1);
    let mut old = Client::open(server.port());
    let mut new = Client::open(cluster.port(0));
    fill(&mut old, 0..2500);
    old.run("HSET small f0 0 f1 1 f2 2 f3 3; PFADD visitors a b c");
    let for_both = |client: &mut Client, line: &str| {
        client.run(&["small", "large-hash"].map(|key| line.replace("KEY", key)).join(";"));
    };
    let both_have = |client: &mut Client, fields: &[(&str, i64)]| {
        ["small", "large-hash"].iter().all(|key| have_seconds_left(client, key, fields))
    };
    for_both(&mut old, "HEXPIRE KEY 900 FIELDS 2 f0 f1");
    old.run("HSETEX gone PX 500 FIELDS 1 f v; SAVE");
    wait_until("a hash of the file has expired", || old.send("HGET gone f").is_null());
    let file = server.directory().join("dump.rdb");
    Import::start(&format!("{} --to 127.0.0.1:{} --values", file.display(), new.port), &[])
        .exits_with(0, &["Equal"]);
    assert!(both_have(&mut new, &[("f0", 900), ("f1", 900), ("f2", -1)]));
    old.run("PFCOUNT visitors");
    import(&old, &new, "--values --check").exits_with(0, &["Equal"]);
    for client in [&mut old, &mut new] {
        client.run_all((0..5000).map(|n| format!("PFADD visitors {n}")));
    }
    assert_eq!(new.number("PFCOUNT visitors"), old.number("PFCOUNT visitors"));
    for_both(&mut old, "HEXPIRE KEY 5000 FIELDS 1 f0");
    import(&old, &new, "--values --check").exits_with(1, &["the TTL of a field differs"]);

    new.run("FLUSHALL");
    let mut following = import(&old, &new, "--values --follow");
    following.prints("press Enter");
    for_both(&mut old, "HPERSIST KEY FIELDS 1 f1; HEXPIRE KEY 700 FIELDS 1 f2; HEXPIRE KEY 6 FIELDS 1 f3");
    wait_until("the deadlines are copied", || both_have(&mut new, &[("f0", 5000), ("f1", -1), ("f2", 700)]));
    // That the copy has lost a field by itself is no conflict.
    wait_until("a field has expired", || both_have(&mut new, &[("f3", -2)]));
    for_both(&mut old, "HSET KEY f1 changed");
    following.press_enter();
    following.exits_with(0, &["Equal"]);
    assert!(are_copied(&mut old, &mut new, "small large-hash"));
}

#[test]
fn fields_of_redis_keep_their_deadlines() {
    fields_keep_their_deadlines(Flavor::Newest);
}

#[test]
fn fields_of_valkey_keep_their_deadlines() {
    fields_keep_their_deadlines(Flavor::Valkey);
}

#[test]
fn functions_are_copied_and_missing_commands_are_named() {
    let (mut old, mut new, _servers) = both_sides();
    let load = |client: &mut Client, text: &str| {
        let code =
            format!("#!lua name=own\nredis.register_function('greet', function() return '{text}' end)");
        assert!(
            !client.connection.command(&["FUNCTION", "LOAD", "REPLACE", &code]).expect("a reply").is_error()
        );
    };
    old.run("XADD s 1-0 f v; GEOADD places 1 1 a; GEOADD places 2 2 b; DEL places");
    load(&mut old, "first");
    import(&old, &new, "").exits_with(0, &["Rivermark does not have: GEOADD (2)."]);
    load(&mut old, "second");
    for options in ["", "--check", "--dry-run"] {
        import(&old, &new, options).exits_with(1, &["the library own, which differs"]);
    }
    assert_eq!(new.text("FCALL greet 0"), "first");
    import(&old, &new, "--replace").exits_with(0, &[]);
    assert_eq!(new.text("FCALL greet 0"), "second");
    let mut following = import(&old, &new, "--follow");
    following.prints("press Enter");
    old.run("FUNCTION DELETE own");
    wait_until("the library is deleted", || new.send("FCALL greet 0").is_error());
}
