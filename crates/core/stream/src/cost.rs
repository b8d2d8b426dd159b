//! Cheap estimates of the cost of commands.
//!
//! The estimates only decide on which thread work is done, and whether in slices, never what the result is.
//! They read no cold blob, so the view must have [`rivermark_commands::CachedOnly`] blobs.
//! A step is the work for one entry, pending entry, group or key: about a microsecond.

use rivermark_commands::Command;
use rivermark_commands::allowance::ReplySize;
use rivermark_commands::command::{
    ConsumerRef, GroupReadFrom, GroupRef, MigrationCommand, References, Trim, TrimKeep, XAdd, XReadGroup,
    XTrim,
};
use rivermark_commands::policy::Notations;
use rivermark_types::limits::{LIGHT_STEPS_MAX, SLICE_ENTRIES, TIMER_STEPS_PER_BATCH};
use rivermark_types::{DatabaseIndex, EntryId, StreamKey};

use crate::queues::Due;
use crate::sizes::STEP_BYTES;
use crate::sizes::steps_of_bytes;
use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::stream::group::Group;
use crate::stream::group_policy::selection::{Selector, Verdict};
use crate::stream::trim::{lowest_cursor, removed_max};
use crate::view::View;

/// A count up to this is used as the estimate, without looking at the stream.
const SMALL_COUNT_MAX: u64 = 128;

/// About as many streams as a batch usually adds to.
const TRIM_CACHE_SIZE: usize = 32;

/// The steps of each command of a batch. Producers repeat a trim with every XADD, so its cost is remembered.
pub(crate) fn of_each(
    view: &View<'_>,
    commands: &[Command],
    steps: fn(&View<'_>, &Command) -> u64,
) -> impl Iterator<Item = u64> {
    let mut known: [Option<(&XAdd, u64)>; TRIM_CACHE_SIZE] = [None; TRIM_CACHE_SIZE];
    commands.iter().map(move |command| {
        let Command::XAdd(add @ XAdd { trim: Some(_), .. }) = command else {
            return steps(view, command).max(1);
        };
        let position = add.key.position();
        match &mut known[position.get() as usize % TRIM_CACHE_SIZE] {
            Some((earlier, steps)) if earlier.key.position() == position && earlier.trim == add.trim => {
                *steps
            }
            place => place.insert((add, steps(view, command).max(1))).1,
        }
    })
}

/// Timers have a budget, but an XADD first appends everything that is due in its stream.
pub(crate) fn of_timers(view: &View<'_>, due: &Due, commands: &[Command]) -> u64 {
    let named =
        due.delays.iter().filter(|key| commands.iter().flat_map(Command::keys).any(|named| named == *key));
    let overdue = named.filter_map(|key| view.get(key)).flat_map(|stream| stream.due_entries(view.now));
    TIMER_STEPS_PER_BATCH + overdue.take(LIGHT_STEPS_MAX as usize).count() as u64
}

pub(crate) fn of_groups(view: &View<'_>, key: &StreamKey) -> u64 {
    view.get(key).map_or(0, |stream| stream.groups.len() as u64)
}

pub(crate) fn of_deletion(view: &View<'_>, key: &StreamKey, ids: &[EntryId], references: References) -> u64 {
    let groups = of_groups(view, key);
    groups + (ids.len() as u64).saturating_mul(if references == References::Keep { 1 } else { 1 + groups })
}

/// The pending entries of a consumer's whole group.
pub(crate) fn of_pending(view: &View<'_>, ConsumerRef { key, group, .. }: &ConsumerRef) -> u64 {
    view.get(key).and_then(|stream| stream.group(group)).map_or(0, |group| group.pending.len() as u64)
}

pub(crate) fn of_all_pending(view: &View<'_>, key: &StreamKey) -> u64 {
    view.get(key).map_or(0, |stream| stream.groups.values().map(|group| 1 + group.pending.len() as u64).sum())
}

pub(crate) fn of_ordered(view: &View<'_>, GroupRef { key, group }: &GroupRef) -> u64 {
    let group = view.get(key).and_then(|stream| stream.group(group));
    1 + group.filter(|group| group.is_ordered()).map_or(0, |group| group.pending.len() as u64)
}

pub(crate) fn of_consumer(view: &View<'_>, ConsumerRef { key, group, consumer }: &ConsumerRef) -> u64 {
    let consumer = view.get(key).and_then(|stream| stream.group(group)?.consumers.find(consumer));
    consumer.map_or(0, |consumer| consumer.pending.len() as u64)
}

pub(crate) fn of_flush(view: &View<'_>, database: DatabaseIndex) -> u64 {
    if view.keyspace.has_only(database) { 1 } else { view.keyspace.len() as u64 }
}

pub(crate) fn of_migration(view: &View<'_>, command: &MigrationCommand) -> u64 {
    let keys = match command {
        MigrationCommand::Detach { id, .. } if *id > view.bounds.slot_epoch => view.keyspace.len(),
        MigrationCommand::Attach { id, .. } if let Some(image) = view.migration.offered_for(*id) => {
            view.keyspace.len() + image.keyspace.len() + image.letters.iter().len()
        }
        MigrationCommand::SetMap(_) | MigrationCommand::Detach { .. } | MigrationCommand::Attach { .. } => 0,
    };
    keys as u64 + of_held(view)
}

pub(crate) fn of_held(view: &View<'_>) -> u64 {
    let held = &view.cross_shard.held;
    (held.iter().len() + held.memory_bytes() / STEP_BYTES) as u64
}

/// How much a trim removes.
struct Extent<'a> {
    view: &'a View<'a>,
    stream: &'a Stream,
    per_block: u64,
    /// The entries beyond what it keeps.
    excess: u64,
    /// The entries that the trim's limit allows.
    removed: u64,
}

