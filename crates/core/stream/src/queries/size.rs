//! Cheap estimates of the bytes that it takes to answer a query. They decide how many reads are answered at once, and on which
//! thread. They read no cold blob.

use rivermark_commands::query::{ReadFrom, XRangeByScore, XRead};
use rivermark_types::limits::{LIGHT_ANSWERS_BYTES_MAX, LIGHT_STEPS_MAX};
use rivermark_types::{GroupName, KeyPosition, StreamKey};

use crate::sizes;
use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::stream::group::Group;
use crate::view::View;

/// The overhead of an entry in a response, besides its bytes in a block.
const ENTRY_FRAME_BYTES: usize = 32;

pub(super) fn of(view: &View<'_>, key: &StreamKey, estimate: impl Fn(&Stream) -> usize) -> usize {
    view.get(key).map_or(0, estimate)
}

pub(super) fn of_group(
    view: &View<'_>,
    key: &StreamKey,
    name: &GroupName,
    estimate: impl Fn(&Group) -> usize,
) -> usize {
    view.get(key).and_then(|stream| stream.group(name)).map_or(0, estimate)
}

/// Once the response is known to be heavy, the rest is extrapolated from the keys so far.
pub(super) fn of_keys(view: &View<'_>, from: KeyPosition, count: u64) -> usize {
    let wanted = count.min(view.keyspace.len() as u64) as usize;
    let mut seen = 0;
    let mut bytes = 0;
    view.keyspace.visit_from(from, |key, _| {
        seen += 1;
        bytes = bytes + sizes::KEY + key.name().len();
        seen < wanted && bytes <= LIGHT_ANSWERS_BYTES_MAX
    });
    bytes.div_ceil(seen.max(1)) * wanted
}

pub(super) fn of_delayed(stream: &Stream, count: Option<u64>) -> usize {
    let Some(state) = &stream.policy else { return 0 };
    let each = state.memory_bytes() / state.delayed().len().max(1);
    count.unwrap_or(u64::MAX).min(state.delayed().len() as u64) as usize * each
}

pub(super) fn of_policy(stream: &Stream, group: Option<&GroupName>) -> usize {
    let policy = group.and_then(|name| stream.group(name)?.policy.as_ref());
    let field = stream.options().and_then(|options| options.delay_field.as_ref());
    policy.map_or(0, |policy| policy.memory_bytes()) + field.map_or(0, |field| field.len())
}

/// COUNT limits the pending entries of the group and those of each consumer, but not the consumers.
pub(super) fn of_full_info(view: &View<'_>, stream: &Stream, span: Span) -> usize {
    let of_group = |group: &Group| {
        let listed = span.count.saturating_mul(1 + group.consumers.len() as u64);
        group.consumers.memory_bytes() + of_pending(group, listed)
    };
    of_entries(view, stream, span) + of_groups(stream, of_group)
}

/// The groups with their names, and what is listed for each. Beyond a number that is heavy anyway, they are only counted.
pub(super) fn of_groups(stream: &Stream, listed: impl Fn(&Group) -> usize) -> usize {
    let examined = stream.groups.iter().take(LIGHT_ANSWERS_BYTES_MAX / sizes::GROUP);
    let details: usize = examined.map(|(name, group)| name.as_bytes().len() + listed(group)).sum();
    stream.groups.len() * sizes::GROUP + details
}

/// Each pending entry repeats the name of its consumer, which is taken to be of average length.
pub(super) fn of_pending(group: &Group, count: u64) -> usize {
    let name =
        (group.consumers.memory_bytes() / group.consumers.len().max(1)).saturating_sub(sizes::CONSUMER);
    count.min(group.pending.len() as u64) as usize * (sizes::PENDING + name)
}

/// The first read scans the whole stream to build an index.
pub(super) fn of_scores(view: &View<'_>, stream: &Stream, range: &XRangeByScore) -> usize {
    let estimate =
        |count: Option<u64>| of_entries(view, stream, Span { count: count.unwrap_or(u64::MAX), ..Span::ALL });
    let Some(index) = stream.entries.index(&range.field) else { return estimate(None) };
    let enough = range.count.unwrap_or(u64::MAX).min(LIGHT_STEPS_MAX);
    let found = index.range(range.start..=range.end).take(enough as usize).count() as u64;
    estimate(if found < enough { Some(found) } else { range.count })
}

pub(super) fn of_read(view: &View<'_>, read: &XRead) -> usize {
    let count = [read.count, read.budget.entries].into_iter().flatten().min();
    let of_stream = |(key, from): &(StreamKey, ReadFrom)| {
        let span = Span::of_read(*from, count)?;
        let stream = view.get(key).filter(|stream| stream.last_id >= span.from)?;
        Some(of_entries(view, stream, span))
    };
    let bytes: usize = read.streams.iter().filter_map(of_stream).sum();
    read.budget.bytes.and_then(|max| usize::try_from(max).ok()).map_or(bytes, |max| bytes.min(max))
}

/// Once the response is known to be heavy, or a section is not in memory, the rest is extrapolated from the stream's average
/// entry size.
pub(super) fn of_entries(view: &View<'_>, stream: &Stream, span: Span) -> usize {
    let each = |bytes: usize, entries: usize| bytes / entries.max(1) + ENTRY_FRAME_BYTES;
    let mut bytes = 0;
    let mut left = span.count.min(stream.length()) as usize;
    let mut rows = stream.entries.blocks.rows(span.from, span.to, span.direction, view.blobs);
    while left > 0
        && let Some(row) = rows.next()
    {
        let row = match row {
            Ok(row) if bytes <= LIGHT_ANSWERS_BYTES_MAX => row,
            _ => {
                let rest = stream.entries.count_between(span.from, span.to, left as u64, view.blobs) as usize;
                return bytes + rest * each(stream.entries.memory_bytes(), stream.length() as usize);
            }
        };
        let taken = left.min(row.live as usize);
        bytes += taken * each(row.bytes as usize, row.live as usize);
        left -= taken;
    }
    bytes
}

pub(super) fn of_account(group: &Group) -> usize {
    group.account.as_ref().map_or(0, |account| account.bytes())
}
