//! Trimming by MAXLEN and MINID, exactly or by whole blocks, with the same results as `streamTrim` in Redis's
//! t_stream.c.

use std::collections::BTreeSet;

use rivermark_commands::BlobResult;
use rivermark_commands::command::{References, Settings, Trim, TrimKeep, TrimPrecision};
use rivermark_commands::query::Direction;
use rivermark_types::{EntryId, GroupName, versions};

use super::jobs::{CopyLimits, Presence};
use super::row::Row;
use crate::stream::Stream;
use crate::stream::blob::BlobContext;
use crate::stream::block::Action;
use crate::stream::group::Group;

/// How many full blocks of entries `~` may remove without LIMIT.
const BUDGET_BLOCKS: u64 = 100;
/// How many entries `~` may remove without LIMIT if blocks may have any number of entries.
const BUDGET_UNBOUNDED: u64 = 10_000;
const BUDGET_MAX: u64 = 1_000_000;

/// A trim, and what it needs from the machine.
#[derive(Clone, Copy)]
pub(crate) struct Trimmer<'a> {
    pub trim: &'a Trim,
    pub settings: &'a Settings,
    pub version: u32,
    pub copy_limits: CopyLimits,
    /// Whether a stream's guards hold although an import suspends it. They do not for the import's own writes.
    pub guards_imports: bool,
    pub context: &'a BlobContext<'a>,
}

/// What a trim has done.
pub(crate) struct Trimmed {
    pub removed: u64,
    /// The [steps](crate::cost) for the jobs that groups keep, or for the entries that were removed one by one.
    pub steps: u64,
    /// How and where to continue, if there is more.
    pub rest: Option<(Trim, EntryId)>,
}

