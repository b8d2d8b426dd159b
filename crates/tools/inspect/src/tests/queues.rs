//! Lists as queues.

use std::collections::BTreeMap;

use rivermark_stream::inspect::FOLLOWED_LISTS_MAX;
use rivermark_types::{ShardId, UnixMillis, versions};

use crate::queues::{QueueRow, QueueTrends, QueuesRequest, ShardLists};
use crate::tests::{MINUTE, Replica};

fn replica(commands: &str) -> Replica {
    let mut replica = Replica::with("");
    replica.upgrade_to(versions::PROTOCOL_VERSION).run(commands);
    replica
}

fn look(replica: &Replica, trends: &mut QueueTrends) -> Vec<QueueRow> {
    let views = replica.machine.list_views(trends.remembered(), UnixMillis::new(replica.now));
    let lists = ShardLists {
        shard: ShardId::new(1),
        views,
        waiters: BTreeMap::new(),
        is_current: true,
        now: replica.now,
    };
    QueuesRequest { limit: usize::MAX, ..QueuesRequest::default() }
        .select(trends.observe(&lists), false, &|_, _, _| true)
        .rows
}

fn states(replica: &Replica, trends: &mut QueueTrends) -> Vec<String> {
    look(replica, trends)
        .iter()
        .map(|row| format!("{} {} {}", row.key, row.length, row.state(replica.now)))
        .collect()
}

fn push(key: &str, count: usize) -> String {
    format!("RPUSH {key}{};", " job".repeat(count))
}

#[test]
fn a_list_is_a_queue_once_it_is_popped_or_long() {
    let mut replica =
        replica(&[push("short", 99), push("long", 100), push("popped", 3), push("moved", 2)].concat());
    replica.run("LPOP popped; LMOVE moved doing LEFT LEFT; RPOP idle; SET text x; LPOP text");
    let trends = &mut QueueTrends::default();
    assert_eq!(
        states(&replica, trends),
        ["long 100 never popped", "popped 2 ok", "moved 1 ok", "idle 0 empty"]
    );
    assert_eq!(replica.machine.list_totals().items, 203);

    replica.run("LTRIM long 0 98; DEL moved").after(10 * MINUTE);
    assert_eq!(states(&replica, trends), ["popped 2 ok"]);
}

#[test]
fn rates_cover_the_last_minute() {
    let mut replica = replica("LPOP jobs");
    let trends = &mut QueueTrends::default();
    let mut rates_after = |rounds, added, removed| {
        let mut rows = Vec::new();
        for _ in 0..rounds {
            replica.after(10_000).run(&format!("{} LPOP jobs {removed}", push("jobs", added)));
            rows = look(&replica, trends);
        }
        (rows[0].added_per_second, rows[0].removed_per_second)
    };
    assert_eq!(rates_after(1, 50, 20), (Some(5.0), Some(2.0)));
    assert_eq!(rates_after(6, 10, 5), (Some(1.0), Some(0.5)));
}

#[test]
fn a_queue_stalls_while_it_grows_and_nothing_is_taken_even_across_a_restart() {
    let mut first = replica(&format!("{} LPOP jobs; {}", push("jobs", 2), push("jobs", 1)));
    let trends = &mut QueueTrends::default();
    assert_eq!(states(&first, trends), ["jobs 2 ok"]);
    first.after(MINUTE).run(&format!("LPOP jobs; {}", push("jobs", 2)));
    assert_eq!(states(&first, trends), ["jobs 3 ok"], "it grows, but it is served");
    assert_eq!(states(first.after(MINUTE), trends), ["jobs 3 stalled"]);

    // This one has only loaded the list.
    let mut second = replica(&push("jobs", 3));
    second.now = first.now;
    let restored = &mut QueueTrends::default();
    restored.restore(&trends.save(first.now), first.now);
    assert_eq!(states(&second, restored), ["jobs 3 stalled"]);
    assert_eq!(states(second.after(1).run("LREM jobs 1 job"), restored), ["jobs 2 ok"]);
    assert_eq!(states(second.run(&push("jobs", 1)), restored), ["jobs 3 ok"]);
    assert_eq!(states(second.after(MINUTE), restored), ["jobs 3 stalled"]);
}

#[test]
fn many_lists_neither_displace_a_queue_nor_add_to_the_work() {
    let mut replica = replica(&format!("{} LPOP jobs 2; {}", push("jobs", 5), push("longest", 1000)));
    let trends = &mut QueueTrends::default();
    for round in 0..10 {
        let lists = (0..FOLLOWED_LISTS_MAX).map(|n| {
            format!("RPUSH r{round}:{n} x; LPOP r{round}:{n}; {}", push(&format!("l{round}:{n}"), 100))
        });
        replica.after(1000).run(&String::from_iter(lists));
        let rows = look(&replica, trends);
        assert_eq!(rows[0].key.to_string(), "longest");
        assert!(rows.iter().any(|row| row.key.to_string() == "jobs" && row.was_popped));
        assert!(
            replica.machine.list_views(trends.remembered(), UnixMillis::new(replica.now)).len()
                <= 5 * FOLLOWED_LISTS_MAX
        );
    }
    assert!(replica.machine.list_totals().has_more);
}
