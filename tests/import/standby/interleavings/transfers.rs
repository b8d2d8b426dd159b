//! Jobs fail, are redriven, and fail in their dead-letter stream too. None is ever finished, so each must stay somewhere on the standby.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rivermark_tests::{Cluster, Reply};

use super::{Workload, now_ms, run, send};
use crate::import::client::{Client, fields};

/// Precedes a job's number in its entry.
const MARKER: &str = "job#";
/// Each with its weight. The words in braces are filled in, and the source may refuse a command.
const CHANGES: [(u32, &str); 11] = [
    (4, "{add}; {add}"),
    (3, "{read}"),
    (6, "{read}; XNACK {key} g FATAL IDS 1 {pending}"),
    (2, "{add}; {read}; XNACK {key} g FATAL IDS 1 {pending}; XGROUP REDRIVE {key} g"),
    (2, "{read}; XTRIM {key} MAXLEN {count}"),
    (3, "XGROUP REDRIVE {key} g COUNT {count}"),
    (3, "XREADGROUP GROUP g ann STREAMS dead:{key} >; XNACK dead:{key} g FATAL IDS 1 {pending}"),
    (1, "XGROUP REDRIVE dead:{key} g"),
    (1, "XGROUP SETPOLICY {key} g DEADLETTER {stream}:{key}"),
    (1, "RENAMENX final:{key} old{count}:{key}"),
    (2, "RENAMENX final:{key} mixed{jobs}:{key}; XADD mixed{jobs}:{key} NOMKSTREAM * n ordinary"),
];

struct FailingJobs {
    key: String,
    added_at: BTreeMap<usize, i64>,
    received: BTreeSet<usize>,
}

impl Workload for FailingJobs {
    const RATE: f64 = 0.06;

    fn new(key: &str, source: &mut Client, random: &mut StdRng) -> Self {
        for (from, to) in [("", "dead:"), ("dead:", "final:")] {
            let order = if random.random_bool(0.3) { " ORDERFIELD customer" } else { "" };
            source.run(&format!(
                "XGROUP CREATE {from}{key} g 0 MKSTREAM; XGROUP SETPOLICY {from}{key} g ACKWAIT 1h DEADLETTER {to}{key}{order};
                 XCFGSET {from}{key} RETAIN-ACKED {}",
                random.random_range(0..2)
            ));
        }
        Self { key: key.to_owned(), added_at: BTreeMap::new(), received: BTreeSet::new() }
    }

    fn change(&mut self, source: &mut Client, random: &mut StdRng) -> Vec<String> {
        let (_, script) = CHANGES.choose_weighted(random, |it| it.0).expect("a change");
        let mut history = Vec::new();
        for template in script.split("; ") {
            let next = self.added_at.len() + 1;
            let mut line = template
                .replace("{add}", &format!("XADD {{key}} {next} customer {{count}} n {MARKER}{next}."))
                .replace("{read}", "XREADGROUP GROUP g ann STREAMS {key} >")
                .replace("{jobs}", &self.added_at.len().to_string())
                .replace("{count}", &random.random_range(0..4).to_string())
                .replace("{stream}", if random.random_bool(0.7) { "dead" } else { "final" })
                .replace("{key}", &self.key);
            if let Some(key) = line.split(' ').nth(1).filter(|_| line.ends_with("{pending}")) {
                let pending = source.send(&format!("XPENDING {key} g - + 100 ann"));
                let Some(row) = pending.items().choose(random) else { continue };
                line = line.replace("{pending}", &row.items()[0].text().expect("an id"));
            }
            history.push(send(source, &line));
            if template == "{add}" {
                self.added_at.insert(next, now_ms());
            }
        }
        history
    }

    fn check(&mut self, _source: &mut Client, target: &mut Client, complete_at: i64) -> Option<String> {
        let mut jobs = BTreeSet::new();
        for key in target.send(&format!("KEYS *{}", self.key)).items() {
            jobs.extend(unfinished_jobs(target, &key.text().expect("a key")));
        }
        self.received.extend(&jobs);
        let due = self.added_at.iter().filter(|(_, at)| **at < complete_at).map(|(job, _)| job);
        due.chain(&self.received).find(|job| !jobs.contains(job)).map(|job| format!("job {job} is lost"))
    }
}

fn unfinished_jobs(side: &mut Client, key: &str) -> Vec<usize> {
    let mut rows = side.send(&format!("XRANGE {key} - +")).items().to_vec();
    if let Some(group) = side.send(&format!("XINFO GROUPS {key}")).items().first() {
        let cursor = fields(group)["last-delivered-id"].text().expect("an id");
        let pending = side.send(&format!("XINFO EXPORT {key} JOBS g -"));
        rows.retain(|entry| pending.items().iter().any(|row| row.items()[0] == entry.items()[0]));
        rows.extend_from_slice(pending.items());
        rows.extend_from_slice(side.send(&format!("XRANGE {key} ({cursor} +")).items());
    }
    let values = rows.iter().flat_map(|row| row.items()[1].items()).filter_map(Reply::text);
    values.filter_map(|text| text.split_once(MARKER)?.1.split_once('.')?.0.parse().ok()).collect()
}

#[test]
fn no_write_loses_a_job_that_moves_between_a_queue_and_its_dead_letter_streams() {
    run::<FailingJobs>(&Cluster::start(1, 2), 4);
}