impl Trimmer<'_> {
    /// Trims a stream from the front and returns how many entries were removed. Trimming leaves no tombstones.
    pub fn trim(&self, stream: &mut Stream) -> BlobResult<u64> {
        Ok(self.trim_slice(stream, EntryId::MIN, None)?.removed)
    }

    /// Looks at about `steps_max` entries from an id on. With KEEPREF, only the jobs that groups own count, and their bytes.
    pub fn trim_slice(
        &self,
        stream: &mut Stream,
        from: EntryId,
        steps_max: Option<u64>,
    ) -> BlobResult<Trimmed> {
        if self.would_lose_suspended_job(stream)? {
            return Ok(Trimmed { removed: 0, steps: 0, rest: None });
        }
        let mut steps = 0;
        let (removed, next) = match self.trim.references {
            References::Keep => self.trim_blocks(stream, &mut steps, steps_max)?,
            References::Drop | References::Acknowledged => {
                let (removed, next) = self.trim_entries(stream, from, steps_max.unwrap_or(u64::MAX))?;
                steps = removed;
                (removed, next)
            }
        };
        let rest = next.and_then(|next| Some((self.after(removed)?, next)));
        Ok(Trimmed { removed, steps, rest })
    }

    /// While an import suspends a stream, its groups can neither keep a trimmed job nor account for it.
    fn would_lose_suspended_job(&self, stream: &Stream) -> BlobResult<bool> {
        Ok(self.guards_imports
            && stream.is_importing()
            && !stream.groups.is_empty()
            && self.trim.references != References::Acknowledged
            && self.would_reach(stream, stream.first_unfinished(), None)?)
    }

    fn note_trimmed(&self, stream: &mut Stream, id: EntryId) {
        if self.version >= versions::STANDBY || !stream.is_importing() {
            stream.note_trimmed(id);
        }
    }

    /// The trim with what is left of its LIMIT, if anything is.
    fn after(&self, removed: u64) -> Option<Trim> {
        let precision = match (self.trim.precision, removed_max(self.trim, self.settings) - removed) {
            (TrimPrecision::Exact, _) => TrimPrecision::Exact,
            (TrimPrecision::Blocks { .. }, 0) => return None,
            (TrimPrecision::Blocks { .. }, left) => TrimPrecision::Blocks { limit: Some(left) },
        };
        Some(Trim { precision, ..*self.trim })
    }

    /// Whether it would remove an entry from an id on, if another were added first. It reads no more than the trim.
    pub fn would_reach(&self, stream: &Stream, id: EntryId, added: Option<EntryId>) -> BlobResult<bool> {
        let blocks = &stream.entries.blocks;
        let full_length = stream.length() + u64::from(added.is_some());
        let least = full_length.saturating_sub(removed_max(self.trim, self.settings));
        let mut length = full_length;
        let mut summaries = blocks.summaries().map(|(_, it)| it).peekable();
        while let Some(summary) = summaries.next_if(|it| {
            length - it.totals().live >= least && self.removes_all(length, it.totals().live, it.last)
        }) {
            if summary.last_live >= id {
                return Ok(true);
            }
            length -= summary.totals().live;
        }
        let first = summaries.peek().map(|it| it.first_live).or(blocks.tail().map(|it| it.first_live));
        let Some(first) = first.or(added).filter(|first| self.removes(*first, length)) else {
            return Ok(false);
        };
        for row in blocks.rows(first, EntryId::MAX, Direction::Forward, self.context.blobs) {
            let row = row?;
            if length - u64::from(row.live) < least || !self.removes(row.first_live, length) {
                return Ok(false);
            } else if !self.removes_all(length, row.live.into(), row.last) {
                let is_exact =
                    self.trim.precision == TrimPrecision::Exact || self.trim.references != References::Keep;
                return Ok(is_exact && self.last_removed(&row, length)? >= Some(id));
            } else if row.last_live >= id {
                return Ok(true);
            }
            length -= u64::from(row.live);
        }
        Ok(added.is_some_and(|added| added >= id && self.removes(added, 1)))
    }

    /// The last entry that an exact trim removes from the first block of a stream of this length.
    fn last_removed(&self, row: &Row, length: u64) -> BlobResult<Option<EntryId>> {
        let block = row.block.get(self.context.blobs)?;
        let ids = block.iter().map(|entry| entry.id).zip((0..=length).rev());
        Ok(ids.take_while(|(id, length)| self.removes(*id, *length)).last().map(|(id, _)| id))
    }

    /// Whether no entry has to go, which is known without fetching anything.
    fn is_satisfied(&self, stream: &Stream) -> bool {
        match self.trim.keep {
            TrimKeep::MaxLength(max) => stream.length() <= max,
            TrimKeep::MinId(min) => stream.entries.blocks.first_live().is_none_or(|first| first >= min),
        }
    }

    /// Whether a block or a section goes as a whole, given its live entries and its last id.
    fn removes_all(&self, length: u64, live: u64, last: EntryId) -> bool {
        match self.trim.keep {
            TrimKeep::MaxLength(max) => length - live >= max,
            TrimKeep::MinId(min) => last < min,
        }
    }

    /// Whether an entry goes, given the stream's length before that.
    fn removes(&self, id: EntryId, length: u64) -> bool {
        match self.trim.keep {
            TrimKeep::MaxLength(max) => length > max,
            TrimKeep::MinId(min) => id < min,
        }
    }

    /// Removes whole blocks without reading them, and if trimming is exact, also entries at the front of one more block.
    ///
    /// Also returns where to continue, if it stops because groups have taken `steps_max` steps to keep their jobs.
    fn trim_blocks(
        &self,
        stream: &mut Stream,
        steps: &mut u64,
        steps_max: Option<u64>,
    ) -> BlobResult<(u64, Option<EntryId>)> {
        let budget = removed_max(self.trim, self.settings);
        let mut removed = 0u64;
        let mut limits = self.copy_limits;
        let mut next = None;
        let has_policies = stream.groups.have_policies();
        let steps_max = steps_max.filter(|_| has_policies);
        let mut keep_jobs = |stream: &mut Stream, last| {
            if has_policies { stream.keep_jobs(last, &mut limits, self.context.blobs) } else { Ok(0) }
        };
        while !self.is_satisfied(stream) {
            if steps_max.is_some_and(|max| *steps >= max) {
                next = Some(stream.first_id());
                break;
            }
            if let Some(summary) = stream.entries.blocks.first_summary()
                && let live = summary.totals().live
                && removed + live <= budget
                && self.removes_all(stream.length(), live, summary.last)
                // In a slice, a section with jobs to copy goes block by block, unless it may be damaged. Others need not be read.
                && (steps_max.is_none()
                    || stream.is_suspended()
                    || stream.first_job_to_copy(stream.first_id()).is_none_or(|job| job > summary.last_live))
            {
                let last = summary.last_live;
                *steps += keep_jobs(stream, last)?;
                self.note_trimmed(stream, last);
                stream.entries.blocks.remove_first_section();
                removed += live;
                continue;
            }
            let Some(row) = stream.entries.all_rows(self.context.blobs).next().transpose()? else { break };
            let live = u64::from(row.live);
            if removed + live > budget {
                break;
            }
            if self.removes_all(stream.length(), live, row.last) {
                *steps += keep_jobs(stream, row.last_live)?;
                stream.entries.remove_block(&row, self.context)?;
                self.note_trimmed(stream, row.last_live);
                removed += live;
                continue;
            }
            if self.trim.precision == TrimPrecision::Exact {
                if stream.groups.have_policies()
                    && let Some(last) = self.last_removed(&row, stream.length())?
                {
                    *steps += keep_jobs(stream, last)?;
                }
                let mut lengths = (0..=stream.length()).rev();
                let mut last = EntryId::MIN;
                removed += u64::from(stream.entries.delete_from_block(row, self.context, |entry| {
                    if self.removes(entry.id, lengths.next().unwrap_or(0)) {
                        last = entry.id;
                        Action::Delete
                    } else {
                        Action::Stop
                    }
                })?);
                self.note_trimmed(stream, last);
            }
            break;
        }
        if removed > 0 {
            stream.entries.sweep_indexes();
        }
        Ok((removed, next))
    }

    /// Goes block by block but decides for each entry, since groups may refer to it: either they lose their
    /// references, or the entry has to stay and is skipped. The first block that would not be removed whole is
    /// the last one looked at, even if skipped entries leave the stream longer than wanted.
    ///
    /// Also returns where to continue, if it stops because it has looked at `seen_max` entries.
    fn trim_entries(
        &self,
        stream: &mut Stream,
        from: EntryId,
        seen_max: u64,
    ) -> BlobResult<(u64, Option<EntryId>)> {
        let Self { trim, context, .. } = *self;
        let within_blocks =
            trim.precision == TrimPrecision::Exact || self.version >= versions::TRIM_WITHIN_BLOCKS;
        let budget = removed_max(trim, self.settings);
        let mut removed = 0u64;
        let mut seen = 0;
        let mut from = (!self.is_satisfied(stream)).then_some(from);
        let mut referrers = None;
        while let Some(start) = from
            && !matches!(trim.keep, TrimKeep::MaxLength(max) if stream.length() <= max)
            && let Some(row) = stream.entries.blocks.cursor(context.blobs).first_in(start, EntryId::MAX)?
        {
            let first = row.first;
            let last = row.last;
            let live = u64::from(row.live);
            let removes_block = self.removes_all(stream.length(), live, last);
            if removed + live > budget || !(removes_block || within_blocks) {
                break;
            }
            if seen >= seen_max {
                return Ok((removed, Some(first)));
            }
            seen += live;
            let referrers = referrers.get_or_insert_with(|| Referrers::of(stream, first));
            // Everything from here on has yet to be delivered.
            if trim.references == References::Acknowledged && first > referrers.lowest_cursor {
                break;
            }
            let pending = referrers.pending_up_to(stream, last, usize::MAX);
            let length = stream.length();
            let mut gone = Vec::new();
            stream.entries.delete_from_block(row, context, |entry| {
                let id = entry.id;
                let is_referenced = || {
                    id > referrers.lowest_cursor || pending.binary_search_by_key(&id, |(id, _)| *id).is_ok()
                };
                if !self.removes(id, length - gone.len() as u64) {
                    Action::Stop
                } else if trim.references == References::Drop || !is_referenced() {
                    gone.push(id);
                    Action::Delete
                } else {
                    Action::Keep
                }
            })?;
            for (id, group) in pending.iter().filter(|(id, _)| gone.binary_search(id).is_ok()) {
                let mut group = stream.group_mut(group).expect("a trim removes no group");
                if group.jobs.presence(*id) != Presence::Redriven {
                    group.discard(*id);
                }
            }
            if trim.references == References::Acknowledged && stream.removes_acked() {
                count_unacknowledged(stream, &gone);
            }
            self.note_trimmed(stream, gone.last().copied().unwrap_or(EntryId::MIN));
            removed += gone.len() as u64;
            from = last.successor().filter(|_| removes_block);
        }
        Ok((removed, None))
    }
}

