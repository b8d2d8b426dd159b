//! `rivermark restore --merge` after a flush. Workers take all jobs after each run, so the jobs that they have got show what it has done.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_output::gaps::Gap;
use rivermark_tests::{Cluster, Reply};

use super::contents::texts;
use super::{Judge, Run};
use crate::backup::operator::Operator;
use crate::import::client::Client;

pub const KINDS: &[Gap] = &[Gap::Keys, Gap::Queues, Gap::Members, Gap::Groups];
const RANDOM_CASES: usize = 25;
/// Every key of a queue begins with its name.
const QUEUES: [&str; 7] = ["stream", "celery", "set", "zset", "token", "rq", "bull"];
/// Selects only a part of a queue.
const PARTS: [&str; 3] = ["rq:queue:*", "celery", "bull:mail:wait"];

/// What happens between the flush and the first merge, and the flags of each merge.
#[derive(Debug)]
struct Case {
    /// The queues that get new jobs, and whether workers take those before the merge.
    used: Vec<(&'static str, bool)>,
    has_wrong_type: bool,
    merges: Vec<String>,
}

#[test]
fn a_merge_succeeds_only_if_each_selected_job_comes_back_once() {
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    let mut judge = Judge::new(KINDS);
    let case = |used: &[_], has_wrong_type| Case {
        used: used.to_vec(),
        has_wrong_type,
        merges: ["", "", " --join --groups deliver", " --join --groups deliver"].map(String::from).into(),
    };
    let mut cases = vec![
        case(&[], true),
        case(&[("bull", false)], false),
        case(&[("celery", false)], false),
        case(&[("stream", true)], false),
    ];
    for _ in 0..RANDOM_CASES {
        let random = &mut judge.random;
        let mut used = Vec::new();
        for queue in QUEUES {
            if queue != "token" && random.random_ratio(2, 5) {
                used.push((queue, random.random()));
            }
        }
        let merges = (0..3).map(|_| {
            let selection = match random.random_range(0..6) {
                0 => format!(" --match {}", PARTS.choose(random).expect("there are some")),
                1 | 2 => format!(" --match {}*", QUEUES.choose(random).expect("there are some")),
                _ => String::new(),
            };
            let flags = [" --join", " --groups deliver"].into_iter().filter(|_| random.random());
            flags.fold(selection, |line, flag| line + flag)
        });
        cases.push(Case { used, merges: merges.collect(), has_wrong_type: random.random_ratio(1, 8) });
    }
    for case in cases {
        println!("{case:?}");
        undo_flush(&mut judge, &case, &cluster, &operator);
    }
    judge.finish();
}

fn undo_flush(judge: &mut Judge, case: &Case, cluster: &Cluster, operator: &Operator) {
    let mut site = Site { client: Client::open(cluster.port(0)), runs: BTreeMap::new() };
    site.client.run("FLUSHALL; SADD _kombu.binding.celery celery\x06\x16\x06\x16celery");
    // The group has finished some jobs by the time of the backup.
    site.produce("stream", "finished", 3);
    site.work("stream", false);
    for queue in QUEUES {
        site.produce(queue, "old", judge.random.random_range(5..12));
    }
    operator.succeeds(cluster, "restore --abandon", "");
    operator.succeeds(cluster, "backup file --replace", "");
    let saved = Vec::from_iter(site.runs.keys().cloned());
    site.client.run("FLUSHALL");
    for (queue, is_worked) in &case.used {
        site.produce(queue, "new", judge.random.random_range(1..5));
        if *is_worked {
            site.work(queue, judge.random.random());
        }
    }
    if case.has_wrong_type {
        site.client.run("SADD token:old-0 other");
    }
    for flags in &case.merges {
        let command = || operator.command(cluster, &format!("restore file --merge{flags}"));
        if judge.random.random_ratio(1, 3) && !case.merges[0].is_empty() {
            judge.interrupt(&mut command(), 400);
            site.work_all(judge.random.random());
        }
        let run = Run::of(&mut command());
        site.work_all(judge.random.random());
        let repeated = Vec::from_iter(site.runs.iter().filter(|(_, runs)| **runs > 1));
        assert!(repeated.is_empty(), "{repeated:?}: {}", run.printed);
        let pattern = flags.split(' ').skip_while(|word| *word != "--match").nth(1).unwrap_or("*");
        let queue = pattern.split([':', '*']).next().expect("it has a first part");
        let mut missing = saved.clone();
        missing.retain(|job| job.starts_with(queue) && site.runs[job] == 0);
        if PARTS.contains(&pattern) {
            missing.push("the rest of the queue".to_owned());
        }
        judge.check(&run, &missing);
    }
    assert!(site.runs.iter().all(|(job, runs)| !job.contains("new") || *runs == 1), "{:?}", site.runs);
}

/// The producers and the workers.
struct Site {
    client: Client,
    /// How often each job has run. Its name begins with that of its queue.
    runs: BTreeMap<String, u32>,
}

impl Site {
    fn produce(&mut self, queue: &str, age: &str, count: usize) {
        for number in 0..count {
            let job = format!("{queue}:{age}-{number}");
            let commands = match queue {
                "stream" => {
                    self.client.send("XGROUP CREATE stream g 0 MKSTREAM");
                    format!("XADD stream * job {job}")
                }
                "celery" if number % 2 == 0 => format!("LPUSH celery {job}"),
                "celery" => format!("LPUSH celery\x06\x163 {job}"),
                "set" => format!("SADD set {job}"),
                "zset" => format!("ZADD zset {number} {job}"),
                "token" => format!("SET {job} {job}"),
                "rq" => format!(
                    "SADD rq:queues rq:queue:mail; HSET rq:job:{job} data {job}; RPUSH rq:queue:mail {job}"
                ),
                _ => {
                    let id = self.client.number("INCR bull:mail:id");
                    format!(
                        "HSET bull:mail:{id} data {job}; LPUSH bull:mail:wait {id}; HSET bull:mail:meta version 1; \
                         XADD bull:mail:events * event added"
                    )
                }
            };
            self.client.run(&commands);
            self.runs.insert(job, 0);
        }
    }

