//! Lists the whole archive, finds out what its closed chains can restore, and deletes old files.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context;
use rivermark_cluster::archive::ChainState;
use rivermark_output::say;
use rivermark_types::UnixMillis;
use tokio::time::{Instant, sleep};

use super::{Archiver, UNCHANGED_POINT_INTERVAL, note};
use crate::archive::format::Name;
use crate::archive::index::{Index, in_parallel};
use crate::archive::inventory::survey;
use crate::archive::retention::expired_files;
use crate::archive::source::Source;
use crate::archive::store::Store;
use crate::clock::now;
use crate::report::counted;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two listings is at least this many times as long as one has taken.
const MAINTENANCE_INTERVAL_FACTOR: u32 = 100;
/// How often the archiver finds out which chains have moved to cold storage.
const BASES_READ_EVERY: Duration = Duration::from_secs(3600);
/// A bucket lists so many files in one response.
const PAGE_FILES: usize = 1000;
const DELETIONS_AT_ONCE: usize = 16;

impl<S: Source> Archiver<'_, S> {
    pub(super) async fn maintain_forever(&self) -> Infallible {
        let mut bases_read_at = Instant::now();
        let mut failures = 0;
        loop {
            let reads_bases = bases_read_at.elapsed() >= BASES_READ_EVERY;
            let result = self.maintain(reads_bases).await;
            if reads_bases && result.is_ok() {
                bases_read_at = Instant::now();
            }
            failures = if result.is_ok() { 0 } else { failures + 1 };
            match &result {
                Ok(_) => self.state.borrow_mut().maintenance_problem.clear(),
                Err(error) if failures > 1 => {
                    note(&mut self.state.borrow_mut().maintenance_problem, format!("{error:#}"))
                }
                Err(_) => {}
            }
            let pause = result.unwrap_or_default() * MAINTENANCE_INTERVAL_FACTOR;
            sleep(pause.clamp(MAINTENANCE_INTERVAL, UNCHANGED_POINT_INTERVAL)).await;
        }
    }

    /// Returns how long the listing has taken.
    async fn maintain(&self, reads_bases: bool) -> anyhow::Result<Duration> {
        // The listing may miss files of the chains that are still being written.
        let closed_below = {
            let state = self.state.borrow();
            state.open_chain().unwrap_or(state.last_chain + 1)
        };
        let began = Instant::now();
        let index = self.output.with_store(Index::list).await?;
        let listing_time = began.elapsed();
        let index = self.update_inventory(index, closed_below, reads_bases).await?;
        if let Some(days) = self.options.keep_days {
            self.delete_old_files(&index, days).await?;
        }
        Ok(listing_time)
    }

    async fn update_inventory(
        &self,
        index: Index,
        closed_below: u32,
        reads_bases: bool,
    ) -> anyhow::Result<Index> {
        let known = self.state.borrow().chains.clone();
        let read =
            move |store: &dyn Store| Ok((survey(store, &index, closed_below, &known, reads_bases)?, index));
        let (mut chains, index) = self.output.with_store(read).await?;
        let mut state = self.state.borrow_mut();
        // After a conflict, the archiver may have opened one of those chains again.
        let first_kept = state.open_chain().map_or(closed_below, |open| open.min(closed_below));
        chains.append(&mut state.chains.split_off(&first_kept));
        state.chains = chains;
        state.is_listed = true;
        state.is_large = index.0.len() > PAGE_FILES;
        state.inventory_changes += 1;
        self.has_news.notify_one();
        Ok(index)
    }

    async fn delete_old_files(&self, index: &Index, days: u32) -> anyhow::Result<()> {
        let Some((mut expired, mut unused)) = self.files_to_delete(index, days) else { return Ok(()) };
        let mut expiring = Vec::from_iter(expired.iter().map(|name| name.sequence.chain));
        expiring.dedup();
        self.announce_deletion(&expiring).await;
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

    /// Returns the files that have expired, and the parts that failed attempts have left in the present chain. `None` unless that chain's
    /// base is intact.
    fn files_to_delete(&self, index: &Index, days: u32) -> Option<(Vec<Name>, Vec<Name>)> {
        let state = self.state.borrow();
        let open = state.chain.as_ref()?;
        let next = open.next.sequence;
        let mut of_base = open.files.iter().filter(|(name, _)| name.sequence.is_base());
        if of_base.any(|(name, file)| index.0.get(name) != Some(&file.bytes)) {
            return None;
        }
        // Both clocks must say that a chain is old.
        let time = state.last.as_ref()?.0.time.min(now());
        let bases = state.chains.values().filter(|chain| chain.began_at != UnixMillis::default());
        let bases = bases.filter(|chain| chain.points > 0 || chain.state == ChainState::Cold);
        let bases = BTreeMap::from_iter(bases.map(|chain| (chain.number, chain.began_at)));
        let unused =
            index.files_of(next.chain).filter(|name| name.sequence < next && !open.files.contains_key(name));
        Some((expired_files(index, &bases, time, days), unused.collect()))
    }

    /// The cluster would take a deletion that it does not know of for a loss, even if only the next archiver finds it.
    async fn announce_deletion(&self, chains: &[u32]) {
        if chains.is_empty() {
            return;
        }
        let announced = {
            let mut state = self.state.borrow_mut();
            for number in chains {
                if let Some(chain) = state.chains.get_mut(number) {
                    chain.state = ChainState::Expiring;
                }
            }
            state.inventory_changes += 1;
            state.inventory_changes
        };
        self.has_news.notify_one();
        while self.state.borrow().reported_changes < announced {
            self.report_accepted.notified().await;
        }
    }
}
