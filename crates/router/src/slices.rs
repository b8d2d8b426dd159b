//! Carries out a command that may handle very many entries as a series of small ones, so that others run in between.
//!
//! Each slice is a command that goes on where the one before it stopped, and their outcomes are joined to that of the
//! whole. So shards keep nothing about unfinished work, and nothing is left to clean up if the client or its node dies.

use std::collections::BTreeSet;

use rivermark_cluster::versions;
use rivermark_commands::command::{
    FirstEntry, GroupReadFrom, ReadBudget, References, Removal, Trim, TrimPrecision, XAutoClaim, XReadGroup,
    XTrim,
};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{AutoClaimed, Claimed};
use rivermark_commands::{Command, Entries, Outcome};
use rivermark_types::EntryId;
use rivermark_types::limits::{READ_BYTES_MAX, SLICE_ENTRIES};

/// What is being removed may grow as fast as slices remove it. After so many, the command itself does the rest.
const REMOVAL_SLICES_MAX: u32 = 16 * 1024;

/// Whether a command is carried out by [`in_slices`].
pub fn needs_slices(command: &Command) -> bool {
    match command {
        Command::XAutoClaim(claim) => claim.count > SLICE_ENTRIES,
        Command::XReadGroup(read) => read_needs_slices(read),
        Command::XTrim(XTrim { trim, .. }) => {
            let is_unlimited =
                matches!(trim.precision, TrimPrecision::Exact | TrimPrecision::Blocks { limit: Some(0) });
            is_unlimited && trim.references != References::Keep
        }
        Command::XGroupDelConsumer(_) => true,
        _ => false,
    }
}

/// With CLAIM, a slice might claim what the one before it delivered. A budget, or a stream that is named twice, makes the
/// streams depend on each other.
fn read_needs_slices(read: &XReadGroup) -> bool {
    let keys = || read.streams.iter().map(|(key, _)| key).collect::<BTreeSet<_>>();
    read.count.is_none_or(|count| count > SLICE_ENTRIES)
        && (read.budget, read.claim_min_idle_ms) == (ReadBudget::UNLIMITED, None)
        && keys().len() == read.streams.len()
}

/// Why a command has no outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum Interrupted<E> {
    /// The first slice failed.
    AtOnce(E),
    /// Some slices were applied.
    Midway,
}

/// Lets `propose` carry out a command, slice by slice if it needs that. If a later slice of a read or a claim fails, the outcome
/// is that of the earlier ones: their entries belong to the consumer, and it can ask for more.
///
/// # Errors
/// [`Interrupted`].
pub async fn in_slices<E, F>(
    command: Command,
    cluster_version: u32,
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, Interrupted<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let has_removals = cluster_version >= versions::REMOVALS;
    match (needs_slices(&command), command) {
        (true, Command::XAutoClaim(whole)) => claim(whole, propose).await.map_err(Interrupted::AtOnce),
        (true, Command::XReadGroup(whole)) => read(whole, propose).await.map_err(Interrupted::AtOnce),
        (true, Command::XTrim(whole)) if whole.trim.references == References::Drop => {
            trim(whole, propose).await
        }
        (true, Command::XTrim(whole)) if has_removals => {
            let slice = |from| Removal::Acknowledged { trim: whole.clone(), from };
            remove(Command::XTrim(whole.clone()), slice, propose).await
        }
        (true, Command::XGroupDelConsumer(target)) if has_removals => {
            remove(Command::XGroupDelConsumer(target.clone()), |_| Removal::Consumer(target.clone()), propose)
                .await
        }
        (_, command) => propose(command).await.map_err(Interrupted::AtOnce),
    }
}

