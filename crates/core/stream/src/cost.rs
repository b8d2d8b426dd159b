//! Cheap estimates of the cost of commands and queries.
//!
//! The estimates only decide on which thread work is done and how many reads are answered at once, never what the result is.
//! They read no cold blob, so the view must have [`rivermark_commands::CachedOnly`] blobs.
//! A step is the work for one entry, pending entry, group or key: about a microsecond.

use bytes::Bytes;
use rivermark_commands::command::{
    GroupReadFrom, InboxMessage, MigrationCommand, OutboxCommand, QueueCommand, References, Slice, Step,
    Transaction, Trim, TrimKeep, XAdd, XReadGroup,
};
use rivermark_commands::query::{
    KeysInSlot, PendingSummary, ReadFrom, Scan, XInfoConsumers, XRangeByScore, XRead,
};
use rivermark_commands::{Batch, Command, Query};
use rivermark_types::limits::{
    ALARM_STEPS_PER_BATCH, LIGHT_ANSWERS_BYTES_MAX, LIGHT_STEPS_MAX, SLICE_ENTRIES,
};
use rivermark_types::{EntryId, GroupName, StreamKey, versions};

use crate::queries::View;
use crate::queues::Due;
use crate::sizes;
use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::stream::group::Group;
use crate::stream::trim::{lowest_cursor, removed_max};

/// How many bytes are decoded or copied in a step.
const STEP_BYTES: usize = 256;
/// A count up to this is used as the estimate, without looking at the stream.
const SMALL_COUNT_MAX: u64 = 128;
/// The overhead of an entry in a response, besides its bytes in a block.
const ENTRY_FRAME_BYTES: usize = 32;
/// About as many streams as a batch usually adds to.
const TRIM_CACHE_SIZE: usize = 32;
const QUEUED_EXAMINED_MAX: usize = 4;
const QUEUED_BYTES_EXAMINED_MAX: usize = 64 * 1024;

pub(crate) fn of_decoding(batch: &Batch) -> u64 {
    (batch.parts.iter().map(|part| part.commands.len()).sum::<usize>() / STEP_BYTES) as u64
}

/// [`of_command`] for each command of a batch. Producers repeat a trim with every XADD, so its cost is remembered.
pub(crate) fn of_each(view: &View<'_>, commands: &[Command]) -> impl Iterator<Item = u64> {
    let mut known: [Option<(&XAdd, u64)>; TRIM_CACHE_SIZE] = [None; TRIM_CACHE_SIZE];
    commands.iter().map(move |command| {
        let Command::XAdd(add @ XAdd { trim: Some(_), .. }) = command else {
            return of_command(view, command);
        };
        let position = add.key.position();
        match &mut known[position.get() as usize % TRIM_CACHE_SIZE] {
            Some((earlier, steps)) if earlier.key.position() == position && earlier.trim == add.trim => {
                *steps
            }
            place => place.insert((add, of_command(view, command))).1,
        }
    })
}

/// Alarms have a budget, but an XADD first appends everything that is due in its stream.
pub(crate) fn of_alarms(view: &View<'_>, due: &Due, commands: &[Command]) -> u64 {
    let named =
        due.delays.iter().filter(|key| commands.iter().flat_map(Command::keys).any(|named| named == *key));
    let overdue = named.filter_map(|key| view.get(key)).flat_map(|stream| stream.due_entries(view.now));
    ALARM_STEPS_PER_BATCH + overdue.take(LIGHT_STEPS_MAX as usize).count() as u64
}

