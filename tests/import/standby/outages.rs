//! Jobs that move while no follower runs. The next follower has no list of those transfers, and no name may lead it to them.

use std::sync::{Arc, Mutex};

use rivermark_tests::Reply;

use super::{catch_up, follow, follow_until, is_complete};
use crate::import::client::{Client, fields, wait_until};
use crate::import::lockstep::Lockstep;
use crate::import::program::import;
use crate::import::queues::two_clusters;

const JOB: &str = "XADD q 1 job poison; XGROUP CREATE q g 0; XREADGROUP GROUP g ann STREAMS q >";
const POLICY: &str = "XGROUP SETPOLICY q g ACKWAIT 1h DEADLETTER d; XCFGSET q RETAIN-ACKED 0";
const FAIL: &str = "XNACK q g FATAL IDS 1 1";
/// The dead letter follows many other entries, so its stream takes longer to copy than its queue.
const LAST_FILLER: u64 = 3000;

/// What a promotion would find, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Kept,
    Incomplete,
    Lost,
}

fn has_job(side: &mut Client, key: &str) -> bool {
    if side.text(&format!("TYPE {key}")) != "stream" {
        return false;
    }
    let mut lines = vec![format!("XRANGE {key} - +"), format!("XRANGE {key} - + DELAYED")];
    for group in side.send(&format!("XINFO GROUPS {key}")).items() {
        let name = fields(group)["name"].text().expect("a name");
        lines.extend([0, LAST_FILLER].map(|start| format!("XINFO EXPORT {key} JOBS {name} {start}")));
    }
    lines.iter().any(|line| {
        let rows = side.send(line);
        let values = rows.items().iter().flat_map(|row| row.items()[1].items());
        values.filter_map(Reply::text).any(|text| text.contains("poison"))
    })
}

fn outcome(target: &mut Client) -> Outcome {
    if !is_complete(target) {
        return Outcome::Incomplete;
    }
    let keys = target.send("KEYS *");
    let is_kept = keys.items().iter().filter_map(Reply::text).any(|key| has_job(target, &key));
    if is_kept { Outcome::Kept } else { Outcome::Lost }
}

fn fail(source: &mut Client) {
    source.fill("d", 10..=LAST_FILLER);
    source.run(FAIL);
    wait_until("the job is a dead letter", || has_job(source, "d"));
}

/// Follows the source until the sides are equal. Returns the worst outcome after any write.
fn follow_and_watch(source: &Client, target: &Client) -> Outcome {
    let watch = Arc::new(Mutex::new((Client::open(target.port), Outcome::Kept)));
    let shared = Arc::clone(&watch);
    let to_target = Lockstep::to(target.port, move |request, execute| {
        let (target, worst) = &mut *shared.lock().expect("no thread panics");
        execute();
        if request.iter().any(|word| word == "MULTI" || word == "RENAME") {
            *worst = outcome(target).max(*worst);
        }
    });
    let _follower = follow(source, &Client::open(to_target.port), "");
    wait_until("both sides are equal", || import(source, target, "--check").finish(|| {}) == 0);
    watch.lock().expect("no thread panics").1
}

