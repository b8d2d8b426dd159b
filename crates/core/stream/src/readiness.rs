//! Whether a blocked read would be served. No cold blob is read for that, so counts may be too high.

use rivermark_commands::command::Acknowledgement;
use rivermark_commands::value::ValueType;
use rivermark_commands::{Blobs, CachedOnly, NoBlobs};
use rivermark_types::limits::CLAIM_RECHECK_MS_MIN;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey, UnixMillis};

use crate::machine::Machine;
use crate::stream::Stream;
use crate::stream::entries::Finder;
use crate::stream::group::Group;

/// The most available entries that are counted for a blocked read. The host never tries more waiting readers
/// than this in one round.
const AVAILABLE_COUNTED_MAX: u64 = 65_536;

/// The most claimable entries that are counted. Each one takes a lookup in the stream.
const CLAIMABLE_COUNTED_MAX: usize = 1024;

/// What a blocked read of one stream waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// XREAD waits for entries above an id.
    Entries { key: StreamKey, after: EntryId },
    /// XREADGROUP `>` waits for entries above the group's cursor, or for the group to be removed.
    Group { key: StreamKey, group: GroupName },
    /// XREADGROUP `>` with CLAIM also waits for a pending entry that has been idle for long enough.
    Claim { key: StreamKey, group: GroupName, min_idle_ms: u64 },
}

/// Whether a blocked read would be served now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    Wait,
    /// The reader would be served, or refused because the group is missing or the key's slot has moved. If it would be refused, nothing
    /// is available.
    Ready {
        /// The number of entries it could read, counted only up to a limit.
        available: u64,
    },
}

pub fn readiness(
    machine: &Machine,
    now: UnixMillis,
    condition: &WaitCondition,
    blobs: &dyn Blobs,
) -> Readiness {
    readiness_after(machine, 0, now, condition, blobs)
}

/// How many elements a blocked pop of this type would find, after pushes of so many more. `None` if the key's slot has moved.
pub fn poppable(
    machine: &Machine,
    now: UnixMillis,
    key: &StreamKey,
    kind: ValueType,
    pushed: u64,
) -> Option<u64> {
    let view = machine.view(now, &NoBlobs);
    let count = match view.object(key) {
        None => pushed,
        Some(object) => {
            object.value().filter(|it| it.value_type() == kind).map_or(0, |it| it.length() as u64 + pushed)
        }
    };
    machine.owns(key).then_some(count)
}

/// Like [`readiness`], after so many XADDs to the stream. They do not count if they may be delayed or refused.
pub fn readiness_after(
    machine: &Machine,
    adds: u64,
    now: UnixMillis,
    condition: &WaitCondition,
    blobs: &dyn Blobs,
) -> Readiness {
    let (WaitCondition::Entries { key, .. }
    | WaitCondition::Group { key, .. }
    | WaitCondition::Claim { key, .. }) = condition;
    if !machine.owns(key) {
        return Readiness::Ready { available: 0 };
    }
    let blobs = &CachedOnly(blobs);
    let view = machine.view(now, blobs);
    let available = |key: &StreamKey, after: EntryId| {
        let Some(stream) = view.get(key) else { return 0 };
        let is_added_at_once =
            stream.options().is_none_or(|options| options.delay_field.is_none() && !options.full_error);
        // A cursor may be ahead of its stream.
        let added = if is_added_at_once && after <= stream.last_id { adds } else { 0 };
        stream.entries.count_after(after, AVAILABLE_COUNTED_MAX, blobs) + added
    };
    let (available, refused) = match condition {
        WaitCondition::Entries { key, after } => (available(key, *after), false),
        WaitCondition::Group { key, group } | WaitCondition::Claim { key, group, .. } => {
            match (view.get(key).and_then(|stream| Some((stream, stream.group(group)?))), condition) {
                (None, _) => (0, true),
                (Some((_, group)), _) if group.is_paused(view.now) => (0, false),
                (Some((_, group)), _) if group.policy.is_some() => {
                    let new = if group.is_queue_full() { 0 } else { available(key, group.last_id) };
                    ((new + group.pending.ready()).min(group.shared_capacity()), false)
                }
                (Some((stream, group)), WaitCondition::Claim { min_idle_ms, .. }) => (
                    available(key, group.last_id) + claimable(stream, group, *min_idle_ms, view.now, blobs),
                    false,
                ),
                (Some((_, group)), _) => (available(key, group.last_id), false),
            }
        }
    };
    if available > 0 || refused { Readiness::Ready { available } } else { Readiness::Wait }
}

/// How many of a group's available entries its policy lets one reader take.
pub fn reader_quota(
    machine: &Machine,
    (key, group): (&StreamKey, &GroupName),
    consumer: &ConsumerName,
    acknowledgement: Acknowledgement,
    blobs: &dyn Blobs,
) -> u64 {
    let found = machine.keyspace.get(key).and_then(|stream| Some((stream, stream.group(group)?)));
    let Some((stream, group)) = found.filter(|(_, group)| group.policy.is_some()) else {
        return u64::MAX;
    };
    let capacity = group.capacity(group.consumers.id(consumer));
    match acknowledgement {
        Acknowledgement::Explicit => capacity,
        Acknowledgement::Implicit => {
            stream.entries.count_after(group.last_id, capacity.min(AVAILABLE_COUNTED_MAX), &CachedOnly(blobs))
        }
    }
}

/// When to call [`readiness`] again even though no effect asks for it: time alone can make pending
/// entries claimable. `None` if time changes nothing. Until that instant, a later batch can end the wait
/// only with an effect. If nothing is ready then, call this again.
pub fn recheck_at(
    machine: &Machine,
    now: UnixMillis,
    condition: &WaitCondition,
    blobs: &dyn Blobs,
) -> Option<UnixMillis> {
    let WaitCondition::Claim { key, group, min_idle_ms } = condition else { return None };
    let blobs = &CachedOnly(blobs);
    let view = machine.view(now, blobs);
    let stream = view.get(key)?;
    // A policy has timers of its own.
    let group = stream.group(group).filter(|group| group.policy.is_none())?;
    let mut finder = Finder::new(&stream.entries, blobs);
    let oldest = group.pending.by_claim_order().find(|(id, _)| may_exist(&mut finder, *id));
    let from = oldest.map_or(view.now, |(_, record)| record.delivery_time.min(view.now));
    let soonest = view.now.get().saturating_add(CLAIM_RECHECK_MS_MIN);
    Some(UnixMillis::new(from.get().saturating_add(*min_idle_ms).max(soonest)))
}

/// The number of entries that could be claimed, counted only up to a limit.
fn claimable(stream: &Stream, group: &Group, min_idle_ms: u64, now: UnixMillis, blobs: &dyn Blobs) -> u64 {
    let idle = group.pending.by_claim_order().take_while(|(_, record)| record.is_idle_for(min_idle_ms, now));
    let mut finder = Finder::new(&stream.entries, blobs);
    idle.filter(|(id, _)| may_exist(&mut finder, *id)).take(CLAIMABLE_COUNTED_MAX).count() as u64
}

/// An entry that is not in memory counts as there. The attempt that this causes fetches it.
fn may_exist(finder: &mut Finder<'_>, id: EntryId) -> bool {
    !matches!(finder.locate(id), Ok(None))
}
