//! Live backups while faults are injected, and a restore and a merge of the last one.
//!
//! Every backup that succeeds must be a state that the cluster could have had, as far as the long-lived streams show it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_backup::InMemoryBackup;
use rivermark_checkers::accounts::Audit;
use rivermark_commands::command::{MergeRefusal, MergeResult};
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_oracle::queues::Queue;
use rivermark_oracle::{EventKind, History, Operation};
use rivermark_stream::inspect::GroupView;
use rivermark_stream::{Machine, invariants};
use rivermark_tests::Reply as Wire;
use rivermark_workload::replies::field;
use rivermark_workload::{Connection, Recorder};
use tokio::time::{sleep, timeout};

use crate::clients::{STREAMS, connect, note_failure};
use crate::cluster::{self, ClusterSpec};
use crate::features::Feature;
use crate::final_checks::{ask, check_invariants};
use crate::operator::{cluster_id, operator};
use crate::queues::backup::{all, key, wait_until_resumed};
use crate::queues::{accounts, backup as of_queues};
use crate::values;
use crate::workload::values::ValueClients;

const PAUSE_MS_MAX: u64 = 1_500;
/// A backup is aborted after this time, as if its command were killed. The simulated network loses data without closing
/// connections.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
const RESTORED_PREFIX: &str = "restored:";

/// An entry's key and payload, which identify it.
type EntryKey = (String, String);

pub struct Backups {
    recorder: Arc<Recorder>,
    nodes: u64,
    cluster_id: u128,
    seed: u64,
    /// Each backup that succeeded, with the times at which it began and ended.
    taken: RefCell<Vec<(Range<u64>, InMemoryBackup)>>,
}

impl Backups {
    /// `None` if the seed takes no backups.
    ///
    /// # Errors
    /// If the first node does not reply.
    pub async fn new(recorder: Arc<Recorder>, spec: ClusterSpec, seed: u64) -> Result<Option<Rc<Self>>> {
        let nodes = spec.nodes;
        if !spec.has(Feature::Backups) {
            return Ok(None);
        }
        let cluster_id = cluster_id().await?;
        Ok(Some(Rc::new(Self { recorder, nodes, cluster_id, seed, taken: RefCell::default() })))
    }

    /// Takes backups until `is_over`. They may fail.
    pub async fn run(self: Rc<Self>, is_over: impl Fn() -> bool) {
        let mut random = StdRng::seed_from_u64(self.seed.rotate_left(53));
        while !is_over() {
            if let Err(error) =
                timeout(ATTEMPT_TIMEOUT, self.take()).await.unwrap_or_else(|late| Err(late.into()))
            {
                note_failure(&format!("a backup failed: {error:#}"));
            }
            sleep(Duration::from_millis(random.random_range(0..PAUSE_MS_MAX))).await;
        }
    }

    async fn take(&self) -> Result<()> {
        let began_ns = self.recorder.now_ns();
        let backup = InMemoryBackup::take(operator(self.cluster_id, self.nodes)).await?;
        self.taken.borrow_mut().push((began_ns..self.recorder.now_ns(), backup));
        Ok(())
    }

    /// Returns the findings about the backups, and about a restore of the last one.
    ///
    /// # Errors
    /// If the repaired cluster cannot be backed up or restored into.
    pub async fn check(
        &self,
        queues: &[Queue],
        audits: &[Audit],
        values: Option<&ValueClients>,
        machines: &[Arc<cluster::Machine>],
    ) -> Result<Vec<String>> {
        if self.taken.borrow().is_empty() {
            self.take().await.context("cannot back up the repaired cluster")?;
        }
        let taken = self.taken.take();
        let writes = writes(&self.recorder.operations());
        let mut findings = Vec::new();
        for (span_ns, backup) in &taken {
            let contents = backup.contents()?;
            let began_ns = span_ns.start;
            let mut found = Vec::from_iter(violation(&writes, began_ns, &entries(&contents)?));
            if let Err(broken) = invariants::check(&contents, &NoBlobs) {
                found.push(format!("breaks an invariant: {broken}"));
            }
            if let Some(clients) = values {
                values::view_backup(clients, span_ns, &contents)?;
            }
            for queue in queues {
                found.extend(of_queues::violations(&contents, span_ns, queue)?);
            }
            found.extend(audits.iter().filter_map(|audit| accounts::violation(&contents, began_ns, audit)));
            findings
                .extend(found.iter().map(|what| format!("the backup that began at {began_ns} ns {what}")));
        }
        if let Some((_, last)) = taken.last() {
            findings.extend(self.restore(last, queues, audits, machines).await?);
            if let Some(clients) = values {
                findings.extend(values::restore(clients, last, operator(self.cluster_id, self.nodes)).await?);
                check_invariants(machines, "after a restore of values");
            }
        }
        Ok(findings)
    }

