//! Changes the source's queues at random between the follower's reads, and checks after each of its writes what a promotion would find.
//!
//! Each queue has its own seed. `STANDBY_SEED` sets the first one, and `STANDBY_QUEUES` their number. The order of the follower's
//! requests depends on timing too, so a failure prints the queue's history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rivermark_tests::{Reply, environment_number};

use super::catch_up;
use crate::import::client::{Client, fields, wait_until};
use crate::import::lockstep::Lockstep;
use crate::import::program::{Import, import};
use crate::import::queues::two_clusters;

const CHANGES_PER_QUEUE: u32 = 80;
const PAYLOAD: &str = "payload";
/// Each with its weight. The words in braces are filled in, and the source may refuse a command.
const CHANGES: [(u32, &str); 20] = [
    (8, "{add}; {add}"),
    (6, "{read}"),
    (4, "{add}; {read}; XTRIM {key} MAXLEN 0; {add}"),
    (3, "{read}; XTRIM {key} MAXLEN {count}"),
    (3, "XACK {key} {group} {id}"),
    (3, "XDEL {key} {id}"),
    (1, "XACKDEL {key} {group} ACKED IDS 1 {id}"),
    (1, "XCFGSET {key} RETAIN-ACKED {count}"),
    (1, "XNACK {key} {group} FAIL IDS 1 {id}"),
    (2, "{create}; {policy}; {read}; XTRIM {key} MAXLEN {count}"),
    (2, "{create}; {policy}"),
    (1, "{create}"),
    (1, "XGROUP DESTROY {key} {group}"),
    (1, "XGROUP DESTROY {key} {group}; {create}; {policy}"),
    (1, "XGROUP SETPOLICY {key} {group} ACKWAIT 0"),
    (1, "XGROUP SETID {key} {group} {id}"),
    (1, "XGROUP DELCONSUMER {key} {group} {consumer}"),
    (1, "XCLAIM {key} {group} {consumer} 0 {id}"),
    (1, "XNACK {key} {group} FATAL IDS 1 {id}"),
    (1, "XGROUP REDRIVE {key} {group}"),
];

/// One side's stream. Entry ids have the form `N-0`.
#[derive(Debug, Default)]
struct Stream {
    last_id: u64,
    entries: BTreeSet<u64>,
    groups: BTreeMap<String, Group>,
}

#[derive(Debug)]
struct Group {
    pending: BTreeSet<u64>,
    /// The jobs that can still reach a worker or become dead letters.
    unfinished: BTreeSet<u64>,
}

impl Stream {
    fn read(side: &mut Client, key: &str) -> Self {
        let id = |reply: &Reply| {
            reply.text().and_then(|it| it.split('-').next()?.parse::<u64>().ok()).expect("an id")
        };
        let ids =
            |rows: &Reply| -> BTreeSet<u64> { rows.items().iter().map(|row| id(&row.items()[0])).collect() };
        let info = side.send(&format!("XINFO STREAM {key}"));
        if info.is_error() {
            return Self::default();
        }
        let entries = ids(&side.send(&format!("XRANGE {key} - +")));
        let mut groups = BTreeMap::new();
        for group in side.send(&format!("XINFO GROUPS {key}")).items().iter().map(fields) {
            let name = group["name"].text().expect("a name");
            let rows = side.send(&format!("XINFO EXPORT {key} JOBS {name} -"));
            let pending = ids(&rows);
            let mut unfinished = &entries & &pending;
            unfinished.extend(entries.range(id(&group["last-delivered-id"]) + 1..));
            for row in rows.items().iter().map(Reply::items) {
                if row[1].items()[1].text().expect("a job").contains(PAYLOAD) {
                    unfinished.insert(id(&row[0]));
                }
            }
            groups.insert(name, Group { pending, unfinished });
        }
        Self { last_id: id(&fields(&info)["last-generated-id"]), entries, groups }
    }
}

