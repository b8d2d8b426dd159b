//! `rivermark restore --merge`, while clients write.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use rivermark_tests::{Cluster, Reply};

use crate::backup::contents::add_noise;
use crate::backup::operator::{Operator, send, set_maxmemory};

const STREAMS: usize = 6;

fn entries(cluster: &Cluster, stream: usize) -> Vec<Reply> {
    send(cluster, &format!("XRANGE orders:{stream} - +")).items().to_vec()
}

#[test]
fn a_group_that_was_created_again_gets_back_what_a_dry_run_announces() {
    let cluster = Cluster::start(3, 3);
    let operator = Operator::new();
    send(
        &cluster,
        "XADD jobs * n 1\nXADD jobs * n 2\nXADD jobs * n 3\nXGROUP CREATE jobs g 0\nXCFGSET jobs DELAY-FIELD at",
    );
    send(&cluster, "XGROUP SETPOLICY jobs g ACKWAIT 1h\nXREADGROUP GROUP g ann COUNT 2 STREAMS jobs >");
    let state =
        || ["XPENDING jobs g", "XINFO POLICY jobs g", "XLEN jobs", "DBSIZE"].map(|line| send(&cluster, line));
    let saved = state();
    operator.succeeds(&cluster, "backup file", "1 stream");
    send(&cluster, "FLUSHALL\nXGROUP CREATE jobs g 0 MKSTREAM");
    let flushed = state();
    for (options, expected) in [("--merge --dry-run", flushed), ("--merge", saved)] {
        let printed =
            operator.succeeds(&cluster, &format!("restore file {options}"), "gets its saved policy");
        assert!(
            printed.contains("and 2 pending entries") && printed.contains("XCFGSET: DELAY-FIELD at"),
            "{printed}"
        );
        assert_eq!(state(), expected, "{options}");
    }
}

#[test]
fn a_flushall_under_load_is_undone() {
    let cluster = Cluster::start(3, 3);
    let operator = Operator::new();
    for stream in 0..STREAMS {
        let adds: String = (0..250).map(|n| format!("XADD orders:{stream} * old {n}\n")).collect();
        send(&cluster, &format!("MULTI\n{adds}XGROUP CREATE orders:{stream} billing 0\nEXEC"));
        send(&cluster, &format!("XREADGROUP GROUP billing ann COUNT 7 STREAMS orders:{stream} >"));
    }
    let saved: Vec<_> = (0..STREAMS).map(|stream| entries(&cluster, stream)).collect();
    operator.succeeds(&cluster, "backup file", "6 streams");
    send(&cluster, "FLUSHALL");
    // The last stream stays missing, and the one before it returns at any moment.
    for stream in 0..STREAMS - 2 {
        drop(send(&cluster, &format!("XADD orders:{stream} * first 0")));
    }
    let phase = AtomicUsize::new(0);
    let mut written = vec![Vec::new(); STREAMS];
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut connection = cluster.connect(1);
            for number in (0..100_000).take_while(|_| phase.load(Relaxed) == 0) {
                let stream = number % (STREAMS - 1);
                let id = connection
                    .command(&["XADD", &format!("orders:{stream}"), "*", "new", "1"])
                    .expect("an answer");
                assert!(!id.is_error(), "{id:?}");
                written[stream].push(id);
            }
        });
        operator.succeeds(&cluster, "restore file --merge", "250 entries and 1 group");
        operator.succeeds(&cluster, "restore file --merge", "merged 0 entries and 0 groups");
        phase.store(1, Relaxed);
    });
    for (stream, (saved, written)) in saved.iter().zip(written).enumerate() {
        let all = entries(&cluster, stream);
        let new = all[250 + usize::from(stream < STREAMS - 2)..].iter().map(|entry| entry.items()[0].clone());
        assert!(all[..250] == saved[..] && new.eq(written), "orders:{stream}");
        assert_eq!(
            send(&cluster, &format!("XPENDING orders:{stream} billing")).items()[0],
            Reply::Integer(7)
        );
    }
    assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(6));
    operator.succeeds(&cluster, "doctor", "");
}

#[test]
fn a_stream_that_cannot_be_merged_is_named_and_the_others_are_merged() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    send(&cluster, "XADD a 1 f v \n XADD a 2 f v \n XGROUP CREATE a g 0 \n XADD b 1 f v \n XADD c 1 f v");
    send(&cluster, "PEXPIRE a 4000 \n PEXPIRE c 4000");
    operator.succeeds(&cluster, "backup file", "3 streams");
    send(&cluster, "PERSIST a");
    while send(&cluster, "EXISTS c") == Reply::Integer(1) {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    send(&cluster, "XTRIM a MAXLEN 1 \n XGROUP SETID a g $ \n DEL b \n XADD b 1 other contents");
    operator.fails(&cluster, "restore file --merge --groups skip", "  b: it has other entries");
    assert_eq!(
        ["XLEN a", "XLEN b", "DBSIZE"].map(|line| send(&cluster, line)),
        [2, 1, 2].map(Reply::Integer)
    );
}

#[test]
fn a_merge_that_reaches_the_memory_limit_leaves_no_key_behind() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    add_noise(&cluster, "large", 12, 1 << 20);
    operator.succeeds(&cluster, "backup file", "1 stream");
    send(&cluster, "FLUSHALL \n XADD large * f v");
    set_maxmemory(&cluster, "3mb");
    operator.fails(&cluster, "restore file --merge", "maxmemory");
    assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(1));
    set_maxmemory(&cluster, "0");
    operator.succeeds(&cluster, "restore file --merge", "merged 12 entries");
}
