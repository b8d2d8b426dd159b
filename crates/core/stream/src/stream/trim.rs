//! Trimming by MAXLEN and MINID, exactly or by whole blocks, with the same results as `streamTrim` in Redis's
//! t_stream.c.

use std::collections::BTreeSet;

use rivermark_commands::command::{References, Settings, Trim, TrimKeep, TrimPrecision};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{EntryId, GroupName, versions};

use crate::stream::Stream;
use crate::stream::group::Group;

/// How many full blocks of entries `~` may remove without LIMIT.
const BUDGET_BLOCKS: u64 = 100;
/// How many entries `~` may remove without LIMIT if blocks may have any number of entries.
const BUDGET_UNBOUNDED: u64 = 10_000;
const BUDGET_MAX: u64 = 1_000_000;

/// Trims a stream from the front and returns how many entries were removed. Trimming leaves no tombstones.
pub(crate) fn trim(stream: &mut Stream, trim: &Trim, settings: &Settings, version: u32) -> u64 {
    let budget = removed_max(trim, settings);
    let removed = match trim.references {
        References::Keep => trim_blocks(stream, trim, budget),
        References::Drop | References::Acknowledged => {
            trim_entries(stream, trim, version, budget, EntryId::MIN, u64::MAX).0
        }
    };
    if removed > 0 {
        stream.refresh_first_id();
    }
    removed
}

/// Looks at about [`SLICE_ENTRIES`] entries from an id on. Returns how many were removed and, if there is more, how and
/// where to continue.
pub(crate) fn trim_slice(
    stream: &mut Stream,
    trim: &Trim,
    settings: &Settings,
    version: u32,
    from: EntryId,
) -> (u64, Option<(Trim, EntryId)>) {
    let budget = removed_max(trim, settings);
    let (removed, next) = trim_entries(stream, trim, version, budget, from, SLICE_ENTRIES);
    if removed > 0 {
        stream.refresh_first_id();
    }
    let precision = match trim.precision {
        TrimPrecision::Exact => TrimPrecision::Exact,
        TrimPrecision::Blocks { .. } => TrimPrecision::Blocks { limit: Some(budget - removed) },
    };
    // A limit of zero would mean none.
    (removed, next.filter(|_| removed < budget).map(|next| (Trim { precision, ..*trim }, next)))
}

/// No entry above this id has been delivered to all groups.
pub(crate) fn lowest_cursor(stream: &Stream) -> EntryId {
    stream.groups.values().map(|group| group.last_id).min().unwrap_or(EntryId::MAX)
}

/// How many entries a trim may remove.
pub(crate) fn removed_max(trim: &Trim, settings: &Settings) -> u64 {
    match trim.precision {
        TrimPrecision::Exact | TrimPrecision::Blocks { limit: Some(0) } => u64::MAX,
        TrimPrecision::Blocks { limit: Some(limit) } => limit,
        TrimPrecision::Blocks { limit: None } => default_budget(settings),
    }
}

/// Removes whole blocks, and if trimming is exact, also entries at the front of one more block.
fn trim_blocks(stream: &mut Stream, trim: &Trim, budget: u64) -> u64 {
    let mut removed = 0u64;
    while let Some(block) = stream.entries.first_block() {
        let length = stream.length();
        let live = u64::from(block.live());
        let removes_block = match trim.keep {
            TrimKeep::MaxLength(max) if length <= max => break,
            TrimKeep::MaxLength(max) => length - live >= max,
            TrimKeep::MinId(min) => block.last() < min,
        };
        if removed + live > budget {
            break;
        }
        if removes_block {
            removed += u64::from(stream.entries.remove_first_block());
            continue;
        }
        if trim.precision == TrimPrecision::Exact {
            let partly = stream.entries.delete_from_first_block(|id, length| match trim.keep {
                TrimKeep::MaxLength(max) => length > max,
                TrimKeep::MinId(min) => id < min,
            });
            removed += u64::from(partly);
        }
        break;
    }
    removed
}

