//! The room on a node's disk. [`Room::of`] computes it from measurements, and every decision about disk space asks the result.
//!
//! | part | meaning |
//! |---|---|
//! | free | may be written before the node refuses writes |
//! | reserved | stays empty for the log, for collecting garbage and for the next snapshot |
//! | reclaimable | is in use, but the node frees it by itself when it is short of space |
//! | pinned | is deleted, but a clone still reads it. The node revokes the clone when it is short of space |

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// The planner never fills more than this of a node's memory or disk.
pub const FILL_PERCENT_MAX: u64 = 80;
/// The reserve of a file system that others have mostly filled. It is enough for three nodes to open their next log segments, and to
/// write their snapshots.
const SHARED_RESERVE: u64 = GIB / 2;
/// What a large file leaves for the next two segments of the log. Without those, the node would stop.
const NEXT_SEGMENTS_BYTES: u64 = 128 * MIB;
/// The log grows beyond this size only while the disk has room.
const UNRECLAIMABLE_LOG_BYTES: u64 = 384 * MIB;

/// What a node has measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    pub log_bytes: u64,
    pub snapshot_bytes: u64,
    pub history_bytes: u64,
    /// The part of the history that only clones need.
    pub pinned_bytes: u64,
    /// Entries that are still in memory. They count as written.
    pub fresh_bytes: u64,
    /// The predicted size of the largest snapshot that would be taken now.
    pub next_snapshot_bytes: u64,
    /// Snapshots that are being written or received, or were replaced while they are sent. Their space comes back by itself, and
    /// is in no other field.
    pub transient_bytes: u64,
    /// The free space of the file system; `u64::MAX` if it is not known.
    pub available_bytes: u64,
    pub total_bytes: u64,
}

impl DiskUsage {
    /// An empty directory on a file system of unknown size.
    pub const UNKNOWN: Self = Self {
        log_bytes: 0,
        snapshot_bytes: 0,
        history_bytes: 0,
        pinned_bytes: 0,
        fresh_bytes: 0,
        next_snapshot_bytes: 0,
        transient_bytes: 0,
        available_bytes: u64::MAX,
        total_bytes: u64::MAX,
    };

    /// By how much the disk, and `maxdisk` if it is set, must grow before a node that is short accepts writes again. The reserve
    /// grows with them.
    pub fn missing_bytes(&self, maxdisk: u64) -> u64 {
        let is_short_with = |more: u64| {
            let available_bytes = self.available_bytes.saturating_add(more);
            let grown = Self { available_bytes, total_bytes: self.total_bytes.saturating_add(more), ..*self };
            Room::of(&grown, if maxdisk > 0 { maxdisk.saturating_add(more) } else { 0 }, true).is_short
        };
        let mut candidates = 0..1_u64 << 50;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            if is_short_with(middle) {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        candidates.start
    }
}

/// The bytes of a data directory, measured against the limit that leaves it the least room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    pub used: u64,
    /// The part of `used` that is the log.
    pub log: u64,
    /// The part of `used` that only clones need.
    pub pinned: u64,
    /// `None` without `maxdisk`, if the size of the file system is unknown.
    pub limit: Option<u64>,
    pub reserve: u64,
    /// The size of the largest snapshot that leaves the log its usual room, once the unfinished ones have ended.
    pub planned_snapshot_max: u64,
    /// Whether less than the reserve is left.
    pub is_short: bool,
    /// Whether the limit is that of a file system which others have mostly filled.
    pub is_shared: bool,
    /// The free space and the size of the file system. `maxdisk` does not limit a file that is being written.
    pub file_system: (u64, u64),
}

impl Room {
    pub const UNLIMITED: Self = Self {
        used: 0,
        log: 0,
        pinned: 0,
        limit: None,
        reserve: 0,
        planned_snapshot_max: u64::MAX,
        is_short: false,
        is_shared: false,
        file_system: (u64::MAX, u64::MAX),
    };

    /// `maxdisk` is 0 if it is not set. A node that `was_short` needs a little more than its reserve to accept writes again.
    pub fn of(usage: &DiskUsage, maxdisk: u64, was_short: bool) -> Self {
        let own = usage.log_bytes + usage.snapshot_bytes + usage.history_bytes;
        let used = own + usage.fresh_bytes;
        let unlimited = Self {
            used,
            log: usage.log_bytes,
            pinned: usage.pinned_bytes,
            planned_snapshot_max: match usage.available_bytes {
                u64::MAX => u64::MAX,
                available => file_max(available + usage.transient_bytes, NEXT_SEGMENTS_BYTES),
            },
            file_system: (usage.available_bytes, usage.total_bytes),
            ..Self::UNLIMITED
        };
        let within = |limit: u64, reserve: u64, margin: u64, is_shared: bool| Self {
            limit: Some(limit),
            reserve,
            // Without the margin, each small file that is collected would start and stop the producers.
            is_short: limit.saturating_sub(used) < reserve + if was_short { margin } else { 0 }
                || limit < used,
            is_shared,
            ..unlimited
        };
        let of_file_system =
            (usage.total_bytes != u64::MAX && usage.available_bytes != u64::MAX).then(|| {
                let others = usage.total_bytes.saturating_sub(usage.available_bytes + usage.transient_bytes);
                let is_shared = used < others / 2;
                let least = least_reserve(usage.total_bytes, is_shared);
                let for_snapshot = needed_for_file(usage.next_snapshot_bytes);
                let reserve = least.max(for_snapshot);
                // That is what the reserve is for. The rest of it must stay free for the log.
                let for_log = for_snapshot - usage.next_snapshot_bytes;
                let transient = usage.transient_bytes.min(reserve - for_log);
                within(own.saturating_add(usage.available_bytes) + transient, reserve, least / 16, is_shared)
            });
        // An unfinished snapshot does not count towards `maxdisk`.
        let least = least_reserve(maxdisk, false);
        let limits = of_file_system
            .into_iter()
            .chain((maxdisk > 0).then(|| within(maxdisk, least, least / 16, false)));
        let tightest =
            limits.min_by_key(|room| (!room.is_short, room.is_short && room.is_shared, room.free()));
        tightest.unwrap_or(unlimited)
    }