impl<'a> Extent<'a> {
    fn of(view: &'a View<'a>, key: &StreamKey, trim: &Trim) -> Option<Self> {
        let stream = view.get(key)?;
        let per_block = stream.length().div_ceil(stream.entries.block_count().max(1) as u64).max(1);
        let empty = Self { view, stream, per_block, excess: 0, removed: 0 };
        let excess = match trim.keep {
            TrimKeep::MaxLength(max) => stream.length().saturating_sub(max),
            TrimKeep::MinId(min) => empty.below(min),
        };
        Some(Self { excess, removed: excess.min(removed_max(trim, view.settings)), ..empty })
    }

    fn below(&self, id: EntryId) -> u64 {
        self.stream.entries.count_before(id, (LIGHT_STEPS_MAX + 1) * self.per_block, self.view.blobs)
    }

    fn blocks(&self) -> u64 {
        self.removed / self.per_block
    }

    /// Groups copy the jobs that they own.
    fn of_jobs(&self) -> u64 {
        let Self { stream, removed, .. } = *self;
        if removed == 0 || !stream.groups.have_policies() {
            return 0;
        }
        let each = 1 + steps_of_bytes(stream.entries.memory_bytes()) / stream.length().max(1);
        let owning = stream.groups.values().filter(|group| group.owns_jobs());
        owning.map(|group| removed.min(group.pending.len() as u64) * each).sum()
    }
}

pub(crate) fn of_trim(view: &View<'_>, key: &StreamKey, trim: &Trim) -> u64 {
    let Some(extent @ Extent { stream, excess, removed, .. }) = Extent::of(view, key, trim) else { return 0 };
    match trim.references {
        References::Keep => extent.blocks() + extent.of_jobs(),
        References::Drop => removed + stream.groups.len() as u64,
        // Entries that have to stay do not count towards the limit. Those that are not delivered yet are not looked at.
        References::Acknowledged => {
            let seen = if excess <= SLICE_ENTRIES {
                excess
            } else {
                excess.min(extent.below(lowest_cursor(stream)))
            };
            seen + stream.groups.len() as u64
        }
    }
}

/// With KEEPREF, a slice removes any number of blocks that hold no job.
pub(crate) fn of_trim_slice(view: &View<'_>, XTrim { key, trim }: &XTrim) -> u64 {
    let extent = (trim.references == References::Keep).then(|| Extent::of(view, key, trim)).flatten();
    SLICE_ENTRIES + of_groups(view, key) + extent.map_or(0, |extent| extent.blocks())
}

/// A slice delivers at most `quota` entries.
pub(crate) fn of_group_read(view: &View<'_>, read: &XReadGroup, quota: u64) -> u64 {
    let passed =
        read.streams.iter().filter(|(_, from)| *from == GroupReadFrom::New).filter_map(|(key, _)| {
            let stream = view.keyspace.get(key).filter(|stream| stream.groups.have_policies())?;
            of_selection(view, stream, stream.group(&read.group)?)
        });
    passed.sum::<u64>() + of_delivery(view, read).min(quota)
}

const JSON_BYTES_PER_STEP: u64 = 256;

/// The entries that a read passes before its first new one. If those fill a slice, it may search much further.
fn of_selection(view: &View<'_>, stream: &Stream, group: &Group) -> Option<u64> {
    let selector = Selector::new(group.selection()?, group);
    let mut passed = 0;
    let mut has_ended = false;
    let span = Span::starting_at(group.last_id.successor()?, SLICE_ENTRIES);
    let parses_json = group.selection()?.notations != Notations::default();
    // A missing block leaves the end open.
    let _ = stream.entries.visit(span, view.blobs, |entry| {
        if parses_json {
            passed += entry.kept_bytes() / JSON_BYTES_PER_STEP;
        }
        has_ended = passed > LIGHT_STEPS_MAX
            || matches!(selector.decide(entry, &group.pending), Verdict::Deliver(_) | Verdict::Stop);
        passed += 1;
        !has_ended
    });
    Some(if has_ended {
        passed
    } else {
        stream.entries.count_after(group.last_id, LIGHT_STEPS_MAX + 1, view.blobs).max(passed)
    })
}

fn of_delivery(view: &View<'_>, read: &XReadGroup) -> u64 {
    let wanted = [read.count, read.budget.entries].into_iter().flatten().fold(LIGHT_STEPS_MAX + 1, u64::min);
    if wanted <= SMALL_COUNT_MAX && read.streams.len() == 1 {
        return wanted;
    }
    let available = |(key, from): &(StreamKey, GroupReadFrom)| {
        let stream = view.get(key)?;
        let group = stream.group(&read.group)?;
        let pending = group.pending.len() as u64;
        Some(match from {
            GroupReadFrom::Pending(_) => pending,
            GroupReadFrom::New => {
                stream.entries.count_after(group.last_id, wanted, view.blobs)
                    + read.claim_min_idle_ms.map_or(group.pending.ready(), |_| pending)
            }
        })
    };
    read.streams.iter().filter_map(available).map(|available| available.min(wanted)).sum()
}