/// Counts the removed entries that every group has skipped as the stream's loss.
fn count_unacknowledged(stream: &mut Stream, removed: &[EntryId]) {
    let has_skipped =
        |group: &Group, id| group.account.as_ref().is_some_and(|account| account.has_skipped(id));
    let lost =
        removed.iter().filter(|id| stream.groups.values().all(|group| has_skipped(group, **id))).count();
    if !stream.groups.is_empty() {
        stream.change_policy(|state| state.head.lost = state.head.lost.saturating_add(lost as u64));
    }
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

/// The pending entries of all groups, merged in id order. Looking up each entry in each group would cost entries ×
/// groups.
pub(crate) struct Referrers {
    lowest_cursor: EntryId,
    /// The next pending entry of each group that has one.
    next: BTreeSet<(EntryId, GroupName)>,
}

impl Referrers {
    pub fn of(stream: &Stream, from: EntryId) -> Self {
        let with_pending = stream.groups.iter().filter(|(_, group)| group.pending.len() > 0);
        // A group that owns its jobs has dealt with those that were trimmed.
        let start = |group: &Group| {
            if group.owns_jobs() {
                from.max(stream.entries.blocks.first_live().unwrap_or(EntryId::MAX))
            } else {
                from
            }
        };
        let next =
            with_pending.filter_map(|(name, group)| Some((next_pending(group, start(group))?, name.clone())));
        Self { lowest_cursor: lowest_cursor(stream), next: next.collect() }
    }

    /// Removes and returns the pending entries up to an id. After `count_max`, it only completes those of the same id.
    pub fn pending_up_to(
        &mut self,
        stream: &Stream,
        last: EntryId,
        count_max: usize,
    ) -> Vec<(EntryId, GroupName)> {
        let mut pending: Vec<(EntryId, GroupName)> = Vec::new();
        while let Some((id, _)) = self.next.first().filter(|(id, _)| *id <= last)
            && (pending.len() < count_max || pending.last().is_some_and(|(previous, _)| previous == id))
        {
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