struct Queue {
    key: String,
    random: StdRng,
    changes_left: u32,
    added_at: BTreeMap<u64, i64>,
    removed_at: BTreeMap<u64, i64>,
    /// By group. The standby may lack these jobs even if SETID or REDRIVE has brought them back.
    once_finished: BTreeSet<(String, u64)>,
    history: Vec<String>,
}

impl Queue {
    fn new(seed: u64) -> Self {
        Self {
            key: format!("queue:{seed}"),
            random: StdRng::seed_from_u64(seed),
            changes_left: CHANGES_PER_QUEUE,
            added_at: BTreeMap::new(),
            removed_at: BTreeMap::new(),
            once_finished: BTreeSet::new(),
            history: Vec::new(),
        }
    }

    fn change(&mut self, source: &mut Client) {
        if self.changes_left == 0 {
            return;
        }
        self.changes_left -= 1;
        let (_, script) = CHANGES.choose_weighted(&mut self.random, |it| it.0).expect("a change");
        let group = if self.random.random() { "g" } else { "h" };
        self.observe(source);
        for template in script.split("; ") {
            let line = self.fill_in(template).replace("{group}", group);
            let outcome = if source.send(&line).is_error() { "refused" } else { "client" };
            self.history.push(format!("{outcome}: {line}"));
            self.observe(source);
        }
    }

    fn fill_in(&mut self, template: &str) -> String {
        let Self { key, random, .. } = self;
        let last = self.added_at.len();
        template
            .replace(
                "{add}",
                &format!("XADD {key} {} customer {} n {PAYLOAD}", last + 1, random.random_range(0..6)),
            )
            .replace("{read}", "XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS {key} >")
            .replace("{create}", "XGROUP CREATE {key} {group} 0 MKSTREAM")
            .replace("{policy}", "XGROUP SETPOLICY {key} {group} ACKWAIT 1h DEADLETTER dead:{key}{order}")
            .replace("{order}", if random.random_bool(0.3) { " ORDERFIELD customer" } else { "" })
            .replace("{consumer}", if random.random() { "ann" } else { "bob" })
            .replace("{count}", &random.random_range(0..4).to_string())
            .replace("{id}", &random.random_range(last.saturating_sub(4)..=last).to_string())
            .replace("{key}", key)
    }

    fn observe(&mut self, source: &mut Client) -> Stream {
        let stream = Stream::read(source, &self.key);
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("a time").as_millis() as i64;
        for id in 1..=stream.last_id {
            self.added_at.entry(id).or_insert(now);
            if !stream.entries.contains(&id) {
                self.removed_at.entry(id).or_insert(now);
            }
            for (name, _) in stream.groups.iter().filter(|(_, group)| !group.unfinished.contains(&id)) {
                self.once_finished.insert((name.clone(), id));
            }
        }
        stream
    }

    /// Returns the promise that the copy breaks, if any.
    fn violation(&self, source: &Stream, copy: &Stream, complete_at: i64) -> Option<String> {
        let is_due = |id: &u64| *id <= copy.last_id || self.added_at[id] < complete_at;
        if let Some(id) = source.entries.difference(&copy.entries).find(|id| is_due(id)) {
            return Some(format!("entry {id} is missing"));
        }
        if let Some(id) =
            copy.entries.iter().find(|id| self.removed_at.get(id).is_some_and(|at| *at < complete_at))
        {
            return Some(format!("entry {id} was removed before the reported time"));
        }
        for (name, group) in &source.groups {
            let copied = copy.groups.get(name);
            let kept = copied.map_or(&copy.entries, |it| &it.unfinished);
            let running = copied.map(|it| &it.pending & &source.entries).unwrap_or_default();
            for id in &group.unfinished {
                if !is_due(id) || self.once_finished.contains(&(name.clone(), *id)) {
                    continue;
                }
                if !kept.contains(id) {
                    return Some(format!("group {name} has lost job {id}"));
                }
                if source.entries.contains(id) && !running.contains(id) && running.last() > Some(id) {
                    return Some(format!("a later job of group {name} has overtaken job {id}"));
                }
            }
        }
        None
    }
}