/// Goes block by block but decides for each entry, since groups may refer to it: either they lose their
/// references, or the entry has to stay and is skipped. The first block that would not be removed whole is
/// the last one looked at, even if skipped entries leave the stream longer than wanted.
///
/// Also returns where to continue, if it stops because it has looked at `seen_max` entries.
fn trim_entries(
    stream: &mut Stream,
    trim: &Trim,
    version: u32,
    budget: u64,
    from: EntryId,
    seen_max: u64,
) -> (u64, Option<EntryId>) {
    let within_blocks = trim.precision == TrimPrecision::Exact || version >= versions::TRIM_WITHIN_BLOCKS;
    let (mut removed, mut seen) = (0u64, 0);
    let mut from = Some(from);
    let mut referrers = None;
    while let Some(block) = from.and_then(|from| stream.entries.block_from(from)) {
        let (first, last, live) = (block.first(), block.last(), u64::from(block.live()));
        let length = stream.length();
        let removes_block = match trim.keep {
            TrimKeep::MaxLength(max) if length <= max => break,
            TrimKeep::MaxLength(max) => length - live >= max,
            TrimKeep::MinId(min) => last < min,
        };
        if removed + live > budget || !(removes_block || within_blocks) {
            break;
        }
        if seen >= seen_max {
            return (removed, Some(first));
        }
        seen += live;
        let ids: Vec<EntryId> = block.iter().map(|entry| entry.id).collect();
        let referrers = referrers.get_or_insert_with(|| Referrers::of(stream, first));
        // Everything from here on has yet to be delivered.
        if trim.references == References::Acknowledged && first > referrers.lowest_cursor {
            break;
        }
        let pending = referrers.pending_up_to(stream, last);
        let mut to_remove = Vec::with_capacity(ids.len());
        for id in ids {
            let enough = match trim.keep {
                TrimKeep::MaxLength(max) => length - to_remove.len() as u64 <= max,
                TrimKeep::MinId(min) => id >= min,
            };
            if enough {
                break;
            }
            let is_referenced =
                || id > referrers.lowest_cursor || pending.binary_search_by_key(&id, |(id, _)| *id).is_ok();
            if trim.references == References::Drop || !is_referenced() {
                to_remove.push(id);
            }
        }
        for (id, group) in pending.iter().filter(|(id, _)| to_remove.binary_search(id).is_ok()) {
            stream.group_mut(group).expect("a trim removes no group").acknowledge(*id);
        }
        stream.entries.delete_from_block(first, &to_remove);
        removed += to_remove.len() as u64;
        if !removes_block {
            break;
        }
        from = last.successor();
    }
    (removed, None)
}

/// The pending entries of all groups, merged in id order. Looking up each entry in each group would cost entries ×
/// groups.
struct Referrers {
    lowest_cursor: EntryId,
    /// The next pending entry of each group that has one.
    next: BTreeSet<(EntryId, GroupName)>,
}

impl Referrers {
    fn of(stream: &Stream, from: EntryId) -> Self {
        let with_pending = stream.groups.iter().filter(|(_, group)| group.pending.len() > 0);
        let next = with_pending.filter_map(|(name, group)| Some((next_pending(group, from)?, name.clone())));
        Self { lowest_cursor: lowest_cursor(stream), next: next.collect() }
    }

    /// Removes and returns the pending entries up to an id.
    fn pending_up_to(&mut self, stream: &Stream, last: EntryId) -> Vec<(EntryId, GroupName)> {
        let mut pending = Vec::new();
        while self.next.first().is_some_and(|(id, _)| *id <= last) {
            let (id, name) = self.next.pop_first().expect("there is a first");
            let next = id.successor().and_then(|from| next_pending(&stream.groups[&name], from));
            self.next.extend(next.map(|next| (next, name.clone())));
            pending.push((id, name));
        }
        pending
    }
}

fn next_pending(group: &Group, from: EntryId) -> Option<EntryId> {
    group.pending.range(&from, &EntryId::MAX).next().map(|(id, _)| *id)
}

fn default_budget(settings: &Settings) -> u64 {
    match BUDGET_BLOCKS * u64::from(settings.block_entries_max) {
        0 => BUDGET_UNBOUNDED,
        budget => budget.min(BUDGET_MAX),
    }
}
