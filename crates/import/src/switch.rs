//! The course of an import: the first copy, following, and the last pass and check before programs switch over.

use std::collections::BTreeSet;
use std::io::{IsTerminal, stdin};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::sleep;
use tokio::try_join;

use crate::arguments::Depth;
use crate::job::Job;
use crate::mirror::{Mirror, Pass};
use crate::model::Key;
use crate::progress::{Amount, counted, note, time};
use crate::report::{Report, Verdict, print, print_left_alone};
use crate::{check, discover, read};

/// While following, the import rests as long as its last pass took, within these bounds.
const REST_MIN: Duration = Duration::from_millis(200);
const REST_MAX: Duration = Duration::from_secs(2);
/// SCAN visits all keys of the source, so quick passes spend at most one part in this many on it.
const SCAN_SHARE: u32 = 10;
/// How long the source must stay unchanged after the last pass.
const QUIET: Duration = Duration::from_secs(1);

pub(crate) async fn check_only(job: &Job<'_>, depth: Depth) -> anyhow::Result<Verdict> {
    let inventory = discover::inventory(job).await?;
    let report = check::all(job, &inventory.streams, depth).await?;
    Ok(Report { left_behind: inventory.left_behind(), ..report }.conclude())
}

pub(crate) async fn copy_once(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let mut import = Import::copy(job).await?;
    Ok(match import.finish(Duration::ZERO).await? {
        Ending::Checked(report) => report.conclude(),
        Ending::StillChanging(streams) => {
            print_left_alone(&import.mirror.left_alone(), print);
            print(&format!(
                "Unfinished: the source is still changing ({streams}). Add --follow to keep up with it."
            ));
            Verdict::Unfinished
        }
    })
}

pub(crate) async fn follow(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let mut import = Import::copy(job).await?;
    let mut enter = lines_typed(job.arguments.finish_when_idle.is_none());
    loop {
        import.follow_until_told(&mut enter).await?;
        match import.finish(QUIET).await? {
            Ending::Checked(report) => {
                let verdict = report.conclude();
                if verdict == Verdict::Equal {
                    print(&format!("Start producers and consumers on {}.", job.target.address()));
                }
                return Ok(verdict);
            }
            Ending::StillChanging(streams) => note(&format!("The source is still changing: {streams}.")),
        }
    }
}

enum Ending {
    Checked(Report),
    /// Names the streams.
    StillChanging(String),
}

struct Import<'a> {
    job: &'a Job<'a>,
    mirror: Mirror<'a>,
    streams: BTreeSet<Key>,
    next_scan: Instant,
    left_behind: Vec<String>,
    /// The streams left alone that the user has been told about while following.
    announced: BTreeSet<Key>,
}

impl<'a> Import<'a> {
    /// Makes the first pass.
    async fn copy(job: &'a Job<'a>) -> anyhow::Result<Self> {
        let start = Instant::now();
        let inventory = discover::inventory(job).await?;
        let (left_behind, streams) = (inventory.left_behind(), inventory.streams);
        announce_copy(job, &streams).await?;
        let mirror = Mirror::new(job);
        job.each(&streams, async |key| mirror.update(key, Pass::Quick).await).await?;
        note(&format!(
            "Copied {} in {}.",
            counted(job.copied.get(), "entry"),
            time(start.elapsed().as_secs_f64())
        ));
        Ok(Self { job, mirror, streams, next_scan: start, left_behind, announced: BTreeSet::new() })
    }

    async fn scan(&mut self) -> anyhow::Result<()> {
        let job = self.job;
        let timed = async || {
            let start = Instant::now();
            Ok((discover::streams(job).await?, start + start.elapsed() * SCAN_SHARE))
        };
        (self.streams, self.next_scan) = job.patiently(timed).await?;
        // Streams that have left the source need one more visit.
        self.streams.extend(self.mirror.owned().into_iter().chain(self.mirror.left_alone().into_keys()));
        Ok(())
    }

    /// Returns the streams that have changed at the source.
    async fn pass(&self, pass: Pass) -> anyhow::Result<Vec<Key>> {
        let visited = self.job.each(&self.streams, async |key| self.mirror.update(key, pass).await).await?;
        Ok(visited.into_iter().filter(|(_, changed)| *changed).map(|(key, _)| key.clone()).collect())
    }

