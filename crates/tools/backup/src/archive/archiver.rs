//! The loops of `rivermark backup --follow`. They share one thread.
//!
//! One stores a point at each interval. One writes the full copy of the next chain while the present chain goes on. One reports to the
//! cluster, which admits only one archiver. `checks.rs` has the loops that check the present chain, and `maintenance.rs` the one that
//! lists the others and deletes old files. They share `state.rs`.

mod checks;
mod maintenance;
mod state;

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rivermark_cluster::Topology;
use rivermark_cluster::archive::Inventory;
use rivermark_commands::point::PointError;
use rivermark_output::{human, say, say_err};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_standby::messages::{Point, PointRequest};
use rivermark_types::KeyPosition;
use rivermark_types::limits::POINT_IDLE_MS_MAX;
use rivermark_wire::backup as wire;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::state::{Parent, State};
use super::capture::Capture;
use super::format::{BadFile, Defect, FullCopy, Header, Part, Previous, Record, Sequence};
use super::full_copy::FullCopyWriter;
use super::index::{Index, read_body, read_part};
use super::inventory::inventory_to_wire;
use super::losses::losses_at;
use super::output::{Conflict, Output, Records, compress};
use super::retention::needs_new_base;
use super::source::{Source, point_request};
use super::store::Store;
use super::timeline::{Entry, Timeline, sequence_of};
use crate::clock::now;
use crate::remote::{check_recoveries, is_permanent};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_INTERVAL: Duration = Duration::from_millis(POINT_IDLE_MS_MAX / 4);
/// A point without changes is stored this often, so that the archive alone shows up to when it is complete.
const UNCHANGED_POINT_INTERVAL: Duration = Duration::from_secs(600);
const FIRST_RETRY_AFTER: Duration = Duration::from_millis(100);
const POINT_RETRY_MAX: Duration = Duration::from_secs(2);
/// An attempt that loses its point has read and written in vain.
const LOST_POINT_RETRY_MAX: Duration = Duration::from_secs(30);
const FULL_COPY_RETRY_MAX: Duration = Duration::from_secs(300);
/// So many failures in a row are no failover any more.
const FAILURES_TOLERATED: u32 = 8;
/// One may be lost in a failover.
const LOST_DELTAS_MAX: u32 = 2;

#[derive(Debug, thiserror::Error)]
#[error("another archiver is writing to {0}, and a cluster has only one: stop that one first")]
pub(super) struct OtherArchiver(String);

#[derive(Clone, Debug)]
pub(super) struct Options {
    pub location: String,
    pub interval: Duration,
    /// `None` to delete nothing.
    pub keep_days: Option<u32>,
    /// For full copies. Points must keep up with the clients.
    pub mib_per_second: u32,
    /// No chain ends for its size before it has this one.
    pub chain_bytes_min: u64,
    /// How long another archiver must be silent before this one replaces it.
    pub takeover_after: Duration,
    /// How long to wait at the start for a cluster that does not respond.
    pub registration_timeout: Duration,
}

pub(super) struct Archiver<'a, S> {
    source: &'a S,
    output: Output,
    options: Options,
    id: u64,
    state: RefCell<State>,
    /// Wakes the loop of full copies.
    chain_changed: Notify,
    /// Wakes the loop of points.
    full_copy_written: Notify,
    /// Wakes the loop of reports.
    has_news: Notify,
    report_accepted: Notify,
}

impl<'a, S: Source> Archiver<'a, S> {
    /// Checks the archive, and becomes the cluster's archiver.
    pub async fn start(source: &'a S, store: Arc<dyn Store>, options: Options) -> anyhow::Result<Self> {
        let archiver = Self {
            source,
            output: Output::new(store, options.keep_days.is_some()),
            options,
            id: rand::random(),
            state: RefCell::default(),
            chain_changed: Notify::new(),
            full_copy_written: Notify::new(),
            has_news: Notify::new(),
            report_accepted: Notify::new(),
        };
        // An archive that cannot be continued must be refused before the cluster records it.
        archiver.read_last_chain().await?;
        if let Some(other) = archiver.register(None).await? {
            say!("another archiver was writing to {}: waiting to see whether it still does", other.location);
            sleep(archiver.options.takeover_after).await;
            if let Some(other) = archiver.register(Some(other.reported_at_ms)).await? {
                bail!(OtherArchiver(other.location));
            }
        }
        // The archiver before this one may have stored a point until the registration.
        archiver.load().await?;
        Ok(archiver)
    }

