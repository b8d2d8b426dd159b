//! Values in backups.

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rivermark_tests::cluster::binary;
use rivermark_tests::values::Values;
use rivermark_tests::{Cluster, Reply, environment_number};

use crate::backup::operator::{Operator, ends, send, set_maxmemory};

fn format_of(operator: &Operator, name: &str) -> u8 {
    std::fs::read(operator.path(name)).expect("a backup")[8]
}

fn text(cluster: &Cluster, line: &str) -> String {
    send(cluster, line).text().unwrap_or_default()
}

/// `VALUES_COUNT` sets the number of keys.
#[test]
fn values_return_from_a_full_an_incremental_and_an_offline_backup() {
    let mut source = Cluster::start(1, 3);
    let operator = Operator::new();
    let values = Values { count: environment_number("VALUES_COUNT", 20_000) };
    send(&source, "CONFIG SET pipeline-order relaxed \n XADD s 1 f v");
    operator.succeeds(&source, "backup streams", "1 stream");
    values.write(&mut source.connect(0));
    send(&source, "SET changed 1 \n SET removed 1 \n SET retyped 1");
    let library = "#!lua name=own\nredis.register_function('greet', function() return 'hello' end)";
    source.connect(0).command(&["FUNCTION", "LOAD", library]).expect("a reply");
    operator.succeeds(&source, "backup full", "values and 1 stream");
    send(&source, "EVAL redis.call('INCR',KEYS[1]) 1 changed \n DEL removed retyped \n XADD retyped 1 f v");
    operator.succeeds(&source, "backup later --since full", "values and 2 streams");
    source.kill_all();
    let mut offline = Command::new(binary());
    offline.arg("backup").arg(operator.path("offline")).arg("--folder").arg(source.data().join("node-1"));
    ends(&mut offline, 0, "values and 2 streams");
    assert_eq!(["streams", "full", "later", "offline"].map(|name| format_of(&operator, name)), [1, 2, 2, 2]);
    for files in ["full later", "offline"] {
        let target = Cluster::start(1, 2);
        operator.succeeds(&target, &format!("restore {files}"), "values and 2 streams");
        values.verify(&mut target.connect(0));
        assert_eq!([text(&target, "GET changed"), text(&target, "TYPE retyped")], ["2", "stream"]);
        assert_eq!(text(&target, "FCALL greet 0"), "hello");
        assert_eq!(send(&target, "DBSIZE"), Reply::Integer(values.keys() as i64 + 3));
    }
}

#[test]
fn a_resumed_restore_names_a_collection_that_a_client_has_changed() {
    let source = Cluster::start(1, 1);
    let operator = Operator::new();
    for first in (0..4000).step_by(100) {
        send(
            &source,
            &format!("RPUSH list{}", (first..first + 100).map(|n| format!(" {n:01000}")).collect::<String>()),
        );
    }
    operator.succeeds(&source, "backup file", "1 value");
    for (change, code, expected) in
        [("RPUSH list client", 1, "changed by a client"), ("LLEN list", 0, "1 value")]
    {
        let target = Cluster::start(1, 1);
        set_maxmemory(&target, "1mb");
        operator.fails(&target, "restore file", "maxmemory");
        set_maxmemory(&target, "0");
        assert!(matches!(send(&target, change), Reply::Integer(2..4000)));
        ends(&mut operator.command(&target, "restore file"), code, expected);
        assert_eq!(send(&target, "LRANGE list 0 -1") == send(&source, "LRANGE list 0 -1"), code == 0);
    }
}

#[test]
fn a_merge_returns_the_dead_letters_that_waited_for_a_value_once() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    send(
        &cluster,
        "SET dead v \n XADD jobs 1 n 1 \n XGROUP CREATE jobs g 0 \n XGROUP SETPOLICY jobs g ACKWAIT 60000 DEADLETTER dead",
    );
    send(&cluster, "XREADGROUP GROUP g c STREAMS jobs > \n XNACK jobs g FATAL IDS 1 1");
    operator.succeeds(&cluster, "backup file", "1 value");
    send(&cluster, "FLUSHALL \n SET dead v");
    for _ in 0..2 {
        drop(operator.succeeds(&cluster, "restore file --merge", ""));
    }
    assert_eq!(send(&cluster, "DEL dead \n XLEN dead"), Reply::Integer(1));
}

