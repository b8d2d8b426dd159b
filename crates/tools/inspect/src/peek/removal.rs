//! Counts what retention or a trim would remove from a stream.

use std::collections::BTreeSet;

use rivermark_commands::query::Direction;
use rivermark_stream::inspect::StreamView;
use rivermark_types::EntryId;
use rivermark_types::limits::PLAUSIBLE_TIMES_MS;

use super::Peek;
use crate::permissions::{Failure, Visibility};
use crate::policy::{Creation, Options, PolicyOption, Removal, RemovalRequest, Value};

type IdRange = (EntryId, EntryId);

impl Peek<'_> {
    /// It visits pending entries, so it needs a copy of the machine.
    pub fn removal(&self, request: &RemovalRequest) -> Result<Removal, Failure> {
        let RemovalRequest { target, options, create, trim } = request;
        self.read((&target.stream, target.db), Visibility::Groups, |view| {
            let options = view.policy().map(Options::of_stream).unwrap_or_default().and(options);
            let is_new = target
                .group
                .as_ref()
                .is_some_and(|name| view.groups().all(|group| *group.name.as_bytes() != name.0));
            let new_cursor = create
                .filter(|_| is_new)
                .map(|how| if how == Creation::OnlyNew { view.last_id } else { EntryId::MIN });
            let cursor = view.groups().map(|group| group.cursor).chain(new_cursor).min();
            let cut =
                trim.map(|id| id.0).or_else(|| self.last_removed(view, &options)).unwrap_or(EntryId::MIN);
            let up_to = |id| view.length.saturating_sub(view.count_after(id));
            let mut removal = Removal { entries: view.length, removed: up_to(cut), unfinished: 0 };
            let Some(cursor) = cursor else { return Ok(removal) };
            let pending: BTreeSet<EntryId> = view
                .groups()
                .flat_map(|group| group.pending_between(&view.first_id, &EntryId::MAX))
                .map(|pending| pending.id)
                .filter(|id| *id <= cursor)
                .collect();
            let pending_removed = pending.range(..=cut).count() as u64;
            removal.unfinished =
                removal.removed.min(removal.removed.saturating_sub(up_to(cursor)) + pending_removed);
            if trim.is_none()
                && options.is_on(PolicyOption::RetainAcked)
                && let Some(first) = cut.successor().filter(|first| *first <= cursor)
            {
                let count = |(first, last): IdRange| {
                    let pending = pending.range(first..=last).count() as u64;
                    up_to(last).saturating_sub(first.predecessor().map_or(0, up_to) + pending)
                };
                let skipped = view
                    .groups()
                    .fold(vec![(first, cursor)], |ranges, group| intersection(&ranges, group.skipped()));
                removal.removed += count((first, cursor));
                removal.unfinished += skipped.into_iter().map(count).sum::<u64>();
            }
            Ok(removal)
        })
    }

    /// By RETAIN-AGE or RETAIN-BYTES.
    fn last_removed(&self, view: StreamView<'_>, options: &Options) -> Option<EntryId> {
        let limit = |option| match options.get(option) {
            Value::Number(limit @ 1..) => Some(limit),
            _ => None,
        };
        let by_age = limit(PolicyOption::RetainAge).and_then(|age_s| {
            let last =
                EntryId::new(self.now.get().checked_sub(age_s.saturating_mul(1000))?, 0).predecessor()?;
            // With accounts, an entry whose id is no time stays until a later one is too old.
            let has_accounts = self.machine.version() >= rivermark_types::versions::ACCOUNTS;
            let first = EntryId::new(if has_accounts { PLAUSIBLE_TIMES_MS.start } else { 0 }, 0);
            view.entries(first, EntryId::MAX, Direction::Forward)
                .next()
                .filter(|entry| entry.id <= last)
                .map(|_| last)
        });
        by_age.max(
            limit(PolicyOption::RetainBytes)
                .and_then(|max| view.last_beyond(max, options.is_on(PolicyOption::FullError))),
        )
    }
}

/// Of two ordered lists of disjoint ranges.
fn intersection(one: &[IdRange], other: &[IdRange]) -> Vec<IdRange> {
    let within = |&(first, last): &IdRange| {
        let later = other[other.partition_point(|range| range.1 < first)..].iter();
        later
            .take_while(move |range| range.0 <= last)
            .map(move |range| (first.max(range.0), last.min(range.1)))
    };
    one.iter().flat_map(within).collect()
}
