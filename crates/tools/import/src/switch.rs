//! The phases of an import: the first copy, following, and the last pass and check before applications switch over.

pub(crate) mod functions;
pub(crate) mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, stdin};
use std::time::{Duration, Instant};

use anyhow::ensure;
use rivermark_output::gaps::Gap;
use tokio::sync::mpsc::Receiver;
use tokio::time::sleep;

use self::functions::Functions;
use crate::arguments::Depth;
use crate::inventory::Inventory;
use crate::job::{Job, ensure_nothing_lost};
use crate::mirror::{Mirror, Pass};
use crate::model::Key;
use crate::plan::Conflict;
use crate::progress::{Counts, counted, fail, note, stdin_lines, time};
use crate::report::{
    Report, STRANDED, Verdict, abbreviate, print, print_left_alone, print_values_left_alone,
};
use crate::values::mirror::Values;
use crate::values::prune::Pruning;
use crate::{check, discover, queues, read, values};

/// While following, the import sleeps as long as its last pass took, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause instead, if the source lists its changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// SCAN visits all keys of the source, so quick passes spend at most 1/N of their time on it.
const SCAN_SHARE: u32 = 10;
/// How long the source must stay unchanged after the last pass.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
const SHORT_STREAM_ENTRIES: u64 = 100;

pub(crate) async fn check_only(job: &Job<'_>, depth: Depth) -> anyhow::Result<Verdict> {
    let inventory = discover::inventory(job).await?;
    let generation = job.source.epoch().generation;
    catch_up(job).await?;
    // A scan can miss a key that migrates meanwhile, so each verdict rests on more than one.
    let mut streams = job.with_retries(async || discover::streams(job).await).await?;
    streams.extend(inventory.streams.iter().cloned());
    let mut report = Report::of(&inventory, depth);
    check::streams(job, &streams, &mut report).await?;
    let listed = job.with_retries(async || discover::streams(job).await).await?;
    check::streams(job, &unreported(&listed, &report), &mut report).await?;
    functions::compare(job, &mut report).await?;
    report.values = values::check::all(job, inventory.values).await?;
    ensure!(
        job.with_retries(async || job.source.verified_epoch().await).await?.generation == generation,
        "the source changed during the check: {}. Run the check again",
        job.source.last_event()
    );
    Ok(complete(job, &listed, report).await?.conclude(job.arguments))
}

pub(crate) async fn copy_once(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let Some(inventory) = admit(job).await? else { return Ok(Verdict::Different) };
    let mut import = Import::copy(job, inventory).await?;
    Ok(match import.finish(Duration::ZERO).await? {
        FinishResult::Checked(report) => report.conclude(job.arguments),
        FinishResult::StillChanging(streams) => {
            print_left_alone(&import.mirror.left_alone(), print);
            print_values_left_alone(&import.values.left_alone(), print);
            print(&format!(
                "Unfinished: the source is still changing ({streams}). Add --follow to keep up with it."
            ));
            Verdict::Unfinished
        }
    })
}

pub(crate) async fn follow(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let Some(inventory) = admit(job).await? else { return Ok(Verdict::Different) };
    let mut import = Import::copy(job, inventory).await?;
    let mut enter = stdin_lines(job.arguments.finish_when_idle.is_none());
    loop {
        import.follow_until_switch(&mut enter).await?;
        match import.finish(QUIET_PERIOD).await? {
            FinishResult::Checked(report) => {
                let verdict = report.conclude(job.arguments);
                if verdict == Verdict::Equal && !report.may_have_different_jobs() {
                    print(&format!("Start producers and consumers on {}.", job.target.address()));
                }
                return Ok(verdict);
            }
            FinishResult::StillChanging(streams) => {
                note(&format!("The source is still changing: {streams}."))
            }
        }
    }
}

/// Names the keys that would be left behind. Returns `None` if there are values, and no flag says what to do with them.
async fn admit(job: &Job<'_>) -> anyhow::Result<Option<Inventory>> {
    let inventory = discover::inventory(job).await?;
    let mut gaps = job.arguments.gaps();
    inventory.others.add_to(&mut gaps);
    if job.arguments.streams_only {
        return Ok(Some(inventory));
    }
    if gaps.count(Gap::Values) > 0
        && let Err(incomplete) = gaps.conclude(print)
    {
        fail(&format!(
            "nothing was copied, because the import would have {incomplete}. Add --values or --streams-only"
        ));
        return Ok(None);
    }
    for line in gaps.lines(Gap::Types) {
        note(&format!("Rivermark cannot store {line}."));
    }
    Ok(Some(inventory))
}

