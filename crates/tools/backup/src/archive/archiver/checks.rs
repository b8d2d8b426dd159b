//! Checks that the files of the present chain are intact: their sizes often, and their contents now and then.

use std::convert::Infallible;
use std::time::Duration;

use rivermark_raft::mutants::{self, Mutant};
use tokio::time::{Instant, sleep, sleep_until};

use super::state::StoredFile;
use super::{Archiver, note};
use crate::archive::format::{BadFile, Defect, Name, Part, Sequence};
use crate::archive::index::{Index, check_contents, in_parallel};
use crate::archive::source::Source;
use crate::archive::store::Store;

/// The status tolerates a minute without a check, so two may fail.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// From the end of one scrub to the beginning of the next.
const SCRUB_PAUSE: Duration = Duration::from_secs(6 * 3600);
/// A scrub reads as fast as it must to take no longer than this.
const SCRUB_TIME_MAX: Duration = Duration::from_secs(3600);
const SCRUB_BYTES_PER_SECOND_MIN: u64 = 128 << 10;
/// A request takes about as long as reading so many bytes.
const SCRUB_FILE_BYTES_MIN: u64 = 64 << 10;
const SCRUB_FILES_AT_ONCE: usize = 8;

impl<S: Source> Archiver<'_, S> {
    pub(super) async fn check_sizes_forever(&self) -> Infallible {
        let mut began = Instant::now();
        let mut failures = 0;
        loop {
            sleep_until(began + CHECK_INTERVAL).await;
            began = Instant::now();
            let checked = self.check_sizes().await;
            let mut state = self.state.borrow_mut();
            match checked {
                Ok(()) => {
                    failures = 0;
                    state.checked_at = Some(began);
                    state.check_problem.clear();
                }
                Err(error) => {
                    // The archive may be gone, so even an idle cluster's archive is complete only if a point can be stored.
                    state.must_store_at = None;
                    failures += 1;
                    if failures > 1 {
                        note(&mut state.check_problem, format!("{error:#}"));
                    }
                }
            }
        }
    }

    async fn check_sizes(&self) -> anyhow::Result<()> {
        let Some(chain) = self.state.borrow().open_chain() else { return Ok(()) };
        let files = self.open_files();
        let is_large = self.state.borrow().is_large;
        let list = move |store: &dyn Store| {
            if is_large { Index::list_from(store, chain) } else { Index::list(store) }
        };
        let index = self.output.with_store(list).await?;
        let check = |&(name, file): &(Name, StoredFile)| {
            let size = index.0.get(&name).ok_or(Defect::Missing);
            let checked = size.and_then(|size| Part { bytes: file.bytes, ..file.part }.check_size(*size));
            let defect = checked
                .err()
                .filter(|it| *it == Defect::Missing || !mutants::is_on(Mutant::IgnoreArchiveSizes))?;
            Some(BadFile { name, defect })
        };
        if let Some(bad) = files.iter().find_map(check) {
            self.note_bad_file(bad);
            return Ok(());
        }
        let mut state = self.state.borrow_mut();
        let listed_chain = index.chain_before(u32::MAX).unwrap_or(0);
        if state.last_chain == chain && listed_chain > chain && state.next_base.is_none() {
            // A base of an earlier archiver has arrived late, and a restore would take it for the latest point.
            state.last_chain = listed_chain;
            state.close_chain();
            self.chain_changed.notify_one();
        }
        Ok(())
    }

    pub(super) async fn scrub_forever(&self) -> Infallible {
        loop {
            sleep(self.options.interval.min(CHECK_INTERVAL)).await;
            let files = self.open_files();
            if !files.is_empty() {
                self.scrub(&files).await;
                sleep(SCRUB_PAUSE).await;
            }
        }
    }

    /// Reads these files back, up to the first bad one.
    async fn scrub(&self, files: &[(Name, StoredFile)]) {
        let total_cost = cost(files);
        let mut due = Instant::now();
        for batch in files.chunks(SCRUB_FILES_AT_ONCE) {
            sleep_until(due).await;
            if let Some(bad) = self.find_damage(batch).await {
                return self.note_bad_file(bad);
            }
            due += time_to_scrub(cost(batch), total_cost);
        }
    }

    /// Retries while the store fails.
    async fn find_damage(&self, files: &[(Name, StoredFile)]) -> Option<BadFile> {
        let mut has_failed = false;
        let bad = loop {
            let files = files.to_vec();
            let check = move |store: &dyn Store| {
                in_parallel(&files, |(name, file)| check_contents(store, *name, file.bytes, file.part))
                    .into_iter()
                    .collect()
            };
            match self.output.with_store::<()>(check).await.map_err(anyhow::Error::downcast) {
                Ok(()) => break None,
                Err(Ok(bad)) => break Some(bad),
                Err(Err(error)) if has_failed => {
                    note(&mut self.state.borrow_mut().scrub_problem, format!("{error:#}"))
                }
                Err(Err(_)) => has_failed = true,
            }
            sleep(CHECK_INTERVAL).await;
        };
        self.state.borrow_mut().scrub_problem.clear();
        bad
    }

    fn open_files(&self) -> Vec<(Name, StoredFile)> {
        let state = self.state.borrow();
        state.chain.iter().flat_map(|chain| &chain.files).map(|(name, file)| (*name, *file)).collect()
    }

    fn note_bad_file(&self, bad: BadFile) {
        let Sequence { chain, number } = bad.name.sequence;
        // The other check may have found it first.
        if self.state.borrow().chains.get(&chain).is_none_or(|chain| chain.points <= number.into()) {
            return;
        }
        self.state.borrow_mut().note_bad_file(bad);
        self.chain_changed.notify_one();
        self.has_news.notify_one();
    }
}

fn cost(files: &[(Name, StoredFile)]) -> u64 {
    files.iter().map(|(_, file)| file.bytes.max(SCRUB_FILE_BYTES_MIN)).sum()
}

fn time_to_scrub(bytes: u64, total_bytes: u64) -> Duration {
    let bytes_per_second = total_bytes.div_ceil(SCRUB_TIME_MAX.as_secs()).max(SCRUB_BYTES_PER_SECOND_MIN);
    Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrub_is_slow_but_ends_within_an_hour_at_any_size() {
        assert_eq!(time_to_scrub(1 << 20, 1 << 20), Duration::from_secs(8));
        for bytes in [12 << 30, 10 << 40] {
            assert!((3590..=3600).contains(&time_to_scrub(bytes, bytes).as_secs()), "{bytes}");
        }
    }
}
