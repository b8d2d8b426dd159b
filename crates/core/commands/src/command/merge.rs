//! Combines a stream or a value that was loaded from a backup with the live one.

use rivermark_types::{EntryId, GroupName, StreamKey, UnixMillis, versions};

use super::StreamCounters;
use crate::codec::{wire_enum, wire_struct};
use crate::value::End;

/// The outcome is an encoded [`MergeResult`]. `from` is gone afterwards, unless that is [`MergeResult::PartlyJoined`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// A temporary key in the slot of `to`, with these counters and this many records.
    pub from: StreamKey,
    pub counters: StreamCounters,
    pub records: u64,
    pub to: StreamKey,
    /// The first id that the live stream had before the loads, which left out the later blocks.
    pub first_id: Option<EntryId>,
    /// Applies only if there is no live stream.
    pub deadline: Option<UnixMillis>,
    pub mode: MergeMode,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MergeMode {
    /// Live groups stay as they are. The other modes need `versions::MERGED_GROUPS`.
    #[default]
    KeepGroups,
    Whole,
    /// The result is that of `Whole`, but the live key stays as it is.
    DryRun,
    /// As `Whole`, but a live list or sorted set also gets the saved members that it lacks. A list gets them at its right end.
    /// A string with an integer is raised to the saved one. This suits the unique ids and the counter of a BullMQ queue.
    Join,
    /// For a list, a set, a sorted set or a hash. The shard records what it has put back.
    Collection(CollectionMerge),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionMerge {
    /// The id of the backup or of the archived point.
    pub point: u64,
    pub point_time: UnixMillis,
    /// `None` to leave a live collection as it is.
    pub join: Option<Join>,
    pub is_dry_run: bool,
}

/// Adds the saved members to a live collection, once for each point. The live score of a member, or value of a field, stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Join {
    /// Where a list gets the saved items.
    pub end: End,
    /// Whether the items that the live list has were left out of the loaded one.
    pub is_compared: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeResult {
    /// There was no live stream, so the loaded one has got its name, unless its deadline has passed.
    Created,
    Merged(Merged),
    /// The key has a live value of the same type, which stays as it is.
    Kept {
        is_equal: bool,
    },
    Refused(MergeRefusal),
    /// The key has a live collection that differs, and stays as it is. It lacks at most so many of the saved members.
    LeftOut {
        members: u64,
    },
    Joined(Joined),
    /// The same command adds more members.
    PartlyJoined {
        added: u64,
    },
    /// The collection of this point has been put back before, so nothing was added.
    JoinedBefore,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    /// In a dry run, an upper limit.
    pub added: u64,
    /// Whether there was no live collection.
    pub is_created: bool,
    /// Whether the key may have had saved members since the point, so that workers may have taken some.
    pub may_overlap: bool,
}

/// What the live stream has got.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// Or the members that a value has got.
    pub entries: u64,
    pub delayed: u64,
    pub groups: u64,
    /// How many entries it already had up to the backup's last id.
    pub present: u64,
    /// Live groups whose cursor differs from that in the backup.
    pub cursors: Vec<Cursors>,
    pub restored: Vec<RestoredGroup>,
}

/// What a live group has got from the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredGroup {
    pub group: GroupName,
    pub has_policy: bool,
    /// Whether it keeps a live policy that differs from the saved one.
    pub policy_differs: bool,
    /// With the number of pending entries.
    pub cursor: Option<(EntryId, u64)>,
}

impl Merge {
    pub fn version(&self) -> u32 {
        match self.mode {
            MergeMode::KeepGroups => versions::ACCOUNTS,
            MergeMode::Whole | MergeMode::DryRun => versions::MERGED_GROUPS,
            MergeMode::Join => versions::JOINED_VALUES,
            MergeMode::Collection(_) => versions::JOINED_COLLECTIONS,
        }
    }
}

impl MergeMode {
    pub fn is_dry_run(self) -> bool {
        matches!(self, Self::DryRun | Self::Collection(CollectionMerge { is_dry_run: true, .. }))
    }
}

impl Merged {
    pub fn is_change(&self) -> bool {
        self.entries + self.delayed + self.groups > 0 || !self.restored.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursors {
    pub group: GroupName,
    pub live: EntryId,
    pub saved: EntryId,
    /// The oldest entry that was pending in the backup.
    pub first_pending: Option<EntryId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeRefusal {
    /// The temporary key does not hold what was loaded.
    Incomplete,
    /// The live stream no longer begins at `first_id`.
    Changed,
    /// The live stream does not continue the loaded one.
    Diverged,
    /// The live stream's retention would remove the entries.
    Retention,
    /// One of the streams is being imported, or has damaged entries.
    Suspended,
    /// The live key has another type.
    WrongType,
    /// The live list may have some of the saved items, so a join needs [`Join::is_compared`].
    NotCompared,
}

wire_struct! {
    Merge { from, counters, records, to, mode: extended, first_id, deadline }
    Merged { entries, delayed, groups, present, cursors, restored: extended }
    RestoredGroup { group, has_policy, policy_differs, cursor }
    Cursors { group, live, saved, first_pending }
    CollectionMerge { point, point_time, join, is_dry_run }
    Join { end, is_compared }
    Joined { added, is_created, may_overlap }
}

wire_enum! {
    MergeMode { 0 => KeepGroups, 1 => Whole, 2 => DryRun, 3 => Join, 4 => Collection(merge) }
    MergeResult {
        0 => Created, 1 => Merged(merged), 2 => Refused(refusal), 3 => Kept { is_equal }, 4 => LeftOut { members }, 5 => Joined(joined),
        6 => PartlyJoined { added }, 7 => JoinedBefore
    }
    MergeRefusal { 0 => Incomplete, 1 => Changed, 2 => Diverged, 3 => Retention, 4 => Suspended, 5 => WrongType, 6 => NotCompared }
}