enum FinishResult {
    Checked(Box<Report>),
    /// Lists the streams that changed.
    StillChanging(String),
}

struct Import<'a> {
    job: &'a Job<'a>,
    mirror: Mirror<'a>,
    values: Values<'a>,
    functions: Functions,
    streams: BTreeSet<Key>,
    next_scan: Instant,
    /// Without its streams and values, so it has only what is left behind.
    inventory: Inventory,
    pruning: Option<Pruning>,
    /// The streams that were already reported as left alone while following.
    announced: BTreeSet<Key>,
    /// The streams whose last update has failed, and why.
    failed: BTreeMap<Key, String>,
    /// The source's generation in which all copies were last verified.
    generation: u64,
    first_generation: u64,
    has_short_streams: bool,
    /// That of the last pass, if the source lists its changes.
    topology_epoch: Option<u64>,
}

impl<'a> Import<'a> {
    /// Makes the first pass.
    async fn copy(job: &'a Job<'a>, mut inventory: Inventory) -> anyhow::Result<Self> {
        let start = Instant::now();
        let streams = std::mem::take(&mut inventory.streams);
        let values = std::mem::take(&mut inventory.values);
        let generation = job.source.epoch().generation;
        let total = announce_copy(job, &streams).await?;
        let mirror = Mirror::new(job);
        let announced = BTreeSet::new();
        let failed = BTreeMap::new();
        let mut import = Self {
            job,
            mirror,
            values: Values::new(job, BTreeSet::new()),
            functions: Functions::default(),
            streams,
            next_scan: start,
            inventory,
            pruning: None,
            announced,
            failed,
            generation,
            first_generation: generation,
            topology_epoch: None,
            has_short_streams: total.entries <= total.streams * SHORT_STREAM_ENTRIES,
        };
        import.pass(|_| Some(Pass::Quick)).await?;
        if import.generation != generation {
            let is_gone = |key: &&Key| !import.mirror.knows(key) && !import.failed.contains_key(key);
            ensure_nothing_lost(job, &import.streams.iter().filter(is_gone).cloned().collect(), "stream")?;
        }
        note(&format!(
            "Copied {} in {}.",
            counted(job.copied.get(), "entry"),
            time(start.elapsed().as_secs_f64())
        ));
        if job.copies_values() {
            import.copy_values(values).await?;
        }
        Ok(import)
    }

    /// Values come after the streams, which show whether programs have switched over already.
    async fn copy_values(&mut self, keys: BTreeSet<Key>) -> anyhow::Result<()> {
        if self.job.arguments.prune {
            ensure!(
                !keys.is_empty() || !self.streams.is_empty() || !self.job.arguments.patterns.is_empty(),
                "the source has no keys, so --prune would delete every value at the target. Check the address and the database of the source"
            );
            self.pruning = Some(Pruning::begin(self.job, &keys, self.values.has_switched).await?);
        }
        let start = Instant::now();
        self.job.progress.begin_values("Copying", keys.len());
        self.values = Values::new(self.job, keys);
        let streams = self.streams.clone();
        let copied = self.pass(|key| (!streams.contains(key)).then_some(Pass::Quick)).await?.len() as u64;
        if self.generation != self.first_generation {
            ensure_nothing_lost(self.job, &self.values.unknown(), "value")?;
        }
        note(&format!("Copied {} in {}.", counted(copied, "value"), time(start.elapsed().as_secs_f64())));
        Ok(())
    }

    /// Returns the streams that the source lists.
    async fn scan(&mut self) -> anyhow::Result<BTreeSet<Key>> {
        let job = self.job;
        let timed = async || {
            let start = Instant::now();
            Ok((discover::streams(job).await?, start + start.elapsed() * SCAN_SHARE))
        };
        let (listed, next_scan) = job.with_retries(timed).await?;
        self.next_scan = next_scan;
        self.values.scan().await?;
        self.functions.update(job).await?;
        // Streams that no longer exist at the source need one more visit.
        let known = self.mirror.owned().into_iter().chain(self.mirror.left_alone().into_keys());
        self.streams = listed.iter().cloned().chain(known).collect();
        self.failed.retain(|key, _| self.streams.contains(key));
        Ok(listed)
    }

