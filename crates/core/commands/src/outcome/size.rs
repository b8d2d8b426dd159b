//! How large an outcome is.

use super::{Claimed, GroupFull, Outcome};

impl Outcome {
    /// The memory of the lists and texts that may be long.
    pub fn bulk_bytes(&self) -> usize {
        let of_group = |group: &GroupFull| size_of_val(group) + size_of_val(&group.pending[..]);
        match self {
            Self::Entries(entries) => entries.packed().len(),
            Self::Streams(read) => read.streams.iter().map(|stream| stream.entries.packed().len()).sum(),
            Self::StreamsClaimed(read) | Self::Unfinished { read, .. } => {
                read.iter().map(|stream| stream.read.entries.packed().len()).sum()
            }
            Self::AutoClaimed(auto) if let Claimed::Entries(entries) = &auto.claimed => {
                entries.packed().len()
            }
            Self::StreamInfo(info) => info.first_entry.packed().len() + info.last_entry.packed().len(),
            Self::StreamFull(full) => {
                full.entries.packed().len() + full.groups.iter().map(of_group).sum::<usize>()
            }
            Self::PendingRange(pending) => size_of_val(&pending[..]),
            Self::Keys(keys) => size_of_val(&keys[..]),
            Self::Bytes(bytes) => bytes.len(),
            Self::Value(outcome) => outcome.text_bytes(),
            Self::Transaction(steps) | Self::Posted { own: steps, .. } => {
                size_of_val(&steps[..]) + steps.iter().map(Self::bulk_bytes).sum::<usize>()
            }
            _ => 0,
        }
    }
}
