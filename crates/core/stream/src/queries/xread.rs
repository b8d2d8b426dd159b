//! XREAD, and the check that XREADGROUP makes before it reads from several shards.

use rivermark_commands::allowance::{Allowance, stream_head_bytes};
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{Outcome, Rejection, StreamEntries, StreamsRead};
use rivermark_commands::query::{GroupsExist, ReadFrom, XRead};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, StreamKey};

use crate::stream::Stream;
use crate::stream::entries::Span;
use crate::view::View;

/// Reads the entries above an id from each stream, and returns the ids after which to wait for more.
pub(super) fn answer(view: &View<'_>, query: &XRead) -> BlobResult<Outcome> {
    let mut allowance = Allowance::new(&query.budget);
    let mut read = StreamsRead::default();
    for (index, (key, from)) in (0u32..).zip(&query.streams) {
        let stream = view.get(key);
        let after = resolve(stream, *from);
        read.resolved.push(after);
        let Some((stream, start)) = stream.zip(after.successor()) else { continue };
        if let Some(first) = first_after_gap(stream, *from) {
            return Ok(Outcome::Rejected(Rejection::Trimmed(after, first)));
        }
        if stream.last_id < start {
            continue;
        }
        let entries = entries_from(stream, key, start, query, &mut allowance, view.blobs)?;
        if !entries.is_empty() {
            read.streams.push(StreamEntries { index, key: key.clone(), entries });
        }
    }
    Ok(Outcome::Streams(read))
}

/// With GAP-ERROR: the lowest id that the stream may still return, if a reader has missed trimmed entries before it.
fn first_after_gap(stream: &Stream, from: ReadFrom) -> Option<EntryId> {
    let head = &stream.policy.as_ref().filter(|state| state.head.options.gap_error)?.head;
    let ReadFrom::After(after) = from else { return None };
    let first = stream.entries.blocks.first_live().or(stream.last_id.successor())?;
    (after != EntryId::MIN && after < head.trimmed_id && after.successor()? < first).then_some(first)
}

fn entries_from(
    stream: &Stream,
    key: &StreamKey,
    start: EntryId,
    query: &XRead,
    allowance: &mut Allowance,
    blobs: &dyn Blobs,
) -> BlobResult<Entries> {
    let mut out = EntriesBuilder::default();
    stream.entries.visit(Span::starting_at(start, query.count.unwrap_or(u64::MAX)), blobs, |entry| {
        let head = if out.is_empty() { stream_head_bytes(key) } else { 0 };
        let fits = allowance.take(entry, head);
        if fits {
            entry.copy_to(&mut out);
        }
        fits
    })?;
    Ok(out.finish())
}

pub(super) fn groups_exist(
    view: &View<'_>,
    query: &GroupsExist,
    acknowledgement: Acknowledgement,
) -> Outcome {
    let refusal = |key: &StreamKey| match view.get(key).and_then(|stream| stream.group(&query.group)) {
        Some(group) => group.refusal(acknowledgement),
        None => Some(Rejection::NoKeyOrGroupToRead(key.clone(), query.group.clone())),
    };
    query.keys.iter().find_map(refusal).map_or(Outcome::Done, Outcome::Rejected)
}

fn resolve(stream: Option<&Stream>, from: ReadFrom) -> EntryId {
    match (from, stream) {
        (ReadFrom::After(id), _) => id,
        (_, None) => EntryId::MIN,
        (ReadFrom::Last, Some(stream)) => stream.last_id,
        (ReadFrom::LastEntry, Some(stream)) => {
            stream.entries.last_live().and_then(|id| id.predecessor()).unwrap_or(EntryId::MIN)
        }
    }
}