    fn work_all(&mut self, trims: bool) {
        for queue in QUEUES {
            self.work(queue, trims);
        }
    }

    /// Runs all waiting jobs of a queue. An id without its job is dropped, as libraries do.
    fn work(&mut self, queue: &str, trims: bool) {
        let client = &mut self.client;
        let mut take = |line: &str| texts(&client.send(line));
        let jobs = match queue {
            "stream" => read_stream(client, trims),
            "celery" => [take("RPOP celery 99"), take("RPOP celery\x06\x163 99")].concat(),
            "set" => take("SPOP set 99"),
            "zset" => take("ZPOPMIN zset 99").into_iter().step_by(2).collect(),
            "token" => take("KEYS token:*")
                .iter()
                .filter_map(|key| client.send(&format!("GETDEL {key}")).text())
                .collect(),
            _ => {
                let (list, prefix) = if queue == "rq" {
                    ("rq:queue:mail", "rq:job:")
                } else {
                    ("bull:mail:wait", "bull:mail:")
                };
                let ids = take(&format!("LPOP {list} 99"));
                ids.iter().flat_map(|id| take(&format!("HGETDEL {prefix}{id} FIELDS 1 data"))).collect()
            }
        };
        for job in jobs {
            *self.runs.get_mut(&job).expect("a producer has added it") += 1;
        }
    }
}

fn read_stream(client: &mut Client, trims: bool) -> Vec<String> {
    let read = client.send("XREADGROUP GROUP g worker STREAMS stream >");
    let entries = read.items().first().map_or(&[][..], |stream| stream.items()[1].items());
    let mut jobs = Vec::new();
    for [id, fields] in entries.iter().filter_map(|entry| <&[Reply; 2]>::try_from(entry.items()).ok()) {
        let id = id.text().expect("an id");
        client.run(&format!("XACK stream g {id}"));
        if trims {
            client.run(&format!("XTRIM stream MINID {id}; XDEL stream {id}"));
        }
        jobs.push(texts(fields).remove(1));
    }
    jobs
}