    /// Updates each stream for which `choose` returns a kind of pass. Returns the streams that have changed at the source.
    ///
    /// If the source has started a new generation, all streams are verified in it before the import continues.
    async fn pass(&mut self, choose: impl Fn(&Key) -> Option<Pass>) -> anyhow::Result<BTreeSet<Key>> {
        self.pass_over(None, choose).await
    }

    /// Like [`Self::pass`]. If it is given some keys, its cost does not depend on the number of the others.
    async fn pass_over(
        &mut self,
        only: Option<&BTreeSet<Key>>,
        choose: impl Fn(&Key) -> Option<Pass>,
    ) -> anyhow::Result<BTreeSet<Key>> {
        let job = self.job;
        let mirror = &self.mirror;
        let mut changed = BTreeSet::new();
        loop {
            let generation = job.source.epoch().generation;
            let choose =
                |key: &Key| if generation == self.generation { choose(key) } else { Some(Pass::Quick) };
            let only = only.filter(|_| generation == self.generation);
            let is_chosen = |key: &&Key| self.streams.contains(key) && choose(key).is_some();
            let keys = only.unwrap_or(&self.streams).iter().filter(is_chosen).cloned().collect();
            let update = async |key: &Key| mirror.update(key, choose(key).unwrap_or(Pass::Quick)).await;
            let mut results = job.each(&keys, update).await?;
            ensure_nothing_lost(job, &mirror.lost(), "stream")?;
            self.values.has_switched = mirror.left_alone().values().any(Conflict::shows_switch);
            let mut changed_values = self.values.pass(only, |key| choose(key).is_some()).await?;
            ensure_nothing_lost(job, &self.values.lost(), "value")?;
            // A stream that has taken the key of a value had to wait until that was deleted.
            let freed = mirror.left_alone().into_keys().filter(|key| changed_values.contains(key)).collect();
            results.extend(job.each(&freed, update).await?);
            changed.append(&mut changed_values);
            for (key, result) in results {
                self.failed.remove(key);
                match result {
                    Ok(has_changed) => {
                        if has_changed {
                            changed.insert(key.clone());
                        }
                    }
                    Err(reason) => drop(self.failed.insert(key.clone(), reason)),
                }
            }
            if job.with_retries(async || job.source.verified_epoch().await).await?.generation == generation {
                if std::mem::replace(&mut self.generation, generation) != generation {
                    note(&format!("At the source, {}. No copied data was lost.", job.source.last_event()));
                }
                return Ok(changed);
            }
        }
    }

    /// Updates the keys that the source lists as changed, or else all. Returns those that have changed.
    async fn follow_once(&mut self) -> anyhow::Result<BTreeSet<Key>> {
        let job = self.job;
        let mut listed = None;
        if let Some(live) = job.source.live() {
            job.with_retries(async || live.poll().await).await?;
            listed = live.take_changes();
            let epoch = live.topology_epoch();
            if std::mem::replace(&mut self.topology_epoch, epoch) != epoch {
                self.functions.update(job).await?;
            }
        }
        let Some(mut keys) = listed else {
            if self.topology_epoch.is_some() || Instant::now() >= self.next_scan {
                self.scan().await?;
            }
            return self.pass(|_| Some(Pass::Quick)).await;
        };
        keys.retain(|key| job.arguments.selects(&key.name.0));
        keys.extend(
            self.failed
                .keys()
                .cloned()
                .chain(self.mirror.left_alone().into_keys())
                .chain(self.values.unsettled()),
        );
        // A listed key may hold anything, or nothing.
        self.streams.extend(keys.iter().cloned());
        self.values.add_keys(&keys);
        let changed = self.pass_over(Some(&keys), |_| Some(Pass::Quick)).await?;
        for key in keys.iter().filter(|key| !self.mirror.knows(key)) {
            self.streams.remove(key);
        }
        self.values.remove_unknown(&keys);
        Ok(changed)
    }

