//! RENAME and COPY between shards, as other clients see them. The keys `a`, `b` and `c` belong to three different shards.

use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_tests::{Cluster, Connection, Reply};

use crate::cluster::cross_shard::StopOnDrop;
use rivermark_tests::keys::{exec, pipeline, run};

const ENTRIES: i64 = 20;

/// Begins to rename a stream of 10 MB from `a` to `b`, and returns once `other` has seen `a` disappear.
fn begin_large_rename(mover: &mut Connection, other: &mut Connection) {
    run(mover, "DEL b");
    pipeline(mover, &vec![format!("XADD a * f {}", "x".repeat(500_000)); ENTRIES as usize]);
    mover.send(b"RENAME a b\r\n").expect("sent");
    assert!((0..1_000_000).any(|_| run(other, "EXISTS a") == Reply::Integer(0)), "the stream leaves");
}

pub fn assert_commands_wait_for_a_stream(cluster: &Cluster) {
    let mut mover = cluster.connect(0);
    let mut other = cluster.connect(1);
    for (lines, length) in [
        (&["XADD b * n 1"][..], ENTRIES + 1),
        (&["FLUSHALL"], 0),
        (&["FLUSHDB"], 0),
        (&["DEL a b"], 0),
        (&["MULTI", "XADD c * n 1", "XADD b * n 1", "EXEC"], ENTRIES + 1),
        (&["XTRIM b MAXLEN 0", "XADD {b}other * n 1", "XADD b * n 1"], 1),
        (&["RENAME b c"], 0),
    ] {
        begin_large_rename(&mut mover, &mut other);
        let replies = pipeline(&mut other, &lines.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert!(!replies.iter().any(Reply::is_error), "{lines:?}: {replies:?}");
        assert_eq!(mover.reply().expect("a reply"), Reply::Simple("OK".to_owned()));
        assert_eq!(run(&mut mover, "XLEN b"), Reply::Integer(length), "{lines:?}");
    }
}

#[test]
fn commands_for_the_new_key_wait_for_the_stream_and_others_do_not() {
    let cluster = Cluster::start(3, 3);
    assert_commands_wait_for_a_stream(&cluster);
    let mut mover = cluster.connect(0);
    let mut waiting = cluster.connect(1);
    let mut other = cluster.connect(1);
    let overtakes = |_| {
        begin_large_rename(&mut mover, &mut other);
        waiting.send(b"XADD b * n 1\r\n").expect("sent");
        let reply = exec(&mut other, &["XADD {a}other * n 1".to_owned(), "XADD {b}other * n 1".to_owned()]);
        let was_first = reply.items().len() == 2 && !waiting.has_input();
        assert!(!waiting.reply().expect("a reply").is_error() && !mover.reply().expect("a reply").is_error());
        was_first
    };
    assert!(
        (0..10).any(overtakes),
        "a transaction on the same shards never ended before the stream had arrived"
    );
}

#[test]
fn a_stream_that_is_renamed_in_circles_is_seen_once_and_escapes_no_deletion() {
    let cluster = Cluster::start(3, 3);
    let is_over = &AtomicBool::new(false);
    let mut observer = cluster.connect(2);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(is_over);
        // In opposite directions, so that moves also cancel each other.
        for (node, line) in [(0, "RENAME a b"), (1, "RENAME b a")] {
            let mut connection = cluster.connect(node);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    if let Reply::Error(text) = run(&mut connection, line) {
                        assert_eq!(text, "ERR no such key");
                    }
                }
            });
        }
        for deletion in ["DEL a b", "FLUSHDB", "UNLINK b c a", "FLUSHALL"].repeat(3) {
            assert!(!run(&mut observer, "XADD a * n 1").is_error());
            for _ in 0..10 {
                assert_eq!(run(&mut observer, "EXISTS a b"), Reply::Integer(1));
                assert_eq!(run(&mut observer, "DBSIZE"), Reply::Integer(1));
                assert_eq!(run(&mut observer, "KEYS *").items().len(), 1);
                assert_eq!(run(&mut observer, "XREAD STREAMS a b 0 0").items().len(), 1);
            }
            let reply = run(&mut observer, deletion);
            assert!(matches!(reply, Reply::Integer(1) | Reply::Simple(_)), "{deletion}: {reply:?}");
            assert_eq!(run(&mut observer, "DBSIZE"), Reply::Integer(0), "{deletion}");
        }
    });
}
