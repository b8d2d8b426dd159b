//! The source restarts, fails over, reshards and changes its streams at random, and the verdict is compared with the truth.
//!
//! `IMPORT_SEEDS` (default 8) says how many seeds run, and `IMPORT_FIRST_SEED` where they begin. A seed chooses the steps, but not
//! how they interleave with the import.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_tests::{Cluster, Flavor, Reply, environment_number};

use crate::import::client::{Client, fields};
use crate::import::deployment::{Deployment, TAGS};
use crate::import::program::Import;

const SEEDS_AT_ONCE: u64 = 4;
const STEPS: u64 = 120;
/// Writes the stream again with the same ids, and changes one value in the middle. It must not contain blanks.
const REBUILD: &str = "local\tall=redis.call('XRANGE',KEYS[1],'-','+');redis.call('DEL',KEYS[1]);\
    for\ti,e\tin\tipairs(all)\tdo\tredis.call('XADD',KEYS[1],e[1],'step',i==2\tand\tARGV[1]\tor\te[2][2])\tend";

fn keys() -> impl Iterator<Item = String> {
    TAGS.into_iter().flat_map(|tag| [1, 2].map(|number| format!("{{{tag}}}{number}")))
}

/// The entries of all streams, each with its key.
fn entries(mut send: impl FnMut(&str) -> Reply) -> BTreeSet<String> {
    let mut of_key = |key: String| {
        let all = send(&format!("XRANGE {key} - +"));
        assert!(!all.is_error(), "{all:?}");
        all.items().iter().map(|entry| format!("{key} {}", text(entry))).collect::<Vec<_>>()
    };
    keys().flat_map(&mut of_key).collect()
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Integer(number) => number.to_string(),
        _ => reply.text().unwrap_or_else(|| reply.items().iter().map(text).collect::<Vec<_>>().join(" ")),
    }
}

/// The state that applications rely on: entries, last ids, cursors, and the pending entries that still have data.
fn state(mut send: impl FnMut(&str) -> Reply) -> BTreeSet<String> {
    let mut properties = entries(&mut send);
    for key in keys() {
        let stream = send(&format!("XINFO STREAM {key}"));
        if stream.is_error() {
            continue;
        }
        properties.insert(format!("{key} ends at {}", text(&fields(&stream)["last-generated-id"])));
        for group in send(&format!("XINFO GROUPS {key}")).items().iter().map(fields) {
            let name = text(&group["name"]);
            properties.insert(format!("{key} {name} is at {}", text(&group["last-delivered-id"])));
            for row in send(&format!("XPENDING {key} {name} - + 10000")).items() {
                let [id, owner, _, deliveries] = [0, 1, 2, 3].map(|column| text(&row.items()[column]));
                if !send(&format!("XRANGE {key} {id} {id}")).items().is_empty() {
                    properties.insert(format!("{key} {name} {id} of {owner}, {deliveries} times"));
                }
            }
        }
    }
    properties
}

/// Many of these commands fail, which is intended.
fn random_change(random: &mut StdRng, step: u64) -> String {
    let tag = TAGS[random.random_range(0..3)];
    let number = random.random_range(1..3);
    let key = format!("{{{tag}}}{number}");
    let consumer = random.random_range(0..2);
    let ids = [(); 6].map(|()| format!("{}-0", step.saturating_sub(random.random_range(0..40)))).join(" ");
    match random.random_range(0..200) {
        0 => format!("DEL {key}"),
        1 => format!("RENAME {key} {{{tag}}}{}", 3 - number),
        2 => format!("EVAL {REBUILD} 1 {key} rebuilt-{step}"),
        3..9 => format!("XTRIM {key} MAXLEN {}", random.random_range(0..8)),
        9..20 => format!("XDEL {key} {ids}"),
        20..40 => format!("XGROUP CREATE {key} g 0"),
        40..55 => format!("XACK {key} g {ids}"),
        55..65 => format!("XCLAIM {key} g {consumer} 0 {ids}"),
        65..90 => format!("XREADGROUP GROUP g {consumer} COUNT 3 STREAMS {key} >"),
        _ => format!("XADD {key} {step}-0 step {step}"),
    }
}