    async fn follow_until_switch(&mut self, enter: &mut Receiver<()>) -> anyhow::Result<()> {
        let idle_limit = self.job.arguments.finish_when_idle;
        let advice = match idle_limit {
            Some(limit) => format!("finishing once the source is idle for {}", time(limit.as_secs_f64())),
            None => "stop producers and consumers, then press Enter".to_owned(),
        };
        self.job.progress.status("Catching up");
        let mut is_first = true;
        let mut last_change = Instant::now();
        loop {
            let start = Instant::now();
            if !self.follow_once().await?.is_empty() {
                last_change = Instant::now();
            } else if idle_limit.is_some_and(|limit| start.duration_since(last_change) >= limit) {
                return Ok(());
            }
            let mut left_alone = [self.mirror.left_alone(), self.values.left_alone()];
            for keys in &mut left_alone {
                keys.retain(|key, _| self.announced.insert(key.clone()));
            }
            print_left_alone(&left_alone[0], note);
            print_values_left_alone(&left_alone[1], note);
            self.job.progress.lag(start, &advice);
            if std::mem::take(&mut is_first) {
                // Ignore any Enter that was pressed before the prompt.
                while stdin().is_terminal() && enter.try_recv().is_ok() {}
                self.job.progress.draw();
            }
            tokio::select! {
                Some(()) = enter.recv() => return Ok(()),
                () = sleep(if self.topology_epoch.is_some() { POLL_INTERVAL } else { start.elapsed().clamp(PAUSE_MIN, PAUSE_MAX) }) => {}
            }
        }
    }

    /// Makes the last pass and checks the copy. One more pass then shows whether the source changed meanwhile.
    async fn finish(&mut self, quiet: Duration) -> anyhow::Result<FinishResult> {
        let job = self.job;
        let depth = self.job.arguments.final_check;
        job.progress.status("Copying the last changes");
        catch_up(job).await?;
        self.scan().await?;
        // A full check finds all that a thorough pass would.
        let first = if depth == Depth::Full { Pass::Quick } else { Pass::Thorough };
        // If streams are short, a pass right after the first copy costs as much as the check that it might save.
        let is_recent = !job.arguments.follow && depth == Depth::Full && self.has_short_streams;
        let mut current = if job.arguments.follow { BTreeSet::new() } else { self.values.owned() };
        current.extend(if is_recent { self.mirror.owned() } else { BTreeSet::new() });
        let last_changes = self.pass(move |key| (!current.contains(key)).then_some(first)).await?;
        if !last_changes.is_empty() {
            // Report a producer that is still running before the check, which takes much longer. A sample is
            // quick, so only what has just changed is read again.
            let only = (depth == Depth::Sample).then_some(&last_changes);
            let changed = self.pass_over(only, |_| Some(Pass::Quick)).await?;
            if !changed.is_empty() {
                return Ok(FinishResult::StillChanging(abbreviate(&changed)));
            }
        }
        let copied = Instant::now();
        let pushes = job.with_retries(async || discover::pushes(job).await).await?;
        let generation = self.generation;
        let mut report = Report::of(&self.inventory, depth);
        let checked = self.mirror.owned().into_iter().filter(|key| !self.failed.contains_key(key)).collect();
        check::streams(job, &checked, &mut report).await?;
        self.repair(&mut report).await?;
        report.values = self.values.check().await?;
        job.progress.status("Verifying that the source has not changed");
        sleep(quiet.saturating_sub(copied.elapsed())).await;
        catch_up(job).await?;
        let listed = self.scan().await?;
        let differing = report.differing();
        let changed =
            self.pass(|key| Some(if differing.contains(key) { Pass::Thorough } else { Pass::Quick })).await?;
        if !changed.is_empty() {
            return Ok(FinishResult::StillChanging(abbreviate(&changed)));
        }
        if self.generation != generation {
            return Ok(FinishResult::StillChanging(job.source.last_event()));
        }
        // A queue whose workers keep up is empty at every pass.
        let has_pushes = job.with_retries(async || discover::pushes(job).await).await? != pushes;
        if has_pushes && job.selects_all_keys() {
            return Ok(FinishResult::StillChanging("clients push to lists".to_owned()));
        }
        report.has_pushes = has_pushes;
        // A stream may have expired between the queries to the two sides.
        check::streams(job, &differing, &mut report).await?;
        report.left_alone = self.mirror.left_alone();
        report.failed.extend(self.failed.clone());
        report.failed.retain(|key, _| !report.left_alone.contains_key(key));
        report
            .streams
            .retain(|key, _| !report.left_alone.contains_key(key) && !report.failed.contains_key(key));
        let unchecked = unreported(&listed, &report);
        if unchecked.iter().any(|key| self.mirror.knows(key)) {
            return Ok(FinishResult::StillChanging(abbreviate(&unchecked)));
        }
        self.functions.add_to(&mut report);
        self.values.conclude(&mut report.values).await?;
        if let Some(pruning) = &self.pruning {
            // Such a key is reported as holding another type.
            report.values.only_at_target.retain(|key| !listed.contains(key));
            pruning.finish(job, &mut report.values, self.values.has_switched).await?;
        }
        // A queue may have been empty when the import began.
        if let Some(live) = job.source.live().filter(|_| !job.arguments.streams_only) {
            let skipped = &report.values.skipped;
            report.others =
                job.with_retries(async || discover::retake_inventory(job, live, skipped).await).await?.others;
        }
        let mut report = complete(job, &listed, report).await?;
        queues::suspension::resume(job, &mut report).await?;
        Ok(FinishResult::Checked(Box::new(report)))
    }

