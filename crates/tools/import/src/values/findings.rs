//! The part of the report that is about values.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::Key;
use crate::plan::Conflict;

/// Values that are in order are only counted, because there may be millions.
#[derive(Default)]
pub(crate) struct ValueFindings {
    /// The values that are equal, or that a dry run would copy.
    pub count: u64,
    pub differences: BTreeMap<Key, &'static str>,
    pub failed: BTreeMap<Key, String>,
    pub left_alone: BTreeMap<Key, Conflict>,
    /// The keys in which the source has no value that can be copied, although it lists them.
    pub skipped: BTreeSet<Key>,
    pub only_at_target: BTreeSet<Key>,
    /// The lists and sorted sets among those.
    pub queues_only_at_target: BTreeSet<Key>,
    /// How many `--prune` has deleted.
    pub pruned: u64,
    /// Why it has deleted none.
    pub prune_refusal: Option<String>,
}

impl ValueFindings {
    pub fn unequal(&self) -> u64 {
        (self.differences.len() + self.failed.len() + self.left_alone.len()) as u64
    }
}
