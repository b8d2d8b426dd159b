//! Live backups while faults are injected, and a restore and a merge of the last one.
//!
//! Every backup that succeeds must be the cluster at one instant, as far as the long-lived streams and the ledger show it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivermark_backup::InMemoryBackup;
use rivermark_checkers::accounts::Audit;
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_oracle::queues::Queue;
use rivermark_oracle::{EventKind, History, Operation};
use rivermark_stream::inspect::GroupView;
use rivermark_stream::{Machine, invariants};
use rivermark_tests::Reply as Wire;
use rivermark_workload::replies::field;
use rivermark_workload::{Connection, Recorder};
use tokio::time::{sleep, timeout};

use crate::calls::run_until;
use crate::clients::{STREAMS, connect, note_failure};
use crate::features::Feature;
use crate::features::activity::Active;
use crate::final_checks::{ask, check_invariants};
use crate::ledger::{self, Ledger};
use crate::operator::operator;
use crate::queues::backup::{all, key, wait_until_resumed};
use crate::queues::{accounts, backup as of_queues};
use crate::restore::{BackupFile, Restorer};
use crate::workload::values::ValueClients;
use crate::{cluster, ranges, values};

/// The longest pause between two backups.
const PAUSE_MS_MAX: RangeInclusive<u64> = 700..=10_000;
/// A backup is aborted after this time, as if its command were killed. The simulated network loses data without closing
/// connections.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
pub const RESTORED_PREFIX: &str = "restored:";
const MERGE: [&str; 5] = ["--into", RESTORED_PREFIX, "--merge", "--groups", "skip"];

/// An entry's key and payload, which identify it.
type EntryKey = (String, String);

pub struct Backups {
    recorder: Arc<Recorder>,
    restorer: Restorer,
    ledger: Option<Rc<Ledger>>,
    seed: u64,
    taken: RefCell<Vec<Taken>>,
}

/// A backup that succeeded.
struct Taken {
    /// When it began and ended.
    span_ns: Range<u64>,
    /// How many of the ledger's ordered writes it may have.
    bounds: Option<RangeInclusive<u64>>,
    backup: Rc<InMemoryBackup>,
}

impl Backups {
    pub fn new(recorder: Arc<Recorder>, restorer: Restorer, ledger: Option<Rc<Ledger>>, seed: u64) -> Self {
        Self { recorder, restorer, ledger, seed, taken: RefCell::default() }
    }

    /// Takes backups until `is_over`. They may fail.
    pub async fn run(&self, is_over: impl Fn() -> bool) {
        let pause_ms_max = ranges::draw(PAUSE_MS_MAX);
        while !is_over() {
            if let Err(error) =
                timeout(ATTEMPT_TIMEOUT, self.take()).await.unwrap_or_else(|late| Err(late.into()))
            {
                note_failure(&format!("a backup failed: {error:#}"));
            }
            run_until(&is_over, sleep(ranges::up_to_ms(pause_ms_max))).await;
        }
    }

    pub fn latest(&self) -> Option<Rc<InMemoryBackup>> {
        self.taken.borrow().last().map(|taken| Rc::clone(&taken.backup))
    }

    /// Takes a backup, if none has succeeded during the faults. The ledger must still have its keys.
    ///
    /// # Errors
    /// If the repaired cluster cannot be backed up.
    pub async fn ensure_one(&self) -> Result<()> {
        if self.latest().is_none() {
            self.take().await.context("cannot back up the repaired cluster")?;
        }
        Ok(())
    }

    async fn take(&self) -> Result<()> {
        let _active = Active::new(Feature::Backups);
        let began_ns = self.recorder.now_ns();
        let acknowledged = self.ledger.as_ref().map_or(0, |ledger| ledger.acknowledged.get());
        let operator = operator(self.restorer.cluster_id, self.restorer.nodes);
        let backup = InMemoryBackup::take(operator, ranges::mib_per_second()).await?;
        self.taken.borrow_mut().push(Taken {
            span_ns: began_ns..self.recorder.now_ns(),
            bounds: self.ledger.as_ref().map(|ledger| ledger.bounds_since(acknowledged)),
            backup: Rc::new(backup),
        });
        Ok(())
    }