/// Copies what `before` creates. During the outage, the job fails and then `after` runs.
fn after_outage(before: &str, after: &str) -> Outcome {
    let (mut source, target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; {before}"));
    drop(follow(&source, &target, ""));
    source.run(POLICY);
    fail(&mut source);
    source.run(after);
    follow_and_watch(&source, &target)
}

#[test]
fn a_job_is_found_in_the_middle_of_a_new_stream_that_was_renamed() {
    assert_eq!(after_outage(POLICY, "RENAME d z; XADD z * n ordinary"), Outcome::Kept);
}

#[test]
fn a_job_is_found_although_its_queue_was_renamed_too() {
    assert_eq!(after_outage(POLICY, "RENAME d z; RENAME q r; XADD z * n ordinary"), Outcome::Kept);
}

#[test]
fn a_job_is_found_in_an_old_stream_that_no_policy_of_either_side_names() {
    assert_eq!(after_outage("XADD d 1 n old", "XGROUP DESTROY q g"), Outcome::Kept);
}

#[test]
fn a_job_is_found_whose_dead_letter_only_a_group_has_kept() {
    let after = "RENAME d z; XGROUP CREATE z h 0; XGROUP SETPOLICY z h ACKWAIT 1h DEADLETTER last;
                 XREADGROUP GROUP h ann STREAMS z >; XTRIM z MAXLEN 0";
    assert_eq!(after_outage(POLICY, after), Outcome::Kept);
}

#[test]
fn a_job_is_found_in_a_stream_that_has_replaced_a_value() {
    assert_eq!(after_outage("SET z value", "RENAME d z; XADD z * n ordinary"), Outcome::Kept);
}

#[test]
fn the_copy_is_incomplete_while_the_stream_with_the_job_replaces_another() {
    assert_eq!(after_outage("XADD z 1 n old", "RENAME d z; XADD z * n ordinary"), Outcome::Incomplete);
}

#[test]
fn the_group_of_a_new_queue_passes_a_job_only_after_its_dead_letter_is_copied() {
    for before in ["PING", "SET d value", "XADD d 1 n old"] {
        let (mut source, mut target, _clusters) = two_clusters();
        source.run(before);
        drop(follow(&source, &target, ""));
        source.run(&format!("DEL d; {JOB}; XGROUP SETPOLICY q g ACKWAIT 1h DEADLETTER d"));
        fail(&mut source);
        let _held = follow_until(&source, &target, "ENTRIESREAD");
        assert!(has_job(&mut target, "d"), "{before}");
    }
}

#[test]
fn a_job_is_found_in_a_stream_that_is_renamed_during_the_search() {
    for command in ["IDENTITY", "STREAM", "XRANGE"] {
        let (mut source, target, _clusters) = two_clusters();
        source.run(&format!("{JOB}; {POLICY}"));
        drop(follow(&source, &target, ""));
        fail(&mut source);
        source.run("RENAME d y; XADD y * n ordinary");
        let port = source.port;
        let to_source = Lockstep::to(port, move |request, execute| {
            if request.windows(2).any(|words| words == [command, "y"]) {
                Client::open(port).send("RENAME y z");
            }
            execute();
        });
        assert_eq!(follow_and_watch(&Client::open(to_source.port), &target), Outcome::Kept, "{command}");
        assert!(has_job(&mut source, "z"));
    }
}

/// A suspended stream keeps a dead letter as a delayed entry until it is resumed.
#[test]
fn a_delayed_dead_letter_is_kept_if_it_becomes_an_entry_between_two_reads() {
    for reads in 1..=2 {
        let (mut source, target, _clusters) = two_clusters();
        source.run(&format!("{JOB}; {POLICY}"));
        drop(follow(&source, &target, ""));
        source.run("XIMPORT BEGIN d");
        source.run_all((1..=LAST_FILLER).map(|id| format!("XIMPORT SET d DELAYED {id} n filler")));
        source.run(FAIL);
        wait_until("the job is a dead letter", || has_job(&mut source, "d"));
        let port = source.port;
        let state = Mutex::new((source, reads));
        let to_source = Lockstep::to(port, move |request, execute| {
            if request == ["XINFO", "POLICY", "d"] {
                let (source, reads_left) = &mut *state.lock().expect("no thread panics");
                *reads_left -= 1;
                if *reads_left == 0 {
                    source.run(&format!("XIMPORT END d; XREAD BLOCK 0 STREAMS d {LAST_FILLER}"));
                }
            }
            execute();
        });
        assert_eq!(follow_and_watch(&Client::open(to_source.port), &target), Outcome::Kept, "read {reads}");
    }
}

#[test]
fn streams_get_new_entries_and_do_not_expire_while_a_job_cannot_be_copied() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; EXPIRE q 1000"));
    drop(follow(&source, &target, ""));
    source.run(&format!("{POLICY}; SET d value; {FAIL}; XGROUP DESTROY q g; XADD q 2 n new; PERSIST q"));
    let mut follower = import(&source, &target, "--standby");
    follower.prints("dead letters wait behind its value");
    catch_up(&mut source, &mut target);
    assert_eq!([target.number("XLEN q"), target.number("TTL q")], [2, -1]);

    source.run("DEL d");
    follower.prints("The copy is complete");
    import(&source, &target, "--check").exits_with(0, &["Equal"]);
}

#[test]
fn a_full_standby_keeps_the_job_and_says_why_it_waits() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; {POLICY}"));
    drop(follow(&source, &target, ""));
    fail(&mut source);
    source.run("RENAME d z; XADD z * n ordinary");
    target.run("CONFIG SET maxmemory 1");
    let mut follower = import(&source, &target, "--standby");
    follower.prints("Raise its maxmemory");
    assert_eq!(outcome(&mut target), Outcome::Kept);

    target.run("CONFIG SET maxmemory 0");
    follower.prints("The copy is complete");
    import(&source, &target, "--check").exits_with(0, &["Equal"]);
}

#[test]
fn a_restarted_follower_trims_the_queues_of_a_full_standby() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; {POLICY}"));
    drop(follow(&source, &target, ""));
    source.run("XACK q g 1");
    target.run("CONFIG SET maxmemory 1");
    let _follower = import(&source, &target, "--standby");
    wait_until("the queue is trimmed", || target.number("XLEN q") == 0);
}

#[test]
fn a_queue_gets_a_redriven_job_and_is_trimmed_before_it_needs_room_for_new_entries() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; {POLICY}; XADD q 2 n old"));
    fail(&mut source);
    drop(follow(&source, &target, ""));
    source.run("XREADGROUP GROUP g ann STREAMS q >; XACK q g 2; XADD q 3 n new; XGROUP REDRIVE q g");
    let _held = follow_until(&source, &target, "XADD");
    assert_eq!(target.number("XLEN q"), 0);
    assert!(has_job(&mut target, "q"));
}

#[test]
fn the_job_stays_in_its_queue_while_its_new_stream_keeps_being_renamed() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; {POLICY}"));
    drop(follow(&source, &target, ""));
    fail(&mut source);
    let renamer = Mutex::new(Client::open(source.port));
    let to_source = Lockstep::to(source.port, move |request, execute| {
        if request == ["XINFO", "IDENTITY", "d"] {
            let mut source = renamer.lock().expect("no thread panics");
            source.run("RENAME d z");
            execute();
            source.run("RENAME z d");
        } else {
            execute();
        }
    });
    let mut follower = import(&Client::open(to_source.port), &target, "--standby");
    follower.prints("keeps being renamed");
    assert!(has_job(&mut target, "q"));
}

#[test]
fn a_pass_ends_although_each_read_finds_new_pending_and_delayed_entries() {
    let (mut source, target, _clusters) = two_clusters();
    source.run(&format!("{JOB}; {POLICY}; XCFGSET q DELAY-FIELD at; XADD q * at 2100-01-01"));
    drop(follow(&source, &target, ""));
    let port = source.port;
    let to_source = Lockstep::to(port, move |request, execute| {
        if request.iter().any(|word| word == "EXPORT") {
            Client::open(port)
                .run("XADD q * at 2100-01-01; XADD q * n new; XREADGROUP GROUP g ann STREAMS q >");
        }
        execute();
    });
    follow(&Client::open(to_source.port), &target, "");
}
