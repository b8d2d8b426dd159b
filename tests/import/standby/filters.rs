//! A job stays one if its group gets another filter. A standby that counts as complete must not filter it out.

use std::sync::Mutex;
use std::time::Duration;

use super::{catch_up, follow, follow_through, is_complete, run_tool, tool};
use crate::import::client::{Client, fields};
use crate::import::link::Link;
use crate::import::lockstep::Lockstep;
use crate::import::program::import;
use crate::import::queues::two_clusters;

const GROUP: &str = "XGROUP CREATE q g 0 MKSTREAM; XGROUP SETPOLICY q g ACKWAIT 1h DEADLETTER d";
const ONLY_ANN: &str = "XGROUP SETPOLICY q g FILTER customer=ann";
const ONLY_BOB: &str = "XGROUP SETPOLICY q g FILTER customer=bob";
const ADD_ANN: &str = r#"XADD q 1000 customer ann body {"to":"ann"}"#;
const READ: &str = "XREADGROUP GROUP g worker STREAMS q >";

fn is_pending(site: &mut Client) -> bool {
    site.send("XPENDING q g 1000 1000 1").items().len() == 1
}

#[test]
fn the_copy_is_incomplete_while_a_job_that_the_filter_rejects_is_only_an_entry() {
    let filtered = format!("{GROUP}; {ONLY_BOB}");
    let delivered = format!("{ONLY_ANN}; {ADD_ANN}; {READ}");
    let many: String = (1..500).map(|n| format!("XADD q {n} customer bob; ")).collect();
    for (copied, change) in [
        (filtered.as_str(), format!("{delivered}; {ONLY_BOB}")),
        (&filtered, format!("{delivered}; {ONLY_BOB}; XTRIM q MAXLEN 0")),
        (&filtered, format!("{delivered}; XGROUP SETPOLICY q g FILTERPATH body.to=bob")),
        (&filtered, format!("{many}{READ}; {ADD_ANN}; XCLAIM q g worker 0 1000 FORCE")),
        ("SET other 1", format!("{GROUP}; {ADD_ANN}; {READ}; {ONLY_BOB}")),
    ] {
        let (mut source, mut target, clusters) = two_clusters();
        source.run(copied);
        drop(follow(&source, &target, ""));
        source.run(&change);
        follow_through(&source, &target, "ann");
        assert!(!run_tool(&clusters[1], "promote").status.success(), "{change}");
        drop(follow(&source, &target, ""));
        assert!(is_pending(&mut target), "{change}");
        import(&source, &target, "--check").exits_with(0, &["Equal"]);
    }
}

#[test]
fn a_filter_that_rejects_no_job_precedes_new_entries_and_leaves_the_copy_complete() {
    for options in ["FILTER customer=ann", "FILTERPATH body.to=ann", "ACKWAIT 0"] {
        let (mut source, mut target, clusters) = two_clusters();
        source.run(&format!("{GROUP}; {ONLY_BOB}; XADD q 1 customer bob; {READ}; XADD q 2 customer eve"));
        drop(follow(&source, &target, ""));
        source.run(&format!("XGROUP SETPOLICY q g {options}; {ADD_ANN}; {READ}"));
        follow_through(&source, &target, "XADD");
        tool(&clusters[1], "promote");
        target.run(READ);
        assert!(is_pending(&mut target), "{options}");
    }
}

#[test]
fn each_filter_changes_between_the_jobs_of_the_old_and_the_new_one() {
    let second = |script: &str| script.replace(" g ", " h ");
    for (last_write, length, expected) in
        [("first", 4, [1, 1]), ("third", 4, [2, 2]), ("third", 1, [2, 2]), ("fourth", 1, [3, 3])]
    {
        let (mut source, mut target, clusters) = two_clusters();
        let group = format!("{GROUP}; {ONLY_ANN}");
        source.run(&format!("{group}; {}", second(&group)));
        drop(follow(&source, &target, ""));
        let switch = format!("{READ}; {ONLY_BOB}");
        source.run(&format!("XADD q 1 customer ann n first; {switch}"));
        source.run(&format!(
            "XADD q 2 customer bob n second; XADD q 3 customer ann n third; {}",
            second(&switch)
        ));
        source.run(&format!("XADD q 4 customer bob n fourth; {READ}; XTRIM q MAXLEN {length}"));
        follow_through(&source, &target, last_write);
        tool(&clusters[1], "promote");
        target.run(&format!("{READ}; {}", second(READ)));
        let jobs = ["g", "h"].map(|name| target.send(&format!("XPENDING q {name} - + 9")).items().len());
        assert_eq!(jobs, expected, "{last_write}, {length}");
    }
}

#[test]
fn a_replay_under_a_corrected_filter_precedes_new_entries() {
    for replay in ["XGROUP SETID q g 0".to_owned(), format!("XGROUP SETID q g 0; {READ}")] {
        let (mut source, mut target, clusters) = two_clusters();
        source.run(&format!("{GROUP}; {ONLY_BOB}; {ADD_ANN}; {READ}"));
        drop(follow(&source, &target, ""));
        source.run(&format!("{ONLY_ANN}; {replay}; XADD q 1001 customer ann"));
        follow_through(&source, &target, "XADD");
        tool(&clusters[1], "promote");
        target.run(READ);
        assert!(is_pending(&mut target), "{replay}");
    }
}

#[test]
fn a_recreated_group_keeps_its_jobs_until_its_old_filter_is_gone() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(&format!("{GROUP}; {ADD_ANN}; {READ}; {ONLY_BOB}"));
    drop(follow(&source, &target, ""));
    source.run(&format!("XGROUP DESTROY q g; {GROUP}"));
    follow_through(&source, &target, "XACK");
    tool(&clusters[1], "promote");
    target.run(READ);
    assert!(is_pending(&mut target));
}

#[test]
fn a_pass_that_has_read_the_cursor_before_a_change_of_filter_does_not_skip_the_jobs_in_between() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{GROUP}; {ONLY_ANN}; {ADD_ANN}"));
    let to_source = Link::to(source.port);
    let _follower = follow(&Client::open(to_source.port), &target, "");
    catch_up(&mut source, &mut target);
    to_source.hold_at_after("POLICY", || source.run("XADD q 1001 customer eve"));
    source.run(&format!("{READ}; {ONLY_BOB}; SET next-pass 1"));
    to_source.hold_at_after("IDENTITY\r\n$9\r\nnext-pass", || to_source.hold(false));
    // Reports continue while the source is held.
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(fields(&target.send("XINFO POLICY q g"))["filter"].text().as_deref(), Some("customer=bob"));
    assert!(is_pending(&mut target) || !is_complete(&mut target));
}

#[test]
fn a_rejected_job_ahead_of_a_moving_cursor_is_copied() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..1000).map(|n| format!("XADD q {n} customer bob")));
    source.run(&format!("{GROUP}; {ONLY_BOB}; {ADD_ANN}; XCLAIM q g worker 0 1000 FORCE"));
    let worker = Mutex::new(Client::open(source.port));
    let link = Lockstep::to(source.port, move |request, execute| {
        if request.iter().any(|word| word == "GROUPS") {
            worker.lock().expect("no thread panics").run("XREADGROUP GROUP g worker COUNT 1 STREAMS q >");
        }
        execute();
    });
    drop(follow(&Client::open(link.port), &target, ""));
    assert!(is_pending(&mut target));
    assert!(source.send("XPENDING q g 999 999 1").items().is_empty(), "the cursor is still moving");
}
