//! Reads one stream from the machine, without leaving a consumer, a cursor or a pending entry behind.

mod dry_run;
mod policy;
mod removal;

use std::cmp::Reverse;

use rivermark_commands::Blobs;
use rivermark_commands::policy::JobState;
use rivermark_commands::query::Direction;
use rivermark_stream::Machine;
use rivermark_stream::inspect::{EntryView, GroupView, PendingView, StreamView};
use rivermark_types::{DatabaseIndex, EntryId, GroupName, StreamKey, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::entry::{Delivery, Entries, Entry};
use crate::permissions::{Failure, Permissions, Visibility};
use crate::request::{EntriesRequest, GroupColumn, ListRequest, StreamColumn};
use crate::row::{ConsumerRow, Gap, GroupRow, StreamRow};
use crate::select::{self, Selection};
use crate::table::Table;
use crate::text::{Id, Text};

pub use self::dry_run::{DryRun, DryRunRequest, DryRunStep, Effect, GroupEffects};

/// No more entries are added to a response once it has this size.
pub(crate) const RESPONSE_BYTES_TARGET: usize = 4 << 20;
const CONSUMER_ROWS_MAX: usize = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DetailRequest {
    pub stream: Text,
    pub db: u8,
    /// Requests the number of entries above this id.
    pub cut: Option<Id>,
    /// Requests the cut that has this many entries above it.
    #[serde(default)]
    pub keep: Option<u64>,
}

/// One stream and its groups, all read at the same moment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Detail {
    pub row: StreamRow,
    pub first_id: Option<Id>,
    pub expires_at: Option<u64>,
    /// The oldest entry among the row's `invalid_times`, and its field.
    #[serde(default)]
    pub first_invalid_time: Option<(Id, Text)>,
    pub entries_above_cut: Option<u64>,
    /// The answer to `keep`.
    #[serde(default)]
    pub cut: Option<Id>,
    /// How many groups have pending entries that are not above the cut.
    pub groups_pending_below_cut: u64,
    /// The most urgent first. Empty if the user may not see groups.
    pub groups: Vec<GroupRow>,
    pub gaps: Vec<Gap>,
    pub leader: Option<u64>,
}

/// A replica as one user sees it.
pub struct Peek<'a> {
    pub machine: &'a Machine,
    /// If one is missing, the result is incomplete. Only these can tell the caller so.
    pub blobs: &'a dyn Blobs,
    /// The result of the last scan of the machine.
    pub table: &'a Table,
    pub now: UnixMillis,
    pub may: Permissions<'a>,
}

