//! What the books and the checker derive from two consecutive views.

use rivermark_types::EntryId;

use super::audit::{Step, View};
use rivermark_oracle::Invariant;

pub type Checked = Result<(), (Invariant, String)>;

/// One step, with what it did to the stream.
pub struct Change<'a> {
    pub step: &'a Step,
    pub before: &'a View,
    /// Also delayed entries that came and went between the views.
    pub appended: Vec<EntryId>,
    pub deleted: Option<EntryId>,
    pub trimmed: Vec<EntryId>,
    pub is_importing: bool,
    pub may_trim_unfinished: bool,
    /// Whether RETAIN-AGE or RETAIN-BYTES can have run.
    pub has_retention: bool,
}

impl Change<'_> {
    /// The payload of an entry that either view has.
    pub fn payload(&self, id: EntryId) -> Option<u64> {
        let all = [&self.before.entries, &self.before.delayed, &self.step.view.entries];
        all.into_iter().find_map(|entries| entries.get(&id)).copied()
    }
}