#[test]
fn patterns_cover_values_a_merge_keeps_live_ones_and_old_locks_do_not_return() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    send(
        &cluster,
        "SET app:count 1 \n SADD app:done 1 2 \n SET app:same 1 \n SET other 1 \n SET lock mine PX 3000",
    );
    operator.succeeds(&cluster, "backup file", "5 values");
    cluster.wait_until("the lock expires", |it| send(it, "EXISTS lock") == Reply::Integer(0));
    send(&cluster, "INCR app:count \n DEL app:done other");
    operator.succeeds(&cluster, "restore file --match app:* --into old:", "3 values");
    assert_eq!([text(&cluster, "GET old:app:count"), text(&cluster, "GET other")], ["1", ""]);
    let printed = operator.succeeds(&cluster, "restore file --merge", "kept 1 live value that differs");
    assert!(printed.contains("app:count") && printed.contains("1 more value has expired"), "{printed}");
    assert_eq!([text(&cluster, "GET app:count"), text(&cluster, "GET other")], ["2", "1"]);
    assert_eq!(
        ["SCARD app:done", "EXISTS lock", "DBSIZE"].map(|line| send(&cluster, line)),
        [2, 0, 7].map(Reply::Integer)
    );
}

/// Makes the keys that BullMQ makes for a job.
fn add_job(cluster: &Cluster, queue: &str, data: &str) {
    let Reply::Integer(id) = send(cluster, &format!("INCR {queue}:id")) else { panic!("no counter") };
    send(
        cluster,
        &format!(
            "HSET {queue}:{id} data {data} \n LPUSH {queue}:wait {id} \n HSET {queue}:meta opts.maxLenEvents 10000
            XADD {queue}:events * event added"
        ),
    );
}

#[test]
fn a_merge_leaves_out_a_queue_whose_new_jobs_would_overwrite_the_restored_ones() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    for queue in ["bull:busy", "bull:idle"] {
        for _ in 0..3 {
            add_job(&cluster, queue, "old");
        }
    }
    send(&cluster, "SET user:id 7 \n SET user:7 ann");
    operator.succeeds(&cluster, "backup file", "14 values");
    send(&cluster, "FLUSHALL \n SET user:id 8");
    add_job(&cluster, "bull:busy", "new");
    for line in ["restore file --merge --dry-run", "restore file --merge"] {
        operator.fails(&cluster, line, "the BullMQ queue bull:busy is left out");
    }
    assert_eq!(send(&cluster, "EXISTS bull:busy:2 bull:busy:3"), Reply::Integer(0));
    assert_eq!(text(&cluster, "GET user:7"), "ann");
    add_job(&cluster, "bull:idle", "new");
    assert_eq!([3, 4].map(|id| text(&cluster, &format!("HGET bull:idle:{id} data"))), ["old", "new"]);
    operator.succeeds(&cluster, "restore file --match bull:busy:* --into old:", "6 values and 1 stream");

    send(&cluster, "FLUSHALL");
    for _ in 0..3 {
        add_job(&cluster, "bull:busy", "new");
    }
    send(&cluster, "DEL bull:busy:wait");
    operator.fails(&cluster, "restore file --merge", "the BullMQ queue bull:busy is left out");
    assert_eq!(
        send(&cluster, "EXISTS bull:busy:wait"),
        Reply::Integer(0),
        "the counters are equal by chance"
    );
}