    /// Returns only if a person is needed.
    pub async fn run(&self) -> anyhow::Result<Infallible> {
        tokio::select! {
            biased;
            result = Box::pin(self.report_forever()) => result,
            result = Box::pin(self.store_points()) => result,
            never = Box::pin(self.write_full_copies()) => match never {},
            never = Box::pin(self.check_sizes_forever()) => match never {},
            never = Box::pin(self.scrub_forever()) => match never {},
            never = Box::pin(self.maintain_forever()) => match never {},
        }
    }

    /// Lets the next archiver begin at once.
    pub async fn stop(&self) {
        self.state.borrow_mut().inventory_changes += 1;
        // If this fails, the next one waits a few seconds.
        let _ = self.source.report(wire::ArchiveReport { is_last: true, ..self.report() }).await;
    }

    /// Fails if this archiver must not continue the archive.
    async fn read_last_chain(&self) -> anyhow::Result<Vec<Entry>> {
        let read = |store: &dyn Store| {
            let index = Index::list(store)?;
            let mut timeline = Timeline::new(store, &index, now());
            // Even if the last chain is unreadable, the archive may be that of another cluster.
            while timeline.read_chain(None)? && timeline.entries.iter().all(Result::is_err) {}
            Ok(timeline.entries)
        };
        let location = &self.options.location;
        let entries = self.output.with_store(read).await.with_context(|| format!("cannot use {location}"))?;
        if let Some(bad) =
            entries.iter().filter_map(|entry| entry.as_ref().err()).find(|bad| bad.defect == Defect::TooNew)
        {
            bail!("cannot continue {location}: {bad}");
        }
        if let Some(last) = entries.iter().flatten().next_back() {
            ensure!(
                last.cluster_id == self.source.cluster_id(),
                "{location} is the archive of another cluster, which has the id {}. A restored cluster is a new one too: choose another \
                 directory or prefix",
                last.cluster_id.escape_ascii()
            );
        }
        self.check_recoveries_in(&entries).await?;
        Ok(entries)
    }

    /// Fails if the nodes that respond have missed a recovery that the archive has.
    async fn check_recoveries_in(&self, entries: &[Entry]) -> anyhow::Result<()> {
        let metadata = self.source.metadata();
        let headers = || entries.iter().flatten();
        let Some(epoch) = headers().next_back().map(|last| last.epoch) else { return Ok(()) };
        if epoch <= metadata.epoch {
            return Ok(());
        }
        // A topology is the last record of the first point that has it.
        let first = headers().find(|header| header.epoch == epoch).expect("the last one has it").clone();
        let read_last = move |store: &dyn Store| match (read_body(store, &first)?, first.parts.last()) {
            (body, Some(part)) if body.is_empty() => read_part(store, first.sequence, *part),
            (body, _) => Ok(body),
        };
        // A file that is damaged or in cold storage must not keep the archiver from storing new ones.
        let Ok(records) = self.output.with_store(read_last).await else { return Ok(()) };
        if let Some(Record::Topology(encoded)) = records.last()
            && let Ok(topology) = Topology::decode(encoded)
        {
            check_recoveries(&metadata.recoveries, &topology, &self.options.location)?;
        }
        Ok(())
    }

    async fn load(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        let entries = self.read_last_chain().await?;
        let reserved = self.output.with_store(last_reserved_chain).await?;
        let mut state = self.state.borrow_mut();
        state.close_chain();
        state.must_store_at = None;
        state.checked_at = Some(began);
        let last_chain = entries.last().map(|entry| sequence_of(entry).chain);
        for entry in entries.iter().filter(|entry| Some(sequence_of(entry).chain) == last_chain) {
            match entry {
                Ok(header) => state.add(header),
                Err(bad) => {
                    state.note_bad_file(*bad);
                    state.last_chain = bad.name.sequence.chain;
                    break;
                }
            }
        }
        state.last = entries.iter().flatten().next_back().map(|last| (last.clone(), last.time));
        if let Some(reserved) = reserved {
            say!("the store may ignore conditional writes, so a new chain begins");
            state.close_chain();
            state.last_chain = state.last_chain.max(reserved);
        }
        let next_base = Sequence::base_of(state.last_chain + 1);
        state.next_base.take_if(|base| base.sequence != next_base);
        self.chain_changed.notify_one();
        Ok(())
    }

