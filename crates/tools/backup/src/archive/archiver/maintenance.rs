//! Checks that the files of the present chain are intact, and deletes old ones.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Bound;
use std::time::Duration;

use anyhow::Context;
use rivermark_output::{say, say_err};
use rivermark_types::UnixMillis;
use tokio::time::{Instant, sleep};

use super::{Archiver, UNCHANGED_POINT_INTERVAL, note};
use crate::archive::format::{BadFile, Defect, Name, Part, Sequence};
use crate::archive::index::{Index, in_parallel};
use crate::archive::retention::expired_files;
use crate::archive::source::Source;
use crate::archive::store::Store;
use crate::clock::now;
use crate::report::counted;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two listings is at least this many times as long as one has taken.
const MAINTENANCE_INTERVAL_FACTOR: u32 = 100;
const DELETIONS_AT_ONCE: usize = 16;
/// Each round reads about so much of the chain back. Reading from a bucket can cost money.
const SCRUB_BYTES_MAX: u64 = 4 << 20;
const SCRUB_FILES_MAX: usize = 64;
/// From the end of one scrub to the beginning of the next.
const SCRUB_PAUSE: Duration = Duration::from_secs(6 * 3600);

/// How far the present chain has been read back.
struct Scrub {
    last_file: Option<Name>,
    due: Instant,
}

impl<S: Source> Archiver<'_, S> {
    pub(super) async fn maintain_forever(&self) -> Infallible {
        let mut bases = BTreeMap::new();
        let mut scrub = Scrub { last_file: None, due: Instant::now() };
        let mut failures = 0;
        sleep(self.options.interval.min(MAINTENANCE_INTERVAL)).await;
        loop {
            let began = Instant::now();
            let checked = self.check_files(&mut scrub).await;
            let pause = (began.elapsed() * MAINTENANCE_INTERVAL_FACTOR)
                .clamp(MAINTENANCE_INTERVAL, UNCHANGED_POINT_INTERVAL);
            if checked.is_err() {
                // The archive may be gone, so even an idle cluster's archive is complete only if a point can be stored.
                self.state.borrow_mut().must_store_at = None;
            }
            let result = match (checked, self.options.keep_days) {
                (Ok(Some((index, unused))), Some(days)) => {
                    self.delete_old_files(index, unused, &mut bases, days).await
                }
                (checked, _) => checked.map(drop),
            };
            failures = if result.is_ok() { 0 } else { failures + 1 };
            match result {
                Ok(()) => self.state.borrow_mut().maintenance_problem.clear(),
                Err(error) if failures > 1 => {
                    note(&mut self.state.borrow_mut().maintenance_problem, format!("{error:#}"))
                }
                Err(_) => {}
            }
            sleep(if failures == 0 { pause } else { MAINTENANCE_INTERVAL }).await;
        }
    }

    /// If the present chain is intact, returns the archive's files, and the parts that failed attempts have left in that chain.
    async fn check_files(&self, scrub: &mut Scrub) -> anyhow::Result<Option<(Index, Vec<Name>)>> {
        let Some((next, files)) =
            self.state.borrow().chain.as_ref().map(|chain| (chain.next.sequence, chain.files.clone()))
        else {
            return Ok(None);
        };
        let index = self.output.with_store(Index::list).await?;
        let (index, bad) = match files.keys().find(|name| !index.0.contains_key(name)) {
            Some(&name) => (index, Some(BadFile { name, defect: Defect::Missing })),
            None => {
                let batch = scrub.next_files(&files);
                let check = move |store: &dyn Store| {
                    let results = in_parallel(&batch, |(name, part)| index.check(store, *name, *part));
                    let bad =
                        results.into_iter().find_map(Result::err).map(anyhow::Error::downcast).transpose()?;
                    Ok((index, bad))
                };
                self.output.with_store(check).await?
            }
        };
        let mut state = self.state.borrow_mut();
        if state.last_chain != next.chain {
            return Ok(None);
        }
        let listed_chain = index.chain_before(u32::MAX).unwrap_or(0);
        if let Some(bad) = bad {
            say_err!("warning: {bad}, so a new chain begins");
        } else if listed_chain > next.chain && state.next_base.is_none() {
            // A base of an earlier archiver has arrived late, and a restore would take it for the latest point.
            state.last_chain = listed_chain;
        } else {
            let unused = index
                .files_of(next.chain)
                .filter(|name| name.sequence < next && !files.contains_key(name))
                .collect();
            return Ok(Some((index, unused)));
        }
        state.chain = None;
        self.chain_changed.notify_one();
        Ok(None)
    }

    /// `bases` remembers the times of those that were intact.
    async fn delete_old_files(
        &self,
        index: Index,
        mut unused: Vec<Name>,
        bases: &mut BTreeMap<u32, UnixMillis>,
        days: u32,
    ) -> anyhow::Result<()> {
        // Both clocks must say that a chain is old.
        let time =
            self.state.borrow().last.as_ref().map_or(UnixMillis::default(), |(last, _)| last.time.min(now()));
        let mut known = bases.clone();
        let decide = move |store: &dyn Store| {
            known.retain(|chain, _| index.0.contains_key(&Sequence::base_of(*chain).file()));
            let unknown: Vec<_> =
                index.points().filter(|it| it.is_base() && !known.contains_key(&it.chain)).collect();
            known.extend(
                index
                    .headers(store, &unknown)?
                    .into_iter()
                    .flatten()
                    .map(|base| (base.sequence.chain, base.time)),
            );
            let expired = expired_files(&index, &known, time, days);
            Ok((known, expired))
        };
        let (known, mut expired) = self.output.with_store(decide).await?;
        *bases = known;
        let count = expired.len() as u64;
        expired.append(&mut unused);
        let delete = move |store: &dyn Store| {
            // The file of a point goes after those of all later points, and before its parts.
            let of_parts = |first: &Name, second: &Name| first.part.is_some() && second.part.is_some();
            let mut batches = expired.chunk_by(of_parts).flat_map(|names| names.chunks(DELETIONS_AT_ONCE));
            batches.try_for_each(|names| {
                in_parallel(names, |name| store.delete(&name.to_string())).into_iter().collect()
            })
        };
        self.output
            .with_store(delete)
            .await
            .context("cannot delete old files (allow that, or use --keep-days off)")?;
        if count > 0 {
            say!("deleted {}", counted(count, "old file", "old files"));
        }
        Ok(())
    }
}

impl Scrub {
    fn next_files(&mut self, files: &BTreeMap<Name, Part>) -> Vec<(Name, Part)> {
        let mut batch = Vec::new();
        if Instant::now() < self.due {
            return batch;
        }
        let mut bytes = 0;
        for (&name, &part) in
            files.range((self.last_file.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
        {
            if bytes >= SCRUB_BYTES_MAX || batch.len() == SCRUB_FILES_MAX {
                return batch;
            }
            bytes += part.bytes;
            batch.push((name, part));
            self.last_file = Some(name);
        }
        *self = Self { last_file: None, due: Instant::now() + SCRUB_PAUSE };
        batch
    }
}