    async fn follow_until_told(&mut self, enter: &mut Receiver<()>) -> anyhow::Result<()> {
        let idle_limit = self.job.arguments.finish_when_idle;
        let advice = match idle_limit {
            Some(limit) => format!("finishing once the source is idle for {}", time(limit.as_secs_f64())),
            None => "stop producers and consumers, then press Enter".to_owned(),
        };
        self.job.progress.status("Catching up");
        let (mut previous_start, mut last_change) = (None, Instant::now());
        loop {
            let start = Instant::now();
            if start >= self.next_scan {
                self.scan().await?;
            }
            if !self.pass(Pass::Quick).await?.is_empty() {
                last_change = Instant::now();
            } else if idle_limit.is_some_and(|limit| start.duration_since(last_change) >= limit) {
                return Ok(());
            }
            let mut left_alone = self.mirror.left_alone();
            left_alone.retain(|key, _| self.announced.insert(key.clone()));
            print_left_alone(&left_alone, note);
            // A write that the previous pass just missed has waited this long.
            let behind = previous_start.unwrap_or(start).elapsed();
            let status = format!("{} behind: {advice}", time(behind.as_secs_f64()));
            self.job.progress.status(&status);
            if previous_start.replace(start).is_none() {
                // A key that was pressed before the question is no answer to it.
                while stdin().is_terminal() && enter.try_recv().is_ok() {}
                self.job.progress.draw();
            }
            tokio::select! {
                Some(()) = enter.recv() => return Ok(()),
                () = sleep(start.elapsed().clamp(REST_MIN, REST_MAX)) => {}
            }
        }
    }

    /// Makes the last pass and checks the copy. One more pass then shows whether the source stood still meanwhile.
    async fn finish(&mut self, quiet: Duration) -> anyhow::Result<Ending> {
        self.job.progress.status("Copying the last changes");
        self.scan().await?;
        self.pass(Pass::Thorough).await?;
        let copied = Instant::now();
        let mut report = check::all(self.job, &self.mirror.owned(), Depth::Sample).await?;
        self.job.progress.status("Making sure that the source has not changed");
        sleep(quiet.saturating_sub(copied.elapsed())).await;
        self.scan().await?;
        let changed =
            self.pass(if report.differences().is_empty() { Pass::Quick } else { Pass::Thorough }).await?;
        if !changed.is_empty() {
            return Ok(Ending::StillChanging(some_of(&changed)));
        }
        if !report.differences().is_empty() {
            // A stream may have expired between the questions to the two sides.
            report = check::all(self.job, &self.mirror.owned(), Depth::Sample).await?;
        }
        let left_alone = self.mirror.left_alone();
        report.only_at_target.retain(|key| !left_alone.contains_key(key));
        Ok(Ending::Checked(Report { left_alone, left_behind: self.left_behind.clone(), ..report }))
    }
}

/// Counts the entries on both sides, so that progress can be shown in percent.
async fn announce_copy(job: &Job<'_>, streams: &BTreeSet<Key>) -> anyhow::Result<()> {
    let lengths = job.each(streams, async |key| {
        let (source, target) = try_join!(read::length(&job.source, key), read::length(&job.target, key))?;
        Ok((source, target.min(source)))
    });
    let (entries, resumed) =
        lengths.await?.iter().fold((0, 0), |sum, (_, one)| (sum.0 + one.0, sum.1 + one.1));
    let total = Amount { streams: streams.len() as u64, entries, bytes: 0 };
    let (source, target) = (job.source.address(), job.target.address());
    note(&format!(
        "Found {} with {} at {source}.",
        counted(total.streams, "stream"),
        counted(entries, "entry")
    ));
    if resumed > 0 {
        note(&format!("Resuming: {target} has {} of these streams.", counted(resumed, "entry")));
    }
    job.progress.begin("Copying", total, resumed);
    Ok(())
}

fn some_of(keys: &[Key]) -> String {
    const NAMED: usize = 5;
    let names = keys.iter().take(NAMED).map(Key::to_string).collect::<Vec<_>>().join(", ");
    if keys.len() > NAMED { format!("{names} and {} more", keys.len() - NAMED) } else { names }
}

/// Signals each line of the standard input. A thread reads them, because a runtime would wait for the read when it ends.
fn lines_typed(is_wanted: bool) -> Receiver<()> {
    let (sender, receiver) = channel(64);
    if is_wanted {
        std::thread::spawn(move || {
            let lines =
                stdin().lines().map_while(Result::ok).take_while(|_| sender.blocking_send(()).is_ok());
            if lines.count() == 0 {
                note(
                    "There is no input to read Enter from: following until interrupted. See --finish-when-idle.",
                );
            }
        });
    }
    receiver
}
