//! Policies, delayed entries, jobs and dead letters.

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Reply};
use rivermark_types::versions::PREVIOUS;

use crate::cluster::upgrade::for_builds;
use crate::import::client::{Client, both_sides, fields, number, wait_until};
use crate::import::program::{Import, import};

pub fn two_clusters() -> (Client, Client, [Cluster; 2]) {
    let clusters = [Cluster::start(1, 1), Cluster::start(1, 2)];
    (Client::open(clusters[0].port(0)), Client::open(clusters[1].port(0)), clusters)
}

pub fn policy(client: &mut Client, owner: &str, field: &str) -> i64 {
    number(&fields(&client.send(&format!("XINFO POLICY {owner}")))[field])
}

/// Jobs 1 and 2 are dead letters, 3 waits, 4 is ready, 5 is leased and 6 is new. The delayed ones take several pages.
pub fn add_queue(source: &mut Client) {
    source.fill("jobs", 1..=6);
    source.run(
        "XGROUP CREATE jobs g 0; XGROUP SETPOLICY jobs g ACKWAIT 3600000 BACKOFF 3600000,7200000 MAXDELIVER 5 DEADLETTER dead;
         XCFGSET jobs DELAY-FIELD at GAP-ERROR 1; XREADGROUP GROUP g ann COUNT 5 STREAMS jobs >;
         XNACK jobs g FATAL IDS 2 1 2; XNACK jobs g FAIL IDS 1 3; XNACK jobs g SILENT IDS 1 4",
    );
    source.run_all((0..300).map(|n| format!("XADD jobs * at 2100-01-01 n {n:0500}")));
    // A new shard that does not know the owners of slots yet gives the jobs up later.
    wait_until("the dead letters", || {
        ["dead-lettered", "owed"].map(|it| policy(source, "jobs g", it)) == [2, 0]
    });
}

/// Half of its pending entries are old, and one entry has a time in the future.
fn add_plain_stream(source: &mut Client, key: &str) {
    source.fill(key, 1..=5);
    source.run(&format!(
        "XADD {key} 6 at 2100-01-01; XGROUP CREATE {key} g 0; XREADGROUP GROUP g ann COUNT 4 STREAMS {key} >;
         XCLAIM {key} g ann 0 1 2 IDLE 7200000 RETRYCOUNT 3"
    ));
}

#[track_caller]
fn assert_same(source: &mut Client, target: &mut Client, lines: &[&str]) {
    for line in lines {
        let reply = source.send(line);
        assert!(!reply.is_error(), "{line}: {reply:?}");
        assert_eq!(reply, target.send(line), "{line}");
    }
}

#[test]
fn unselected_dead_letters_and_the_jobs_of_a_removed_policy_are_named() {
    let (mut source, mut target, _clusters) = two_clusters();
    add_queue(&mut source);
    import(&source, &target, "--match jobs").exits_with(0, &["any dead letters in", "which is not selected"]);
    source.run("COPY jobs trimmed; XTRIM trimmed MAXLEN 0; XGROUP SETPOLICY trimmed g ACKWAIT 0");
    source.run("XGROUP REDRIVE jobs g; XTRIM jobs MINID 3; XGROUP SETPOLICY jobs g ACKWAIT 0");
    target.run("DEL jobs");
    for options in ["--match trimmed", "--match jobs"] {
        import(&source, &target, options)
            .exits_with(1, &["Not equal", "the trimmed or redriven jobs of group"]);
    }
}

#[test]
fn queued_entries_stay_behind_the_earlier_ones_of_their_key() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..=6).map(|id| format!("XADD jobs {id} k {}", id % 3)));
    source.run(
        "XGROUP CREATE jobs g 0; XGROUP SETPOLICY jobs g ACKWAIT 1h ORDERFIELD k MAXQUEUED 50 FILTER k=1,2;
         XREADGROUP GROUP g ann STREAMS jobs >; XDEL jobs 1",
    );
    for options in ["", "--check"] {
        import(&source, &target, options).exits_with(0, &["Equal"]);
    }
    assert_eq!(["queued", "maxqueued"].map(|field| policy(&mut target, "jobs g", field)), [2, 50]);
    let read = "XREADGROUP GROUP g bob STREAMS jobs >";
    assert_same(&mut source, &mut target, &["XADD jobs 7 k 0", read, "XACK jobs g 2", read]);
}

