//! Clients do everything to one stream and its groups. The standby must keep its entries and unfinished jobs, and their order.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rivermark_tests::{Cluster, Reply};

use super::{Workload, now_ms, run, send};
use crate::import::client::{Client, fields};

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
const POLICY_CHANGES: [(u32, &str); 7] = [
    (4, "{filter}; {add}"),
    (4, "{add}; {read}; {filter}"),
    (3, "{set} FILTER customer=*; {add}; {read}; {set} FILTER customer=0,1,2"),
    (2, "{create}; {policy}; {read}; {filter}"),
    (1, "{filter}; XGROUP SETID {key} {group} 0"),
    (1, "{set} ACKWAIT 0; {add}"),
    (1, "{set} ORDERFIELD n"),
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
    has_filter: bool,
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
        let range = side.send(&format!("XRANGE {key} - +"));
        let entries = ids(&range);
        let mut groups = BTreeMap::new();
        for group in side.send(&format!("XINFO GROUPS {key}")).items().iter().map(fields) {
            let name = group["name"].text().expect("a name");
            let rows = side.send(&format!("XINFO EXPORT {key} JOBS {name} -"));
            let pending = ids(&rows);
            let mut unfinished = &entries & &pending;
            let policy = fields(&side.send(&format!("XINFO POLICY {key} {name}")));
            let filter =
                policy.get("filter").and_then(Reply::text).filter(|it| !it.is_empty() && !it.ends_with('*'));
            for entry in range.items().iter().map(Reply::items) {
                let customer = entry[1].items()[1].text().expect("a digit");
                if id(&entry[0]) > id(&group["last-delivered-id"])
                    && filter.as_ref().is_none_or(|it| it.contains(&customer))
                {
                    unfinished.insert(id(&entry[0]));
                }
            }
            for row in rows.items().iter().map(Reply::items) {
                if row[1].items()[1].text().expect("a job").contains(PAYLOAD) {
                    unfinished.insert(id(&row[0]));
                }
            }
            groups.insert(name, Group { has_filter: filter.is_some(), pending, unfinished });
        }
        Self { last_id: id(&fields(&info)["last-generated-id"]), entries, groups }
    }
}

#[derive(Default)]
struct ChangingQueue {
    key: String,
    added_at: BTreeMap<u64, i64>,
    removed_at: BTreeMap<u64, i64>,
    /// By group. The standby may lack these jobs even if SETID or REDRIVE has brought them back.
    once_finished: BTreeSet<(String, u64)>,
    /// If such a group is destroyed and created again, the standby may still have its old filter.
    once_filtered: BTreeSet<String>,
    /// By group, at the last observation.
    pending: BTreeMap<String, BTreeSet<u64>>,
}

impl Workload for ChangingQueue {
    const RATE: f64 = 0.15;

    fn new(key: &str, _source: &mut Client, _random: &mut StdRng) -> Self {
        Self { key: key.to_owned(), ..Self::default() }
    }

    fn change(&mut self, source: &mut Client, random: &mut StdRng) -> Vec<String> {
        self.run_one_of(&CHANGES, source, random)
    }

    fn check(&mut self, source: &mut Client, target: &mut Client, complete_at: i64) -> Option<String> {
        let copy = Stream::read(target, &self.key);
        let source = self.observe(source);
        let violation = self.violation(&source, &copy, complete_at)?;
        Some(format!("{violation}\nsource: {source:?}\ncopy: {copy:?}"))
    }
}

impl ChangingQueue {
    fn run_one_of(
        &mut self,
        changes: &[(u32, &str)],
        source: &mut Client,
        random: &mut StdRng,
    ) -> Vec<String> {
        let (_, script) = changes.choose_weighted(random, |it| it.0).expect("a change");
        let group = if random.random() { "g" } else { "h" };
        let mut history = Vec::new();
        self.observe(source);
        for template in script.split("; ") {
            history.push(send(source, &self.fill_in(template, random).replace("{group}", group)));
            self.observe(source);
        }
        history
    }

    fn fill_in(&self, template: &str, random: &mut StdRng) -> String {
        let key = &self.key;
        let last = self.added_at.len();
        template
            .replace(
                "{add}",
                &format!("XADD {key} {} customer {} n {PAYLOAD}", last + 1, random.random_range(0..6)),
            )
            .replace("{read}", "XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS {key} >")
            .replace("{create}", "XGROUP CREATE {key} {group} 0 MKSTREAM")
            .replace("{policy}", "XGROUP SETPOLICY {key} {group} ACKWAIT 1h DEADLETTER dead:{key}{order}")
            .replace("{filter}", "{set} FILTER customer={customers}")
            .replace("{customers}", ["0,1,2", "3,4,5", "0,1,2,3,4"].choose(random).expect("a list"))
            .replace("{set}", "XGROUP SETPOLICY {key} {group}")
            .replace("{order}", if random.random_bool(0.3) { " ORDERFIELD customer" } else { "" })
            .replace("{consumer}", if random.random() { "ann" } else { "bob" })
            .replace("{count}", &random.random_range(0..4).to_string())
            .replace("{id}", &random.random_range(last.saturating_sub(4)..=last).to_string())
            .replace("{key}", key)
    }

    fn observe(&mut self, source: &mut Client) -> Stream {
        let stream = Stream::read(source, &self.key);
        let now = now_ms();
        self.once_filtered
            .extend(stream.groups.iter().filter(|(_, it)| it.has_filter).map(|(name, _)| name.clone()));
        for id in 1..=stream.last_id {
            self.added_at.entry(id).or_insert(now);
            if !stream.entries.contains(&id) {
                self.removed_at.entry(id).or_insert(now);
            }
            for (name, _) in stream.groups.iter().filter(|(_, group)| !group.unfinished.contains(&id)) {
                self.once_finished.insert((name.clone(), id));
            }
            for name in self.once_filtered.iter().filter(|name| !stream.groups.contains_key(*name)) {
                self.once_finished.insert((name.clone(), id));
            }
        }
        // XACK and DELCONSUMER also finish a job that is beyond the cursor, although the group will read it again.
        let before = std::mem::take(&mut self.pending);
        for (name, group) in &stream.groups {
            let finished = before.get(name).into_iter().flat_map(|it| it - &group.pending);
            self.once_finished.extend(finished.map(|id| (name.clone(), id)));
            self.pending.insert(name.clone(), group.pending.clone());
        }
        stream
    }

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

/// A change of filter can make the whole copy incomplete, which would hide the faults of other queues. So this workload runs by itself.
struct ChangingPolicies(ChangingQueue);

impl Workload for ChangingPolicies {
    const RATE: f64 = 0.04;

    fn new(key: &str, source: &mut Client, random: &mut StdRng) -> Self {
        Self(ChangingQueue::new(key, source, random))
    }

    fn change(&mut self, source: &mut Client, random: &mut StdRng) -> Vec<String> {
        let changes = if random.random_bool(0.4) { &POLICY_CHANGES[..] } else { &CHANGES };
        self.0.run_one_of(changes, source, random)
    }

    fn check(&mut self, source: &mut Client, target: &mut Client, complete_at: i64) -> Option<String> {
        if complete_at == 0 {
            return None;
        }
        self.0.check(source, target, complete_at)
    }
}

#[test]
fn a_standby_keeps_its_promises_after_each_write_whatever_happens_between_its_reads() {
    run::<ChangingQueue>(&Cluster::start(1, 1), 10);
}

#[test]
fn a_complete_standby_filters_out_no_job() {
    run::<ChangingPolicies>(&Cluster::start(1, 1), 3);
}