    /// How much more may be written before the node refuses writes. `None` without a limit.
    pub fn free(&self) -> Option<u64> {
        Some(self.limit?.saturating_sub(self.used.saturating_add(self.reserve)))
    }

    pub fn reclaimable(&self) -> u64 {
        self.log.saturating_sub(UNRECLAIMABLE_LOG_BYTES)
    }

    /// What the node cannot give up.
    pub fn needed(&self) -> u64 {
        self.used.saturating_sub(self.reclaimable() + self.pinned)
    }

    /// Whether the clones that pin files must be revoked. That begins before the reserve is reached, so that they cost no write.
    pub fn needs_pinned(&self) -> bool {
        self.pinned > 0
            && (self.is_short || self.free().is_some_and(|free| free < self.pinned.min(self.reserve / 4)))
    }

    /// Whether less than half of the reserve is left.
    pub fn is_critical(&self) -> bool {
        self.limit.is_some_and(|limit| limit.saturating_sub(self.used) < self.reserve / 2)
    }

    /// Whether the file system has little more than the log needs.
    pub fn is_exhausted(&self) -> bool {
        let (available, total) = self.file_system;
        available < (2 * NEXT_SEGMENTS_BYTES).min(total / 4)
    }

    /// Whether the log may keep spare segments. They must not be the reason why writes are refused.
    pub fn allows_spare_segments(&self) -> bool {
        self.free().is_none_or(|free| free >= NEXT_SEGMENTS_BYTES)
    }

    /// Whether the planner may let the node need so many bytes.
    pub fn can_hold(&self, needed: u64) -> bool {
        self.limit
            .is_none_or(|limit| !exceeds_fill(needed, limit) && limit.saturating_sub(needed) >= self.reserve)
    }

    /// How much the planner lacks for a snapshot of this size.
    pub fn missing_for_planned_snapshot(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.planned_snapshot_max)
    }

    /// How large a history file may become that is begun now.
    pub fn history_file_max(&self) -> u64 {
        file_max(self.file_system.0, NEXT_SEGMENTS_BYTES)
    }

    /// How large a snapshot may become that is begun now. Writes are refused before a snapshot would leave the log less than its usual
    /// room, and the snapshot must then still fit.
    pub fn snapshot_max(&self) -> u64 {
        file_max(self.file_system.0, NEXT_SEGMENTS_BYTES / 4)
    }

    /// By how much the disk must grow for a snapshot that is above [`Self::snapshot_max`].
    pub fn missing_for_snapshot(&self, bytes: u64) -> u64 {
        needed_for_file(bytes).saturating_sub(self.snapshot_max())
    }
}

/// Whether more than [`FILL_PERCENT_MAX`] of a limit is used.
pub fn exceeds_fill(used: u64, limit: u64) -> bool {
    u128::from(used) * 100 > u128::from(limit) * u128::from(FILL_PERCENT_MAX)
}

fn least_reserve(size: u64, is_shared: bool) -> u64 {
    if is_shared { SHARED_RESERVE.min(size / 4) } else { (size / 20).clamp(GIB, 16 * GIB).min(size / 3) }
}

/// On a disk that is nearly full already, a file may take half of the rest, because space is freed by writing a snapshot or by
/// rewriting a file.
fn file_max(available: u64, kept_free: u64) -> u64 {
    available.saturating_sub(kept_free).max(available / 2)
}

