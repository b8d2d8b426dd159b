//! The slices of XAUTOCLAIM. They are ordinary commands, since it has a cursor.

use rivermark_commands::command::XAutoClaim;
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{AutoClaimed, Claimed};
use rivermark_commands::{Command, Outcome};
use rivermark_types::EntryId;
use rivermark_types::limits::SLICE_ENTRIES;

pub(super) async fn claim<E, F>(whole: XAutoClaim, propose: impl Fn(Command) -> F) -> Result<Outcome, E>
where
    F: Future<Output = Result<Outcome, E>>,
{
    let slice = |start, count| propose(Command::XAutoClaim(XAutoClaim { start, count, ..whole.clone() }));
    let mut last = match slice(whole.start, SLICE_ENTRIES).await? {
        Outcome::AutoClaimed(first) => first,
        refusal => return Ok(refusal),
    };
    let mut entries = EntriesBuilder::default();
    let mut ids = Vec::new();
    let mut deleted = Vec::new();
    // XAUTOCLAIM scans at most a fixed multiple of its count. A slice that finds fewer entries than its count has used
    // up its share of that limit.
    let mut requested = SLICE_ENTRIES;
    let mut left = whole.count;
    let mut scan_budget = whole.count;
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
