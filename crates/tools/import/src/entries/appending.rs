//! Adds the source's new entries to the target's stream.
//!
//! An entry can only be added at the end, so a gap could never be filled. Therefore each page is written in
//! transactions, and a stream has only one of them in flight. Its last id at the target is then always the position to
//! resume from.

use redis::Cmd;
use rivermark_types::EntryId;
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMMAND_BYTES_MAX};
use tokio::join;

use super::{Pages, total_bytes};
use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::model::{Entry, Stream, Summary};
use crate::queues::suspension::{Upgrade, suspend};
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

    pub async fn add_entries(&mut self) -> Result<()> {
        let Writer { job, key, .. } = *self.writer;
        let next_id = self.copied.unwrap_or(EntryId::MIN).successor();
        let Some((first, newest)) = next_id.zip(self.source.summary.newest) else { return Ok(()) };
        let mut pages = Pages::new(job, key, self.source, first..=newest);
        let mut next = pages.read().await?;
        while let Some((page, permit)) = next {
            let write = async {
                // Release the permit as soon as the page is written, because the next read may be waiting for it.
                let _permit = permit;
                self.add_page(&page).await
            };
            // A write that was abandoned could take effect during the next attempt.
            let (written, read) = join!(write, pages.read());
            next = written.and(read)?;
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
    writer.apply(batch.iter().map(command).collect()).await?;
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