/// The free space with which a file of this size leaves the log its usual room.
fn needed_for_file(bytes: u64) -> u64 {
    bytes + bytes.min(NEXT_SEGMENTS_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In MiB.
    fn disk(total: u64, own: u64, others: u64) -> DiskUsage {
        DiskUsage {
            log_bytes: own * MIB / 2,
            snapshot_bytes: own * MIB / 4,
            history_bytes: own * MIB / 4,
            available_bytes: (total - own - others) * MIB,
            total_bytes: total * MIB,
            ..DiskUsage::UNKNOWN
        }
    }

    #[test]
    fn the_reserve_is_a_twentieth_within_bounds() {
        for (size, reserve) in [(1500, 500), (4096, 1024), (40_000, 2000), (1 << 20, 16_384)] {
            assert_eq!(Room::of(&disk(size, 100, 0), 0, false).reserve, reserve * MIB, "{size}");
            assert_eq!(Room::of(&disk(1 << 30, 100, 0), size * MIB, false).reserve, reserve * MIB, "{size}");
        }
    }

    #[test]
    fn a_node_is_short_of_space_below_its_reserve() {
        // The reserve of the file system is 2,000 MiB.
        for (case, own, others, fresh, maxdisk, was_short, expected) in [
            ("at the reserve", 38_000, 0, 0, 0, false, (40_000, false)),
            ("below it", 38_001, 0, 0, 0, false, (40_000, true)),
            ("fresh blobs", 37_900, 0, 101, 0, false, (40_000, true)),
            ("hardly any space came back", 37_900, 0, 0, 0, true, (40_000, true)),
            ("enough came back", 37_800, 0, 0, 0, true, (40_000, false)),
            ("half is its own", 19_500, 19_500, 0, 0, false, (20_500, true)),
            ("less than half", 19_499, 19_501, 0, 0, false, (20_499, false)),
            ("at the reserve of a shared one", 1000, 38_488, 0, 0, false, (1512, false)),
            ("below that", 1000, 38_489, 0, 0, false, (1511, true)),
            ("within maxdisk", 1000, 0, 0, 1500, false, (1500, false)),
            ("near maxdisk", 1000, 0, 1, 1500, false, (1500, true)),
            ("maxdisk holds whatever others use", 1001, 38_999, 0, 1500, false, (1500, true)),
            ("maxdisk beyond the file system", 38_001, 0, 0, 90_000, false, (40_000, true)),
        ] {
            let usage = DiskUsage { fresh_bytes: fresh * MIB, ..disk(40_000, own, others) };
            let room = Room::of(&usage, maxdisk * MIB, was_short);
            assert_eq!((room.limit, room.is_short), (Some(expected.0 * MIB), expected.1), "{case}");
        }
    }

    #[test]
    fn the_reserve_holds_the_next_snapshot_also_while_that_is_written() {
        // The least reserve is 1,024 MiB.
        for (case, snapshot, free, written, is_short) in [
            ("a small snapshot changes nothing", 800, 1024, 0, false),
            ("a large one just fits", 1400, 1528, 0, false),
            ("it would not", 1400, 1527, 0, true),
            ("it is almost written", 1400, 228, 1300, false),
            ("the log has grown meanwhile", 1400, 227, 1300, true),
            ("two at once leave the log no room", 1400, 127, 2000, true),
        ] {
            let usage = DiskUsage {
                next_snapshot_bytes: snapshot * MIB,
                transient_bytes: written * MIB,
                ..disk(6000, 6000 - free - written, written)
            };
            assert_eq!(Room::of(&usage, 0, false).is_short, is_short, "{case}");
        }
    }

    #[test]
    fn the_missing_space_is_just_enough_to_accept_writes_again() {
        let usage = DiskUsage { next_snapshot_bytes: 1400 * MIB, ..disk(4381, 3320, 0) };
        assert_eq!(usage.missing_bytes(0), (1400 + 128 + 64 - 1061) * MIB);
        let missing = disk(1 << 20, 1100, 0).missing_bytes(1500 * MIB);
        let is_short = |more| Room::of(&disk(1 << 20, 1100, 0), 1500 * MIB + more, true).is_short;
        assert_eq!([missing - MIB, missing].map(is_short), [true, false]);
    }

    #[test]
    fn a_file_system_of_unknown_size_sets_no_limit() {
        let usage = DiskUsage { available_bytes: u64::MAX, total_bytes: u64::MAX, ..disk(100, 100, 0) };
        let limit = |maxdisk| Room::of(&usage, maxdisk, false);
        assert_eq!((limit(0).limit, limit(0).is_short, limit(1).is_short), (None, false, true));
    }

    #[test]
    fn pinned_files_are_needed_shortly_before_they_cost_a_write() {
        // The reserve is 500 MiB, so writes are refused above 1,000 MiB.
        for (case, used, pinned, is_needed) in [
            ("far from the limit", 800, 700, false),
            ("near it", 876, 700, true),
            ("near it, with less pinned than is free", 900, 100, false),
            ("at it", 1000, 1, true),
            ("a full node without pins", 1400, 0, false),
        ] {
            let usage = DiskUsage { pinned_bytes: pinned * MIB, ..disk(1 << 20, used, 0) };
            assert_eq!(Room::of(&usage, 1500 * MIB, false).needs_pinned(), is_needed, "{case}");
        }
    }

    #[test]
    fn the_planner_counts_neither_pinned_files_nor_a_long_log() {
        let room =
            Room::of(&DiskUsage { pinned_bytes: 100 * MIB, ..disk(1 << 20, 2000, 0) }, 4000 * MIB, false);
        assert_eq!([room.reclaimable(), room.needed()], [616 * MIB, 1284 * MIB]);
        assert_eq!([2976, 2977].map(|needed| room.can_hold(needed * MIB)), [true, false]);
    }
}
