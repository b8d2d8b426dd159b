//! A trim of very many jobs does not block its shard, wherever it arrives.

use std::thread;

use rivermark_tests::keys::{pipeline, run};
use rivermark_tests::{Cluster, Connection, Reply};

const JOBS: i64 = 40_000;

#[test]
fn others_go_on_during_a_long_trim_through_a_router_and_its_own_pipeline_waits() {
    let mut cluster = Cluster::start(1, 1);
    let router = cluster.start_router();
    let open = || Connection::open(router).expect("it listens");
    let mut client = open();
    let mut other = open();
    for trims in [
        vec!["XTRIM jobs MAXLEN 0"],
        vec!["XADD jobs MAXLEN 0 * k a"],
        vec!["XLEN jobs", "XADD jobs MAXLEN 0 * k a", "XACK jobs g 1-1"],
        vec!["XADD jobs IDMP p 1 MAXLEN 0 DELREF * k a"],
        vec!["XTRIM jobs MAXLEN ~ 0"; 4],
    ] {
        let mut setup = vec!["XADD jobs * k a"; JOBS as usize];
        setup.extend(["XGROUP CREATE jobs g 0", "XGROUP SETPOLICY jobs g ACKWAIT 1h ORDERFIELD k"]);
        setup.extend(["XREADGROUP GROUP g a STREAMS jobs >"; 2]);
        let lines = |lines: &[&str]| Vec::from_iter(lines.iter().map(ToString::to_string));
        pipeline(&mut client, &lines(&setup));
        let all = lines(&[&trims[..], &["RENAME jobs {jobs}old", "XLEN {jobs}old"]].concat());
        let (replies, lengths) = thread::scope(|scope| {
            let trimming = scope.spawn(|| pipeline(&mut client, &all));
            let mut lengths = Vec::new();
            while !trimming.is_finished() {
                lengths.push(run(&mut other, "XLEN jobs"));
            }
            (trimming.join().expect("it got its replies"), lengths)
        });
        assert!(
            !replies.iter().any(Reply::is_error) && replies.last() == Some(&Reply::Integer(0)),
            "{replies:?}"
        );
        assert!(lengths.iter().any(|it| matches!(it, Reply::Integer(1..JOBS))), "{trims:?}: {lengths:?}");
    }
}