    async fn restore(
        &self,
        backup: &InMemoryBackup,
        queues: &[Queue],
        audits: &[Audit],
        machines: &[Arc<cluster::Machine>],
    ) -> Result<Vec<String>> {
        let contents = backup.contents()?;
        let audited: Vec<_> = audits.iter().flat_map(|audit| accounts::saved(&contents, audit)).collect();
        let with_policies =
            queues.iter().map(|queue| &*queue.key).chain(audited.iter().map(|saved| saved.key));
        let keys: Vec<_> = STREAMS.iter().copied().chain(with_policies).map(key).collect();
        let restored =
            backup.restore(operator(self.cluster_id, self.nodes), &keys, RESTORED_PREFIX.as_bytes());
        restored.await.context("cannot restore into the repaired cluster")?;
        let mut connection = connect(1).await?;
        let mut findings = Vec::new();
        for name in STREAMS {
            let copy = format!("{RESTORED_PREFIX}{name}");
            let saved = contents.try_query(contents.last_stamp(), &Query::Dump(key(name)), &NoBlobs)?;
            match (saved, ask(&mut connection, &["DUMP", &copy]).await?) {
                (Outcome::Bytes(saved), Wire::Bulk(restored)) if saved == restored => {}
                _ => findings.push(format!("{copy} differs from {name} in the backup")),
            }
            check_invariants(machines, "after a restore");
            findings.extend(self.undo_mistake(backup, name, &mut connection).await?);
            check_invariants(machines, "after a merge");
            ask(&mut connection, &["DEL", &copy]).await?;
        }
        for saved in &audited {
            let copy = format!("{RESTORED_PREFIX}{}", saved.key);
            findings.extend(accounts::check_restored(&mut connection, &copy, saved).await?);
            if contents.version() >= rivermark_types::versions::MERGED_GROUPS {
                findings.extend(self.undo_flush(backup, &contents, saved.key, &mut connection).await?);
                check_invariants(machines, "after a merge into new groups");
            }
            ask(&mut connection, &["DEL", &copy]).await?;
        }
        // The queues' dumps change as soon as their policies resume.
        for queue in queues {
            let copy = format!("{RESTORED_PREFIX}{}", queue.key);
            findings.extend(wait_until_resumed(&mut connection, &copy).await?);
            ask(&mut connection, &["DEL", &copy]).await?;
        }
        Ok(findings)
    }

    /// Deletes a restored copy, creates its groups again as workers would, and merges the backup into it after a dry run.
    async fn undo_flush(
        &self,
        backup: &InMemoryBackup,
        contents: &Machine,
        name: &str,
        connection: &mut Connection,
    ) -> Result<Option<String>> {
        let copy = format!("{RESTORED_PREFIX}{name}");
        let keys = [key(name)];
        let saved = contents
            .view_of(&keys[0], contents.last_stamp(), &NoBlobs)
            .context("the backup has the stream")?;
        let name_of = |group: &GroupView<'_>| String::from_utf8_lossy(group.name.as_bytes()).into_owned();
        ask(connection, &["DEL", &copy]).await?;
        for group in saved.groups() {
            ask(connection, &["XGROUP", "CREATE", &copy, &name_of(&group), "$", "MKSTREAM"]).await?;
        }
        let merge = |is_dry_run| {
            backup.merge(operator(self.cluster_id, self.nodes), &keys, RESTORED_PREFIX.as_bytes(), is_dry_run)
        };
        let before = ask(connection, &["DUMP", &copy]).await?;
        let plan = merge(true).await?;
        if ask(connection, &["DUMP", &copy]).await? != before || merge(false).await? != plan {
            return Ok(Some(format!(
                "the dry run for {copy} has changed it, or differs from the merge: {plan:?}"
            )));
        }
        // The backup may have caught the stream during an import.
        if plan == [MergeResult::Refused(MergeRefusal::Suspended)] {
            return Ok(None);
        }
        for (group, live) in saved.groups().zip(ask(connection, &["XINFO", "GROUPS", &copy]).await?.items()) {
            let policy = ask(connection, &["XINFO", "POLICY", &copy, &name_of(&group)]).await?;
            let has_policy = field(&policy, "ackwait") != Some(&Wire::Integer(0));
            if field(live, "last-delivered-id").and_then(Wire::text) != Some(group.cursor.to_string())
                || has_policy != group.policy().is_some()
            {
                return Ok(Some(format!("a merge has left a group of {copy} as {live:?}, with {policy:?}")));
            }
        }
        Ok(None)
    }

