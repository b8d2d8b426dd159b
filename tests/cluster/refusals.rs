//! No job is acknowledged whose result was refused for load.

use rivermark_tests::keys::{exec, is_error, key_in, pipeline, run};
use rivermark_tests::{Cluster, Connection, Reply};

/// Leaves the entries 1 to `count` pending.
fn deliver(connection: &mut Connection, key: &str, count: u32) {
    run(connection, &format!("XGROUP CREATE {key} g 0 MKSTREAM"));
    for id in 1..=count {
        run(connection, &format!("XADD {key} {id} n 1"));
    }
    run(connection, &format!("XREADGROUP GROUP g c STREAMS {key} >"));
}

fn codes(replies: &[Reply]) -> String {
    let code = |reply| {
        ["FULL", "OOM", "TRYAGAIN", ""].into_iter().find(|code| is_error(reply, code)).unwrap_or("ok")
    };
    replies.iter().map(code).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_full_stream_refuses_transactions_and_the_acknowledgements_behind_it() {
    let cluster = Cluster::start(1, 2);
    let connection = &mut cluster.connect(0);
    let jobs = key_in(connection, 1, 2);
    for results in [format!("{jobs}results"), key_in(connection, 2, 2)] {
        for (order, form) in
            [("default", "XACK {} g"), ("strict", "XACK {} g"), ("default", "XACKDEL {} g IDS 1")]
        {
            run(connection, "FLUSHALL");
            run(connection, &format!("CONFIG SET pipeline-order {order}"));
            deliver(connection, &jobs, 4);
            deliver(connection, &results, 1);
            run(connection, &format!("XCFGSET {results} FULL-ERROR 1"));
            let add = || format!("XADD {results} MAXLEN 2 * n 1");
            let ack = |key: &str, id: u32| format!("{} {id}", form.replace("{}", key));
            let case = format!("{results} {order} {form}");
            for steps in [[add(), add(), ack(&jobs, 1)], [ack(&jobs, 1), add(), add()]] {
                assert!(is_error(&exec(connection, &steps), "FULL"), "{case}");
            }
            let lines = [
                add(),
                ack(&jobs, 1),
                add(),
                ack(&jobs, 2),
                ack(&results, 1),
                "PING".into(),
                "DBSIZE".into(),
                ack(&jobs, 3),
            ];
            assert_eq!(
                codes(&pipeline(connection, &lines)),
                "ok ok FULL TRYAGAIN ok ok ok TRYAGAIN",
                "{case}"
            );
            let [multi, exec] = ["MULTI", "EXEC"].map(String::from);
            let lines =
                [multi.clone(), add(), add(), exec.clone(), ack(&jobs, 3), multi, ack(&jobs, 3), exec];
            assert_eq!(
                codes(&pipeline(connection, &lines)),
                "ok ok ok FULL TRYAGAIN ok ok TRYAGAIN",
                "{case}"
            );
            assert_eq!(codes(&pipeline(connection, &[add(), ack(&jobs, 2)])), "ok ok", "{case}");
            assert_eq!(
                run(connection, &format!("XPENDING {jobs} g")).items()[0],
                Reply::Integer(2),
                "{case}"
            );
        }
    }
}

#[test]
fn so_does_a_lack_of_memory() {
    let cluster = Cluster::start(1, 1);
    let connection = &mut cluster.connect(0);
    deliver(connection, "jobs", 2);
    run(connection, "CONFIG SET maxmemory 1");
    let lines =
        ["XACK jobs g 1", "XADD results * n 1", "XACK jobs g 2", "XACK results g 1"].map(String::from);
    assert_eq!(codes(&pipeline(connection, &lines)), "ok OOM TRYAGAIN ok");
    assert_eq!(run(connection, "XACK jobs g 2"), Reply::Integer(1));
}

#[test]
fn a_pipeline_within_a_shard_takes_no_commit_for_each_job() {
    let cluster = Cluster::start(1, 1);
    let job = |id| ["XADD results * n 1".into(), format!("SET done:{id} 1"), format!("XACK jobs g {id}")];
    let before = cluster.metric(0, "rivermark_replica_last_log_index");
    let replies = pipeline(&mut cluster.connect(0), &(1..=200).flat_map(job).collect::<Vec<_>>());
    assert!(!replies.iter().any(Reply::is_error));
    assert!(cluster.metric(0, "rivermark_replica_last_log_index") < before + 30.0);
}