    /// Updates the streams that differ, and checks them again. Claims do not show in summaries, and neither do entries that were
    /// replaced under the same ids.
    async fn repair(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let differing = report.differing();
        if differing.is_empty() {
            return Ok(());
        }
        self.pass(|key| differing.contains(key).then_some(Pass::Thorough)).await?;
        check::streams(self.job, &differing, report).await?;
        let mut replaced = report.differing();
        // After a restart of the source, the copy may be the better one.
        let may_replace = self.job.arguments.replace && self.generation == self.first_generation;
        replaced.retain(|key| may_replace && report.streams[key].has_differing_entries);
        self.pass(|key| replaced.contains(key).then_some(Pass::Replace)).await?;
        check::streams(self.job, &replaced, report).await
    }
}

/// A source that is a replica must not be mistaken for idle while it is missing writes.
async fn catch_up(job: &Job<'_>) -> anyhow::Result<()> {
    let Some(live) = job.source.live() else { return Ok(()) };
    job.with_retries(async || live.catch_up(job.arguments.retry_for).await).await
}

fn unreported(listed: &BTreeSet<Key>, report: &Report) -> BTreeSet<Key> {
    listed.iter().filter(|key| !report.mentions(key)).cloned().collect()
}

/// Accounts for the streams that only one side lists.
async fn complete(job: &Job<'_>, listed: &BTreeSet<Key>, mut report: Report) -> anyhow::Result<Report> {
    let mut unread = unreported(listed, &report);
    if !unread.is_empty() {
        // The others have expired or were deleted since they were listed.
        let still_listed = job.with_retries(async || discover::streams(job).await).await?;
        unread.retain(|key| still_listed.contains(key));
        report.failed.extend(unread.into_iter().map(|key| (key, STRANDED.to_owned())));
    }
    let at_target = job.with_retries(async || discover::streams_of_target(job).await).await?;
    report.only_at_target = unreported(&at_target, &report).into_iter().collect();
    queues::report_waiting_dead_letters(job, &mut report).await?;
    queues::report_defaults(job, &mut report).await?;
    Ok(report)
}

/// Counts the entries on both sides, so that progress can be shown in percent.
async fn announce_copy(job: &Job<'_>, streams: &BTreeSet<Key>) -> anyhow::Result<Counts> {
    let at_target = job.with_retries(async || discover::streams_of_target(job).await).await?;
    if !at_target.is_disjoint(streams) {
        // A replica that lags would make the copy of an earlier run look like a conflict.
        catch_up(job).await?;
    }
    let lengths = job.each(streams, async |key| {
        let source = job.source.length(key).await?;
        let target = if at_target.contains(key) { read::length(&job.target, key).await? } else { 0 };
        Ok((source, target.min(source)))
    });
    let lengths = lengths.await?.into_iter().flat_map(|(_, lengths)| lengths);
    let (entries, resumed) = lengths.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    let total = Counts { streams: streams.len() as u64, entries, bytes: 0 };
    let source = &job.source;
    let target = job.target.address();
    note(&format!(
        "Found {} with {} at {source}.",
        counted(total.streams, "stream"),
        counted(entries, "entry")
    ));
    if resumed > 0 {
        note(&format!("Resuming: {target} already has {} from these streams.", counted(resumed, "entry")));
    }
    job.progress.begin("Copying", total, resumed);
    Ok(total)
}
