//! Executes a command that may touch very many entries as a series of small ones, so that other commands run in
//! between.
//!
//! Each slice is a command that continues where the previous one stopped, and their outcomes are joined into that of
//! the whole command. So shards keep no state for unfinished work, and nothing is left to clean up if the client or its
//! node dies.

mod deletion;
mod ordinary;

use std::collections::BTreeSet;

use rivermark_cluster::versions;
use rivermark_commands::command::{
    NewEntryId, ReadBudget, ReadProgress, References, Slice, Trim, TrimPrecision, XAckDel, XAdd, XDel,
    XDelEx, XReadGroup, XTrim,
};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{StreamClaims, StreamEntries};
use rivermark_commands::{Command, Outcome};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{EntryId, KeyPosition};

use crate::plan::route::needs_new_plan;
use crate::plan::streams::{joined, unclaimed};

/// New data may arrive as fast as slices remove it. After this many slices, the unsliced command does the rest.
const REMOVAL_SLICES_MAX: u32 = 16 * 1024;

/// Whether [`in_slices`] splits this command.
pub fn needs_slices(command: &Command) -> bool {
    match command {
        Command::XAutoClaim(claim) => claim.count > SLICE_ENTRIES,
        Command::XReadGroup(read) => read_needs_slices(read),
        // A duplicate entry does not trim, and its outcome does not show that it was a duplicate.
        Command::XAdd(XAdd { id: NewEntryId::Idempotent(_), .. }) => false,
        Command::XAdd(XAdd { trim: Some(trim), .. }) | Command::XTrim(XTrim { trim, .. }) => {
            trim.references != References::Keep
        }
        Command::XGroupDelConsumer(_) | Command::FlushDatabase(_) => true,
        Command::XDel(XDel { ids, .. })
        | Command::XDelEx(XDelEx { ids, .. })
        | Command::XAckDel(XAckDel { ids, .. }) => ids.len() > deletion::SLICE_IDS,
        _ => false,
    }
}

/// A stream that is named twice makes the reads depend on each other.
fn read_needs_slices(read: &XReadGroup) -> bool {
    let keys = || read.streams.iter().map(|(key, _)| key).collect::<BTreeSet<_>>();
    [read.count, read.budget.entries].into_iter().flatten().all(|count| count > SLICE_ENTRIES)
        && keys().len() == read.streams.len()
}

/// Why a command has no outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum SliceError<E> {
    /// The first slice failed.
    FirstSlice(E),
    /// Some slices were applied.
    PartlyApplied,
}

/// Executes a command on one shard through `propose`, in slices if necessary. If a later slice of a read or a claim
/// fails, the outcome is that of the earlier ones: their entries belong to the consumer, which can request more.
///
/// # Errors
/// [`SliceError`].
pub async fn in_slices<E, F>(
    command: Command,
    cluster_version: u32,
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, SliceError<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    if !needs_slices(&command) {
        return propose(command).await.map_err(SliceError::FirstSlice);
    }
    let supports_slices = cluster_version >= versions::SLICES;
    let result = match command {
        Command::XAutoClaim(whole) => ordinary::claim(whole, propose).await,
        whole @ (Command::XDel(_) | Command::XDelEx(_) | Command::XAckDel(_))
            if cluster_version >= versions::HISTORY =>
        {
            return deletion::delete(whole, propose).await;
        }
        Command::XReadGroup(whole) if supports_slices => read(whole, propose).await,
        Command::XReadGroup(
            whole @ XReadGroup { budget: ReadBudget::UNLIMITED, claim_min_idle_ms: None, .. },
        ) => ordinary::read(whole, propose).await,
        Command::XAdd(whole) if supports_slices => add(whole, propose).await,
        whole if supports_slices => return remove(whole, propose).await,
        Command::XTrim(whole) if drops_without_limit(&whole.trim) => {
            return ordinary::trim(whole, propose).await;
        }
        whole => propose(whole).await,
    };
    result.map_err(SliceError::FirstSlice)
}

fn drops_without_limit(trim: &Trim) -> bool {
    trim.references == References::Drop
        && matches!(trim.precision, TrimPrecision::Exact | TrimPrecision::Blocks { limit: Some(0) })
}

