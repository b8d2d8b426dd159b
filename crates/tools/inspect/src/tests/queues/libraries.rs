//! The queues of job libraries, with the keys that each of them writes.

use rivermark_commands::value::ValueType;
use rivermark_types::UnixMillis;

use super::{Node, push};
use crate::queues::{Coverage, JobKind, QueueState, QueuesRequest, Role, registered_queues};
use crate::tests::MINUTE;
use crate::{Cause, Visibility};

const CELERY: &str = "SADD _kombu.binding.mail mail\x06\x16\x06\x16mail;";

/// The library, the key, and the waiting, active, delayed and failed jobs of the only queue.
fn summary(node: &mut Node) -> String {
    let row = node.row();
    let jobs = JobKind::ALL.map(|kind| row.jobs.of(kind).map_or("-".to_owned(), |count| count.to_string()));
    format!("{} {} {}", row.library.expect("a library"), row.key, jobs.join(" "))
}

fn seconds(node: &Node) -> u64 {
    node.replica.now / 1000
}

#[test]
fn the_keys_of_a_queue_are_one_row() {
    let later = seconds(&Node::with("")) + 3600;
    let bull_later = (later * 1000) << 12;
    let celery = format!(
        r#"{CELERY} LPUSH mail a; LPUSH mail{}3 b c; HSET unacked 1 [{{"headers":{{"eta":null}}}},"","mail"]
           2 [{{"headers":{{"eta":"2030"}}}},"","mail"] 3 [{{}},"","other"] 4 garbage;
           SADD _kombu.binding.reply.celery.pidbox x::x.reply.celery.pidbox; RPOP x.reply.celery.pidbox"#,
        "\x06\x16"
    );
    for (commands, expected) in [
        (celery, "Celery mail 3 1 1 -"),
        ("SADD {c}_kombu.binding.app a:b::a:b; LPUSH {c}a:b:9 x".to_owned(), "Celery {c}a:b 1 0 0 -"),
        (
            format!(
                "SADD rq:queues rq:queue:mail; RPUSH rq:queue:mail a b; LMOVE rq:queue:mail rq:queue:mail:intermediate LEFT LEFT;
                 LPOP rq:queue:mail:intermediate; ZADD rq:wip:mail {later} a; ZADD rq:scheduled:mail {later} c {later} d 1 due;
                 ZADD rq:failed:mail 1 e 1 f 1 g"
            ),
            "RQ rq:queue:mail 2 1 2 3",
        ),
        (
            format!(
                "HSET app:mail:meta version 5; ZADD app:mail:prioritized 4294967297 1 8589934594 2; LPUSH app:mail:active 3;
                 ZADD app:mail:delayed {bull_later} 4; ZADD app:mail:marker 0 0; ZPOPMIN app:mail:marker"
            ),
            "BullMQ app:mail:wait 2 1 1 0",
        ),
        ("SET bull:mail:id 2; LPUSH bull:mail:wait 1; ZADD bull:mail:failed 5 2".to_owned(), "Bull bull:mail:wait 1 0 0 1"),
        (
            format!(
                r#"SADD queues mail unused; LPUSH queue:mail a; SADD processes host:1 dead:2; HSET host:1:work t {{"queue":"mail"}};
                   ZADD schedule {later} {{"args":[{{"queue":"unused"}}],"queue":"mail"}}; ZADD retry {later} {{"queue":"mail"}};
                   ZADD dead 1 {{"queue":"mail"}} 2 {{"queue":"gone"}}"#
            ),
            "Sidekiq queue:mail 1 1 2 1",
        ),
        ("SADD resque:queues mail; RPUSH resque:queue:mail a".to_owned(), "Resque resque:queue:mail 1 - - -"),
        (
            format!(
                "RPUSH app_queues:mail a; RPUSH app_queues:mail:notify 1 1; LPOP app_queues:mail:notify;
                 ZADD app_queues:mail:reserved {later} b; ZADD app_queues:mail:delayed {later} c"
            ),
            "Laravel app_queues:mail 1 1 1 -",
        ),
    ] {
        assert_eq!(summary(&mut Node::with(&commands)), expected);
    }
}

#[test]
fn similar_names_are_not_taken_for_a_library() {
    let mut node = Node::with(
        "RPUSH user:1:wait a; ZADD user:1:failed 1 a; ZADD tickets:prioritized 1 a; SADD user:1:queues a; SADD myqueues b; RPUSH myqueue:b a",
    );
    assert_eq!(node.after(2 * MINUTE).rows(), []);
}