    async fn register(&self, replaces: Option<u64>) -> anyhow::Result<Option<wire::OtherArchiver>> {
        let began = Instant::now();
        loop {
            match self.source.report(wire::ArchiveReport { is_first: true, replaces, ..self.report() }).await
            {
                Ok(other) => return Ok(other),
                Err(status)
                    if is_permanent(&status) || began.elapsed() > self.options.registration_timeout =>
                {
                    bail!("{}", status.message())
                }
                Err(_) => sleep(FIRST_RETRY_AFTER).await,
            }
        }
    }

    fn report(&self) -> wire::ArchiveReport {
        let state = self.state.borrow();
        let of_store = self.output.problem.borrow();
        let broken = state
            .broken_by
            .map(|bad| format!("{bad}, so the latest point cannot be restored until a new base is stored"));
        let broken = broken.unwrap_or_default();
        let first = |texts: &[&String]| {
            texts.iter().find(|text| !text.is_empty()).map(ToString::to_string).unwrap_or_default()
        };
        let warning = first(&[
            &state.full_copy_problem,
            &broken,
            &state.check_problem,
            &state.scrub_problem,
            &state.maintenance_problem,
        ]);
        let has_news = state.is_listed && state.inventory_changes > state.reported_changes;
        let inventory =
            || Inventory::new(state.chains.values().copied().collect(), self.options.keep_days.is_some());
        wire::ArchiveReport {
            archiver: self.id,
            location: self.options.location.clone(),
            interval_ms: self.options.interval.as_millis() as u64,
            complete_at_ms: state.complete_at.map(|(time, _)| time.get()),
            lag_ms: state.complete_at.map_or(0, |(_, at)| at.elapsed().as_millis() as u64),
            problem: first(&[&of_store, &state.point_problem, &warning]),
            warning,
            inventory: has_news.then(inventory).map(inventory_to_wire),
            unchecked_ms: state.checked_at.map_or(0, |at| at.elapsed().as_millis() as u64),
            ..Default::default()
        }
    }

    async fn report_forever(&self) -> anyhow::Result<Infallible> {
        loop {
            let _ = timeout(REPORT_INTERVAL, self.has_news.notified()).await;
            // Points are stored even while the metadata shard is down.
            while let Err(status) = self.report_once().await? {
                sleep(if is_permanent(&status) { REPORT_INTERVAL } else { FIRST_RETRY_AFTER }).await;
            }
        }
    }

    async fn report_once(&self) -> anyhow::Result<Result<(), tonic::Status>> {
        let changes = self.state.borrow().inventory_changes;
        match self.source.report(self.report()).await {
            Ok(Some(other)) => bail!("another archiver has taken over, and is writing to {}", other.location),
            Ok(None) => {
                self.state.borrow_mut().reported_changes = changes;
                self.report_accepted.notify_waiters();
                Ok(Ok(()))
            }
            Err(status) => Ok(Err(status)),
        }
    }

    async fn store_points(&self) -> anyhow::Result<Infallible> {
        let mut failures = 0;
        let mut lost_points = 0;
        loop {
            let Some(parent) = self.parent() else {
                self.full_copy_written.notified().await;
                continue;
            };
            let began = Instant::now();
            let due = match self.store_point(&parent, failures).await {
                Ok(()) => {
                    failures = 0;
                    lost_points = 0;
                    if !std::mem::take(&mut self.state.borrow_mut().point_problem).is_empty() {
                        say!("points are stored again");
                    }
                    began + self.options.interval
                }
                Err(error) => {
                    failures += 1;
                    self.note_failed_point(&parent, &error, failures).await?;
                    let mut wait = backoff(failures, POINT_RETRY_MAX);
                    if is_point_gone(&error) {
                        lost_points += 1;
                        wait = wait.max(backoff(lost_points, LOST_POINT_RETRY_MAX));
                    }
                    Instant::now() + wait
                }
            };
            let wait = async {
                tokio::select! {
                    () = sleep_until(due) => {}
                    () = self.full_copy_written.notified() => {}
                }
            };
            self.keeping(&[self.parent().map_or(0, |parent| parent.point)], wait).await;
        }
    }

    fn parent(&self) -> Option<Parent> {
        let state = self.state.borrow();
        state.next_base.clone().or_else(|| state.chain.as_ref().map(|chain| chain.next.clone()))
    }

    async fn note_failed_point(
        &self,
        parent: &Parent,
        error: &anyhow::Error,
        failures: u32,
    ) -> anyhow::Result<()> {
        if error.is::<Conflict>() {
            say_err!("warning: {error}");
            return self.load().await;
        }
        let mut state = self.state.borrow_mut();
        if let Some(bad) = error.downcast_ref::<BadFile>() {
            if parent.sequence.is_base() {
                say_err!("warning: {bad}, so a new chain begins");
                state.next_base = None;
            } else {
                state.note_bad_file(*bad);
            }
            self.chain_changed.notify_one();
        } else if failures > FAILURES_TOLERATED {
            note(&mut state.point_problem, format!("cannot store a point: {}", explain(error)));
        }
        Ok(())
    }