async fn add<E, F>(mut whole: XAdd, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let trim = whole.trim.take().map(|trim| XTrim { key: whole.key.clone(), trim });
    let added = propose(Command::XAdd(whole)).await?;
    if let (Outcome::EntryId(_), Some(trim)) = (&added, trim) {
        // The entry is stored, and an error would make the client add it again. The next trim removes any leftovers.
        let _ = remove(Command::XTrim(trim), propose).await;
    }
    Ok(added)
}

async fn read<E, F>(whole: XReadGroup, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let first = Slice::Read { read: whole, progress: ReadProgress::START };
    let mut outcome = propose(Command::Slice(Box::new(first))).await;
    if !matches!(outcome, Ok(Outcome::Unfinished { .. })) {
        return outcome;
    }
    let mut all = ReadAccumulator::default();
    while let Ok(Outcome::Unfinished { read, next, .. }) = outcome {
        all.extend(read);
        outcome = propose(Command::Slice(next)).await;
    }
    match outcome {
        Ok(Outcome::Streams(last)) => all.extend(unclaimed(last.streams)),
        Ok(Outcome::StreamsClaimed(last)) => all.extend(last),
        _ => {}
    }
    Ok(all.finish())
}

/// Each stream with its entries. They are copied as they arrive, since copying all at once would stall the node.
#[derive(Default)]
struct ReadAccumulator(Vec<(StreamClaims, EntriesBuilder)>);

impl ReadAccumulator {
    fn extend(&mut self, slice: Vec<StreamClaims>) {
        for StreamClaims { mut read, deliveries } in slice {
            let entries = std::mem::take(&mut read.entries);
            let begun = self.0.pop_if(|(last, _)| last.read.index == read.index);
            let (mut stream, mut all) = begun.unwrap_or_else(|| {
                (StreamClaims { read, deliveries: Vec::new() }, EntriesBuilder::default())
            });
            stream.deliveries.extend(deliveries);
            all.append(&entries);
            self.0.push((stream, all));
        }
    }

    fn finish(self) -> Outcome {
        let streams = self.0.into_iter().map(|(stream, all)| StreamClaims {
            read: StreamEntries { entries: all.finish(), ..stream.read },
            deliveries: stream.deliveries,
        });
        joined(streams.collect(), Vec::new())
    }
}

async fn remove<E, F>(whole: Command, propose: impl Fn(Command) -> F) -> Result<Outcome, SliceError<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let (mut command, mut total, mut slices) = (first_removal(whole), 0, 0);
    loop {
        match propose(command).await {
            Ok(Outcome::Unfinished { removed, next, .. }) => {
                (total, slices) = (total + removed, slices + 1);
                command =
                    if slices < REMOVAL_SLICES_MAX { Command::Slice(next) } else { last_removal(*next) };
            }
            Ok(Outcome::Integer(removed)) => return Ok(Outcome::Integer(total + removed)),
            Ok(outcome) if slices > 0 && (outcome.is_deferred() || needs_new_plan(&outcome)) => {
                return Err(SliceError::PartlyApplied);
            }
            Err(_) if slices > 0 => return Err(SliceError::PartlyApplied),
            // A refusal after the first slice means that the group is gone, and with it everything that was removed.
            result => return result.map_err(SliceError::FirstSlice),
        }
    }
}

fn first_removal(whole: Command) -> Command {
    Command::Slice(Box::new(match whole {
        Command::XGroupDelConsumer(target) => Slice::DeleteConsumer(target),
        Command::XTrim(trim) => Slice::Trim { trim, from: EntryId::MIN },
        Command::FlushDatabase(database) => Slice::Flush { database, from: KeyPosition::START },
        other => return other,
    }))
}

/// The unsliced command that removes the rest, in case the slices never finish.
fn last_removal(next: Slice) -> Command {
    match next {
        Slice::DeleteConsumer(target) => Command::XGroupDelConsumer(target),
        Slice::Trim { trim, .. } => Command::XTrim(trim),
        other => Command::Slice(Box::new(other)),
    }
}

#[cfg(test)]
mod tests;