#[test]
fn paths_into_json_stay_paths() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..=6).map(|id| format!("XADD jobs {id} body [{}]", id % 3)));
    source.run(
        "XGROUP CREATE jobs g 0; XGROUP SETPOLICY jobs g ACKWAIT 1h ORDERPATH body[0] FILTERPATH body[0]=1,2;
         XREADGROUP GROUP g ann STREAMS jobs >",
    );
    for options in ["", "--check"] {
        import(&source, &target, options).exits_with(0, &["Equal"]);
    }
    assert_eq!(policy(&mut target, "jobs g", "queued"), 2);
    let read = "XREADGROUP GROUP g bob STREAMS jobs >";
    assert_same(&mut source, &mut target, &["XADD jobs 7 body [0]", read, "XACK jobs g 2", read]);
}

#[test]
fn entries_that_were_ready_before_their_group_was_ordered_stay_ready() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..=4).map(|id| format!("XADD jobs {id} k a")));
    source.run(
        "XGROUP CREATE jobs g 0; XGROUP SETPOLICY jobs g ACKWAIT 1h; XREADGROUP GROUP g ann STREAMS jobs >;
         XNACK jobs g SILENT IDS 2 2 3; XACK jobs g 4; XGROUP SETPOLICY jobs g ORDERFIELD k; XADD jobs 5 k a;
         XREADGROUP GROUP g ann COUNT 3 STREAMS jobs >; XNACK jobs g SILENT IDS 2 2 3",
    );
    for options in ["", "--check"] {
        import(&source, &target, options).exits_with(0, &["Equal"]);
    }
    assert_eq!(["ready", "queued"].map(|field| policy(&mut target, "jobs g", field)), [2, 1]);
    assert_same(&mut source, &mut target, &["XREADGROUP GROUP g bob STREAMS jobs >"]);
}

#[test]
fn a_check_tells_ready_jobs_from_queued_and_waiting_ones() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..=2).map(|id| format!("XADD jobs {id} k a")));
    source.run(
        "XGROUP CREATE jobs g 0; XGROUP SETPOLICY jobs g ACKWAIT 1h BACKOFF 1h ORDERFIELD k;
         XREADGROUP GROUP g ann STREAMS jobs >; XNACK jobs g FAIL IDS 1 1",
    );
    for change in [
        "XNACK jobs g FAIL IDS 1 1 DELAY 0",
        "XNACK jobs g FAIL IDS 1 1 DELAY 2h",
        "XIMPORT BEGIN jobs; XGROUP SETPOLICY jobs g ORDERFIELD other; XIMPORT END jobs; XGROUP SETPOLICY jobs g ORDERFIELD k",
    ] {
        import(&source, &target, "").exits_with(0, &["Equal"]);
        target.run(change);
        import(&source, &target, "--check").exits_with(1, &["the state of the jobs of group"]);
    }
    target.run("DEL jobs");
    for options in ["--since 2-0", "--since 2-0 --check"] {
        import(&source, &target, options).exits_with(0, &["Left behind", "Equal"]);
    }
}

#[test]
fn waits_that_end_at_the_source_during_an_import_are_no_difference() {
    let (mut source, target, _clusters) = two_clusters();
    source.fill("jobs", 1..=1000);
    source.run(
        "XGROUP CREATE jobs g 0; XGROUP SETPOLICY jobs g ACKWAIT 1h; XREADGROUP GROUP g ann STREAMS jobs >",
    );
    source.run_all((1..=1000).map(|id| format!("XNACK jobs g FAIL IDS 1 {id} DELAY {}", 10 * id)));
    for options in ["", "--check"] {
        import(&source, &target, options).exits_with(0, &["Equal"]);
    }
}