    async fn store_point(&self, parent: &Parent, failures: u32) -> anyhow::Result<()> {
        let asked_at = Instant::now();
        let point = self.take(parent.full_copy.reader, parent.point, failures).await?;
        let mut records = Records::new(&self.output, parent.sequence);
        let mut header =
            match self.keeping(&[parent.point, point.id], self.capture(parent, &point, &mut records)).await {
                Ok(header) => header,
                Err(error) => {
                    if is_point_gone(&error) && !parent.sequence.is_base() {
                        self.note_lost_delta(records.parts.len());
                    }
                    records.discard_after(0).await;
                    return Err(error);
                }
            };
        if records.is_empty() && self.state.borrow().is_redundant(&header) {
            if let Some((_, unchanged_until)) = &mut self.state.borrow_mut().last {
                *unchanged_until = point.time;
            }
        } else {
            let body = compress(records.rest).await?;
            header.parts = records.parts;
            header.body = Part::of(0, &body);
            self.keeping(&[point.id], self.output.create(header.sequence.file(), header.encode_with(&body)))
                .await?;
            self.note_stored(&header);
        }
        let mut state = self.state.borrow_mut();
        if state.chain.is_some() && state.complete_at.replace((point.time, asked_at)).is_none() {
            say!("the archive is complete up to {} UTC", human::utc(point.time.get()));
            self.has_news.notify_one();
        }
        Ok(())
    }

    /// A delta must be read from one point, but a full copy can go on with the next. So a chain whose large deltas keep being
    /// interrupted ends.
    fn note_lost_delta(&self, parts: usize) {
        if let Some(chain) = self.state.borrow_mut().chain.as_mut().filter(|_| parts > 0) {
            chain.lost_deltas += 1;
            self.chain_changed.notify_one();
        }
    }

    /// Returns the header, without the places of the records.
    async fn capture(
        &self,
        parent: &Parent,
        point: &Point,
        records: &mut Records<'_>,
    ) -> anyhow::Result<Header> {
        let Parent { sequence, full_copy, .. } = parent;
        let metadata = self.source.metadata();
        let capture = Capture::new(self.source, &self.output, point, 0);
        let mut compared = capture.add_changes(parent.point, (sequence.chain, full_copy), records).await?;
        if mutants::is_on(Mutant::ArchiveComparisonAsChanges) {
            compared.clear();
        }
        let has_edits = !records.is_empty();
        for fragment in &point.completion {
            records.push(&Record::Completion(fragment.clone())).await?;
        }
        let last = self.state.borrow().last.clone();
        if sequence.is_base() || last.as_ref().is_none_or(|(last, _)| last.epoch != metadata.epoch) {
            records.push(&Record::Topology(metadata.topology)).await?;
        }
        Ok(Header {
            sequence: *sequence,
            cluster_id: self.source.cluster_id(),
            cluster_version: metadata.version,
            epoch: metadata.epoch,
            point: point.id,
            time: point.time,
            interval_ms: self.options.interval.as_millis() as u64,
            previous: last.map(|(last, unchanged_until)| Previous {
                sequence: last.sequence,
                point: last.point,
                unchanged_until,
            }),
            losses: losses_at(point),
            compared,
            has_edits,
            full_copy: sequence.is_base().then(|| FullCopy::clone(full_copy)),
            ..Header::default()
        })
    }

    fn note_stored(&self, header: &Header) {
        let mut state = self.state.borrow_mut();
        let flushed = state.last.as_ref().map(|(last, _)| header.flushed_since(last)).unwrap_or_default();
        if !flushed.is_empty() {
            say!("flush or recovery of {flushed} before {} UTC", human::utc(header.time.get()));
        }
        // Only a later point without a loss shows that a flush has ended.
        state.must_store_at = flushed.is_empty().then(|| Instant::now() + UNCHANGED_POINT_INTERVAL);
        if header.sequence.is_base() {
            state.next_base = None;
            say!("stored the base of chain {}, with {}", header.sequence.chain, human::bytes(header.bytes()));
        }
        state.add(header);
        self.chain_changed.notify_one();
    }

    async fn take(&self, reader: u64, previous: u64, failures: u32) -> anyhow::Result<Point> {
        self.source.take(&PointRequest { previous, failures, ..point_request(reader) }).await
    }

