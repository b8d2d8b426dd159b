//! What the standby costs, and what it holds after faults of the follower and of its own site.

use std::time::Duration;

use rivermark_tests::Cluster;

use super::resync::begin_swap;
use super::{catch_up, follow, tool};
use crate::import::client::{Client, wait_until};
use crate::import::program::import;
use crate::import::queues::{add_queue, two_clusters};

/// What the cluster has sent to clients while `change` was made and copied.
fn bytes_for(source: &mut Client, target: &mut Client, change: &str) -> u64 {
    let sent = |source: &mut Client| {
        let stats = source.text("INFO stats");
        let bytes = stats.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
        bytes.and_then(|text| text.parse::<u64>().ok()).expect("a number")
    };
    let before = sent(source);
    source.run(change);
    catch_up(source, target);
    sent(source) - before
}

#[test]
fn a_small_change_or_a_rename_of_a_large_key_sends_little() {
    let (mut source, mut target, _clusters) = two_clusters();
    let noise =
        |n: u64| format!("{:x}", u128::from(n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
    for command in ["ZADD scores #", "RPUSH list", "HSET hash #", "XADD log * n"] {
        source.run_all((0..10_000).map(|n| format!("{} {}", command.replace('#', &n.to_string()), noise(n))));
    }
    source.run("XGROUP CREATE log g 0; XREADGROUP GROUP g ann STREAMS log >");
    let _follower = follow(&source, &target, "");
    for change in [
        "ZADD scores 5000.5 new",
        "LPOP list; RPUSH list new",
        "HSET hash 7 new",
        "XADD log * n new; XAUTOCLAIM log g bob 0 0 COUNT 1",
        "XGROUP DESTROY log g",
        "RENAME log {b}log",
        "RENAME {b}log {a}log",
    ] {
        let bytes = bytes_for(&mut source, &mut target, change);
        assert!(bytes < 50_000, "{change} has sent {bytes} bytes");
    }
    import(&source, &target, "--check --values").exits_with(0, &["Equal"]);
}

#[test]
fn a_promoted_standby_knows_the_idempotent_ids_and_the_accounts() {
    let (mut source, mut target, clusters) = two_clusters();
    add_queue(&mut source);
    let id = source.text("XADD orders IDMP shop 17 * item tea");
    drop(follow(&source, &target, ""));
    tool(&clusters[1], "promote");
    assert_eq!(target.text("XADD orders IDMP shop 17 * item tea"), id);
    assert_eq!(target.send("XINFO POLICY jobs g ACCOUNT"), source.send("XINFO POLICY jobs g ACCOUNT"));
}

#[test]
fn a_point_that_does_not_fit_leaves_the_last_one_whole() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("RPUSH {a}todo job; SET {b}size small");
    let mut follower = follow(&source, &target, "");
    target.run("CONFIG SET maxmemory 1");
    source.run("MULTI; DEL {a}todo; RPUSH {b}done job; SET {b}size large; EXEC");
    follower.prints("OOM");
    tool(&clusters[1], "promote");
    assert_eq!([target.number("LLEN {a}todo"), target.number("LLEN {b}done")], [1, 0]);
}

#[test]
fn a_key_that_the_source_renews_outlasts_an_outage_of_the_follower() {
    let clusters = [Cluster::start(1, 1), Cluster::start(1, 1)];
    let [mut source, mut target] = clusters.each_ref().map(|it| Client::open(it.port(0)));
    source.run("SET lease ann PX 3000");
    drop(follow(&source, &target, ""));
    source.run("PERSIST lease");
    wait_until("the copied deadline has passed", || target.number("EXISTS lease") == 0);
    drop(follow(&source, &target, ""));
    assert_eq!((target.text("GET lease"), target.number("TTL lease")), ("ann".to_owned(), -1));
}

#[test]
fn a_full_standby_gets_the_deletions_that_free_it() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((0..2).map(|n| format!("SET large:{n} {}", "x".repeat(50_000))));
    let follower = follow(&source, &target, "");
    target.run("CONFIG SET maxmemory 1");
    wait_until("the standby is full", || target.text("INFO memory").contains("maxmemory:1\r"));
    source.run("DEL large:0");
    wait_until("the deletion is copied", || target.number("DBSIZE") == 1);
    drop(follower);
    source.run("DEL large:1");
    drop(follow(&source, &target, ""));
    assert_eq!(target.number("DBSIZE"), 0);
}

#[test]
fn keys_that_are_no_longer_selected_are_named_and_deleted_on_request() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run("RPUSH old job; SET kept 1; SELECT 1; SET other 1; SELECT 0");
    drop(follow(&source, &target, ""));
    source.run("LMOVE old new LEFT LEFT");
    follow(&source, &target, "--exclude old --db 0")
        .prints("2 keys that the follower does not copy, such as \"old\"");
    assert_eq!(target.number("EXISTS old"), 1);
    follow(&source, &target, "--exclude old --db 0 --prune").prints("Deleted 2 keys");
    assert_eq!([target.number("EXISTS old"), target.number("EXISTS new kept")], [0, 2]);
    target.run("SELECT 1");
    assert_eq!(target.number("DBSIZE"), 0);
}

#[test]
fn the_regular_comparison_reports_and_repairs_a_copy_that_differs() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("XADD a 1 was a");
    drop(follow(&source, &target, ""));
    begin_swap(&mut target);
    let mut follower = follow(&source, &target, "");
    // The first comparison begins a minute after the follower's start.
    std::thread::sleep(Duration::from_secs(45));
    follower.prints("differed from the source");
    clusters[1].wait_until("the status shows it", |it| {
        it.status(0)["findings"].to_string().contains("follower-warning")
    });
    wait_until("the copy is repaired", || [target.number("XLEN a"), target.number("DBSIZE")] == [1, 1]);
}

#[test]
fn after_a_restart_of_the_source_a_new_member_sends_a_part_of_its_collection() {
    let (mut source, mut target, mut clusters) = two_clusters();
    for command in ["ZADD scores #", "RPUSH list", "HSET hash #", "SADD set"] {
        source
            .run_all((0..10_000).map(|n| format!("{} member-{n:040}", command.replace('#', &n.to_string()))));
    }
    let received = |target: &mut Client| {
        let stats = target.text("INFO stats");
        let bytes = stats.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:"));
        bytes.and_then(|text| text.parse::<u64>().ok()).expect("a number")
    };
    drop(follow(&source, &target, ""));
    let whole = received(&mut target);
    clusters[0].kill(0);
    clusters[0].restart(0);
    clusters[0].wait_for_service(0);
    let mut source = Client::open(clusters[0].port(0));
    source.run("ZADD scores 5000.5 new; LPUSH list new; RPOP list; HSET hash 7 new; SADD set new");
    let _follower = import(&source, &target, "--standby");
    catch_up(&mut source, &mut target);
    let again = received(&mut target) - whole;
    assert!(again < whole / 20, "{again} bytes after {whole}");
    import(&source, &target, "--check --values").exits_with(0, &["Equal"]);
}
