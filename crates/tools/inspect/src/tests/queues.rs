//! Lists and sorted sets as queues.

mod libraries;

use rivermark_commands::value::ValueType;
use rivermark_stream::inspect::FOLLOWED_KEYS_MAX;
use rivermark_types::limits::CACHE_VALUE_BYTES_MAX;
use rivermark_types::{DatabaseIndex, ShardId, StreamKey, UnixMillis, versions};

use crate::queues::{
    BlockedPops, Coverage, QueueListing, QueueRow, QueueState, QueueTrends, QueuesRequest, Role,
    registered_queues, survey,
};
use crate::tests::{MINUTE, Replica};
use crate::{BacklogState, Cause};

/// A replica with the trends of its node.
struct Node {
    replica: Replica,
    trends: QueueTrends,
    blocked: BlockedPops,
}

impl Node {
    fn with(commands: &str) -> Self {
        let mut replica = Replica::with("");
        replica.upgrade_to(versions::PROTOCOL_VERSION).run(commands);
        Self { replica, trends: QueueTrends::default(), blocked: BlockedPops::new() }
    }

    fn run(&mut self, commands: &str) -> &mut Self {
        self.replica.run(commands);
        self
    }

    /// With a survey before, and every ten seconds.
    fn after(&mut self, ms: u64) -> &mut Self {
        for _ in 0..ms / 10_000 {
            self.all_rows();
            self.replica.after(10_000);
        }
        self.replica.after(ms % 10_000);
        self
    }

    fn block_on(&mut self, key: &'static str, kind: ValueType) {
        self.blocked.insert(StreamKey::new(DatabaseIndex::default(), key.into()), (kind, 1));
    }

    /// The new process has loaded what `commands` make from a snapshot, so it has seen no pop.
    fn restart(&mut self, commands: &str) -> Self {
        let mut next = Self::with(commands);
        next.replica.now = self.replica.now + 5_000;
        next.trends.restore(&self.trends.save(), next.replica.now);
        next
    }

    fn all_rows(&mut self) -> Vec<QueueRow> {
        let (machine, now) = (&self.replica.machine, UnixMillis::new(self.replica.now));
        let (registered, _) = registered_queues(machine, now);
        let found = survey(machine, self.trends.remembered(), &registered, &self.blocked, now);
        self.trends.observe(ShardId::new(1), found, true)
    }

    fn rows(&mut self) -> Vec<QueueRow> {
        QueuesRequest::folded(usize::MAX).select(self.all_rows(), Coverage::default(), &|_, _, _| true).rows
    }

    fn row(&mut self) -> QueueRow {
        let [row] = self.rows().try_into().expect("one queue");
        row
    }

    /// With `!` for a problem.
    fn states(&mut self) -> Vec<String> {
        let mark = |row: &QueueRow| if row.causes.is_empty() { "" } else { "!" };
        self.rows()
            .iter()
            .map(|row| format!("{} {} {}{}", row.key, row.jobs.waiting, row.state.name(), mark(row)))
            .collect()
    }
}

fn push(key: &str, count: usize) -> String {
    format!("RPUSH {key}{};", " job".repeat(count))
}

#[test]
fn a_list_is_a_queue_once_it_is_popped_or_long() {
    let mut node =
        Node::with(&[push("short", 99), push("long", 100), push("popped", 3), push("moved", 2)].concat());
    node.run("LPOP popped; LMOVE moved doing LEFT LEFT; RPOP idle; SET text x; LPOP text");
    assert_eq!(node.states(), ["long 100 never popped", "popped 2 ok", "moved 1 ok", "idle 0 empty"]);
    assert_eq!(node.replica.machine.list_totals().items, 203);

    node.run("DEL moved").after(10 * MINUTE);
    assert_eq!(node.states(), ["popped 2 stalled!", "long 100 never popped"]);
}

#[test]
fn rates_cover_the_last_minute() {
    let mut node = Node::with("LPOP jobs");
    let mut rates_after = |rounds, added, removed| {
        for _ in 0..rounds {
            node.after(10_000).run(&format!("{} LPOP jobs {removed}", push("jobs", added)));
        }
        let row = node.row();
        (row.added_per_second, row.removed_per_second)
    };
    assert_eq!(rates_after(1, 50, 20), (Some(5.0), Some(2.0)));
    assert_eq!(rates_after(6, 10, 5), (Some(1.0), Some(0.5)));
}