struct Sites {
    source: Client,
    target: Client,
    queues: Vec<Queue>,
    checks: u64,
    violations: BTreeMap<String, String>,
}

impl Sites {
    fn before_read(&mut self, request: &[String]) {
        for queue in self.queues.iter_mut().filter(|queue| request.contains(&queue.key)) {
            while queue.random.random_bool(0.15) {
                queue.change(&mut self.source);
            }
            queue.history.push(format!("read: {}", request.join(" ")));
        }
    }

    fn after_write(&mut self, transaction: &[String]) {
        let complete_at = match fields(&self.target.send("XSTANDBY INFO"))["complete-at"] {
            Reply::Integer(ms) => ms,
            _ => 0,
        };
        // One transaction has the writes of several streams.
        for write in transaction.split(|word| word == "WRITE") {
            let Some(queue) = self.queues.iter_mut().find(|queue| queue.key == write[0]) else { continue };
            queue.history.push(format!("write: {}", write[2..].join(" ").escape_debug()));
            let copy = Stream::read(&mut self.target, &queue.key);
            let source = queue.observe(&mut self.source);
            self.checks += 1;
            if let Some(violation) = queue.violation(&source, &copy, complete_at) {
                let report = format!(
                    "{}\nsource: {source:?}\ncopy: {copy:?}\n{}: {violation}",
                    queue.history.join("\n"),
                    queue.key
                );
                self.violations.entry(queue.key.clone()).or_insert(report);
            }
        }
    }

    /// The follower reads only queues that have changed. Returns whether any changes are left.
    fn change_all(&mut self) -> bool {
        for queue in &mut self.queues {
            queue.change(&mut self.source);
        }
        self.queues.iter().any(|queue| queue.changes_left > 0)
    }
}

fn lock(sites: &Mutex<Sites>) -> MutexGuard<'_, Sites> {
    sites.lock().expect("no thread panics")
}

#[test]
fn a_standby_keeps_its_promises_after_each_write_whatever_happens_between_its_reads() {
    let (mut source, mut target, _clusters) = two_clusters();
    let first = environment_number("STANDBY_SEED", 0);
    let count = environment_number("STANDBY_QUEUES", 10);
    let sites = Arc::new(Mutex::new(Sites {
        source: Client::open(source.port),
        target: Client::open(target.port),
        queues: (first..first + count).map(Queue::new).collect(),
        checks: 0,
        violations: BTreeMap::new(),
    }));
    let shared = Arc::clone(&sites);
    let to_source = Lockstep::to(source.port, move |request, execute| {
        lock(&shared).before_read(request);
        execute();
    });
    let shared = Arc::clone(&sites);
    let to_target = Lockstep::to(target.port, move |request, execute| {
        if request[0] != "MULTI" {
            return execute();
        }
        let mut sites = lock(&shared);
        execute();
        sites.after_write(request);
    });
    let arguments = format!("127.0.0.1:{} --to 127.0.0.1:{} --standby", to_source.port, to_target.port);
    let mut follower = Import::start(&arguments, &[]);
    follower.prints("The copy is complete");
    while lock(&sites).change_all() {
        catch_up(&mut source, &mut target);
        // Its reads keep causing changes, so the follower is usually killed during a pass.
        drop(follower);
        follower = Import::start(&arguments, &[]);
    }
    catch_up(&mut source, &mut target);
    let violations: Vec<_> = lock(&sites).violations.values().cloned().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n\n"));
    assert!(lock(&sites).checks > 10 * count);
    // The source's timers may still be moving trimmed jobs to their dead letters.
    wait_until("both sides are equal", || import(&source, &target, "--check").finish(|| {}) == 0);
}