impl Peek<'_> {
    pub(crate) fn read<T>(
        &self,
        (stream, db): (&Text, u8),
        visibility: Visibility,
        read: impl FnOnce(StreamView<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let missing = || Failure::no_stream(stream, db);
        if !(self.may)(visibility, db, &stream.0) {
            let sees_any = Visibility::ALL[..=Visibility::Policy as usize]
                .iter()
                .any(|visibility| (self.may)(*visibility, db, &stream.0));
            return Err(if sees_any { Failure::may_not_run(visibility.command()) } else { missing() });
        }
        let key = StreamKey::new(DatabaseIndex::new(db).ok_or_else(missing)?, stream.0.clone());
        if let Some(view) = self.machine.view_of(&key, self.now, self.blobs) {
            return read(view);
        }
        let kind = self.machine.key_view(&key, self.now).ok_or_else(missing)?.key_type();
        let kind = if (self.may)(Visibility::Type, db, &stream.0) { kind.name() } else { "value" };
        Err(Failure::Missing(format!(
            "`{stream}` is not a stream, but a {kind}, which `rivermark get` shows"
        )))
    }

    pub fn stream(
        &self,
        stream: &Text,
        request: &ListRequest<StreamColumn>,
    ) -> Result<Selection<StreamRow>, Failure> {
        self.read((stream, request.db.unwrap_or(0)), Visibility::Stream, |view| {
            Ok(select::streams(&Table::of_one(self.table, view, self.now), request, self.may))
        })
    }

    pub fn groups(
        &self,
        stream: &Text,
        request: &ListRequest<GroupColumn>,
    ) -> Result<Selection<GroupRow>, Failure> {
        self.read((stream, request.db.unwrap_or(0)), Visibility::Groups, |view| {
            if let Some(group) = &request.group {
                view.group(&GroupName::new(group.0.clone()))
                    .ok_or_else(|| Failure::no_group(stream, group))?;
            }
            let table = Table::of_one(self.table, view, self.now);
            let mut selection = select::groups(&table, request, self.may);
            if (self.may)(Visibility::Consumers, view.key.database().get(), &stream.0) {
                for (_, row) in &mut selection.rows {
                    let name = GroupName::new(row.group.0.clone());
                    row.consumer_rows = view.group(&name).map(consumer_rows).unwrap_or_default();
                    table.mark_stuck_consumers(row);
                }
            }
            Ok(selection)
        })
    }

    pub fn detail(&self, request: &DetailRequest) -> Result<Detail, Failure> {
        self.read((&request.stream, request.db), Visibility::Stream, |view| {
            let table = Table::of_one(self.table, view, self.now);
            let stream = table.streams().next().expect("the table has this one stream");
            let sees_groups = (self.may)(Visibility::Groups, request.db, &request.stream.0);
            let mut groups: Vec<GroupRow> = stream.groups().filter(|_| sees_groups).cloned().collect();
            groups.sort_by_key(|row| Reverse(row.state));
            let holds_below_cut = |group: &GroupView<'_>| {
                sees_groups
                    && request
                        .cut
                        .is_some_and(|cut| group.pending_between(&view.first_id, &cut.0).next().is_some())
            };
            Ok(Detail {
                row: select::visible_row(stream, self.may),
                first_id: (view.length > 0).then_some(Id(view.first_id)),
                expires_at: view.deadline.map(UnixMillis::get),
                first_invalid_time: view
                    .invalid_times()
                    .and_then(|all| all.first)
                    .map(|(id, field)| (Id(id), Text(field))),
                entries_above_cut: request.cut.map(|cut| view.count_after(cut.0)),
                cut: request.keep.map(|keep| cut_keeping(view, keep)),
                groups_pending_below_cut: view.groups().filter(holds_below_cut).count() as u64,
                groups,
                ..Detail::default()
            })
        })
    }

    pub fn entries(&self, request: &EntriesRequest) -> Result<Entries, Failure> {
        let visibility = if request.group.is_some() { Visibility::Pending } else { Visibility::Entries };
        let from = request.from.map_or(EntryId::MIN, |id| id.0);
        let to = request.to.map_or(EntryId::MAX, |id| id.0);
        self.read((&request.stream, request.db), visibility, |view| {
            if request.delayed {
                let found: &mut dyn Iterator<Item = _> = if request.ids.is_empty() {
                    &mut view.delayed_between(from, to)
                } else {
                    &mut request.ids.iter().flat_map(|id| view.delayed_between(id.0, id.0))
                };
                return Ok(self.fill(request, found, |(entry, due)| Entry {
                    added_at: None,
                    due_at: Some(due.get()),
                    ..clipped(entry.id, Some(entry), request)
                }));
            }
            let Some(group) = &request.group else {
                let found: &mut dyn Iterator<Item = EntryView> = match request.from {
                    _ if !request.ids.is_empty() => &mut request.ids.iter().filter_map(|id| view.entry(id.0)),
                    Some(_) => &mut view.entries(from, to, Direction::Forward),
                    None => &mut view.entries(from, to, Direction::Backward),
                };
                return Ok(self.fill(request, found, |entry| clipped(entry.id, Some(entry), request)));
            };
            let name = GroupName::new(group.0.clone());
            let group = view.group(&name).ok_or_else(|| Failure::no_group(&request.stream, group))?;
            let found: &mut dyn Iterator<Item = PendingView<'_>> = match request.from.or(request.to) {
                _ if !request.ids.is_empty() => {
                    &mut request.ids.iter().filter_map(|id| group.pending_entry(id.0))
                }
                _ if request.failed => &mut group.failed_between(&from, &to),
                Some(_) => &mut group.pending_between(&from, &to),
                None if request.state.is_some() => &mut group.pending_between(&from, &to),
                None => &mut group.longest_idle_first(),
            };
            let found = &mut found.filter(|pending| request.state.is_none_or(|state| state == pending.state));
            let may_read = (self.may)(Visibility::Entries, request.db, &request.stream.0);
            Ok(self.fill(request, found, |pending| Entry {
                delivery: Some(delivery(&pending)),
                due_at: pending.due.map(UnixMillis::get),
                ..clipped(
                    pending.id,
                    may_read
                        .then(|| group.kept_entry(pending.id).or_else(|| view.entry(pending.id)))
                        .flatten(),
                    request,
                )
            }))
        })
    }

    fn fill<T>(
        &self,
        request: &EntriesRequest,
        found: &mut dyn Iterator<Item = T>,
        copy: impl Fn(T) -> Entry,
    ) -> Entries {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while entries.len() < request.limit
            && bytes < RESPONSE_BYTES_TARGET
            && let Some(entry) = found.next().map(&copy)
        {
            bytes += response_bytes(&entry);
            entries.push(entry);
        }
        Entries { now: self.now.get(), gaps: Vec::new(), more: found.next().is_some(), entries }
    }
}