#[test]
fn a_queue_goes_on_where_it_was() {
    let (mut source, mut target, _clusters) = two_clusters();
    add_queue(&mut source);
    source.run(
        "XGROUP REDRIVE jobs g COUNT 1; XTRIM jobs MINID 3; RENAME jobs q; XGROUP SETPOLICY q g DEADLETTER other PAUSE 1h;
         XCFGSET q FULL-ERROR 1",
    );
    let origin =
        "stream q,group g,id 9-0,reason fatal,deliveries 1,consumer ann".replace(',', " dead-letter-");
    source.run(&format!("XADD dead * forged yes dead-letter-{origin}"));
    let totals = "4 pending entries, 2 policies, 300 delayed entries";
    import(&source, &target, "--dry-run").exits_with(0, &[totals]);
    assert_eq!(target.number("DBSIZE"), 0);
    for options in ["", "--check", "--final-check sample"] {
        assert!(!import(&source, &target, options).exits_with(0, &["Equal", totals]).contains("Left behind"));
    }
    for field in ["leased", "waiting", "ready", "next-due", "maxdeliver"] {
        assert_eq!(policy(&mut source, "q g", field), policy(&mut target, "q g", field), "{field}");
    }
    assert!(policy(&mut target, "q g", "pause") > 0);
    assert_eq!(policy(&mut target, "q g ACCOUNT", "open"), 5);
    assert_same(
        &mut source,
        &mut target,
        &["XINFO POLICY q", "XRANGE q - + DELAYED", "XGROUP SETPOLICY q g PAUSE 0"],
    );
    assert_same(&mut source, &mut target, &["XREADGROUP GROUP g bob STREAMS q >"]);

    target.run("XGROUP SETPOLICY q g PREFETCH 9; XADD q * at 2101-01-01");
    import(&source, &target, "--check").exits_with(1, &["the policy of group \"g\", 301 delayed entries"]);
    import(&source, &target, "--replace").exits_with(1, &["the target has newer entries"]);
    assert_eq!((target.number("XGROUP REDRIVE q g"), target.number("XLEN dead")), (1, 1));
}

#[test]
fn following_mirrors_queues_and_an_interruption_leaves_them_suspended() {
    let (mut source, mut target, _clusters) = two_clusters();
    add_queue(&mut source);
    source.run("XGROUP CREATE jobs h 0; XGROUP SETPOLICY jobs h ACKWAIT 1h");
    let mut following = import(&source, &target, "--follow");
    following.prints("press Enter");
    source.run("XGROUP SETPOLICY jobs h ACKWAIT 0; XDEL jobs 4102444800000-7; XADD jobs * at +1s");
    wait_until("the changes", || {
        target.number("XLEN jobs") == 7 && policy(&mut target, "jobs", "delayed") == 299
    });
    assert_eq!(policy(&mut target, "jobs h", "ackwait"), 0);
    following.interrupt();
    following.exits_with(2, &["2 streams stay suspended", "\"dead\", \"jobs\"", "XIMPORT END"]);
    import(&source, &target, "--check").exits_with(1, &["its policies are suspended"]);
    import(&source, &target, "").exits_with(0, &["299 delayed entries"]);
    assert_same(
        &mut source,
        &mut target,
        &["XINFO POLICY jobs", "XINFO POLICY dead", "XGROUP REDRIVE jobs g"],
    );
}

#[test]
fn a_policy_that_the_source_has_removed_gives_way_to_the_default_of_the_target() {
    let (mut source, mut target, _clusters) = two_clusters();
    target.run("XDEFAULT SET b* ACKWAIT 1d DEADLETTER dead:* RETAIN-BYTES 1000000");
    target.run("ACL SETUSER blind on nopass ~* +@all -xdefault");
    for key in ["a", "b"] {
        source.fill(key, 1..=2);
        source.run(&format!(
            "XGROUP CREATE {key} g 0; XGROUP SETPOLICY {key} g ACKWAIT 1h FILTER k=1; XCFGSET {key} GAP-ERROR 1"
        ));
    }
    source.run("XGROUP SETPOLICY b g BACKOFF 1d; XNACK b g FAIL IDS 1 1 RETRYCOUNT 1 FORCE");
    import(&source, &target, "").exits_with(0, &["Equal"]);
    assert_eq!(policy(&mut target, "b g", "waiting"), 1);
    for key in ["a", "b"] {
        source.run(&format!("XGROUP SETPOLICY {key} g ACKWAIT 0; XCFGSET {key} GAP-ERROR 0"));
    }
    import(&source, &target, "--check").exits_with(1, &["the policy of group \"g\" (only at the target)"]);
    let urls = format!("redis://127.0.0.1:{} --to redis://blind:x@127.0.0.1:{}", source.port, target.port);
    Import::start(&urls, &[]).exits_with(1, &["Not equal", "needs +xdefault|list"]);
    import(&source, &target, "").exits_with(0, &["Equal", "\"a\": removed the stream's policy"]);
    import(&source, &target, "--check").exits_with(0, &["Equal", "its defaults, apply to \"b\"\n"]);
    assert_same(&mut source, &mut target, &["XINFO POLICY a", "XREADGROUP GROUP g ann STREAMS a >"]);
    assert_eq!(policy(&mut target, "b g", "ready"), 1);
    assert_eq!(
        [("b g", "ackwait"), ("b", "gap-error")].map(|(of, it)| policy(&mut target, of, it)),
        [86_400_000, 0]
    );
}

