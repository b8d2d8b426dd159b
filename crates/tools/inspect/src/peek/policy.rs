//! Reads the policies of one stream, and the dead letters of one group in a dead-letter stream.

use std::cmp::Reverse;

use rivermark_commands::command::GroupRef;
use rivermark_commands::outcome::GroupPolicyInfo;
use rivermark_commands::query::Direction;
use rivermark_commands::{Outcome, Query, dead_letter};
use rivermark_stream::inspect::{EntryView, StreamView};
use rivermark_types::{EntryId, GroupName, StreamKey, UnixMillis};

use super::{Peek, RESPONSE_BYTES_TARGET, delivery};
use crate::account::{Account, DeadLetterOrigins};
use crate::entry::{Entry, clip};
use crate::permissions::{Failure, Visibility};
use crate::policy::{
    DeadLetter, DeadLetters, DeadLettersRequest, GroupPolicyRow, KeyQueue, Options, PolicyReport,
    PolicyTarget,
};
use crate::text::{Id, Text};

/// One request examines this many entries of a dead-letter stream, and about this many bytes, because the stream may be
/// long and full of other groups' dead letters.
const EXAMINED_ENTRIES_MAX: usize = 10_000;
const EXAMINED_BYTES_MAX: usize = 16 << 20;
const QUEUES_SHOWN: usize = 10;
const KEY_BYTES_MAX: usize = 200;

impl Peek<'_> {
    /// Without a group in `target`, the report has up to `groups_max` of the stream's groups.
    pub fn policy(&self, target: &PolicyTarget, groups_max: usize) -> Result<PolicyReport, Failure> {
        self.read((&target.stream, target.db), Visibility::Policy, |view| {
            let (names, left_out): (Vec<GroupName>, usize) = match &target.group {
                Some(group) => {
                    let name = GroupName::new(group.0.clone());
                    view.group(&name).ok_or_else(|| Failure::no_group(&target.stream, group))?;
                    (vec![name], 0)
                }
                None if (self.may)(Visibility::Groups, target.db, &target.stream.0) => {
                    let names = view.groups().take(groups_max).map(|group| group.name.clone());
                    (names.collect(), view.groups().len().saturating_sub(groups_max))
                }
                None => (Vec::new(), 0),
            };
            let unreadable =
                || Failure::Unavailable(format!("cannot read the policy of `{}` now", target.stream));
            let Some(Outcome::StreamPolicy(info)) = self.policy_info(view, None) else {
                return Err(unreadable());
            };
            let row = |name: GroupName| match self.policy_info(view, Some(name.clone())) {
                Some(Outcome::GroupPolicy(info)) => Ok(GroupPolicyRow {
                    longest_queues: self.longest_queues(view, target).unwrap_or_default(),
                    ..group_row(view, &name, &info, self.now)
                }),
                _ => Err(unreadable()),
            };
            Ok(PolicyReport {
                now: self.now.get(),
                gaps: Vec::new(),
                stream: target.stream.clone(),
                db: target.db,
                options: Options::of_stream(&info.policy),
                delayed: info.delayed,
                next_due_at: info.next_due.map(UnixMillis::get),
                lost: info.lost,
                is_suspended: info.is_suspended,
                groups: names.into_iter().map(row).collect::<Result<_, _>>()?,
                groups_left_out: left_out as u64,
            })
        })
    }

    fn longest_queues(&self, view: StreamView<'_>, target: &PolicyTarget) -> Option<Vec<KeyQueue>> {
        let may = |visibility| (self.may)(visibility, target.db, &target.stream.0);
        let name = GroupName::new(target.group.clone().filter(|_| may(Visibility::Pending))?.0);
        let group = view.group(&name)?;
        let order = group.policy()?.selection.order()?;
        let key_of = |id| {
            let entry = group.kept_entry(id).or_else(|| view.entry(id))?;
            order.key_of(entry.fields()).map(|key| clip(&key, KEY_BYTES_MAX))
        };
        let mut backlogs: Vec<_> = group.backlogs().collect();
        backlogs.sort_unstable_by_key(|backlog| (Reverse(backlog.queued), backlog.first));
        let queues = backlogs.into_iter().take(QUEUES_SHOWN).map(|backlog| {
            Some(KeyQueue {
                key: may(Visibility::Entries).then(|| key_of(backlog.first_queued)).flatten(),
                queued: backlog.queued,
                first_id: Id(backlog.first),
                first: delivery(&group.pending_entry(backlog.first)?),
            })
        });
        queues.collect()
    }

    fn policy_info(&self, view: StreamView<'_>, group: Option<GroupName>) -> Option<Outcome> {
        self.machine.try_query(self.now, &Query::XInfoPolicy(view.key.clone(), group), self.blobs).ok()
    }

    /// The dead letters in `stream` that XGROUP REDRIVE would send back to the group of the request.
    pub fn dead_letters(&self, stream: &Text, request: &DeadLettersRequest) -> Result<DeadLetters, Failure> {
        let PolicyTarget { stream: source, db, group } = &request.source;
        self.read((stream, *db), Visibility::Entries, |view| {
            let source = GroupRef {
                key: StreamKey::new(view.key.database(), source.0.clone()),
                group: GroupName::new(group.clone().unwrap_or_default().0),
            };
            let from = request.from.map(|id| id.0);
            let entries: &mut dyn Iterator<Item = EntryView> = if !request.ids.is_empty() {
                &mut request.ids.iter().filter_map(|id| view.entry(id.0))
            } else if request.reverse {
                &mut view.entries(EntryId::MIN, from.unwrap_or(EntryId::MAX), Direction::Backward)
            } else {
                &mut view.entries(from.unwrap_or(EntryId::MIN), EntryId::MAX, Direction::Forward)
            };
            let (letters, next) = search(view, entries, &source, request);
            let now = self.now.get();
            let stream_entries = view.length;
            Ok(DeadLetters {
                now,
                stream: stream.clone(),
                stream_entries,
                letters,
                next,
                ..DeadLetters::default()
            })
        })
    }
}