#[test]
fn a_queue_stalls_a_minute_after_its_last_pop_although_nothing_is_added() {
    let members: String = (0..50).map(|score| format!("ZADD jobs {score} {score};")).collect();
    for setup in [push("jobs", 50) + "RPOP jobs 10", members + "ZPOPMIN jobs 10"] {
        let mut node = Node::with(&setup);
        let popped_at = node.replica.now;
        assert_eq!(node.after(MINUTE - 1).states(), ["jobs 40 ok"]);
        assert_eq!(node.after(1).states(), ["jobs 40 stalled!"]);
        let row = node.row();
        assert_eq!(
            (row.stalled_at, row.wait_ms, row.causes[0].cause),
            (Some(popped_at), Some(MINUTE), Cause::WorkersStopped)
        );
    }
}

#[test]
fn a_queue_that_was_idle_is_not_stalled_by_its_next_job() {
    let mut node = Node::with("RPUSH jobs a; LPOP jobs");
    node.after(5 * MINUTE).run("RPUSH jobs b");
    assert_eq!(node.after(50_000).states(), ["jobs 1 ok"]);
    assert_eq!(node.after(10_000).states(), ["jobs 1 stalled!"]);
}

#[test]
fn a_queue_is_behind_while_it_grows_and_shows_the_age_of_its_oldest_job() {
    let mut node = Node::with("LPOP jobs");
    for _ in 0..30 {
        node.after(10_000).run(&format!("{} LPOP jobs 10", push("jobs", 50)));
    }
    let row = node.row();
    assert_eq!((row.state, row.causes[0].cause), (QueueState::Behind, Cause::SlowWorkers));
    // The 300 jobs that were taken arrived in the first of the five minutes.
    assert!(row.wait_ms.is_some_and(|ms| ms.abs_diff(4 * MINUTE) <= 10_000), "{row:?}");
    assert_eq!(node.restart(&push("jobs", 1200)).states(), ["jobs 1200 behind!"]);

    for _ in 0..7 {
        node.after(10_000).run("LPOP jobs 100");
    }
    assert_eq!((node.row().state, node.row().done_in_ms), (QueueState::Ok, Some(50_000)));
}

#[test]
fn bursts_and_batches_that_are_worked_off_are_no_problem() {
    let mut node = Node::with("LPOP jobs");
    // No survey sees the queue empty, and each sees more jobs than the one before.
    for round in 1..30 {
        node.after(10_000).run(&format!("LPOP jobs 10000; {}", push("jobs", 20 * round))).after(6_000);
        assert_eq!(node.row().causes, []);
    }
    for _ in 0..50 {
        assert_eq!(node.run("LPOP jobs 3").after(40_000).row().causes, []);
    }
}

#[test]
fn workers_with_long_jobs_get_twice_their_usual_time_until_they_are_fast_again() {
    let mut node = Node::with(&(push("jobs", 200) + "LPOP jobs"));
    node.after(4 * MINUTE).run("LPOP jobs");
    assert_eq!(node.after(MINUTE).row().state, QueueState::Stalled, "one gap may have been an outage");
    node.after(3 * MINUTE);
    for _ in 0..3 {
        node.run("LPOP jobs").after(10_000).run("LPOP jobs");
        assert_eq!(node.after(4 * MINUTE).row().state, QueueState::Ok);
    }
    assert_eq!(node.after(4 * MINUTE).row().state, QueueState::Stalled);

    node.run("LPOP jobs").after(10_000).run("LPOP jobs 40");
    assert_eq!(node.after(MINUTE).row().state, QueueState::Stalled);
}

#[test]
fn keys_that_no_worker_is_meant_to_empty_have_no_problem() {
    let capped = "RPUSH latest x; LPOP latest;".repeat(10);
    let mut node = Node::with(&[push("log", 101), push("latest", 5), capped].concat());
    node.run("LTRIM log 1 -1; LPOP reply; RPUSH reply late; EXPIRE reply 3600").after(20 * MINUTE);
    assert_eq!(node.states(), ["latest 5 ok", "reply 1 never popped"]);
    assert!(node.all_rows().iter().any(|row| row.key.to_string() == "log" && row.role == Role::Trimmed));
    assert_eq!(node.restart(&push("latest", 5)).after(2 * MINUTE).states(), ["latest 5 ok"]);
    assert_eq!(node.run("RPUSH latest more").after(MINUTE + 10_000).states()[0], "latest 6 stalled!");
}

#[test]
fn members_of_a_sorted_set_are_no_backlog_before_they_are_due() {
    for units_per_second in [1, 1000, 1_000_000] {
        let mut node = Node::with("ZPOPMIN jobs");
        let due = (node.replica.now / 1000 + 300) * units_per_second;
        node.run(&format!("ZADD jobs {due} soon {} later", 2 * due)).after(5 * MINUTE - 10_000);
        assert_eq!((node.states(), node.row().jobs.delayed), (vec!["jobs 0 empty".to_owned()], Some(2)));
        assert_eq!(node.after(MINUTE).states(), ["jobs 1 never popped"]);
        assert_eq!(node.after(10_000).states(), ["jobs 1 never popped!"]);
    }
}

