//! A Rivermark cluster as the source, and `--standby`. The drill of the manual is in tests/clients/test_standby.py.

mod operation;
mod points;
mod resync;

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use rivermark_tests::Cluster;
use rivermark_tests::cluster::{binary, expect_success, http_get};
use rustix::process::Signal;

use crate::import::client::{Client, wait_until};
use crate::import::program::{Import, import};
use crate::import::queues::{add_queue, policy, two_clusters};

fn follow(source: &Client, target: &Client, options: &str) -> Import {
    let mut follower = import(source, target, &format!("--standby {options}"));
    follower.prints("The copy is complete");
    follower
}

/// Returns once the target has all that the source has now. `--follow` needs two passes for a deletion, and the third mark shows that they have ended.
fn catch_up(source: &mut Client, target: &mut Client) {
    for _ in 0..3 {
        let mark = source.number("INCR mark").to_string();
        wait_until("the mark is copied", || target.text("GET mark") == mark);
    }
}

fn tool(cluster: &Cluster, words: &str) -> String {
    expect_success(&run_tool(cluster, words))
}

fn run_tool(cluster: &Cluster, words: &str) -> Output {
    let mut command = Command::new(binary());
    command.args(words.split(' ')).arg(format!("--address=127.0.0.1:{}", cluster.http_port(0)));
    command.output().expect("the program runs")
}

#[test]
fn following_outlasts_the_watched_node_and_notices_a_flush_through_another() {
    let clusters = [Cluster::start(3, 1), Cluster::start(1, 1)];
    let [watched, mut other, mut third] = [0, 1, 2].map(|node| Client::open(clusters[0].port(node)));
    let mut target = Client::open(clusters[1].port(0));
    other.fill("orders", 1..=10);
    let following = import(&watched, &target, "--follow --values");
    catch_up(&mut other, &mut target);
    clusters[0].signal(0, Signal::TERM);
    wait_until("the node has stopped", || std::net::TcpStream::connect(("127.0.0.1", watched.port)).is_err());
    catch_up(&mut other, &mut target);
    third.run("FLUSHALL");
    following.exits_with(2, &["seems to have lost data", "was flushed"]);
    assert_eq!(target.number("DBSIZE"), 2);
}

#[test]
fn a_standby_gets_everything_through_resharding_and_restarts_and_reads_no_idle_key() {
    let (mut source, mut target, mut clusters) = two_clusters();
    add_queue(&mut source);
    source.run_all((0..300).map(|n| format!("XADD idle:{n} * f v")));
    source.run("RPUSH list a b; SET lock me EX 1000; XDEFAULT SET idle:* RETAIN-AGE 1; ACL SETUSER ann on >secret ~a* +get (~b* +set)");
    let library = "#!lua name=own\nredis.register_function('one', function() return 1 end)";
    assert!(!source.connection.command(&["FUNCTION", "LOAD", library]).expect("a reply").is_error());
    target.run("ACL SETUSER stale on");
    let follower = follow(&source, &target, "--users --default-policies");
    for line in ["ACL LIST", "XDEFAULT LIST", "FUNCTION LIST WITHCODE"] {
        assert_eq!(source.send(line), target.send(line), "{line}");
    }
    assert_eq!(policy(&mut target, "idle:1", "retain-age"), 0, "a default applies only to later streams");

    let lookups = |source: &mut Client| {
        source.text("INFO stats").lines().filter(|it| it.starts_with("keyspace_")).collect::<String>()
    };
    catch_up(&mut source, &mut target);
    wait_until("no key is read for a second", || {
        let before = lookups(&mut source);
        std::thread::sleep(Duration::from_secs(1));
        lookups(&mut source) == before
    });

    for cluster in &mut clusters {
        expect_success(&cluster.operate(&["reshard", "3"]));
        cluster.kill(0);
        cluster.restart(0);
        cluster.wait_for_service(0);
    }
    let [mut source, mut target] = clusters.each_ref().map(|it| Client::open(it.port(0)));
    source
        .run("XCLAIM jobs g bob 0 4; XTRIM jobs MAXLEN 2; RENAME idle:2 list; SET idle:3 value; DEL idle:4");
    catch_up(&mut source, &mut target);
    drop(follower);
    source.run("DEL idle:5");
    let _follower = follow(&source, &target, "");
    import(&source, &target, "--check --values").exits_with(0, &["Equal", "300 delayed entries"]);
    assert_eq!(source.number("DBSIZE"), target.number("DBSIZE"));
}

