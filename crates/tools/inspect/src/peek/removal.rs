//! Counts what retention or a trim would remove from a stream, by a dry run.

use std::collections::BTreeSet;

use rivermark_commands::command::QueueCommand;
use rivermark_stream::inspect::StreamView;
use rivermark_stream::preview;
use rivermark_types::{EntryId, GroupName};

use super::Peek;
use super::dry_run::Parse;
use crate::permissions::{Failure, Visibility};
use crate::policy::{Removal, RemovalRequest};

type IdRange = (EntryId, EntryId);

impl Peek<'_> {
    /// The machine must be an excerpt with the stream.
    pub fn removal(&self, request: &RemovalRequest, parse: Parse<'_>) -> Result<Removal, Failure> {
        let target = &request.target;
        let unreadable = || Failure::Unavailable(format!("cannot read `{}` now", target.stream));
        self.read((&target.stream, target.db), Visibility::Groups, |before| {
            let group = target.group.clone().map(|name| GroupName::new(name.0));
            let new_group = group.filter(|name| before.group(name).is_none());
            let mut commands = Vec::new();
            // A suspension only postpones the removal.
            if !self.machine.is_active(before.key) {
                commands
                    .push(QueueCommand::SetImporting { key: before.key.clone(), is_importing: false }.into());
                commands.push(QueueCommand::Suspend { key: before.key.clone(), is_suspended: false }.into());
            }
            for words in request.commands(new_group.is_some()) {
                commands.push(parse(&words)?);
            }
            let Ok(machine) =
                preview::after(self.machine, &commands, self.now, self.blobs).map_err(|_| unreadable())?
            else {
                // A change that the shard refuses removes nothing.
                return Ok(Removal { entries: before.length, ..Removal::default() });
            };
            let after = machine.view_of(before.key, self.now, self.blobs).ok_or_else(unreadable)?;
            let new_cursor = new_group.and_then(|name| Some(after.group(&name)?.cursor));
            let count_removed =
                |range| count_within(before, range).saturating_sub(count_within(after, range));
            Ok(Removal {
                entries: before.length,
                removed: count_removed((EntryId::MIN, before.last_id)),
                unfinished: unfinished_ranges(before, new_cursor).into_iter().map(count_removed).sum(),
                is_partial: machine.next_deadline().is_some_and(|deadline| deadline <= self.now),
            })
        })
    }
}

fn count_within(view: StreamView<'_>, (first, last): IdRange) -> u64 {
    if first == last {
        return u64::from(first >= view.first_id && view.entry(first).is_some());
    }
    let from_first = first.predecessor().map_or(view.length, |id| view.count_after(id));
    from_first.saturating_sub(view.count_after(last))
}

/// Disjoint ranges with the entries that some group has yet to read or to acknowledge, or that every group has skipped.
fn unfinished_ranges(view: StreamView<'_>, new_cursor: Option<EntryId>) -> Vec<IdRange> {
    let Some(cursor) = view.groups().map(|group| group.cursor).chain(new_cursor).min() else {
        return Vec::new();
    };
    let skipped = view
        .groups()
        .fold(vec![(EntryId::MIN, cursor)], |ranges, group| intersection(&ranges, group.skipped()));
    let pending: BTreeSet<IdRange> = view
        .groups()
        .flat_map(|group| group.pending_between(&EntryId::MIN, &cursor))
        .map(|job| (job.id, job.id))
        .filter(|range| intersection(&[*range], &skipped).is_empty())
        .collect();
    let unread = cursor.successor().filter(|first| *first <= view.last_id).map(|first| (first, view.last_id));
    skipped.into_iter().chain(pending).chain(unread).collect()
}

/// The intersection of two ordered lists of disjoint ranges.
fn intersection(one: &[IdRange], other: &[IdRange]) -> Vec<IdRange> {
    let within = |&(first, last): &IdRange| {
        let later = other[other.partition_point(|range| range.1 < first)..].iter();
        later
            .take_while(move |range| range.0 <= last)
            .map(move |range| (first.max(range.0), last.min(range.1)))
    };
    one.iter().flat_map(within).collect()
}
