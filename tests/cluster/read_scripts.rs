//! Read-only scripts are reads.

use std::time::{Duration, Instant};

use rivermark_tests::cluster::text_of;
use rivermark_tests::keys::{is_error, pipeline, run, words};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

const GET: &str = "return(redis.call('GET',KEYS[1]))";

fn log_entries(connection: &mut Connection) -> u64 {
    let text = text_of(&run(connection, "INFO replication"));
    let value = text.lines().find_map(|line| line.strip_prefix("master_repl_offset:"));
    value.and_then(|value| value.parse().ok()).expect("INFO has the field")
}

#[test]
fn they_see_the_latest_write_and_take_no_log_entry() {
    let cluster = Cluster::start(3, 1);
    let writer = &mut cluster.connect(0);
    let hash = text_of(&run(writer, &format!("SCRIPT LOAD {GET}")));
    let library = "#!lua name=l\nredis.register_function{function_name='get', flags={'no-writes'}, \
                   callback=function(keys) return redis.call('GET', keys[1]) end}";
    writer.command(&["FUNCTION", "LOAD", library]).expect("a reply");
    let reads = [
        format!("EVALSHA_RO {hash} 1 k"),
        format!("EVAL_RO {GET} 1 k"),
        "FCALL get 1 k".to_owned(),
        "GET k".to_owned(),
    ];
    for node in 0..3 {
        let reader = &mut cluster.connect(node);
        run(writer, &format!("SET k {node}"));
        // The first call with a source may be logged.
        pipeline(reader, &reads);
        let before = log_entries(reader);
        for _ in 0..50 {
            assert!(pipeline(reader, &reads).iter().all(|reply| text_of(reply) == node.to_string()));
        }
        let entries = log_entries(reader) - before;
        assert!(entries < 10, "{entries} log entries");
    }
}

#[test]
fn they_keep_their_place_among_writes_and_get_distinct_times() {
    let cluster = Cluster::start(3, 1);
    let client = &mut cluster.connect(1);
    let read = format!("EVAL_RO {GET} 1 k");
    let time = "EVAL_RO return(redis.call('TIME')[1]*1000000+redis.call('TIME')[2]) 1 k".to_owned();
    for round in 0..5 {
        run(client, "SET k before");
        let replies = pipeline(
            client,
            &[read.clone(), time.clone(), time.clone(), "SET k after".to_owned(), read.clone()],
        );
        assert_eq!([0, 4].map(|index| text_of(&replies[index])), ["before", "after"], "round {round}");
        let times = pipeline(client, &[time.clone(), time.clone()]);
        assert!(
            matches!(times[..], [Reply::Integer(first), Reply::Integer(second)] if first < second),
            "{times:?}"
        );
    }
}

#[test]
fn a_long_one_holds_up_no_write_and_can_be_killed() {
    let cluster = Cluster::start_with(3, 1, "script-timeout-ms = 5000");
    let [reader, other] = &mut [1, 2].map(|node| cluster.connect(node));
    let endless = "while(redis.call('EXISTS',KEYS[1])==1)do(tostring)(1)end";
    assert!(run(reader, &format!("EVAL_RO {endless} 1 k")).is_null());
    run(other, "SET k v");
    reader.send(&encode(&words(&format!("EVAL_RO {endless} 1 k")))).expect("sent");
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(run(other, "INCR count"), Reply::Integer(1));
    assert_eq!(text_of(&run(other, "SCRIPT KILL")), "OK");
    assert!(is_error(&reader.reply().expect("a reply"), "ERR Script killed"));
}

#[test]
fn slow_ones_hold_up_none_of_another_shard() {
    let cluster = Cluster::start_with(1, 2, "script-timeout-ms = 5000");
    let other = &mut cluster.connect(0);
    let endless = "while(redis.call('EXISTS',KEYS[1])==1)do(tostring)(1)end";
    let (slow, quick) = (format!("EVAL_RO {endless} 1 a"), format!("EVAL_RO {GET} 1 b"));
    pipeline(other, &[slow.clone(), quick.clone(), "SET a v".to_owned(), "SET b v".to_owned()]);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut readers = Vec::from_iter((0..cores + 2).map(|_| cluster.connect(0)));
    for reader in &mut readers {
        reader.send(&encode(&words(&slow))).expect("sent");
    }
    std::thread::sleep(Duration::from_millis(300));
    let began = Instant::now();
    assert_eq!(text_of(&run(other, &quick)), "v");
    assert!(began.elapsed() < Duration::from_secs(4), "it has waited for a script that runs for 5 s");
}

#[test]
fn those_without_keys_follow_their_first_key_when_the_only_shard_is_split() {
    let cluster = Cluster::start(1, 1);
    let script = "return(redis.call('EXISTS',ARGV[1]))";
    let lines = Vec::from_iter((0..20).map(|key| format!("EVAL_RO {script} 0 key-{key}")));
    for shards in ["3", "1", "4"] {
        std::thread::scope(|scope| {
            let resharding = scope.spawn(|| cluster.operate(&["reshard", shards, "--force"]));
            let reader = &mut cluster.connect(0);
            while !resharding.is_finished() {
                assert_eq!(pipeline(reader, &lines), vec![Reply::Integer(0); lines.len()]);
            }
            assert!(resharding.join().expect("it ends").status.success());
        });
    }
}