pub(crate) fn response_bytes(entry: &Entry) -> usize {
    let stored = entry.fields.iter().map(|pair| size_of_val(pair) + pair.0.0.len() + pair.1.0.len());
    stored.chain(entry.decoded.iter().map(|decoded| decoded.value.0.len())).sum()
}

fn consumer_rows(group: GroupView<'_>) -> Vec<ConsumerRow> {
    let mut consumers: Vec<_> = group.consumers().collect();
    consumers.sort_by_key(|consumer| Reverse(consumer.pending));
    let rows = consumers.into_iter().take(CONSUMER_ROWS_MAX).map(|consumer| ConsumerRow {
        consumer: Text(consumer.name.as_bytes().clone()),
        pending: consumer.pending,
        seen_at: consumer.seen.get(),
        active_at: consumer.active.map(UnixMillis::get),
        is_stuck: false,
    });
    rows.collect()
}

pub(crate) fn delivery(pending: &PendingView<'_>) -> Delivery {
    Delivery {
        consumer: pending.holder.map(|(name, _)| Text(name.as_bytes().clone())),
        delivered_at: pending.holder.map(|(_, time)| time.get()),
        deliveries: pending.deliveries,
        is_queued: pending.state == JobState::Queued,
        state: Some(pending.state),
    }
}

pub(crate) fn clipped(id: EntryId, view: Option<EntryView>, request: &EntriesRequest) -> Entry {
    Entry::of(Id(id), view.iter().flat_map(EntryView::fields), request.bytes_max, request.fields_max)
}

/// The lowest id above which at most `keep` entries are.
fn cut_keeping(view: StreamView<'_>, keep: u64) -> Id {
    let id = |number: u128| EntryId::new((number >> 64) as u64, number as u64);
    let number = |id: EntryId| u128::from(id.ms) << 64 | u128::from(id.seq);
    if view.length <= keep {
        return Id(EntryId::MIN);
    }
    let mut low = number(view.first_id);
    let mut high = number(view.last_id);
    while low < high {
        let middle = low.midpoint(high);
        if view.count_after(id(middle)) <= keep { high = middle } else { low = middle + 1 }
    }
    Id(id(low))
}
