//! XDEL, XDELEX and XACKDEL with many ids. Each id can make a shard read a block from the disk, and keep the changed block in
//! memory until the command ends.

use rivermark_commands::command::{XAckDel, XDel, XDelEx};
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::EntryId;
use rivermark_types::limits::SLICE_ENTRIES;

use super::SliceError;

pub(super) const SLICE_IDS: usize = SLICE_ENTRIES as usize;

pub(super) async fn delete<E, F>(
    mut whole: Command,
    propose: impl Fn(Command) -> F,
) -> Result<Outcome, SliceError<E>>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let ids = replace_ids(&mut whole, Vec::new());
    let mut total = None;
    for ids in ids.chunks(SLICE_IDS) {
        let mut slice = whole.clone();
        replace_ids(&mut slice, ids.to_vec());
        match (&mut total, propose(slice).await) {
            (None, Ok(first @ (Outcome::Integer(_) | Outcome::Integers(_)))) => total = Some(first),
            (None, refusal) => return refusal.map_err(SliceError::FirstSlice),
            (Some(Outcome::Integer(sum)), Ok(Outcome::Integer(deleted))) => *sum += deleted,
            (Some(Outcome::Integers(all)), Ok(Outcome::Integers(results))) => all.extend(results),
            // Repeating the command would end at the same place.
            (Some(_), Ok(damaged @ Outcome::Rejected(Rejection::EntriesDamaged(..)))) => return Ok(damaged),
            (Some(_), _) => return Err(SliceError::PartlyApplied),
        }
    }
    Ok(total.expect("only commands with many ids are sliced"))
}

fn replace_ids(command: &mut Command, new: Vec<EntryId>) -> Vec<EntryId> {
    let (Command::XDel(XDel { ids, .. })
    | Command::XDelEx(XDelEx { ids, .. })
    | Command::XAckDel(XAckDel { ids, .. })) = command
    else {
        unreachable!("only these commands are sliced by their ids")
    };
    std::mem::replace(ids, new)
}
