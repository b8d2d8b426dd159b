//! The remaining budget of a read. MAXCOUNT, MAXSIZE and [`READ_BYTES_MAX`] are counted down across all its streams.
//!
//! The first entry that does not fit ends the reply. Nothing after it is returned, so a reader never misses
//! an entry in between.

use rivermark_types::limits::READ_BYTES_MAX;
use rivermark_types::{EntryId, StreamKey};

use crate::command::{FirstEntry, ReadBudget};

/// Bytes of a reply's header, which gives the number of streams.
const REPLY_HEAD_BYTES: u64 = 4;

/// The remaining budget of a reply.
#[derive(Debug)]
pub struct Allowance {
    entries: u64,
    /// The remainder of MAXSIZE, in bytes of the reply.
    reply_bytes: Option<u64>,
    /// The remainder of [`READ_BYTES_MAX`], in bytes of memory.
    kept_bytes: u64,
    /// The next entry is returned regardless of its size.
    always: bool,
    over: bool,
}

/// The size of an entry, computed only when a limit needs it.
pub trait ReplySize {
    /// Bytes in a reply.
    fn reply_bytes(&self) -> u64;
    /// About how many bytes it takes in memory.
    fn kept_bytes(&self) -> u64;
}

impl Allowance {
    pub fn new(budget: &ReadBudget) -> Self {
        Self::resume(budget, READ_BYTES_MAX as u64)
    }

    /// Continues from an earlier allowance's [`Self::budget`], with `kept_bytes` left of [`READ_BYTES_MAX`].
    pub fn resume(budget: &ReadBudget, kept_bytes: u64) -> Self {
        Self {
            entries: budget.entries.unwrap_or(u64::MAX),
            reply_bytes: budget.bytes.map(|bytes| bytes.saturating_sub(REPLY_HEAD_BYTES)),
            kept_bytes,
            always: budget.first == FirstEntry::Always,
            over: budget.entries == Some(0),
        }
    }

    /// Whether the reply is complete, so that nothing more may be returned.
    pub fn is_over(&self) -> bool {
        self.over
    }

    /// Whether an entry may be returned. If so, its size is deducted. `head` is the size of what precedes the
    /// entry: its stream's name if it is the stream's first, otherwise nothing.
    pub fn take(&mut self, entry: &impl ReplySize, head: u64) -> bool {
        if self.over {
            return false;
        }
        let kept = entry.kept_bytes();
        let reply = self.reply_bytes.map(|left| (left, head + entry.reply_bytes()));
        let fits = kept <= self.kept_bytes && reply.is_none_or(|(left, bytes)| bytes <= left);
        if !fits && !self.always {
            self.over = true;
            return false;
        }
        self.always = false;
        self.kept_bytes = self.kept_bytes.saturating_sub(kept);
        self.reply_bytes = reply.map(|(left, bytes)| left.saturating_sub(bytes));
        self.entries -= 1;
        self.over = self.entries == 0;
        true
    }

    /// The remaining budget, for the streams of another shard or for another slice.
    pub fn budget(&self) -> ReadBudget {
        ReadBudget {
            entries: (self.entries < u64::MAX / 2).then_some(self.entries),
            // The next allowance deducts the header again.
            bytes: self.reply_bytes.map(|left| left + REPLY_HEAD_BYTES),
            first: if self.always { FirstEntry::Always } else { FirstEntry::IfItFits },
        }
    }
}

/// Bytes of a stream's name and the framing around it.
pub fn stream_head_bytes(key: &StreamKey) -> u64 {
    list_bytes(2) + string_bytes(key.name().len() as u64) + list_bytes(1)
}

/// Bytes of an entry in a reply. `lengths` are those of its fields and values; `pairs` is `None` if the entry
/// is deleted.
pub fn entry_reply_bytes(
    id: EntryId,
    pairs: Option<u64>,
    lengths: impl Iterator<Item = (usize, usize)>,
) -> u64 {
    let id_bytes = string_bytes(digits(id.ms) + 1 + digits(id.seq));
    let strings: u64 =
        lengths.map(|(field, value)| string_bytes(field as u64) + string_bytes(value as u64)).sum();
    // A deleted entry has a null array, which is counted like an empty list. In fact it takes a byte more in
    // RESP2 and a byte less in RESP3.
    list_bytes(2) + id_bytes + list_bytes(pairs.unwrap_or(0) * 2) + strings
}

/// Bytes that CLAIM adds to each entry.
pub fn delivery_bytes(idle_ms: u64, delivery_count: u64) -> u64 {
    6 + digits(idle_ms) + digits(delivery_count)
}

fn string_bytes(length: u64) -> u64 {
    5 + digits(length) + length
}

fn list_bytes(count: u64) -> u64 {
    3 + digits(count)
}

fn digits(number: u64) -> u64 {
    number.checked_ilog10().map_or(1, |power| u64::from(power) + 1)
}