#[test]
fn internal_lists_keep_their_rows_unless_the_listing_is_folded() {
    let mut node = Node::with(&format!(
        "{CELERY} RPOP mail; RPOP mail\x06\x163; RPOP a.reply.celery.pidbox; RPUSH a.reply.celery.pidbox x"
    ));
    let rows = node.after(2 * MINUTE).all_rows();
    let internal: Vec<_> = rows.iter().filter(|row| row.role == Role::Internal).collect();
    assert_eq!((rows.len(), internal.len()), (3, 2));
    assert!(internal.iter().all(|row| row.causes.is_empty() && row.stalled_at.is_none()));
    assert_eq!(node.states(), ["mail 0 empty"]);
}

#[test]
fn a_declared_queue_is_shown_from_its_first_job_and_soon_needs_a_worker() {
    let mut node = Node::with(CELERY);
    assert_eq!(node.after(5 * MINUTE).rows(), []);
    assert_eq!(node.run("LPUSH mail a").states(), ["mail 1 never popped"]);
    assert_eq!(node.after(MINUTE).row().causes[0].cause, Cause::NoWorker);
    assert_eq!(node.restart(&format!("{CELERY} LPUSH mail a")).states(), ["mail 1 never popped!"]);
    assert_eq!(node.run("RPOP mail").states(), ["mail 0 empty"]);
}

#[test]
fn trimming_is_no_progress_for_a_library() {
    let mut node = Node::with(&format!("{CELERY} {} RPOP mail", push("mail", 50)));
    for _ in 0..6 {
        node.after(10_000).run("LREM mail 1 job");
    }
    assert_eq!(node.states(), ["mail 43 stalled!"]);
}

#[test]
fn a_worker_with_a_lease_may_take_as_long_as_it_likes() {
    let mut rq = Node::with("SADD rq:queues rq:queue:q; RPUSH rq:queue:q a b; LPOP rq:queue:q");
    rq.run(&format!("ZADD rq:wip:q {} a", seconds(&rq) + 3600));
    let bull = Node::with(
        "LPUSH bull:q:wait 1 2; RPOPLPUSH bull:q:wait bull:q:active; SET bull:q:1:lock token EX 3600",
    );
    let limited = Node::with("LPUSH bull:q:wait 1 2; RPOP bull:q:wait; SET bull:q:limiter 1 EX 3600");
    for mut node in [rq, bull, limited] {
        let row = node.after(59 * MINUTE).row();
        assert_eq!((row.state, row.stalled_at), (QueueState::Ok, None));
        assert_eq!(node.after(MINUTE).row().state, QueueState::Stalled);
    }
}

#[test]
fn a_worker_that_dies_again_after_an_outage_is_noticed_in_a_minute() {
    let mut node =
        Node::with(&format!("SADD rq:queues rq:queue:q; {} LPOP rq:queue:q", push("rq:queue:q", 9)));
    for _ in 0..3 {
        node.after(10 * MINUTE).run("LPOP rq:queue:q");
    }
    assert_eq!(node.after(MINUTE).states(), ["rq:queue:q 5 stalled!"]);
}