#[test]
fn no_restore_puts_jobs_where_new_ones_would_overwrite_them() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    for _ in 0..3 {
        add_job(&cluster, "bull:mail", "old");
    }
    operator.succeeds(&cluster, "backup file", "6 values");
    let has_old_job = || text(&cluster, "HGET bull:mail:3 data") == "old";
    // The space at the end of an option is an empty argument.
    let modes = ["--merge", "--skip-existing", "--into "];
    let only_jobs = "restore file --match bull:mail:[0-9]* --match bull:mail:wait";

    send(&cluster, "FLUSHALL");
    operator.fails(&cluster, only_jobs, "only a part of the BullMQ queue");
    for mode in modes {
        operator.fails(&cluster, &format!("{only_jobs} {mode}"), "--match 'bull:mail:*'");
    }
    assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(0));
    operator.succeeds(&cluster, &format!("{only_jobs} --into old:"), "restored 4 values");

    add_job(&cluster, "bull:mail", "new");
    for line in ["restore file", "restore file --match bull:mail:*"] {
        for mode in modes {
            let status = if mode == "--skip-existing" { 0 } else { 1 };
            let mut restore = operator.command(&cluster, &format!("{line} {mode}"));
            ends(&mut restore, status, "the BullMQ queue bull:mail is left out");
            assert!(!has_old_job(), "{line} {mode}");
        }
    }
    operator.succeeds(&cluster, "restore file --match *:events --skip-existing", "skipped 1 key");

    for mode in modes {
        send(&cluster, "FLUSHALL");
        operator.succeeds(&cluster, &format!("restore file {mode}"), "restored 6 values and 1 stream");
        send(&cluster, "DEL bull:mail:3 bull:mail:wait");
        // It exits with 1 for any key that exists.
        let status = i32::from(mode == "--into ");
        let again = if mode == "--merge" { " --again" } else { "" };
        let mut restore = operator.command(&cluster, &format!("restore file {mode}{again}"));
        ends(&mut restore, status, "restored 2 values");
        assert!(has_old_job(), "{mode}");
        assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(7), "{mode}");
    }
}

#[test]
fn only_a_merge_changes_the_existing_stream_of_a_queue() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    for _ in 0..3 {
        add_job(&cluster, "bull:mail", "old");
    }
    operator.succeeds(&cluster, "backup file", "6 values");
    send(&cluster, "XTRIM bull:mail:events MAXLEN 1");
    for (line, report, length) in
        [("restore file --skip-existing", "skipped", 1), ("restore file --merge", "merged 2 entries", 3)]
    {
        operator.succeeds(&cluster, line, report);
        assert_eq!(send(&cluster, "XLEN bull:mail:events"), Reply::Integer(length), "{line}");
    }
}

#[test]
fn events_of_a_queue_that_cannot_be_merged_are_named_and_its_jobs_return() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    for _ in 0..3 {
        add_job(&cluster, "bull:mail", "old");
    }
    operator.succeeds(&cluster, "backup file", "6 values");
    for (ids, expected) in
        [(&["1"][..], "bull:mail:events: it has other"), (&["1", "*"], "entries of bull:mail:events")]
    {
        send(&cluster, "FLUSHALL");
        for id in ids {
            send(&cluster, &format!("XADD bull:mail:events {id} event drained"));
        }
        for line in ["restore file --merge --dry-run", "restore file --merge"] {
            operator.fails(&cluster, line, expected);
        }
        assert_eq!(send(&cluster, "LLEN bull:mail:wait"), Reply::Integer(3));
    }
}

#[test]
fn a_worker_that_is_woken_by_a_restore_finds_the_jobs() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    add_job(&cluster, "bull:mail", "old");
    send(&cluster, "ZADD bull:mail:marker 0 0");
    operator.succeeds(&cluster, "backup file", "5 values");
    for line in ["restore file", "restore file --merge", "restore file --skip-existing"] {
        send(&cluster, "FLUSHALL");
        std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                let commands = ["BZPOPMIN bull:mail:marker 60", "LLEN bull:mail:wait"];
                let commands = commands.map(|line| line.split(' ').map(Vec::from).collect::<Vec<_>>());
                cluster.connect(0).pipeline(&commands).expect("replies")
            });
            operator.succeeds(&cluster, line, "restored 5 values");
            assert_eq!(worker.join().expect("it works")[1], Reply::Integer(1), "{line}");
        });
    }
}

const JOBS: i64 = 3000;

/// Backs up a queue with so many jobs that a test can act during its restore.
fn back_up_a_backlog(cluster: &Cluster, operator: &Operator) {
    let commands = (1..JOBS)
        .flat_map(|id| [format!("HSET bull:mail:{id} data old"), format!("LPUSH bull:mail:wait {id}")]);
    let commands: Vec<Vec<Vec<u8>>> = commands.map(|line| line.split(' ').map(Vec::from).collect()).collect();
    cluster.connect(0).pipeline(&commands).expect("replies");
    send(cluster, &format!("SET bull:mail:id {}", JOBS - 1));
    add_job(cluster, "bull:mail", "old");
    operator.succeeds(cluster, "backup file", "3,003 values");
}

