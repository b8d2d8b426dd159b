//! How far RETAIN-BYTES reaches into a stream, and when FULL-ERROR refuses an entry.

use rivermark_commands::command::{References, TrimKeep};
use rivermark_commands::{BlobResult, Blobs, Fields};
use rivermark_types::EntryId;

use crate::stream::Stream;
use crate::stream::progress::Progress;
use crate::stream::trim::Trimmer;

impl Stream {
    #[inline]
    pub fn has_full_error(&self) -> bool {
        self.options().is_some_and(|options| options.full_error)
    }

    /// The last id of the oldest blocks that take this many bytes, and the bytes that are left because the newest block is not
    /// among them. It reads at most one section, and no block.
    pub fn oldest_bytes(&self, mut bytes: u64, blobs: &dyn Blobs) -> BlobResult<(Option<EntryId>, u64)> {
        let mut last = None;
        for (_, summary) in self.entries.blocks.summaries() {
            match bytes.checked_sub(summary.totals().bytes) {
                Some(left) => (bytes, last) = (left, Some(summary.last)),
                None if bytes == 0 => break,
                // The section may be damaged.
                None if self.is_suspended() => return Ok((Some(summary.last), 0)),
                None => {
                    let section = summary.section.get(blobs)?;
                    let mut rows = section.rows.iter();
                    while let Some(row) = rows.next().filter(|_| bytes > 0) {
                        (bytes, last) = (bytes.saturating_sub(row.bytes.into()), Some(row.last));
                    }
                }
            }
        }
        Ok((last, bytes))
    }

    /// By how much the entries, the delayed entries and some more bytes would exceed RETAIN-BYTES.
    pub fn excess_with(&self, added: u64) -> u64 {
        let Some(state) = self.policy.as_ref().filter(|state| state.head.options.retain_bytes > 0) else {
            return 0;
        };
        added
            .saturating_add((self.entries.memory_bytes() + state.delayed_bytes) as u64)
            .saturating_sub(state.head.options.retain_bytes)
    }

    /// Whether one more entry would make RETAIN-BYTES or its own trim remove an unfinished job, now or once the delayed entries are
    /// due. `id` is `None` if the entry is delayed itself.
    pub fn is_full(
        &self,
        id: Option<EntryId>,
        fields: &Fields,
        trimmer: Option<&Trimmer<'_>>,
        blobs: &dyn Blobs,
    ) -> BlobResult<bool> {
        let delayed = self.policy.as_ref().map_or(0, |state| state.delayed.len() as u64);
        let (last, left) = self.oldest_bytes(self.excess_with(fields.packed().len() as u64), blobs)?;
        let (unfinished, last) =
            (self.first_unfinished(), if left > 0 { self.entries.last_live() } else { last });
        if last >= Some(unfinished) || (left > 0 && delayed > 0) {
            return Ok(true);
        }
        let Some(trimmer) = trimmer.filter(|it| it.trim.references != References::Acknowledged) else {
            return Ok(false);
        };
        if let TrimKeep::MaxLength(max) = trimmer.trim.keep
            && (delayed > 0 || id.is_none())
        {
            let open = self.groups.values().map(|group| group.statement(&Progress::of(self)).open).max();
            if open.unwrap_or(u64::MAX).min(self.length()) + delayed >= max {
                return Ok(true);
            }
        }
        trimmer.would_reach(self, unfinished, id)
    }
}