#[test]
fn a_worker_that_dies_with_all_jobs_is_noticed() {
    let mut bull = Node::with(
        "LPUSH bull:q:wait 1; RPOPLPUSH bull:q:wait bull:q:active; SET bull:q:1:lock token EX 600",
    );
    assert_eq!(bull.after(10 * MINUTE + 50_000).states(), ["bull:q:wait 0 empty"]);
    assert_eq!(bull.after(10_000).states(), ["bull:q:wait 0 stalled!"]);

    let mut celery = Node::with(&format!(r#"{CELERY} RPOP mail; HSET unacked 1 [{{}},"","mail"]"#));
    assert_eq!(celery.after(14 * MINUTE).states(), ["mail 0 empty"]);
    assert_eq!(celery.after(MINUTE).states(), ["mail 0 stalled!"]);
    assert_eq!(celery.after(1).run("RPOP mail").states(), ["mail 0 empty"]);
}

#[test]
fn a_worker_of_rq_that_is_busy_with_another_queue_is_alive() {
    let mut node = Node::with(
        "SADD rq:queues rq:queue:q; LPOP rq:queue:q; RPUSH rq:queue:q a; SADD rq:workers:q rq:worker:1;
         HSET rq:worker:1 current_job other; EXPIRE rq:worker:1 600",
    );
    assert_eq!(node.after(9 * MINUTE).row().causes, []);
    assert_eq!(node.after(MINUTE).row().causes[0].cause, Cause::WorkersStopped);
}

#[test]
fn queues_with_jobs_are_found_among_many_unused_names() {
    let register = |names: std::ops::Range<u32>| {
        format!("SADD rq:queues{}", String::from_iter(names.map(|name| format!(" rq:queue:{name}"))))
    };
    let mut node = Node::with(&register(0..10_000));
    node.run(&String::from_iter((0..10).map(|name| push(&format!("rq:queue:{name}999"), 1))));
    let has_more =
        |node: &Node| registered_queues(&node.replica.machine, UnixMillis::new(node.replica.now)).1;
    assert_eq!((node.rows().len(), has_more(&node)), (9, false));
    assert!(has_more(node.run(&register(10_000..10_001))));
}

#[test]
fn a_paused_queue_says_so_and_gets_a_minute_after_it_resumes() {
    let bull = "LPUSH bull:q:wait 1 2; RPOP bull:q:wait;";
    for (setup, pause, resume) in [
        (bull, "HSET bull:q:meta paused 1; RENAME bull:q:wait bull:q:paused", "HDEL bull:q:meta paused"),
        (bull, "SET bull:q:id 2; SET bull:q:meta-paused 1", "DEL bull:q:meta-paused"),
        (
            "SADD rq:queues rq:queue:q; RPUSH rq:queue:q a b; LPOP rq:queue:q",
            "SET rq:suspended 1",
            "DEL rq:suspended",
        ),
    ] {
        let mut node = Node::with(setup);
        let row = node.run(pause).after(20 * MINUTE).row();
        assert_eq!(
            (row.state, row.jobs.waiting, row.stalled_at, row.causes),
            (QueueState::Paused, 1, None, vec![])
        );
        assert_eq!(node.run(resume).after(50_000).row().state, QueueState::Ok);
        assert_eq!(node.after(10_000).row().state, QueueState::Stalled);
    }
}

#[test]
fn scheduled_jobs_wait_only_once_they_are_due() {
    let mut node = Node::with("SADD rq:queues rq:queue:q; LPOP rq:queue:q");
    node.block_on("rq:queue:q", ValueType::List);
    node.run(&format!("ZADD rq:scheduled:q {} a", seconds(&node) + 1800));
    assert_eq!(node.after(29 * MINUTE).states(), ["rq:queue:q 0 empty"]);
    assert_eq!(node.after(2 * MINUTE).row().causes[0].cause, Cause::NoScheduler);
}

#[test]
fn the_workers_of_bullmq_wait_on_its_marker() {
    let mut node = Node::with("RPOPLPUSH bull:q:wait bull:q:active");
    node.block_on("bull:q:marker", ValueType::SortedSet);
    assert_eq!((node.all_rows().len(), node.row().waiting), (1, 1));
}

#[test]
fn shared_keys_that_are_too_large_to_read_leave_counts_unknown() {
    let mut node = Node::with("SADD queues mail; LPUSH queue:mail a");
    let bury = |node: &mut Node, id| {
        node.run(&format!(r#"ZADD dead 1 {{"queue":"mail","id":{id},"args":"{}"}}"#, "x".repeat(1_500_000)));
        summary(node)
    };
    assert_eq!(
        [bury(&mut node, 1), bury(&mut node, 2)],
        ["Sidekiq queue:mail 1 0 0 1", "Sidekiq queue:mail 1 0 0 -"]
    );
}

#[test]
fn a_user_sees_only_the_counts_of_its_own_keys() {
    let mut node = Node::with(
        "SADD rq:queues rq:queue:q; RPUSH rq:queue:q a; ZADD rq:failed:q 1 b; ZADD rq:scheduled:q 1 c",
    );
    let may = |_: Visibility, _, key: &[u8]| key.starts_with(b"rq:queue:");
    let listing = QueuesRequest::default().select(node.all_rows(), Coverage::default(), &may);
    assert_eq!(
        (listing.rows[0].jobs.failed, listing.rows[0].keys.len(), listing.totals.failed_jobs),
        (None, 1, 0)
    );
    assert_eq!(listing.rows[0].jobs.waiting, 1);
}