    /// Returns the findings about the backups, and about a restore of the last one.
    ///
    /// # Errors
    /// If the repaired cluster cannot be restored into.
    pub async fn check(
        &self,
        queues: &[Queue],
        audits: &[Audit],
        values: Option<&ValueClients>,
        machines: &[Arc<cluster::Machine>],
    ) -> Result<Vec<String>> {
        let taken = self.taken.take();
        let writes = writes(&self.recorder.operations());
        let mut findings = Vec::new();
        for Taken { span_ns, bounds, backup } in &taken {
            let contents = backup.contents()?;
            let began_ns = span_ns.start;
            let mut found = Vec::from_iter(violation(&writes, began_ns, &entries(&contents)?));
            if let Err(broken) = invariants::check(&contents, &NoBlobs) {
                found.push(format!("breaks an invariant: {broken}"));
            }
            if let Some(bounds) = bounds
                && let Err(what) = ledger::check_contents(&contents, std::slice::from_ref(bounds))
            {
                found.push(format!("is not one instant: {what}"));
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
        if let Some(Taken { backup: last, .. }) = taken.last() {
            findings.extend(self.restore(last, queues, audits, machines).await?);
            if let Some(clients) = values {
                findings.extend(values::restore(clients, last, self.restorer).await?);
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
        let keys: Vec<_> = STREAMS.iter().copied().chain(with_policies).collect();
        let file = BackupFile::of(backup)?;
        let restored = self.restorer.run_on(&file, &keys, &["--into", RESTORED_PREFIX]);
        restored.await.context("cannot restore into the repaired cluster")?;
        let mut connection = connect(1).await?;
        let mut findings = Vec::new();
        for name in STREAMS {
            let copy = format!("{RESTORED_PREFIX}{name}");
            if let Err(error) = self.restorer.compare(&contents, &[name], RESTORED_PREFIX).await {
                findings.push(error.to_string());
            }
            check_invariants(machines, "after a restore");
            findings.extend(self.undo_mistake(&file, name, &mut connection).await?);
            check_invariants(machines, "after a merge");
            ask(&mut connection, &["DEL", &copy]).await?;
        }
        for saved in &audited {
            let copy = format!("{RESTORED_PREFIX}{}", saved.key);
            findings.extend(accounts::check_restored(&mut connection, &copy, saved).await?);
            if contents.version() >= rivermark_types::versions::MERGED_GROUPS {
                findings.extend(self.undo_flush(&file, &contents, saved.key, &mut connection).await?);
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
        file: &BackupFile,
        contents: &Machine,
        name: &str,
        connection: &mut Connection,
    ) -> Result<Option<String>> {
        let copy = format!("{RESTORED_PREFIX}{name}");
        let saved_key = key(name);
        let saved = contents
            .view_of(&saved_key, contents.last_stamp(), &NoBlobs)
            .context("the backup has the stream")?;
        let name_of = |group: &GroupView<'_>| String::from_utf8_lossy(group.name.as_bytes()).into_owned();
        ask(connection, &["DEL", &copy]).await?;
        for group in saved.groups() {
            ask(connection, &["XGROUP", "CREATE", &copy, &name_of(&group), "$", "MKSTREAM"]).await?;
        }
        let merge = async |options: &[&str]| {
            self.restorer.run_on(file, &[name], options).await.map_err(|error| format!("{error:#}"))
        };
        let before = ask(connection, &["DUMP", &copy]).await?;
        let plan = merge(&[&MERGE[..], &["--dry-run"]].concat()).await;
        if ask(connection, &["DUMP", &copy]).await? != before || merge(&MERGE).await != plan {
            return Ok(Some(format!(
                "the dry run for {copy} has changed it, or ends differently from the merge: {plan:?}"
            )));
        }
        if let Err(error) = plan {
            // The backup may have caught the stream during an import.
            return Ok((!is_suspended(contents, name)).then(|| format!("cannot merge {copy}: {error}")));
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
        file: &BackupFile,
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
            self.restorer.run_on(file, &[name], &MERGE).await?;
            if ask(connection, &["XRANGE", &copy, "-", "+"]).await?.items() != expected {
                return Ok(Some(format!("a merge has not undone {mistake:?}")));
            }
        }
        Ok(None)
    }
}

fn is_suspended(contents: &Machine, name: &str) -> bool {
    let policy = contents.try_query(contents.last_stamp(), &Query::XInfoPolicy(key(name), None), &NoBlobs);
    matches!(policy, Ok(Outcome::StreamPolicy(info)) if info.is_suspended)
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