    /// Trims or deletes a restored copy, adds an entry, and merges the backup into it twice.
    async fn undo_mistake(
        &self,
        backup: &InMemoryBackup,
        name: &str,
        connection: &mut Connection,
    ) -> Result<Option<String>> {
        let copy = format!("{RESTORED_PREFIX}{name}");
        let mut expected = ask(connection, &["XRANGE", &copy, "-", "+"]).await?.items().to_vec();
        let half = (expected.len() / 2).to_string();
        let mistake: &[&str] =
            if self.seed.is_multiple_of(2) { &["DEL", &copy] } else { &["XTRIM", &copy, "MAXLEN", &half] };
        ask(connection, mistake).await?;
        // The clocks of nodes differ, so `*` could be below the ids in the backup.
        ask(connection, &["XADD", &copy, "9000000000000-0", "after", "the mistake"]).await?;
        expected
            .extend_from_slice(ask(connection, &["XREVRANGE", &copy, "+", "-", "COUNT", "1"]).await?.items());
        for _ in 0..2 {
            let operator = operator(self.cluster_id, self.nodes);
            let results = backup.merge(operator, &[key(name)], RESTORED_PREFIX.as_bytes(), false).await?;
            if ask(connection, &["XRANGE", &copy, "-", "+"]).await?.items() != expected {
                return Ok(Some(format!("a merge has not undone {mistake:?}: {results:?}")));
            }
        }
        Ok(None)
    }
}

fn entries(contents: &Machine) -> Result<BTreeSet<EntryKey>> {
    let mut found = BTreeSet::new();
    for name in STREAMS {
        let all = Query::XRange(all(name));
        let Outcome::Entries(entries) = contents.try_query(contents.last_stamp(), &all, &NoBlobs)? else {
            bail!("cannot read {name} in a backup");
        };
        for entry in entries.iter() {
            let payloads = entry
                .fields
                .into_iter()
                .flatten()
                .map(|(_, value)| String::from_utf8_lossy(value).into_owned());
            found.extend(payloads.map(|payload| ((*name).to_owned(), payload)));
        }
    }
    Ok(found)
}

/// What the history says about an entry. An idempotent one may have been sent several times.
struct Write {
    first_sent_ns: u64,
    first_acknowledged_ns: Option<u64>,
    transaction: Option<u64>,
}

fn writes(history: &History) -> BTreeMap<EntryKey, Write> {
    let mut writes = BTreeMap::new();
    let mut in_flight = BTreeMap::new();
    for event in &history.events {
        if let EventKind::Invoke { operation } = &event.kind {
            in_flight.remove(&event.process);
            if let Operation::Xadd { key, payload, .. } = operation {
                let entry = (key.clone(), payload.clone());
                let write =
                    Write { first_sent_ns: event.time_ns, first_acknowledged_ns: None, transaction: None };
                writes.entry(entry.clone()).or_insert(write);
                in_flight.insert(event.process, entry);
            }
        }
        let Some(write) = in_flight.get(&event.process).and_then(|entry| writes.get_mut(entry)) else {
            continue;
        };
        match event.kind {
            EventKind::Joined { transaction } => write.transaction = Some(transaction),
            EventKind::Ok { .. } => {
                write.first_acknowledged_ns = write.first_acknowledged_ns.or(Some(event.time_ns))
            }
            _ => {}
        }
    }
    writes
}

fn violation(
    writes: &BTreeMap<EntryKey, Write>,
    began_ns: u64,
    saved: &BTreeSet<EntryKey>,
) -> Option<String> {
    let (present, absent): (Vec<_>, Vec<_>) = writes.iter().partition(|(entry, _)| saved.contains(*entry));
    let transactions: BTreeSet<u64> = present.iter().filter_map(|(_, write)| write.transaction).collect();
    // The backup shows no earlier instant than this.
    let instant_ns = present.iter().map(|(_, write)| write.first_sent_ns).fold(began_ns, u64::max);
    absent.into_iter().find_map(|((key, payload), write)| {
        if write.transaction.is_some_and(|transaction| transactions.contains(&transaction)) {
            return Some(format!("has a part of transaction {payload}, but not its entry in {key}"));
        }
        let acknowledged_ns = write.first_acknowledged_ns.filter(|at_ns| *at_ns < instant_ns)?;
        Some(format!(
            "shows the state at {instant_ns} ns or later, but lacks {payload} in {key}, which was acknowledged at {acknowledged_ns} ns"
        ))
    })
}