async fn claim<E, F>(whole: XAutoClaim, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let slice = |start, count| propose(Command::XAutoClaim(XAutoClaim { start, count, ..whole.clone() }));
    let mut last = match slice(whole.start, SLICE_ENTRIES).await? {
        Outcome::AutoClaimed(first) => first,
        refusal => return Ok(refusal),
    };
    let (mut entries, mut ids, mut deleted) = (EntriesBuilder::default(), Vec::new(), Vec::new());
    // XAUTOCLAIM looks at a fixed multiple of its count at most. A slice that finds less than its count has used its share of that.
    let (mut asked, mut left, mut may_search) = (SLICE_ENTRIES, whole.count, whole.count);
    loop {
        match &last.claimed {
            Claimed::Entries(claimed) => entries.append(claimed),
            Claimed::Ids(claimed) => ids.extend_from_slice(claimed),
        }
        deleted.append(&mut last.deleted);
        let before =
            std::mem::replace(&mut left, whole.count - (entries.len() + ids.len() + deleted.len()) as u64);
        if before - left < asked {
            may_search -= asked;
        }
        asked = SLICE_ENTRIES.min(left).min(may_search);
        if asked == 0 || last.cursor == EntryId::MIN {
            break;
        }
        let Ok(Outcome::AutoClaimed(next)) = slice(last.cursor, asked).await else { break };
        last = next;
    }
    let claimed = match last.claimed {
        Claimed::Entries(_) => Claimed::Entries(entries.finish()),
        Claimed::Ids(_) => Claimed::Ids(ids),
    };
    Ok(Outcome::AutoClaimed(AutoClaimed { cursor: last.cursor, claimed, deleted }))
}

/// The first slice reads all streams. Then each stream that filled it is read on by itself.
async fn read<E, F>(whole: XReadGroup, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let mut outcome =
        propose(Command::XReadGroup(XReadGroup { count: Some(SLICE_ENTRIES), ..whole.clone() })).await?;
    let Outcome::Streams(read) = &mut outcome else { return Ok(outcome) };
    let is_full = |slice: &Entries| slice.len() as u64 == SLICE_ENTRIES;
    let mut room =
        READ_BYTES_MAX.saturating_sub(read.streams.iter().map(|stream| stream.entries.packed().len()).sum());
    for stream in read.streams.iter_mut().filter(|stream| is_full(&stream.entries)) {
        let (mut all, mut last) = (EntriesBuilder::default(), stream.entries.clone());
        loop {
            all.append(&last);
            let count = SLICE_ENTRIES.min(whole.count.unwrap_or(u64::MAX) - all.len() as u64);
            if !is_full(&last) || count == 0 || room == 0 {
                break;
            }
            let from = match (whole.streams[stream.index as usize].1, last.iter().last()) {
                (GroupReadFrom::Pending(_), Some(entry)) => GroupReadFrom::Pending(entry.id),
                (from, _) => from,
            };
            let budget = ReadBudget { entries: None, bytes: Some(room as u64), first: FirstEntry::IfItFits };
            let slice = XReadGroup {
                count: Some(count),
                budget,
                streams: vec![(stream.key.clone(), from)],
                ..whole.clone()
            };
            let Ok(Outcome::Streams(mut next)) = propose(Command::XReadGroup(slice)).await else { break };
            last = next.streams.pop().map(|next| next.entries).unwrap_or_default();
            room = room.saturating_sub(last.packed().len());
        }
        stream.entries = all.finish();
    }
    Ok(outcome)
}

/// Removes whole blocks while there are many. The command itself then does the rest.
async fn trim<E, F>(whole: XTrim, propose: impl Fn(Command) -> F) -> Result<Outcome, Interrupted<E>>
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
            ended if removed == 0 => return ended.map_err(Interrupted::AtOnce),
            _ => return Err(Interrupted::Midway),
        }
    }
}

/// `slice` makes the slice that begins at an id.
async fn remove<E, F>(
    whole: Command,
    slice: impl Fn(EntryId) -> Removal,
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, Interrupted<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let (mut total, mut from, mut slices) = (0, EntryId::MIN, 0);
    loop {
        slices += 1;
        let command = if slices > REMOVAL_SLICES_MAX { whole.clone() } else { Command::Removal(slice(from)) };
        match propose(command).await {
            Ok(Outcome::Unfinished { removed, next }) => (total, from) = (total + removed, next),
            Ok(Outcome::Integer(removed)) => return Ok(Outcome::Integer(total + removed)),
            Err(_) if total > 0 => return Err(Interrupted::Midway),
            // A refusal midway means that the group is gone, and with it all that was removed.
            ended => return ended.map_err(Interrupted::AtOnce),
        }
    }
}

#[cfg(test)]
mod tests;
