//! A stream's policy, and the delayed entries that are not in the stream yet.

pub(crate) mod tables;

use rivermark_commands::Fields;
use rivermark_commands::codec::wire_struct;
use rivermark_commands::policy::StreamPolicy;
use rivermark_types::{EntryId, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::sizes;

#[derive(Clone, Debug, Default)]
pub(crate) struct StreamPolicyState {
    pub head: PolicyHead,
    /// While it is set, no timer of the stream or its groups is handled: it is being restored, or has damaged entries.
    pub suspended_since: Option<UnixMillis>,
    /// The ranges of entries that no replica can read, while the stream is suspended for them.
    pub damaged: Vec<(EntryId, EntryId)>,
    /// The entries that a client has added with the fields of a dead letter. They are none.
    pub forged: ChunkMap<EntryId, ()>,
    pub(crate) delayed: ChunkMap<EntryId, Fields>,
    pub(crate) delayed_bytes: usize,
}

/// What one record of a snapshot holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PolicyHead {
    pub options: StreamPolicy,
    /// See [`rivermark_commands::outcome::StreamPolicyInfo::lost`].
    pub lost: u64,
    /// The greatest id that was trimmed while GAP-ERROR was set.
    pub trimmed_id: EntryId,
    pub sweep: Option<Sweep>,
    /// No cancelled entry is due after this millisecond, and all have a smaller sequence number. One bound for all keeps their
    /// ids from being reused, at no cost per entry.
    pub cancelled_below: EntryId,
    pub extension: HeadExtension,
    /// How far the ids of delayed entries are ahead of their due times. A reset of the shard's time moves only the latter.
    pub delay_offset_ms: u64,
}

/// The part that needs `versions::ACCOUNTS`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeadExtension {
    pub is_importing: bool,
    /// For RETAIN-AGE, if the first id is no time: a lower bound of the first one that is, or `u64::MAX` if there is none.
    pub first_time_ms: u64,
    /// When the first entry was delayed, or 0. By this a merge tells the stream in a backup from one that was created again.
    pub delays_since_ms: u64,
}

/// A search for entries that every group has acknowledged, for what RETAIN-ACKED 0 cannot remove at an XACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sweep {
    pub due: UnixMillis,
    pub from: EntryId,
    /// Whether entries before `from` may have been acknowledged since it began.
    pub repeats: bool,
}

wire_struct! {
    PolicyHead { options, lost, trimmed_id, extension: extended, sweep, cancelled_below, delay_offset_ms: extended }
    HeadExtension { delays_since_ms: extended, is_importing, first_time_ms }
    Sweep { due, from, repeats }
}

impl StreamPolicyState {
    pub fn delayed(&self) -> &ChunkMap<EntryId, Fields> {
        &self.delayed
    }

    pub fn is_damaged(&self, first: EntryId, last: EntryId) -> bool {
        self.damaged.iter().any(|range| range.0 <= first && last <= range.1)
    }

    pub fn next_due(&self) -> Option<UnixMillis> {
        self.delayed.first().map(|(id, _)| UnixMillis::new(id.ms).minus_ms(self.head.delay_offset_ms))
    }

    /// False if the id is taken.
    pub fn delay(&mut self, id: EntryId, fields: &Fields) -> bool {
        if self.delayed.contains_key(&id) {
            return false;
        }

        self.delayed_bytes += bytes_of(fields);
        self.delayed.insert(id, fields.detached());
        true
    }

    pub fn memory_bytes(&self) -> usize {
        sizes::POLICY + self.delayed_bytes + self.forged.len() * size_of::<EntryId>()
    }

    pub fn is_valid(&self) -> bool {
        self.delayed.is_valid()
            && self.delayed.iter().map(|(_, fields)| bytes_of(fields)).sum::<usize>() == self.delayed_bytes
    }

    pub(crate) fn take(&mut self, id: EntryId) -> Option<Fields> {
        let fields = self.delayed.remove(&id)?;
        self.delayed_bytes -= bytes_of(&fields);
        Some(fields)
    }
}

fn bytes_of(fields: &Fields) -> usize {
    sizes::DELAYED + fields.packed().len()
}
