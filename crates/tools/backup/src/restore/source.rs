//! Reads the selected keys of a backup in batches.

use std::io;

use crate::catalog::Catalog;
use crate::chain::{Chain, Policies};
use crate::listing::ListedStream;
use crate::loads::{Target, split_into_calls};
use crate::restore::policies;
use crate::restore::recording::Recording;
use crate::restore::selection::Selection;

/// The checked backup, and what is to be restored of it.
pub(crate) struct Source<'a> {
    pub chain: &'a Chain,
    pub catalog: &'a Catalog,
    pub selection: &'a Selection,
    pub policies: &'a Policies,
    /// The size of the selected records.
    pub bytes: u64,
    /// The beginning of an error that leaves the restore unfinished.
    pub unfinished: &'static str,
    /// `None` unless the restore is a merge.
    pub recording: Option<Recording>,
}

impl Source<'_> {
    /// Only one batch of keys is in memory at a time.
    pub fn batches(&self) -> impl Iterator<Item = io::Result<Vec<ListedStream>>> {
        // A name keeps its part of the catalog in memory, however few of those keys are selected.
        let detached = |listed: ListedStream| ListedStream { key: listed.key.detached(), ..listed };
        let streams = self.selection.streams(self.catalog).map(move |listed| listed.map(detached));
        let size = |listed: &io::Result<ListedStream>| {
            listed.as_ref().map_or(0, |it| it.key.name().len() + size_of_val(&it.spans[..]))
        };
        split_into_calls(streams, size).map(|batch| batch.into_iter().collect())
    }

    pub fn targets<'a>(&self, batch: &'a [ListedStream]) -> Vec<Target<'a>> {
        let target = |listed| {
            let mut target = Target::new(listed, self.selection.prefix.as_deref().unwrap_or_default());
            target.drops_retention =
                self.selection.no_retention && policies::retention(&target, self.policies).is_some();
            target
        };
        batch.iter().map(target).collect()
    }
}
