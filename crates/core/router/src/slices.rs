//! Executes a command that may touch very many entries as a series of small ones, so that other commands run in
//! between.
//!
//! Each slice is a command that continues where the previous one stopped, and their outcomes are joined into that of
//! the whole command. So shards keep no state for unfinished work, and nothing is left to clean up if the client or its
//! node dies.
//!
//! Only its shard knows whether a trim is long. The shard stops such a trim, and [`finish_trim`] executes the rest.

mod claiming;
mod deletion;

use rivermark_commands::command::{ReadProgress, Slice, Slicing, XReadGroup};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{PartialTrim, StreamClaims, StreamEntries};
use rivermark_commands::{Command, Outcome, Rejection};

use crate::plan::route::needs_new_plan;
use crate::plan::streams::{joined, unclaimed};

/// New data may arrive as fast as slices remove it. After this many slices, the unsliced command does the rest.
const REMOVAL_SLICES_MAX: u32 = 16 * 1024;

/// Whether [`in_slices`] splits this command.
pub fn needs_slices(command: &Command) -> bool {
    !matches!(command.slicing(), Slicing::Whole)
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
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, SliceError<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let result = match command.slicing() {
        Slicing::Whole => propose(command).await,
        Slicing::Claim(whole) => claiming::claim(whole.clone(), propose).await,
        Slicing::Read(whole) => finish_read(propose(begin_read(whole.clone())).await, propose).await,
        Slicing::Ids => return deletion::delete(command, propose).await,
        Slicing::Removal(first) => return remove(first, None, propose).await,
    };
    result.map_err(SliceError::FirstSlice)
}

/// Executes the rest of a trim through `propose`. Returns the outcome of the whole command, unless it is an XTRIM that failed midway.
pub async fn finish_trim<E, F>(partial: PartialTrim, propose: impl Fn(Command) -> F) -> Option<Outcome>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let outcome = remove(partial.rest, Some(partial.removed), propose).await.ok();
    // The entry is stored, and an error would make the client add it again. The next trim removes any leftovers.
    partial.added.map(Outcome::EntryId).or(outcome)
}

/// The command with which an XREADGROUP begins: its first slice, or all of it. [`finish_read`] takes the outcome.
pub fn begin_read(read: XReadGroup) -> Command {
    let whole = Command::XReadGroup(read);
    let Slicing::Read(read) = whole.slicing() else { return whole };
    Command::Slice(Box::new(Slice::Read { read: read.clone(), progress: ReadProgress::START }))
}

/// Executes the slices that follow the first one through `propose`.
///
/// # Errors
/// The first slice has failed.
pub async fn finish_read<E, F>(
    mut outcome: Result<Outcome, E>,
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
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

/// `earlier` is what the command has removed before, if `first` is not its first step.
async fn remove<E, F>(
    first: Slice,
    earlier: Option<i64>,
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, SliceError<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let mut command = Command::Slice(Box::new(first));
    let mut total = earlier.unwrap_or(0);
    let mut slices = u32::from(earlier.is_some());
    loop {
        match propose(command).await {
            Ok(Outcome::Unfinished { removed, next, .. }) => {
                total += removed;
                slices += 1;
                command =
                    if slices < REMOVAL_SLICES_MAX { Command::Slice(next) } else { last_removal(*next) };
            }
            Ok(Outcome::Integer(removed)) => return Ok(Outcome::Integer(total + removed)),
            Ok(outcome) if slices > 0 && (outcome.is_deferred() || needs_new_plan(&outcome)) => {
                return Err(SliceError::PartlyApplied);
            }
            // A value has replaced the stream.
            Ok(Outcome::Rejected(Rejection::WrongType(_))) if slices > 0 => {
                return Ok(Outcome::Integer(total));
            }
            Err(_) if slices > 0 => return Err(SliceError::PartlyApplied),
            // A refusal after the first slice means that the group is gone, and with it everything that was removed.
            result => return result.map_err(SliceError::FirstSlice),
        }
    }
}

/// The unsliced command that removes the rest, in case the slices never finish.
fn last_removal(next: Slice) -> Command {
    match next {
        Slice::DeleteConsumer(target) => Command::XGroupDelConsumer(target),
        Slice::Trim { .. } | Slice::BoundedTrim { .. } | Slice::Flush { .. } | Slice::Read { .. } => {
            Command::Slice(Box::new(next))
        }
    }
}

#[cfg(test)]
mod tests;