/// In steps.
pub(crate) fn of_command(view: &View<'_>, command: &Command) -> u64 {
    let pending = |key, group| pending_count(view, key, group) as u64;
    let deleting = |key, ids: &[EntryId], references| {
        let groups = view.get(key).map_or(0, |stream| stream.groups.len());
        (groups + ids.len().saturating_mul(if references == References::Keep { 1 } else { 1 + groups }))
            as u64
    };
    let steps = match command {
        Command::XAdd(add) => add.trim.as_ref().map_or(0, |trim| of_trim(view, &add.key, trim)),
        Command::XTrim(trim) => of_trim(view, &trim.key, &trim.trim),
        Command::XReadGroup(read) => of_group_read(view, read),
        Command::XAutoClaim(claim) => claim.count.min(pending(&claim.target.key, &claim.target.group)),
        Command::XGroupDelConsumer(target) => pending(&target.key, &target.group),
        Command::Slice(slice) => match &**slice {
            Slice::Read { read, .. } => of_group_read(view, read).min(SLICE_ENTRIES),
            Slice::Trim { trim, .. } => {
                SLICE_ENTRIES + view.get(&trim.key).map_or(0, |stream| stream.groups.len() as u64)
            }
            _ => SLICE_ENTRIES,
        },
        Command::XDelEx(delete) => deleting(&delete.key, &delete.ids, delete.references),
        Command::XAckDel(delete) => deleting(&delete.target.key, &delete.ids, delete.references),
        Command::XDel(delete) => delete.ids.len() as u64,
        Command::XAck(ack) => ack.ids.len() as u64,
        Command::XNack(nack) => nack.ids.len() as u64,
        Command::XClaim(claim) => claim.ids.len() as u64,
        Command::Delete(keys) => keys.len() as u64,
        Command::FlushDatabase(database) if !view.keyspace.has_only(*database) => view.keyspace.len() as u64,
        // Renumbering visits every block.
        Command::Version(version) if *version >= versions::HISTORY => {
            (view.keyspace.memory_bytes() / STEP_BYTES) as u64
        }
        Command::Queue(command) => match &**command {
            QueueCommand::ConnectionClosed { target, .. } => {
                let group = view.get(&target.key).and_then(|stream| stream.group(&target.group));
                group
                    .and_then(|group| group.consumers.find(&target.consumer))
                    .map_or(0, |it| it.pending.len() as u64)
            }
            QueueCommand::TakeLetters { ids, .. } => ids.len() as u64,
            _ => 0,
        },
        Command::Migration(command) => of_migration(view, command),
        Command::Transaction(transaction) => of_transaction(view, transaction),
        Command::Outbox(outbox_command) => match &**outbox_command {
            OutboxCommand::Post { own, .. } => of_transaction(view, own),
            OutboxCommand::Receive { part, .. }
            | OutboxCommand::Deliver { message: InboxMessage::Part(part), .. } => {
                of_part(view, part).saturating_add(of_queued(view))
            }
            OutboxCommand::Deliver { .. } | OutboxCommand::ReceivePiece { .. } => {
                of_queued(view) + of_held(view)
            }
            _ => 0,
        },
        _ => 0,
    };
    steps.max(1)
}

fn of_migration(view: &View<'_>, command: &MigrationCommand) -> u64 {
    let keys = match command {
        MigrationCommand::Detach { id, .. } if *id > view.bounds.slot_epoch => view.keyspace.len(),
        MigrationCommand::Attach { id, .. } if let Some(image) = view.migration.offered_for(*id) => {
            view.keyspace.len() + image.keyspace.len() + image.letters.iter().len()
        }
        _ => 0,
    };
    keys as u64 + of_held(view)
}

fn of_held(view: &View<'_>) -> u64 {
    let held = &view.cross_shard.held;
    (held.iter().len() + held.memory_bytes() / STEP_BYTES) as u64
}

fn of_part(view: &View<'_>, part: &Bytes) -> u64 {
    Transaction::unpack(part).map_or(0, |part| of_transaction(view, &part))
}

/// Any delivery may unblock all messages queued in the inbox. Only a short queue is examined; otherwise its size is the
/// estimate.
fn of_queued(view: &View<'_>) -> u64 {
    let inbox = &view.cross_shard.inbox;
    let of_message = |(_, message): (_, &InboxMessage)| match message {
        InboxMessage::Part(part) if inbox.queued_bytes() <= QUEUED_BYTES_EXAMINED_MAX => of_part(view, part),
        _ => 0,
    };
    let examined = inbox.queued().take(QUEUED_EXAMINED_MAX).map(of_message);
    examined.fold((inbox.queued_bytes() / STEP_BYTES) as u64, u64::saturating_add)
}