/// Flushes the cluster, and starts a restore. Returns once it has claimed the queue.
fn begin_restore(cluster: &Cluster, operator: &Operator, line: &str) -> Child {
    send(cluster, "FLUSHALL");
    let restore = operator.command(cluster, line).spawn().expect("the binary runs");
    let deadline = Instant::now() + Duration::from_secs(60);
    // The counter and the claim come first.
    while matches!(send(cluster, "DBSIZE"), Reply::Integer(..3)) {
        assert!(Instant::now() < deadline, "{line} restores nothing");
    }
    restore
}

#[test]
fn a_queue_that_was_deleted_since_it_was_claimed_is_left_out() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    back_up_a_backlog(&cluster, &operator);
    let mut restore = begin_restore(&cluster, &operator, "restore file --merge");
    restore.kill().expect("it is a child");
    restore.wait().expect("it ends");
    send(&cluster, "DEL bull:mail:id");
    add_job(&cluster, "bull:mail", "new");
    operator.fails(&cluster, "restore file --merge", "the BullMQ queue bull:mail is left out");
    assert_eq!(send(&cluster, "LLEN bull:mail:wait"), Reply::Integer(1));
    assert_eq!(send(&cluster, "KEYS *restoring:*").items(), []);
}

#[test]
fn old_jobs_join_those_that_are_added_during_a_restore_or_before_it_resumes() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    back_up_a_backlog(&cluster, &operator);
    for (line, is_killed) in [
        ("restore file", false),
        ("restore file --skip-existing", false),
        ("restore file --merge", true),
        ("restore file", true),
    ] {
        let mut restore = begin_restore(&cluster, &operator, line);
        if is_killed {
            restore.kill().expect("it is a child");
        }
        add_job(&cluster, "bull:mail", "new");
        let output = restore.wait_with_output().expect("it ends");
        if is_killed {
            operator.succeeds(&cluster, line, "restored");
        } else {
            assert!(output.status.success(), "{line}: {output:?}");
        }
        assert_eq!(send(&cluster, "LLEN bull:mail:wait"), Reply::Integer(JOBS + 1), "{line}");
        assert_eq!(text(&cluster, "LINDEX bull:mail:wait -1"), "1", "{line}");
        assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(JOBS + 5), "{line}");
    }
}

#[test]
fn the_advice_for_a_queue_that_is_left_out_warns_of_flows() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    for queue in ["bull:mail", "bull:mail", "bull:report"] {
        add_job(&cluster, queue, "old");
    }
    send(&cluster, "ZADD bull:report:waiting-children 1 1");
    operator.succeeds(&cluster, "backup file", "2 streams");
    send(&cluster, "FLUSHALL");
    add_job(&cluster, "bull:mail", "new");
    operator.fails(&cluster, "restore file --merge", "the backup has flows");
    operator.succeeds(&cluster, "restore file --into old:", "the backup has flows");
}

#[test]
fn a_worker_that_runs_during_a_merge_finds_the_data_of_each_job() {
    const JOBS: usize = 3000;
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let commands =
        (0..JOBS).flat_map(|job| [format!("HSET job:{job} n 1"), format!("RPUSH queue:{} {job}", job % 30)]);
    let commands: Vec<Vec<Vec<u8>>> = commands.map(|line| line.split(' ').map(Vec::from).collect()).collect();
    cluster.connect(0).pipeline(&commands).expect("replies");
    operator.succeeds(&cluster, "backup file", "3,030 values");
    send(&cluster, "FLUSHALL");
    let pop = format!("BLPOP{} 60", (0..30).map(|queue| format!(" queue:{queue}")).collect::<String>());
    let exists = format!("EXISTS{}", (0..JOBS).map(|job| format!(" job:{job}")).collect::<String>());
    std::thread::scope(|scope| {
        // EXISTS is sent with the pop, so it runs as soon as the first list is back.
        let worker = scope.spawn(|| {
            let commands = [&pop, &exists].map(|line| line.split(' ').map(Vec::from).collect::<Vec<_>>());
            cluster.connect(0).pipeline(&commands).expect("replies").pop()
        });
        operator.succeeds(&cluster, "restore file --merge", "restored 3,030 values");
        assert_eq!(worker.join().expect("it works"), Some(Reply::Integer(JOBS as i64)));
    });
}
