//! Slices that are ordinary commands. XAUTOCLAIM needs nothing else, since it has a cursor. The others are for clusters
//! that may still have nodes of the first release, which do not support [`rivermark_commands::command::Slice`].

use rivermark_commands::command::{
    FirstEntry, GroupReadFrom, ReadBudget, Trim, TrimPrecision, XAutoClaim, XReadGroup, XTrim,
};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{AutoClaimed, Claimed};
use rivermark_commands::{Command, Entries, Outcome};
use rivermark_types::EntryId;
use rivermark_types::limits::{READ_BYTES_MAX, SLICE_ENTRIES};

use super::{REMOVAL_SLICES_MAX, SliceError};

pub(super) async fn claim<E, F>(whole: XAutoClaim, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let slice = |start, count| propose(Command::XAutoClaim(XAutoClaim { start, count, ..whole.clone() }));
    let mut last = match slice(whole.start, SLICE_ENTRIES).await? {
        Outcome::AutoClaimed(first) => first,
        refusal => return Ok(refusal),
    };
    let (mut entries, mut ids, mut deleted) = (EntriesBuilder::default(), Vec::new(), Vec::new());
    // XAUTOCLAIM scans at most a fixed multiple of its count. A slice that finds fewer entries than its count has used
    // up its share of that limit.
    let (mut requested, mut left, mut scan_budget) = (SLICE_ENTRIES, whole.count, whole.count);
    loop {
        match &last.claimed {
            Claimed::Entries(claimed) => entries.append(claimed),
            Claimed::Ids(claimed) => ids.extend_from_slice(claimed),
        }
        deleted.append(&mut last.deleted);
        let before =
            std::mem::replace(&mut left, whole.count - (entries.len() + ids.len() + deleted.len()) as u64);
        if before - left < requested {
            scan_budget -= requested;
        }
        requested = SLICE_ENTRIES.min(left).min(scan_budget);
        if requested == 0 || last.cursor == EntryId::MIN {
            break;
        }
        let Ok(Outcome::AutoClaimed(next)) = slice(last.cursor, requested).await else { break };
        last = next;
    }
    let claimed = match last.claimed {
        Claimed::Entries(_) => Claimed::Entries(entries.finish()),
        Claimed::Ids(_) => Claimed::Ids(ids),
    };
    Ok(Outcome::AutoClaimed(AutoClaimed { cursor: last.cursor, claimed, deleted }))
}

/// The first slice reads all streams. Then each stream that filled it is continued separately.
pub(super) async fn read<E, F>(whole: XReadGroup, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let mut outcome =
        propose(Command::XReadGroup(XReadGroup { count: Some(SLICE_ENTRIES), ..whole.clone() })).await?;
    let Outcome::Streams(read) = &mut outcome else { return Ok(outcome) };
    let is_full = |slice: &Entries| slice.len() as u64 == SLICE_ENTRIES;
    let mut bytes_left =
        READ_BYTES_MAX.saturating_sub(read.streams.iter().map(|stream| stream.entries.packed().len()).sum());
    for stream in read.streams.iter_mut().filter(|stream| is_full(&stream.entries)) {
        let (mut all, mut last) = (EntriesBuilder::default(), stream.entries.clone());
        loop {
            all.append(&last);
            let count = SLICE_ENTRIES.min(whole.count.unwrap_or(u64::MAX) - all.len() as u64);
            if !is_full(&last) || count == 0 || bytes_left == 0 {
                break;
            }
            let from = match (whole.streams[stream.index as usize].1, last.iter().last()) {
                (GroupReadFrom::Pending(_), Some(entry)) => GroupReadFrom::Pending(entry.id),
                (from, _) => from,
            };
            let budget =
                ReadBudget { entries: None, bytes: Some(bytes_left as u64), first: FirstEntry::IfItFits };
            let slice = XReadGroup {
                count: Some(count),
                budget,
                streams: vec![(stream.key.clone(), from)],
                ..whole.clone()
            };
            let Ok(Outcome::Streams(mut next)) = propose(Command::XReadGroup(slice)).await else { break };
            last = next.streams.pop().map(|next| next.entries).unwrap_or_default();
            bytes_left = bytes_left.saturating_sub(last.packed().len());
        }
        stream.entries = all.finish();
    }
    Ok(outcome)
}

/// Removes whole blocks while there are many. The command itself then does the rest.
pub(super) async fn trim<E, F>(whole: XTrim, propose: impl Fn(Command) -> F) -> Result<Outcome, SliceError<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let precision = TrimPrecision::Blocks { limit: Some(SLICE_ENTRIES) };
    let slice = XTrim { key: whole.key.clone(), trim: Trim { precision, ..whole.trim } };
    let (mut removed, mut slices_left) = (0, REMOVAL_SLICES_MAX);
    loop {
        match propose(Command::XTrim(if slices_left == 0 { &whole } else { &slice }.clone())).await {
            Ok(Outcome::Integer(count)) if slices_left == 0 => return Ok(Outcome::Integer(removed + count)),
            Ok(Outcome::Integer(count)) => {
                removed += count;
                slices_left = if count.unsigned_abs() > SLICE_ENTRIES / 2 { slices_left - 1 } else { 0 };
            }
            result if removed == 0 => return result.map_err(SliceError::FirstSlice),
            _ => return Err(SliceError::PartlyApplied),
        }
    }
}