fn of_transaction(view: &View<'_>, transaction: &Transaction) -> u64 {
    let of_step = |step: &Step| match step {
        Step::Command(command) => of_command(view, command),
        Step::Query(query) => 1 + (of_query(view, query) / STEP_BYTES) as u64,
    };
    transaction.steps.iter().map(of_step).fold(0, u64::saturating_add)
}

fn of_trim(view: &View<'_>, key: &StreamKey, trim: &Trim) -> u64 {
    let Some(stream) = view.get(key) else { return 0 };
    let per_block = stream.length().div_ceil(stream.entries.block_count().max(1) as u64).max(1);
    let below = |id| stream.entries.count_before(id, (LIGHT_STEPS_MAX + 1) * per_block, view.blobs);
    let excess = match trim.keep {
        TrimKeep::MaxLength(max) => stream.length().saturating_sub(max),
        TrimKeep::MinId(min) => below(min),
    };
    let removed = excess.min(removed_max(trim, view.settings));
    match trim.references {
        References::Keep => removed / per_block,
        References::Drop => removed + stream.groups.len() as u64,
        // Entries that have to stay do not count towards the limit. Those that are not delivered yet are not looked at.
        References::Acknowledged => {
            let seen =
                if excess <= SLICE_ENTRIES { excess } else { excess.min(below(lowest_cursor(stream))) };
            seen + stream.groups.len() as u64
        }
    }
}