/// Returns the exit status.
fn run_seed(seed: u64, new: &mut Client, database: u64) -> i32 {
    let mut random = StdRng::seed_from_u64(seed);
    let mut old = Deployment::start(seed, if seed % 8 < 4 { Flavor::Distribution } else { Flavor::Newest });
    new.run(&format!("SELECT {database}; FLUSHDB"));
    for key in keys() {
        drop(old.send(&format!("XADD {key} 0-1 step 0")));
    }
    let replace = if random.random() { "--replace" } else { "" };
    let line =
        format!("127.0.0.1:{}/0 --to 127.0.0.1:{}/{database} --follow --retry-for 5s", old.port(), new.port);
    let mut running = Import::start(&format!("{line} {replace}"), &[]);
    if random.random_ratio(3, 4) {
        running.prints("press Enter");
    }
    let disruptions: Vec<u64> =
        (0..random.random_range(0..3)).map(|_| random.random_range(1..=STEPS)).collect();
    let mut copied = BTreeSet::new();
    let mut removed = BTreeSet::new();
    let mut events = Vec::new();
    for step in 1..=STEPS {
        let change = random_change(&mut random, step);
        let before =
            if change.starts_with("XADD") { BTreeSet::new() } else { entries(|line| old.send(line)) };
        old.send(&change);
        if !before.is_empty() {
            removed.extend(before.difference(&entries(|line| old.send(line))).cloned());
        }
        if change.starts_with("EVAL") && replace.is_empty() {
            events.push("rebuild");
        }
        // The import keeps a stream that disappears while keys migrate.
        let is_removal = ["DEL", "RENAME", "EVAL"].iter().any(|command| change.starts_with(command));
        if is_removal && matches!(old, Deployment::Cluster { .. }) {
            events.push("removal in a cluster");
        }
        if step % 5 == 0 {
            old.maintain(&mut random);
        }
        std::thread::sleep(Duration::from_millis(random.random_range(0..20)));
        if disruptions.contains(&step) {
            copied.extend(entries(|line| new.send(line)));
            events.push(old.disrupt(&mut random));
        }
    }
    let status = running.finish(|| old.maintain(&mut random));

    let context = format!("seed {seed}, status {status} after {events:?}");
    let kept = entries(|line| new.send(line));
    let lost: Vec<_> =
        copied.iter().filter(|entry| !removed.contains(*entry) && !kept.contains(*entry)).collect();
    assert!(lost.is_empty(), "{context}: the copy has lost {lost:?}");
    if status == 0 {
        let truth = state(|line| old.send(line));
        let copy = state(|line| new.send(line));
        assert!(
            truth == copy,
            "{context}: {:?} differ",
            truth.symmetric_difference(&copy).collect::<Vec<_>>()
        );
    }
    assert!(status == 0 || !events.is_empty(), "{context}: the import failed without a disruption");
    status
}

#[test]
fn the_verdict_is_true_and_the_copy_loses_nothing() {
    let first = environment_number("IMPORT_FIRST_SEED", 0);
    let seeds = std::sync::Mutex::new(first..first + environment_number("IMPORT_SEEDS", 8));
    let cluster = Cluster::start(1, 2);
    let work = |database| {
        let mut new = Client::open(cluster.port(0));
        let next = || seeds.lock().unwrap().next();
        std::iter::from_fn(next).map(|seed| run_seed(seed, &mut new, database)).collect::<Vec<_>>()
    };
    let mut statuses = BTreeMap::new();
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..SEEDS_AT_ONCE).map(|database| scope.spawn(move || work(database))).collect();
        for status in threads.into_iter().flat_map(|thread| thread.join().expect("the seeds pass")) {
            *statuses.entry(status).or_insert(0) += 1;
        }
    });
    println!("seeds by exit status: {statuses:?}");
}