#[test]
fn a_stall_survives_a_restart() {
    let mut node = Node::with(&(push("jobs", 4) + "LPOP jobs"));
    assert_eq!(node.after(MINUTE).states(), ["jobs 3 stalled!"]);
    assert!(node.trends.has_unsaved_state());
    let saved = node.trends.save();
    node.after(30 * MINUTE);
    assert!(
        !node.trends.has_unsaved_state() && node.trends.save() == saved,
        "an idle node has nothing to save"
    );

    let mut restarted = node.restart(&push("jobs", 3));
    assert_eq!(restarted.states(), ["jobs 3 stalled!"]);
    assert!(restarted.row().wait_ms > Some(30 * MINUTE));
    assert_eq!(restarted.after(1).run("LREM jobs 1 job").states(), ["jobs 2 ok"]);
    assert_eq!(restarted.after(MINUTE).states(), ["jobs 2 stalled!"]);
}

#[test]
fn the_wait_of_a_batch_goes_on_growing_after_a_restart() {
    let mut node = Node::with(&(push("jobs", 100) + "LPOP jobs"));
    node.after(5 * MINUTE).all_rows();
    let saved = node.trends.save();
    node.trends = QueueTrends::default();
    node.after(5 * MINUTE).run("LPOP jobs 50");
    node.trends = QueueTrends::default();
    node.trends.restore(&saved, node.replica.now);
    assert_eq!(node.row().wait_ms, Some(10 * MINUTE));
}

#[test]
fn a_list_that_is_served_by_lrem_can_be_behind() {
    let mut node = Node::with("LPOP jobs");
    for _ in 0..10 {
        node.after(10_000).run(&(push("jobs", 5) + "LREM jobs 1 job"));
    }
    assert_eq!(node.states(), ["jobs 40 behind!"]);
}

#[test]
fn excluded_keys_are_no_queues() {
    let mut node = Node::with("RPUSH coupons:1 a b; LPOP coupons:1; RPUSH jobs a b; LPOP jobs");
    node.trends = QueueTrends::excluding(vec!["coupons:*".to_owned()]);
    assert_eq!(node.after(MINUTE).states(), ["jobs 1 stalled!"]);
}

#[test]
fn what_the_previous_release_has_saved_and_reported_keeps_its_states() {
    let mut node = Node::with(&[push("stalled", 3), push("served", 2)].concat());
    let now = node.replica.now;
    node.trends.restore(format!(r#"[[0,"stalled",{}],[0,"served",null]]"#, now - MINUTE).as_bytes(), now);
    assert_eq!(node.states(), ["stalled 3 stalled!", "served 2 ok"]);

    let reported = serde_json::json!({
        "now": 0, "gaps": [], "is_partial": false,
        "totals": { "queues": 1, "length": 3, "added_per_second": 0.0, "removed_per_second": 0.0 },
        "rows": [{
            "key": "jobs", "db": 0, "shard": 1, "length": 3, "added_per_second": null, "removed_per_second": null, "waiting": 0,
            "was_popped": true, "last_popped_at": null, "stalled_at": now - MINUTE,
        }],
    });
    let part: QueueListing = serde_json::from_value(reported).expect("it is a listing");
    let merged = QueuesRequest::folded(5).merge(vec![part], Vec::new(), now);
    assert_eq!(
        (merged.rows[0].state, merged.totals.queues_in(BacklogState::Stopped)),
        (QueueState::Stalled, 1)
    );
}

#[test]
fn many_lists_neither_displace_a_queue_nor_add_to_the_work() {
    let mut node = Node::with(&format!("{} LPOP jobs 2; {}", push("jobs", 5), push("longest", 1000)));
    for round in 0..10 {
        let lists = (0..FOLLOWED_KEYS_MAX).map(|n| {
            let reply = format!("reply:{}:{round}:{n}", "0".repeat(40));
            format!("RPUSH {reply} x; LPOP {reply}; {}", push(&format!("l{round}:{n}"), 100))
        });
        let rows = node.after(1000).run(&String::from_iter(lists)).rows();
        assert_eq!(rows[0].key.to_string(), "longest");
        assert!(rows.iter().any(|row| row.key.to_string() == "jobs" && row.was_popped));
        let followed =
            node.replica.machine.followed_keys(node.trends.remembered(), UnixMillis::new(node.replica.now));
        assert!(followed.len() <= 5 * FOLLOWED_KEYS_MAX);
    }
    assert!(node.replica.machine.list_totals().has_more);
    assert!((CACHE_VALUE_BYTES_MAX - 200..=CACHE_VALUE_BYTES_MAX).contains(&node.trends.save().len()));
    assert_eq!(node.restart(&push("jobs", 3)).after(MINUTE).states(), ["jobs 3 stalled!"]);
}
