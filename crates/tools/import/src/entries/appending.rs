//! Adds the source's new entries to the target's stream.
//!
//! An entry can only be added at the end, so a gap could never be filled. Therefore each page is written in
//! transactions, and a stream has only one of them in flight. Its last id at the target is then always the position to
//! resume from.
//!
//! A standby also gets the unfinished jobs that the source has trimmed before they were copied, or later entries would overtake them.
//! They are added as entries, and stay in the stream until the standby's groups have their own copies.

use redis::Cmd;
use rivermark_types::EntryId;
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMMAND_BYTES_MAX};
use tokio::join;

use super::{Pages, total_bytes};
use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::model::{Entry, Stream, Summary};
use crate::queues::kept::KeptEntries;
use crate::queues::suspension::{Upgrade, suspend};
use crate::read;
use crate::transactions::count_within;

pub(crate) struct Appender<'a, F> {
    writer: &'a Writer<'a>,
    source: &'a Stream,
    /// The target's last id. `None` while it has no stream.
    copied: Option<EntryId>,
    on_too_large: F,
    /// The summary of a stream that has only the added entries.
    pub added: Summary,
}

impl<'a, F: Fn()> Appender<'a, F> {
    pub fn new(writer: &'a Writer<'a>, source: &'a Stream, copied: Option<EntryId>, on_too_large: F) -> Self {
        Self { writer, source, copied, on_too_large, added: Summary::default() }
    }

    fn next_id(&self) -> Option<EntryId> {
        self.copied.unwrap_or(EntryId::MIN).successor()
    }

    /// Adds the jobs that were trimmed before the source's summary was read. For a standby, this must precede [`Self::add_entries`].
    pub async fn add_trimmed_jobs(&mut self) -> Result<()> {
        let source = &self.source.summary;
        if source.added() == source.length && source.groups.is_empty() {
            return Ok(());
        }
        self.add_kept_up_to(source.last_trimmed()).await
    }

    /// Adds both trimmed jobs and entries.
    pub async fn add_all_up_to(&mut self, last: EntryId) -> Result<()> {
        self.add_kept_up_to(self.source.summary.last_trimmed().min(last)).await?;
        self.add_entries_up_to(last).await
    }

    pub async fn add_entries(&mut self) -> Result<()> {
        self.add_entries_up_to(EntryId::MAX).await
    }

    async fn add_entries_up_to(&mut self, last: EntryId) -> Result<()> {
        let Writer { job, key, .. } = *self.writer;
        let Some((first, newest)) = self.next_id().zip(self.source.summary.newest) else { return Ok(()) };
        let newest = newest.min(last);
        let mut pages = Pages::new(job, key, self.source, first..=newest);
        let mut next = pages.read().await?;
        while let Some((page, permit)) = next {
            let write = async {
                // Release the permit as soon as the page is written, because the next read may be waiting for it.
                let _permit = permit;
                if job.arguments.standby {
                    let last_skipped =
                        page.first().and_then(|entry| entry.id.predecessor()).unwrap_or(newest);
                    Box::pin(self.add_newly_trimmed_jobs(last_skipped)).await?;
                }
                self.add_page(&page).await
            };
            // A write that was abandoned could take effect during the next attempt.
            let (written, read) = join!(write, pages.read());
            next = written.and(read)?;
        }
        Ok(())
    }

    /// A trim removes the oldest entries, so it has not reached the ids that a page skips if the source still has an older entry.
    async fn add_newly_trimmed_jobs(&mut self, last_skipped: EntryId) -> Result<()> {
        let Writer { job, key, .. } = *self.writer;
        if Some(last_skipped) > self.copied
            && last_skipped > self.source.summary.last_trimmed()
            && read::count_in(job.source.cluster(), key, EntryId::MIN..=last_skipped).await? == 0
        {
            self.add_kept_up_to(last_skipped).await?;
        }
        Ok(())
    }

    async fn add_kept_up_to(&mut self, last: EntryId) -> Result<()> {
        let Writer { job, key, .. } = *self.writer;
        let Some(first) = self.next_id().filter(|first| *first <= last) else { return Ok(()) };
        let mut kept = KeptEntries::of_stream(job.source.cluster(), key, first..=last).await?;
        let _permit = job.reserve_for_kept_jobs(kept.pending).await;
        while let Some(page) = kept.next_page().await? {
            job.throttle(total_bytes(&page)).await;
            self.add_page(&page).await?;
        }
        Ok(())
    }

    async fn add_page(&mut self, page: &[Entry]) -> Result<()> {
        for batch in batches(page, self.writer.key.name.0.len()) {
            match add(self.writer, batch, self.copied.is_some()).await {
                Ok(()) => {
                    self.added.append(batch);
                    self.copied = Some(self.added.last_id);
                }
                Err(Fault::TooLarge) if batch.len() == 1 => (self.on_too_large)(),
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }
}

/// Splits a page into transactions. A large entry gets a transaction of its own.
fn batches(mut page: &[Entry], key_bytes: usize) -> impl Iterator<Item = &[Entry]> {
    std::iter::from_fn(move || {
        let sizes = page.iter().map(|entry| key_bytes + entry.bytes());
        page.split_off(..count_within(sizes, BATCH_BYTES_TARGET).max(1))
    })
}

async fn add(writer: &Writer<'_>, batch: &[Entry], exists: bool) -> Result<()> {
    let Writer { job, key, .. } = writer;
    // For a request far beyond the limit, the server would close the connection.
    if batch.iter().flat_map(|entry| &entry.fields).map(Vec::len).sum::<usize>() > COMMAND_BYTES_MAX {
        return Err(Fault::TooLarge);
    }
    let command = |entry: &Entry| {
        let mut command = Cmd::with_capacity(4 + entry.fields.len(), key.name.0.len() + entry.bytes());
        // If the copy expires halfway, the later entries must not begin a new stream.
        command.arg("XADD").arg(&key.name.0).arg(exists.then_some("NOMKSTREAM"));
        command.arg(entry.id.to_string()).arg(&entry.fields);
        command
    };
    // The target accepts dead letters only from an import.
    if batch.iter().any(Entry::may_be_dead_letter) {
        Box::pin(suspend(writer, Upgrade::Avoid)).await?;
    }
    writer.apply_now(batch.iter().map(command).collect()).await?;
    job.copied.update(|copied| copied + batch.len() as u64);
    job.progress.count_entries(batch.len(), total_bytes(batch));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_entry_gets_its_own_transaction() {
        let entry = |bytes| Entry { id: EntryId::MIN, fields: vec![b"f".into(), vec![0; bytes]] };
        let page = [9, 9, BATCH_BYTES_TARGET, 9].map(entry);
        assert_eq!(batches(&page, 1).map(<[_]>::len).collect::<Vec<_>>(), [2, 1, 1]);
    }
}