    /// Keeps the cluster from giving up these points during some work. Not while the store fails, because a point keeps the disk space of
    /// deleted entries in use.
    async fn keeping<T>(&self, points: &[u64], work: impl Future<Output = T>) -> T {
        let keep = async {
            loop {
                sleep(KEEP_INTERVAL).await;
                for &point in points {
                    if point != 0 && self.output.problem.borrow().is_empty() {
                        let request = PointRequest { keep: Some(point), ..point_request(0) };
                        // The work meets the same fault, if it matters.
                        let _ = self.source.take(&request).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            done = Box::pin(work) => done,
            never = keep => never,
        }
    }

    async fn write_full_copies(&self) -> Infallible {
        loop {
            self.chain_changed.notified().await;
            let sequence = {
                let state = self.state.borrow();
                let is_due = state.chain.as_ref().is_none_or(|chain| {
                    chain.lost_deltas >= LOST_DELTAS_MAX
                        || needs_new_base(chain.size, self.options.chain_bytes_min)
                });
                if !is_due || state.next_base.is_some() {
                    continue;
                }
                Sequence::base_of(state.last_chain + 1)
            };
            let base = self.write_full_copy(sequence).await;
            let mut state = self.state.borrow_mut();
            if sequence.chain == state.last_chain + 1 {
                state.next_base = Some(base);
                self.full_copy_written.notify_one();
            }
        }
    }

    /// Writes the full copy of a chain. After a failure it goes on from a later point, so that a large cluster gets its base even
    /// if leaders change meanwhile.
    async fn write_full_copy(&self, sequence: Sequence) -> Parent {
        let mut writer = FullCopyWriter::new(&self.output, sequence);
        let mut failures = 0;
        loop {
            let position = writer.next;
            let progress = writer.progress();
            let attempt = async {
                let point = self.take(writer.full_copy.reader, 0, failures).await?;
                let capture = Capture::new(self.source, &self.output, &point, self.options.mib_per_second);
                self.keeping(&[point.id], writer.write(&capture)).await.map(|()| point.id)
            };
            match attempt.await {
                Ok(point) => {
                    self.state.borrow_mut().full_copy_problem.clear();
                    let point = if position == Some(KeyPosition::START) { point } else { 0 };
                    return Parent { sequence, full_copy: Rc::new(writer.full_copy), point };
                }
                Err(error) => {
                    failures = if writer.progress() == progress { failures + 1 } else { 1 };
                    if failures > FAILURES_TOLERATED {
                        note(
                            &mut self.state.borrow_mut().full_copy_problem,
                            format!("cannot write a new base: {}", explain(&error)),
                        );
                    }
                    // Without a chain, no point is stored meanwhile.
                    let is_urgent = self.state.borrow().chain.is_none() && !is_unreadable(&error);
                    let wait_max = if !is_urgent {
                        FULL_COPY_RETRY_MAX
                    } else if is_point_gone(&error) {
                        LOST_POINT_RETRY_MAX
                    } else {
                        POINT_RETRY_MAX
                    };
                    sleep(backoff(failures, wait_max)).await;
                }
            }
        }
    }
}

/// If the store replaces files, a late write of an earlier archiver could replace one of this archiver's. Returns the last chain for
/// which such a write may be on its way, or `None` if the store refuses it.
fn last_reserved_chain(store: &dyn Store) -> anyhow::Result<Option<u32>> {
    let index = Index::list(store)?;
    let Some(last) = index.0.keys().next_back().map(|name| name.sequence.chain) else { return Ok(None) };
    let smallest = index.files_of(last).min_by_key(|name| index.0[name]).expect("the chain has a file");
    Ok((!store.refuses_overwrites(&smallest.to_string(), index.0[&smallest])).then_some(last + 1))
}

fn backoff(failures: u32, max: Duration) -> Duration {
    (FIRST_RETRY_AFTER * 2u32.pow(failures.saturating_sub(1).min(16))).min(max)
}

fn is_point_gone(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(PointError::PointGone))
}

fn is_unreadable(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(PointError::Unreadable(_)))
}

fn explain(error: &anyhow::Error) -> String {
    if is_unreadable(error) {
        format!("{error}. `rivermark doctor` names the fix")
    } else {
        format!("{error:#}")
    }
}

/// Prints a problem only when it changes.
fn note(known: &mut String, problem: String) {
    if *known != problem {
        say_err!("retrying: {problem}");
        *known = problem;
    }
}
