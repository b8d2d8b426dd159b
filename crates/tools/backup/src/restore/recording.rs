//! The modes in which a merge sends its keys, so that the cluster records them and adds nothing twice.

use anyhow::ensure;
use rivermark_commands::command::{
    CollectionMerge, Cursors, GroupsChoice, Join, MergeMode, MergeResult, RecordedMerge,
};
use rivermark_commands::value::{End, ValueType};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::versions;

use crate::arguments::{Groups, RestoreArguments};
use crate::chain::Chain;
use crate::listing::ListedStream;
use crate::loads::Target;
use crate::progress::Progress;
use crate::reader::BackupFile;
use crate::remote::RemoteCluster;
use crate::restore::live_lists::worker_ends;
use crate::restore::merge::{merge, merge_each};

#[derive(Clone, Copy)]
pub(crate) struct Recording {
    options: CollectionMerge,
    saved_point: u64,
    joins: bool,
    groups: Option<GroupsChoice>,
    /// A cluster of the previous release records only collections, and rewinds no group.
    pub covers_all_keys: bool,
}

impl Recording {
    pub fn new(arguments: &RestoreArguments, backup: &BackupFile, version: u32) -> anyhow::Result<Self> {
        let covers_all_keys = version >= versions::RECORDED_MERGES;
        ensure!(
            covers_all_keys || arguments.groups != Some(Groups::Deliver),
            "--groups deliver needs cluster version {}: upgrade all nodes, and run `rivermark cluster finish-upgrade`",
            versions::RECORDED_MERGES
        );
        // Under an id of its own, the run finds no earlier record, and still repeats a lost request safely.
        let is_new_point = arguments.again || mutants::is_on(Mutant::JoinAgain);
        let options = CollectionMerge {
            point: if is_new_point { rand::random() } else { backup.id() },
            point_time: backup.summary.moment,
            join: None,
            is_dry_run: arguments.dry_run,
        };
        let groups = arguments.groups.map(|choice| match choice {
            Groups::Deliver => GroupsChoice::Deliver,
            Groups::Skip => GroupsChoice::Skip,
        });
        Ok(Self { options, saved_point: backup.id(), joins: arguments.join, groups, covers_all_keys })
    }

    /// The record of a BullMQ queue is that of its counter, which is made even if the cluster has the counter.
    pub fn mode_for_queue(self, is_dry_run: bool) -> Option<MergeMode> {
        let join = Some(Join { end: End::Back, is_compared: false });
        let options = CollectionMerge { join, is_dry_run, ..self.options };
        self.covers_all_keys.then(|| self.recorded(options, Some(ValueType::String), 1))
    }

    fn recorded(self, options: CollectionMerge, value_type: Option<ValueType>, entries: u64) -> MergeMode {
        let Self { saved_point, groups, .. } = self;
        MergeMode::Recorded(RecordedMerge { options, saved_point, value_type, entries, groups })
    }

    fn mode(self, listed: &ListedStream, end: End) -> MergeMode {
        let join = (self.joins && listed.is_collection()).then_some(Join { end, is_compared: false });
        let options = CollectionMerge { join, ..self.options };
        if self.covers_all_keys {
            self.recorded(options, listed.outline.value_type, listed.outline.totals.entries)
        } else if listed.is_collection() {
            MergeMode::Collection(options)
        } else if options.is_dry_run {
            MergeMode::DryRun
        } else {
            MergeMode::Whole
        }
    }

    /// Returns a result for each target.
    pub async fn merge(
        self,
        remote: &RemoteCluster,
        chain: &Chain,
        targets: &[Target<'_>],
        progress: &Progress,
    ) -> anyhow::Result<Vec<MergeResult>> {
        let is_joined_list =
            |target: &Target<'_>| self.joins && target.listed.outline.value_type == Some(ValueType::List);
        let lists = targets.iter().filter(|target| is_joined_list(target));
        let mut ends = worker_ends(remote, lists.map(|target| &target.key)).await?.into_iter();
        let mut modes = Vec::new();
        for target in targets {
            let end = if is_joined_list(target) { ends.next() } else { None };
            modes.push(self.mode(target.listed, end.unwrap_or(End::Back)));
        }
        let mut known = vec![None; targets.len()];
        if !self.covers_all_keys && self.groups.is_none() {
            for (index, target) in
                targets.iter().enumerate().filter(|(_, it)| it.listed.outline.totals.groups > 0)
            {
                let tried =
                    merge(remote, chain, std::slice::from_ref(target), MergeMode::DryRun, progress).await?;
                known[index] = undecided(&tried[0]);
            }
        }
        merge_each(remote, chain, targets, modes, known, progress).await
    }
}

/// Derives from a dry run what a cluster of the previous release does not report itself. All restored entries count.
fn undecided(result: &MergeResult) -> Option<MergeResult> {
    let MergeResult::Merged(got) = result else { return None };
    let has_read_on = |cursors: &&Cursors| got.entries > 0 && cursors.live > cursors.saved;
    let groups =
        Vec::from_iter(got.cursors.iter().filter(has_read_on).map(|it| (it.group.clone(), got.entries)));
    (!groups.is_empty()).then_some(MergeResult::Undecided(groups))
}
