//! Combines a stream or a value that was loaded from a backup with the live one.

use rivermark_types::{EntryId, GroupName, StreamKey, UnixMillis, versions};

use super::StreamCounters;
use crate::codec::{wire_enum, wire_struct};
use crate::value::{End, ValueType};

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
    /// For a key of any type. The shard records what it has put back, and puts nothing back twice.
    Recorded(RecordedMerge),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedMerge {
    /// With `join`, a string is recorded even if the live one stays.
    pub options: CollectionMerge,
    /// The key is recorded for this point too. It differs from that of `options` in a run that ignores the earlier records.
    pub saved_point: u64,
    /// `None` for a stream.
    pub value_type: Option<ValueType>,
    /// How many entries the saved stream has. The loads leave out those that the live one has.
    pub entries: u64,
    /// Without it, a stream stays as it is if one of its groups would skip entries.
    pub groups: Option<GroupsChoice>,
}

/// Whether a group gets the entries that a merge puts behind its cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupsChoice {
    Deliver,
    Skip,
}

/// Groups, each with the number of its unfinished entries that a merge puts behind its cursor.
pub type Behind = Vec<(GroupName, u64)>;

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
    /// The same for any other key. The merge that has put a stream back has left out so many of its entries.
    MergedBefore {
        left_out: u64,
    },
    /// The live stream stays as it is, because [`RecordedMerge::groups`] is missing.
    Undecided(Behind),
    /// As `Merged`. The groups get or skip these entries, as [`RecordedMerge::groups`] says.
    Decided(Merged, Behind),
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
    /// How many entries it already had up to the backup's last id. In [`MergeMode::Recorded`], they count from the backup's first id, and
    /// include the later ones that its retention has removed as finished.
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
            MergeMode::Recorded(_) => versions::RECORDED_MERGES,
        }
    }
}

impl MergeMode {
    pub fn is_dry_run(self) -> bool {
        self == Self::DryRun || self.options().is_some_and(|options| options.is_dry_run)
    }

    /// `None` in the modes that make no record for a point.
    pub fn options(mut self) -> Option<CollectionMerge> {
        self.options_mut().copied()
    }

    pub fn options_mut(&mut self) -> Option<&mut CollectionMerge> {
        match self {
            Self::Collection(options) | Self::Recorded(RecordedMerge { options, .. }) => Some(options),
            Self::KeepGroups | Self::Whole | Self::DryRun | Self::Join => None,
        }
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
    RecordedMerge { options, saved_point, value_type, entries, groups }
    Join { end, is_compared }
    Joined { added, is_created, may_overlap }
}

wire_enum! {
    MergeMode { 0 => KeepGroups, 1 => Whole, 2 => DryRun, 3 => Join, 4 => Collection(merge), 5 => Recorded(merge) }
    GroupsChoice { 0 => Deliver, 1 => Skip }
    MergeResult {
        0 => Created, 1 => Merged(merged), 2 => Refused(refusal), 3 => Kept { is_equal }, 4 => LeftOut { members }, 5 => Joined(joined),
        6 => PartlyJoined { added }, 7 => JoinedBefore, 8 => MergedBefore { left_out }, 9 => Undecided(groups),
        10 => Decided(merged, groups)
    }
    MergeRefusal { 0 => Incomplete, 1 => Changed, 2 => Diverged, 3 => Retention, 4 => Suspended, 5 => WrongType, 6 => NotCompared }
}