fn group_row(
    view: StreamView<'_>,
    name: &GroupName,
    info: &GroupPolicyInfo,
    now: UnixMillis,
) -> GroupPolicyRow {
    GroupPolicyRow {
        group: Text(name.as_bytes().clone()),
        options: (info.policy.ack_wait_ms > 0).then(|| Options::of_group(&info.policy)),
        paused_until: (info.pause_ms > 0).then(|| now.get() + info.pause_ms),
        leased: info.leased,
        waiting: info.waiting,
        ready: info.ready,
        queued: info.passed.queued,
        is_queue_full: view.group(name).is_some_and(|group| group.is_queue_full()),
        without_order_field: info.fields.order.missing,
        without_filter_field: info.fields.filter.missing,
        mismatch: info.fields.mismatch(&info.policy.selection),
        longest_queues: Vec::new(),
        next_due_at: info.next_due.map(UnixMillis::get),
        redelivered: info.redelivered,
        dead_lettered: info.dead_lettered,
        owed: info.in_transit,
        lost: info.lost,
        missed: info.missed,
        account: view.group(name).and_then(Account::of),
        origins: view.group(name).map(|group| DeadLetterOrigins::of(&view, group)).unwrap_or_default(),
    }
}

/// Returns a page of dead letters, and the id at which the search goes on.
fn search(
    view: StreamView<'_>,
    entries: impl Iterator<Item = EntryView>,
    source: &GroupRef,
    request: &DeadLettersRequest,
) -> (Vec<DeadLetter>, Option<Id>) {
    let mut letters = Vec::new();
    let mut examined_bytes = 0;
    let mut response_bytes = 0;
    let origins = request.origins.decoded();
    for (examined, entry) in entries.enumerate() {
        if request.ids.is_empty()
            && (examined == EXAMINED_ENTRIES_MAX || examined_bytes >= EXAMINED_BYTES_MAX)
        {
            return (letters, Some(Id(entry.id)));
        }
        let fields: Vec<(&[u8], &[u8])> = entry.fields().collect();
        examined_bytes += fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let job = dead_letter::job_id(fields.iter().copied(), source, &origins);
        let Some(original) = job.filter(|_| !view.is_forged(entry.id)) else { continue };
        if letters.len() == request.limit || response_bytes >= RESPONSE_BYTES_TARGET {
            return (letters, Some(Id(entry.id)));
        }
        let letter = letter(Id(entry.id), Id(original), &fields, request);
        let sizes =
            letter.entry.fields.iter().map(|pair| size_of_val(pair) + pair.0.0.len() + pair.1.0.len());
        response_bytes += sizes.sum::<usize>();
        letters.push(letter);
    }
    (letters, None)
}

fn letter(id: Id, original: Id, fields: &[(&[u8], &[u8])], request: &DeadLettersRequest) -> DeadLetter {
    let bytes_max = request.bytes_max.unwrap_or(usize::MAX);
    let (own, added) = fields.split_at(dead_letter::own_count(fields.iter().copied()).unwrap_or(0));
    let added = |field| dead_letter::value(added.iter().copied(), field).filter(|value| !value.is_empty());
    let entry = Entry::of(original, own.iter().copied(), request.bytes_max, request.fields_max);
    DeadLetter {
        id,
        added_at: id.time(),
        reason: added(dead_letter::REASON).map(|reason| clip(reason, bytes_max)),
        deliveries: added(dead_letter::DELIVERIES).and_then(|count| str::from_utf8(count).ok()?.parse().ok()),
        consumer: added(dead_letter::CONSUMER).map(|consumer| clip(consumer, bytes_max)),
        error: added(dead_letter::ERROR).map(|error| clip(error, bytes_max)),
        stream: Text::default(),
        entry,
    }
}