#[test]
fn default_policies_of_the_target_wait_for_the_end() {
    let (mut source, mut target, _servers) = both_sides();
    for (key, options) in [
        ("a", "ACKWAIT 1h MAXDELIVER 3 DEADLETTER dead:*"),
        ("b", "ACKWAIT 1d PREFETCH 1"),
        ("c", "DELAY-FIELD at"),
    ] {
        target.run(&format!("XDEFAULT SET {key}* {options}"));
        add_plain_stream(&mut source, key);
    }
    import(&source, &target, "").exits_with(0, &["18 entries, 3 groups, 12 pending", "such as its defaults"]);
    wait_until("the policy applies", || target.number("XLEN dead:a") == 2);
    import(&source, &target, "--check --exclude a").exits_with(0, &[]);
}

#[test]
fn what_redis_cannot_take_is_named() {
    let (target, mut source, _servers) = both_sides();
    add_queue(&mut source);
    source.run("XGROUP REDRIVE jobs g COUNT 1");
    wait_until("the job is back", || !source.send("XPENDING jobs g 1 1 1").items().is_empty());
    source.run("XTRIM jobs MINID 3; XCLAIM jobs g ann 0 1 3 4; XDEFAULT SET j* ACKWAIT 1s");
    let named = [
        "the stream's policy, the policy of group \"g\", 300 delayed entries, any redriven",
        "XDEFAULT SET \"j*\" ACKWAIT",
    ];
    for options in ["--dry-run", "", "--check", "--follow --finish-when-idle 100ms"] {
        assert!(!import(&source, &target, options).exits_with(1, &named).contains("Equal"));
    }
}

#[test]
fn users_need_ximport_only_for_queues() {
    let (mut source, mut target, _clusters) = two_clusters();
    add_queue(&mut source);
    add_plain_stream(&mut source, "plain");
    source.run("ACL SETUSER reader on >secret ~* +cluster +@read; XDEFAULT SET j* ACKWAIT 1s");
    target
        .run("ACL SETUSER writer on >secret ~* +cluster|slots +@read +@stream +multi +exec +del -@dangerous");
    let urls = format!(
        "redis://reader:secret@127.0.0.1:{} --to redis://writer:secret@127.0.0.1:{}",
        source.port, target.port
    );
    Import::start(&format!("{urls} --match plain"), &[]).exits_with(1, &["+xdefault|list"]);
    let urls = format!("{urls} --accept permissions");
    Import::start(&urls, &[]).exits_with(1, &["300 delayed entries", "can be redriven", "+ximport"]);
    target.run("ACL SETUSER writer +@stream");
    Import::start(&urls, &[]).exits_with(0, &["300 delayed entries"]);
    import(&source, &target, "--check").exits_with(1, &["a default policy"]);
    target.run("XDEFAULT SET j* ACKWAIT 1s");
    import(&source, &target, "--check").exits_with(0, &[]);
    assert_eq!(target.number("XGROUP REDRIVE jobs g"), 2);
}

#[test]
fn an_earlier_release_is_a_source_and_takes_queues_after_its_upgrade() {
    for_builds(
        |release| release.protocol_version == 8,
        |program| {
            let mut earlier = Cluster::start_build(program, 1, 1);
            let current = Cluster::start(1, 1);
            let mut old = Client::open(earlier.port(0));
            let mut new = Client::open(current.port(0));
            add_queue(&mut old);
            import(&old, &new, "").exits_with(0, &["2 policies, 300 delayed entries", "backoff of 1 job"]);
            assert_same(&mut old, &mut new, &["XRANGE jobs - + DELAYED", "XGROUP REDRIVE jobs g COUNT 1"]);
            old.run("FLUSHALL; XDEFAULT SET p* ACKWAIT 1000 MAXDELIVER 3 DEADLETTER gone");
            import(&new, &old, "")
                .exits_with(1, &["300 delayed entries, because the target is not Rivermark 0.4"]);

            earlier.use_build(&binary());
            earlier.kill(0);
            earlier.restart(0);
            let mut old = Client::open(earlier.port(0));
            wait_until("a leader", || old.send("DBSIZE") == Reply::Integer(2));
            assert!(old.text("INFO server").contains(&format!("rivermark_cluster_version:{PREVIOUS}")));
            import(&new, &old, "").exits_with(0, &["300 delayed entries"]);
            assert_eq!(old.number("XGROUP REDRIVE jobs g"), 1);
        },
    );
}
