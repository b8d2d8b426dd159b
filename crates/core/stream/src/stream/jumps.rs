//! Lets a group read the entries that a merge has put behind its cursor, and none of the others again.
//!
//! The merge moves the cursor back, and leaves a *jump* to where the cursor was. Until the group takes the jump, the entries in
//! between count as undelivered. The account then discards their second offers, as after any move of a cursor.

use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, GroupName};

use super::Stream;
use super::account::End;
use super::entries::Span;
use super::group::{Group, Jump};

/// The ids after one, and up to another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unread {
    pub after: EntryId,
    pub last: EntryId,
}

impl Group {
    /// The ids that the cursor has yet to pass, in order.
    pub fn unread(&self) -> Vec<Unread> {
        let starts = [self.last_id].into_iter().chain(self.jumps.iter().map(|jump| jump.to));
        let ends = self.jumps.iter().map(|jump| jump.from).chain([EntryId::MAX]);
        starts.zip(ends).map(|(after, last)| Unread { after, last }).collect()
    }
}

impl Stream {
    /// Makes a group read these ids, which precede its cursor, and then go on where it is now.
    pub fn rewind_for(&mut self, name: &GroupName, ranges: &[Unread], blobs: &dyn Blobs) -> BlobResult<()> {
        let Some(cursor) = ranges.first().map(|range| range.after) else { return Ok(()) };
        let all = [ranges, &self.groups[name].unread()].concat();
        let jumps = all.array_windows().map(|[one, next]| Jump { from: one.last, to: next.after }).collect();
        self.set_cursor(name, cursor, blobs)?;
        self.group_mut(name).expect("the group was found above").jumps = jumps;
        self.recount_read(name);
        Ok(())
    }

    /// Takes the group's next jump, unless an entry precedes it. Returns whether it has.
    #[inline]
    pub fn take_jump(&mut self, name: &GroupName, blobs: &dyn Blobs) -> BlobResult<bool> {
        let group = &self.groups[name];
        let Some(&Jump { from, to }) = group.jumps.first() else { return Ok(false) };
        let cursor = group.last_id;
        let mut has_unread = false;
        if let Some(next) = cursor.successor().filter(|next| *next <= from) {
            self.entries.visit(Span { to: from, ..Span::starting_at(next, 1) }, blobs, |_| {
                has_unread = true;
                false
            })?;
        }
        if has_unread {
            return Ok(false);
        }
        let mut group = self.group_mut(name).expect("the group was found above");
        group.jumps.remove(0);
        group.last_id = cursor.max(to);
        group.follow_cursor(cursor);
        drop(group);
        self.recount(name, End::Discarded, blobs)?;
        self.recount_read(name);
        Ok(true)
    }

    /// Derives `entries_read` from the counts, which a move of the cursor has just made exact.
    fn recount_read(&mut self, name: &GroupName) {
        let mut group = self.group_mut(name).expect("the caller has found the group");
        group.entries_read = group.counts.and_then(|counts| counts.position);
    }
}
