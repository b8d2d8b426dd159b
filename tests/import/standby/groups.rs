//! A standby whose source recreates a group, sets it back or removes its policy.

use rivermark_tests::Cluster;

use super::{catch_up, follow, follow_until, tool};
use crate::import::client::{Client, number, wait_until};
use crate::import::link::Link;
use crate::import::program::{Import, import};
use crate::import::queues::{policy, two_clusters};

const GROUP: &str = "XGROUP CREATE s g 0 MKSTREAM; XGROUP SETPOLICY s g ACKWAIT 1h DEADLETTER dead";
const READ: &str = "XREADGROUP GROUP g ann STREAMS s >";

/// A follower whose links to both sides can be held. Jobs 1 and 2 are pending on both sides.
struct Sites {
    _follower: Import,
    source: Client,
    target: Client,
    to_source: Link,
    to_target: Link,
    _clusters: [Cluster; 2],
}

impl Sites {
    fn start() -> Self {
        let (mut source, mut target, clusters) = two_clusters();
        source.run(&format!("{GROUP}; XADD s 1 n 1; XADD s 2 n 2; {READ}"));
        let [to_source, to_target] = [source.port, target.port].map(Link::to);
        let arguments = format!("127.0.0.1:{} --to 127.0.0.1:{} --standby", to_source.port, to_target.port);
        let mut follower = Import::start(&arguments, &[]);
        follower.prints("The copy is complete");
        catch_up(&mut source, &mut target);
        Self { _follower: follower, source, target, to_source, to_target, _clusters: clusters }
    }

    /// Adds job 3, and changes the source just before the follower's request arrives there. The link stays held.
    fn change_before(&mut self, request: &'static str, change: &str) {
        self.to_source.hold_at_after(request, || self.source.run("XADD s 3 n 3"));
        self.source.run(change);
    }

    fn pending_at_target(&mut self) -> i64 {
        number(&self.target.send("XPENDING s g").items()[0])
    }

    fn assert_no_job_is_acknowledged(&mut self) {
        self.to_source.hold(false);
        catch_up(&mut self.source, &mut self.target);
        assert!(!self.target.text("INFO commandstats").contains("cmdstat_xack:"));
        assert_eq!(self.pending_at_target(), 3);
    }
}

#[test]
fn the_jobs_of_a_recreated_group_stay_pending_until_its_cursor_has_gone_back() {
    for request in ["JOBS", "XPENDING"] {
        let mut sites = Sites::start();
        sites.change_before(request, &format!("XGROUP DESTROY s g; {GROUP}"));
        sites.to_target.hold_at_after("SETID", || sites.to_source.hold(false));
        assert_eq!(sites.pending_at_target(), 2, "{request}");
    }
}

#[test]
fn a_recreated_group_that_has_read_its_jobs_again_keeps_them() {
    let mut sites = Sites::start();
    sites.change_before("XPENDING", &format!("XGROUP DESTROY s g; {GROUP}"));
    sites.to_source.hold_at_after("CONSUMERS", || sites.to_source.hold(false));
    sites.source.run(READ);
    sites.assert_no_job_is_acknowledged();
}

#[test]
fn a_group_that_was_set_back_keeps_its_trimmed_jobs_while_it_reads() {
    let mut sites = Sites::start();
    sites.source.run("XTRIM s MAXLEN 0; XGROUP SETID s g 0");
    catch_up(&mut sites.source, &mut sites.target);
    sites.change_before("XPENDING", READ);
    sites.assert_no_job_is_acknowledged();
}

#[test]
fn a_group_keeps_its_trimmed_and_redriven_jobs_after_its_policy_is_removed() {
    let (mut source, target, clusters) = two_clusters();
    source.run(&format!("{GROUP}; XADD s 1 n 1; XADD s 2 n 2; {READ}; XNACK s g FATAL IDS 1 1"));
    wait_until("the dead letter", || source.number("XLEN dead") == 1);
    drop(follow(&source, &target, ""));
    source.run(&format!(
        "XADD s 3 n 3; {READ}; XTRIM s MAXLEN 0; XGROUP REDRIVE s g; XGROUP SETPOLICY s g ACKWAIT 0"
    ));
    drop(follow(&source, &target, ""));
    import(&source, &target, "--check").exits_with(0, &["Equal", "3 pending entries"]);
    tool(&clusters[1], "promote");
    let [claimed, copied] = [source, target].map(|mut side| side.send("XCLAIM s g bob 0 1 2 3"));
    assert_eq!((copied.items().len(), &copied), (3, &claimed));
}

#[test]
fn a_new_queue_gets_its_groups_and_their_policies_before_its_entries() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{GROUP}; XGROUP CREATE s plain 0; XADD s 1 n 1"));
    let _held = follow_until(&source, &target, "XADD");
    assert_eq!(target.send("XINFO GROUPS s").items().len(), 2);
    assert_eq!(policy(&mut target, "s g", "ackwait"), 3_600_000);
}

#[test]
fn failing_back_saves_the_groups_and_policies_that_only_the_old_site_has() {
    let (mut east, mut west, clusters) = two_clusters();
    east.fill("jobs", 1..=5);
    east.run("XGROUP CREATE jobs old 0; XGROUP SETPOLICY jobs old ACKWAIT 1h");
    drop(follow(&east, &west, ""));
    tool(&clusters[1], "promote");
    east.run(
        "XGROUP CREATE jobs new 0; XGROUP SETPOLICY jobs new ACKWAIT 1h MAXPENDING 7; XREADGROUP GROUP new ann COUNT 3 STREAMS jobs >;
         XACK jobs new 1; XADD log 1 f v; XCFGSET log GAP-ERROR 1; XDEFAULT SET mail:* ACKWAIT 1h",
    );

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}"))
        .exits_with(0, &["groups and policies that only the target had: 4"]);
    for line in std::fs::read_to_string(format!("{file}.groups")).expect("the file exists").lines() {
        let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('"')).collect();
        assert!(!west.connection.command(&words).expect("a reply").is_error(), "{line}");
    }
    assert_eq!([policy(&mut west, "jobs new", "maxpending"), policy(&mut west, "log", "gap-error")], [7, 1]);
    assert_eq!(west.send("XDEFAULT LIST").items().len(), 1);
    west.run("XREADGROUP GROUP new ann STREAMS jobs >");
    assert_eq!([west.number("XACK jobs new 1"), west.number("XACK jobs new 2 3 4 5")], [0, 4]);
}