#[test]
fn a_flush_stops_every_follower_until_a_resync_has_saved_the_copy() {
    let (mut source, mut target, clusters) = two_clusters();
    let directory = tempfile::tempdir().expect("a temporary directory");
    for is_running in [true, false] {
        source.fill("orders", 1..=5);
        source.run("SET total 5; XCFGSET orders DELAY-FIELD at; XADD orders 4102444800000 n late");
        let follower = follow(&source, &target, "--db 0");
        let follower = is_running.then_some(follower);
        source.run("SELECT 1; FLUSHDB; SELECT 0");
        if is_running {
            catch_up(&mut source, &mut target);
        }
        source.run("FLUSHALL; SET total 0");
        if let Some(follower) = follower {
            follower.exits_with(2, &["was flushed", "keeps its copy"]);
        }
        import(&source, &target, "--standby --db 0").exits_with(1, &["--resync", "Nothing was changed"]);
        assert_eq!((target.number("XLEN orders"), target.text("GET total")), (5, "5".to_owned()));

        let file = directory.path().join(is_running.to_string()).display().to_string();
        let resync = format!("--standby --db 0 --resync --save {file}");
        import(&source, &target, &resync).exits_with(0, &["Saved 6 entries", "that differed"]);
        import(&source, &target, &resync).exits_with(2, &["give --save a new name"]);
        assert_eq!(target.number("DBSIZE"), 1);
        assert_eq!(
            tool(&clusters[0], &format!("add other --saved --file {file}"))
                .lines()
                .filter(|it| it.starts_with('1'))
                .count(),
            0
        );
        source.run("XGROUP CREATE orders g 0 MKSTREAM; XCFGSET orders DELAY-FIELD at");
        assert!(tool(&clusters[0], &format!("add * --saved --file {file}")).contains("4102444800000-0"));
        assert_eq!(source.number("XLEN orders"), 5);
        source.run("DEL orders");
    }
}

#[test]
fn a_standby_reports_its_follower_and_a_follower_that_returns_after_the_promotion_changes_nothing() {
    let (mut source, mut target, clusters) = two_clusters();
    add_queue(&mut source);
    let follower = follow(&source, &target, "");
    let address = format!("127.0.0.1:{}", source.port);
    assert!(tool(&clusters[1], "cluster status").contains(&format!("a standby of {address}")));
    assert!(tool(&clusters[1], "groups").contains("(suspended)"));
    assert!(
        http_get(clusters[1].http_port(0), "/metrics")
            .expect("metrics")
            .contains(&format!("rivermark_standby{{source=\"{address}\"}} 1"))
    );

    follower.signal(Signal::STOP);
    let stopped = Instant::now();
    source.run("DEL jobs");
    clusters[1].wait_until("the follower is missed", |it| {
        it.status(0)["findings"].to_string().contains("follower-gone")
    });
    assert!(
        clusters[1].metric(0, "rivermark_standby_copy_age_seconds") > stopped.elapsed().as_secs_f64() / 2.0
    );
    assert!(tool(&clusters[1], "promote").contains("every write that the source acknowledged before"));
    follower.signal(Signal::CONT);
    follower.exits_with(2, &["has been promoted"]);
    import(&source, &target, "--standby").exits_with(1, &["was promoted at"]);
    import(&source, &target, "--standby --resync").exits_with(1, &["Check the order of the addresses"]);
    assert_eq!((target.number("XLEN jobs"), policy(&mut target, "jobs", "suspended")), (6, 0));
    clusters[1].wait_until_healthy();

    target.run("XIMPORT BEGIN jobs");
    assert!(tool(&clusters[1], "cluster status").contains("an import has suspended: 1, such as jobs"));
}

#[test]
fn replace_saves_the_entries_that_it_deletes() {
    let (mut source, mut target, clusters) = two_clusters();
    target.fill("orders", 1..=14);
    source.fill("orders", 1..=5);
    source.fill("orders", 20..=21);
    let binary_entry: [&[u8]; 7] = [b"XADD", b"orders", b"15", b"f", b"\xff\n", b"f", b""];
    target.connection.command(&binary_entry).expect("a reply");
    let newest =
        |client: &mut Client| client.send("XREVRANGE orders + - COUNT 1").items()[0].items()[1].clone();
    let fields = newest(&mut target);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("saved").display().to_string();
    import(&source, &target, &format!("--replace --save {file}")).exits_with(0, &["Saved 10 entries"]);
    tool(&clusters[0], &format!("add orders --file {file}"));
    assert_eq!((source.number("XLEN orders"), newest(&mut source)), (17, fields));
}

#[test]
fn a_standby_keeps_its_password_if_its_source_has_none() {
    let (mut source, mut target, clusters) = two_clusters();
    let follower = "ACL SETUSER follower on >secret ~* &* +@all";
    source.run(&format!("{follower}; ACL SETUSER ann on"));
    target.run(&format!("{follower}; CONFIG SET requirepass hunter2"));
    let sites = format!("127.0.0.1:{} --to redis://follower:secret@127.0.0.1:{}", source.port, target.port);
    let mut following = Import::start(&format!("{sites} --standby --users"), &[]);
    following.prints("The user default is not copied");
    wait_until("the other users are copied", || target.send("ACL USERS") == source.send("ACL USERS"));
    assert!(Client::open(clusters[1].port(0)).send("DBSIZE").is_error());
}