fn of_group_read(view: &View<'_>, read: &XReadGroup) -> u64 {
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

/// In bytes.
pub(crate) fn of_query(view: &View<'_>, query: &Query) -> usize {
    let of = |key, estimate: &dyn Fn(&Stream) -> usize| view.get(key).map_or(0, estimate);
    let at_most = |count: u64, available: usize| usize::try_from(count).unwrap_or(usize::MAX).min(available);
    match query {
        Query::XRange(range) => of(&range.key, &|stream| of_entries(view, stream, range.into())),
        Query::XRangeByScore(range) => of(&range.key, &|stream| of_scores(view, stream, range)),
        Query::XRangeDelayed(range) => of(&range.key, &|stream| {
            let Some(state) = &stream.policy else { return 0 };
            let each = state.memory_bytes() / state.delayed().len().max(1);
            at_most(range.count.unwrap_or(u64::MAX), state.delayed().len()) * each
        }),
        Query::XRead(read) => of_read(view, read),
        Query::XInfoStream(key) => {
            of(key, &|stream| of_entries(view, stream, Span::FIRST) + of_entries(view, stream, Span::LAST))
        }
        Query::XInfoStreamFull(info) => of(&info.key, &|stream| {
            let span = Span::from(info);
            // COUNT limits the pending entries of the group and those of each consumer, but not the consumers.
            let of_group = |group: &Group| {
                let listed = span.count.saturating_mul(1 + group.consumers.len() as u64);
                group.consumers.memory_bytes() + of_pending(group, listed)
            };
            of_entries(view, stream, span) + of_groups(stream, of_group)
        }),
        Query::XInfoGroups(key) => of(key, &|stream| of_groups(stream, |_| 0)),
        Query::XInfoConsumers(XInfoConsumers { key, group })
        | Query::XPendingSummary(PendingSummary { key, group }) => {
            of(key, &|stream| stream.group(group).map_or(0, |group| group.consumers.memory_bytes()))
        }
        Query::Dump(key) => of(key, &Stream::memory_bytes),
        Query::XPendingRange(range) => of(&range.key, &|stream| {
            stream.group(&range.group).map_or(0, |group| of_pending(group, range.count))
        }),
        Query::Keys(_) => view.keyspace.len() * sizes::KEY,
        Query::Scan(Scan { count, .. }) | Query::KeysInSlot(KeysInSlot { count, .. }) => {
            at_most(*count, view.keyspace.len()) * sizes::KEY
        }
        Query::KeyVersions(keys) => keys.len() * sizes::KEY,
        // Their outcomes have a small, fixed size.
        Query::XLen(_)
        | Query::XInfoPolicy(..)
        | Query::GroupsExist(_)
        | Query::Exists(_)
        | Query::KeyType(_)
        | Query::TimeToLive(_)
        | Query::KeyCount(_)
        | Query::KeyspaceCounts
        | Query::CountKeysInSlot(_)
        | Query::KeyProperty(_)
        | Query::Receipt(_)
        | Query::ReadBatch(_)
        | Query::Admission { .. }
        | Query::Reservation(_)
        | Query::MoveWatermarks
        | Query::Drained { .. }
        | Query::SlotEpoch(_) => 0,
    }
}

/// The groups with their names, and what is listed for each. Beyond a number that is heavy anyway, they are only counted.
fn of_groups(stream: &Stream, listed: impl Fn(&Group) -> usize) -> usize {
    let examined = stream.groups.iter().take(LIGHT_ANSWERS_BYTES_MAX / sizes::GROUP);
    let details: usize = examined.map(|(name, group)| name.as_bytes().len() + listed(group)).sum();
    stream.groups.len() * sizes::GROUP + details
}

/// Each pending entry repeats the name of its consumer, which is taken to be of average length.
fn of_pending(group: &Group, count: u64) -> usize {
    let name =
        (group.consumers.memory_bytes() / group.consumers.len().max(1)).saturating_sub(sizes::CONSUMER);
    count.min(group.pending.len() as u64) as usize * (sizes::PENDING + name)
}

/// The first read scans the whole stream to build an index.
fn of_scores(view: &View<'_>, stream: &Stream, range: &XRangeByScore) -> usize {
    let estimate =
        |count: Option<u64>| of_entries(view, stream, Span { count: count.unwrap_or(u64::MAX), ..Span::ALL });
    let Some(index) = stream.entries.index(&range.field) else { return estimate(None) };
    let enough = range.count.unwrap_or(u64::MAX).min(LIGHT_STEPS_MAX);
    let found = index.range(range.start..=range.end).take(enough as usize).count() as u64;
    estimate(if found < enough { Some(found) } else { range.count })
}

fn of_read(view: &View<'_>, read: &XRead) -> usize {
    let count = [read.count, read.budget.entries].into_iter().flatten().min();
    let of_stream = |(key, from): &(StreamKey, ReadFrom)| {
        let ReadFrom::After(after) = from else { return None };
        let stream = view.get(key).filter(|stream| stream.last_id > *after)?;
        Some(of_entries(view, stream, Span::starting_at(after.successor()?, count.unwrap_or(u64::MAX))))
    };
    let bytes: usize = read.streams.iter().filter_map(of_stream).sum();
    read.budget.bytes.and_then(|max| usize::try_from(max).ok()).map_or(bytes, |max| bytes.min(max))
}

/// Once the response is known to be heavy, or a section is not in memory, the rest is extrapolated from the stream's average
/// entry size.
fn of_entries(view: &View<'_>, stream: &Stream, span: Span) -> usize {
    let each = |bytes: usize, entries: usize| bytes / entries.max(1) + ENTRY_FRAME_BYTES;
    let (mut bytes, mut left) = (0, span.count.min(stream.length()) as usize);
    let mut rows = stream.entries.blocks.rows(span.from, span.to, span.direction, view.blobs);
    while left > 0
        && let Some(row) = rows.next()
    {
        let Some(row) = row.ok().filter(|_| bytes <= LIGHT_ANSWERS_BYTES_MAX) else {
            let rest = stream.entries.count_between(span.from, span.to, left as u64, view.blobs) as usize;
            return bytes + rest * each(stream.entries.memory_bytes(), stream.length() as usize);
        };
        let taken = left.min(row.live as usize);
        bytes += taken * each(row.bytes as usize, row.live as usize);
        left -= taken;
    }
    bytes
}

fn pending_count(view: &View<'_>, key: &StreamKey, group: &GroupName) -> usize {
    view.get(key).and_then(|stream| stream.group(group)).map_or(0, |group| group.pending.len())
}
