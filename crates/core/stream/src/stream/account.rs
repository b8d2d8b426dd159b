//! A group's account: every entry that is offered to it is open until it is acknowledged, dead-lettered, discarded, lost or
//! filtered.
//!
//! An XADD visits no group, so the offers that lie after the cursor are not stored here. They follow from `counts.rs`.

use bytes::Bytes;
use rivermark_commands::codec::wire_struct;
use rivermark_commands::dead_letter::Origin;
use rivermark_types::EntryId;
use rivermark_types::limits::DEAD_LETTER_ORIGINS_MAX;

use super::group_policy::GroupPolicyState;

/// Beyond this, neighbouring ranges are joined. That can overstate the stream's loss, but never hides one.
const SKIPPED_RANGES_MAX: usize = 4096;
/// A worker that is still busy after this many further dead letters of overrun leases is not recognised.
const UNANSWERED_MAX: usize = 1024;

/// How an offer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Acknowledged,
    DeadLettered,
    Discarded,
    Lost,
    Filtered,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupAccount {
    pub acknowledged: u64,
    pub dead_lettered: u64,
    pub discarded: u64,
    pub lost: u64,
    pub filtered: u64,
    /// The ids that the group has passed without finishing them: disjoint ranges, in order.
    pub skipped: Vec<(EntryId, EntryId)>,
    /// The most recently used one last.
    pub origins: Vec<Origin>,
    /// The group's policy while its stream is being imported.
    pub suspended_policy: Option<Box<GroupPolicyState>>,
    /// Dead letters, each with a connection whose answer may still come after a redrive. The latest last.
    pub unanswered: Vec<(EntryId, u64)>,
}

wire_struct! {
    GroupAccount {
        acknowledged, dead_lettered, discarded, lost, skipped, origins, filtered: extended, suspended_policy, unanswered
    }
}

impl GroupAccount {
    /// Counters wrap, so that no restored value can keep the account from balancing.
    #[inline]
    pub fn book(&mut self, end: End, count: u64) {
        let total = match end {
            End::Acknowledged => &mut self.acknowledged,
            End::DeadLettered => &mut self.dead_lettered,
            End::Discarded => &mut self.discarded,
            End::Lost => &mut self.lost,
            End::Filtered => &mut self.filtered,
        };
        *total = total.wrapping_add(count);
    }

    pub fn ended(&self) -> u64 {
        self.acknowledged
            .wrapping_add(self.dead_lettered)
            .wrapping_add(self.discarded)
            .wrapping_add(self.lost)
            .wrapping_add(self.filtered)
    }

    pub fn has_skipped(&self, id: EntryId) -> bool {
        self.skipped
            .get(self.skipped.partition_point(|(_, last)| *last < id))
            .is_some_and(|(first, _)| *first <= id)
    }

    pub fn skip(&mut self, ranges: impl IntoIterator<Item = (EntryId, EntryId)>) {
        self.skipped.extend(ranges);
        self.skipped.sort();
        self.skipped.dedup_by(|next, earlier| {
            let touches = earlier.1.successor().is_none_or(|after| next.0 <= after);
            if touches {
                earlier.1 = earlier.1.max(next.1);
            }
            touches
        });
        while self.skipped.len() > SKIPPED_RANGES_MAX {
            self.skipped = self.skipped.chunks(2).map(|pair| (pair[0].0, pair[pair.len() - 1].1)).collect();
        }
    }

    /// Forgets what has left the stream, and what is offered again.
    pub fn keep_skipped(&mut self, first_id: EntryId, cursor: EntryId) {
        self.skipped.retain_mut(|(first, last)| {
            *last = cursor.min(*last);
            first_id.max(*first) <= *last
        });
    }

    pub fn note_dead_letters(&mut self, dead_letter: &Bytes, stream: &Bytes, ids: (EntryId, EntryId)) {
        let known = self.origins.iter().rposition(|it| it.dead_letter == dead_letter && it.stream == stream);
        let origin = known.map_or_else(
            || Origin {
                dead_letter: Bytes::copy_from_slice(dead_letter),
                stream: Bytes::copy_from_slice(stream),
                ids,
            },
            |at| self.origins.remove(at),
        );
        self.origins.push(Origin { ids: (origin.ids.0.min(ids.0), origin.ids.1.max(ids.1)), ..origin });
        if self.origins.len() > DEAD_LETTER_ORIGINS_MAX {
            self.origins.remove(0);
        }
    }

    pub fn note_unanswered(&mut self, id: EntryId, connections: Vec<u64>) {
        self.unanswered.extend(connections.into_iter().map(|connection| (id, connection)));
        self.unanswered.drain(..self.unanswered.len().saturating_sub(UNANSWERED_MAX));
    }

    pub fn take_unanswered(&mut self, id: EntryId) -> Vec<u64> {
        self.unanswered.extract_if(.., |(of, _)| *of == id).map(|(_, connection)| connection).collect()
    }

    /// For estimates. It is not part of the accounted size, which MEMORY USAGE shows.
    pub fn bytes(&self) -> usize {
        let origins =
            self.origins.iter().map(|it| size_of::<Origin>() + it.dead_letter.len() + it.stream.len());
        size_of_val(&self.skipped[..]) + size_of_val(&self.unanswered[..]) + origins.sum::<usize>()
    }
}
