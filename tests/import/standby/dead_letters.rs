//! A standby whose source has dead letters that are on their way, or cannot reach their stream.

use std::time::Duration;

use rivermark_tests::Cluster;

use super::{catch_up, follow, follow_until, run_tool, tool};
use crate::import::client::{Client, fields, number, wait_until};
use crate::import::lockstep::Lockstep;
use crate::import::program::import;
use crate::import::queues::{add_queue, two_clusters};

const QUEUE: &str = "XGROUP CREATE jobs g 0 MKSTREAM; XGROUP SETPOLICY jobs g ACKWAIT 900000 DEADLETTER dead;
                     XCFGSET jobs RETAIN-ACKED 0";
const FAIL_BEHIND_VALUE: &str = "SET dead value; XADD jobs 1 job unseen; XREADGROUP GROUP g ann STREAMS jobs >; XNACK jobs g FATAL IDS 1 1";

fn complete_at(target: &mut Client) -> i64 {
    number(&fields(&target.send("XSTANDBY INFO"))["complete-at"])
}

#[test]
fn a_promotion_loses_none_of_the_jobs_that_a_trim_has_just_dead_lettered() {
    let clusters = [Cluster::start(1, 2), Cluster::start(1, 2)];
    let [mut source, mut target] = clusters.each_ref().map(|it| Client::open(it.port(0)));
    source.run_all((1..=500).map(|id| format!("XADD {{a}}jobs {id} customer same")));
    source.run(
        "XGROUP CREATE {a}jobs g 0; XGROUP SETPOLICY {a}jobs g ACKWAIT 1h ORDERFIELD customer DEADLETTER {b}dead;
         XREADGROUP GROUP g ann STREAMS {a}jobs >",
    );
    let slow_dead_letters = Lockstep::to(target.port, |request, execute| {
        if request.iter().any(|word| word == "dead-letter-stream") {
            std::thread::sleep(Duration::from_millis(300));
        }
        execute();
    });
    let follower = follow(&source, &Client::open(slow_dead_letters.port), "");
    let pending = |side: &mut Client| number(&side.send("XPENDING {a}jobs g").items()[0]);
    assert_eq!(pending(&mut target), 500);
    source.run("XTRIM {a}jobs MAXLEN 0");
    assert!((0..1_000_000).any(|_| pending(&mut target) < 500));
    drop(follower);
    tool(&clusters[1], "promote");
    assert!(pending(&mut target) + target.number("XLEN {b}dead") >= 500);
}

#[test]
fn the_copy_is_incomplete_while_a_job_moves_into_the_stream_that_replaces_its_own() {
    const FAIL: &str = "XREADGROUP GROUP g ann STREAMS jobs >; XNACK jobs g FATAL IDS 1 1";
    let (mut source, mut target, clusters) = two_clusters();
    source.run(&format!("{QUEUE}; XADD jobs 1 job poison; {FAIL}"));
    wait_until("the job is a dead letter", || source.number("XLEN dead") == 1);
    drop(follow(&source, &target, ""));
    source.run(&format!("XGROUP REDRIVE jobs g; DEL dead; {FAIL}"));
    let (follower, link) = follow_until(&source, &target, "XADD");
    drop(follower);
    assert_eq!(target.number("XLEN dead"), 0);
    assert!(!run_tool(&clusters[1], "promote").status.success());

    drop(link);
    drop(follow(&source, &target, ""));
    assert_eq!(target.number("XLEN dead"), 1);
}

#[test]
fn a_followers_xdel_leaves_a_redriven_job() {
    let cluster = Cluster::start(1, 1);
    let mut site = Client::open(cluster.port(0));
    add_queue(&mut site);
    site.run("XGROUP REDRIVE jobs g; XSTANDBY FOLLOW 7 0 east:6379 id all v1");
    let jobs = site.send("XINFO EXPORT jobs JOBS g -");
    site.run("MULTI; XIMPORT WRITE jobs 7; XIMPORT BEGIN jobs; XDEL jobs 2; EXEC");
    assert_eq!(site.number("XLEN jobs"), 5);
    assert_eq!(site.send("XINFO EXPORT jobs JOBS g -"), jobs);
}

#[test]
fn a_pattern_may_name_a_dead_letter_stream_that_does_not_exist_yet() {
    let (mut source, target, _clusters) = two_clusters();
    source.run(QUEUE);
    import(&source, &target, "--standby --match jobs --match daed").exits_with(2, &["daed"]);
    follow(&source, &target, "--match jobs --match dead");
}

#[test]
fn the_time_of_the_copy_stops_while_a_dead_letter_waits_behind_a_value() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(QUEUE);
    let mut follower = follow(&source, &target, "");
    source.run(&format!("MULTI; {FAIL_BEHIND_VALUE}; XGROUP SETPOLICY jobs g DEADLETTER other; EXEC"));
    let failed_at = number(&fields(&source.send("XSTANDBY CHANGES"))["time"]);
    catch_up(&mut source, &mut target);
    catch_up(&mut source, &mut target);
    assert!(complete_at(&mut target) <= failed_at);
    follower.prints("dead letters wait behind its value");
    import(&source, &target, "--check --values").exits_with(1, &["dead letters wait behind its value"]);

    source.run("DEL dead");
    wait_until("the time advances", || complete_at(&mut target) > failed_at);
    assert_eq!(target.number("XLEN dead"), 1);
}

#[test]
fn failing_back_saves_a_dead_letter_that_waits_behind_a_value() {
    let (mut east, west, clusters) = two_clusters();
    east.run(QUEUE);
    drop(follow(&east, &west, ""));
    tool(&clusters[1], "promote");
    east.run(FAIL_BEHIND_VALUE);

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}"))
        .exits_with(0, &["Saved 1 entry", "differed at the target: 1"]);
    assert!(std::fs::read_to_string(file).expect("the file exists").contains("unseen"));
    assert_eq!(east.number("EXISTS dead"), 0);
}

#[test]
fn a_group_whose_default_policy_names_its_own_stream_is_copied() {
    for options in ["", "--standby --resync"] {
        let (mut source, mut target, _clusters) = two_clusters();
        source.run(
            "XDEFAULT SET jobs:* ACKWAIT 30000 DEADLETTER jobs:dead; XGROUP CREATE jobs:dead g 0 MKSTREAM",
        );
        source.run("XDEFAULT DEL jobs:*");
        import(&source, &target, options).exits_with(0, &[]);
        let policy = fields(&target.send("XINFO POLICY jobs:dead g"));
        assert_eq!(policy["deadletter"].text().as_deref(), Some("jobs:dead"));
    }
}