#[test]
fn a_standby_notices_a_replaced_stream_and_outlasts_a_full_memory_and_its_operators_mistakes() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("XADD s 1 v old; XADD s 2 v same; XADD t 1 v new; XADD t 2 v same; ACL SETUSER ann on");
    let mut follower = follow(&source, &target, "--users");
    source.run("RENAME t s");
    catch_up(&mut source, &mut target);
    source.assert_copied(&mut target, "s");

    target.run("ACL DELUSER ann; CONFIG SET maxmemory 1");
    wait_until("the follower is refused", || {
        source.number("INCR n") > 0 && follower.printed().contains("OOM")
    });
    follower.prints("Retrying: cannot copy");
    target.run("CONFIG SET maxmemory 0");
    wait_until("the user is back", || source.send("ACL LIST") == target.send("ACL LIST"));

    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("backup").display().to_string();
    tool(&clusters[0], &format!("backup {file}"));
    let refused = run_tool(&clusters[1], &format!("restore {file} --into old:"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is a standby"), "{refused:?}");
    clusters[1].wait_until_healthy();
}

#[test]
fn a_standby_keeps_a_stream_that_is_rotated_and_a_dead_letter_that_waits_behind_a_value() {
    let (mut source, mut target, clusters) = two_clusters();
    add_queue(&mut source);
    let _follower = follow(&source, &target, "");
    source.fill("{a}log", 1..=5000);
    catch_up(&mut source, &mut target);
    source.run("MULTI; RENAME {a}log {a}old; XADD {a}log 1 f v; EXEC");
    let began = Instant::now();
    while target.number("XLEN {a}log") == 5000 {
        assert!(began.elapsed() < Duration::from_secs(60));
    }
    assert_eq!(target.number("XLEN {a}old"), 5000);

    source.run("DEL dead; SET dead value; XNACK jobs g FATAL IDS 1 5");
    catch_up(&mut source, &mut target);
    tool(&clusters[1], "promote");
    assert_eq!(target.text("GET dead"), "value");
    target.run("DEL dead");
    wait_until("the dead letter takes the value's place", || target.number("XLEN dead") == 1);
}

#[test]
fn a_new_follower_notices_a_replaced_stream_and_a_source_that_was_restored_from_old_disks() {
    let (mut source, mut target, [mut east, _west]) = two_clusters();
    source.run("XADD s 1 v old; XADD s 2 v same");
    drop(follow(&source, &target, ""));
    source.run("DEL s; XADD s 1 v new; XADD s 2 v same");
    drop(follow(&source, &target, ""));
    source.assert_copied(&mut target, "s");

    let snapshot = east.data().with_extension("old");
    east.kill_all();
    expect_success(&Command::new("cp").arg("-a").args([&east.data(), &snapshot]).output().expect("cp runs"));
    east.restart_all();
    let mut source = Client::open(east.port(0));
    source.fill("orders", 1..=5);
    drop(follow(&source, &target, ""));

    east.kill_all();
    std::fs::remove_dir_all(east.data()).expect("the directory exists");
    std::fs::rename(&snapshot, east.data()).expect("the copy exists");
    east.restart_all();
    let mut source = Client::open(east.port(0));
    source.run("INCR n");
    import(&source, &target, "--standby").exits_with(1, &["has gone back", "Nothing was changed"]);
    assert_eq!(target.number("XLEN orders"), 5);
    import(&source, &target, &format!("--standby --resync --save {}", snapshot.display()))
        .exits_with(0, &["that only the target had"]);
    follow(&source, &target, "");
}

#[test]
fn failing_back_saves_each_trimmed_job_that_only_the_old_site_has_once_and_in_order() {
    let (mut east, mut west, clusters) = two_clusters();
    let deliver_and_trim =
        "XREADGROUP GROUP g ann STREAMS jobs >; XREADGROUP GROUP h bob STREAMS jobs >; XTRIM jobs MAXLEN 1";
    east.fill("jobs", 1..=3);
    for group in ["g", "h"] {
        east.run(&format!(
            "XGROUP CREATE jobs {group} 0; XGROUP SETPOLICY jobs {group} ACKWAIT 1h DEADLETTER dead"
        ));
    }
    east.run(deliver_and_trim);
    drop(follow(&east, &west, ""));
    // Their rows take several pages.
    east.run_all((4..304).map(|n| format!("XADD jobs {n} n {n:0500}")));
    let fields = |client: &mut Client| -> Vec<_> {
        client.send("XRANGE jobs 4 +").items().iter().map(|it| it.items()[1].clone()).collect()
    };
    let unseen = fields(&mut east);
    east.run(&format!("{deliver_and_trim}; XACK jobs g 4 5 6; XACK jobs h 7"));
    tool(&clusters[1], "promote");

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}")).exits_with(0, &["Saved 300 entries"]);
    tool(&clusters[1], &format!("add jobs --file {file}"));
    assert_eq!(fields(&mut west), unseen);
}

#[test]
fn a_follower_leaves_a_node_that_hangs() {
    let clusters = [Cluster::start(3, 1), Cluster::start(1, 1)];
    let [mut other, watched] = [0, 1].map(|node| Client::open(clusters[0].port(node)));
    let mut target = Client::open(clusters[1].port(0));
    let mut follower = follow(&watched, &target, "");
    clusters[0].signal(1, Signal::STOP);
    follower.prints("does not respond");
    catch_up(&mut other, &mut target);
    clusters[0].signal(1, Signal::CONT);
}
