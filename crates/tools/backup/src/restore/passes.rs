//! Restores the selected keys in the order that `job_queues.rs` gives them. The steps for BullMQ's queues are the same in every kind of
//! restore.

use rivermark_commands::command::{MergeMode, MergeRefusal, MergeResult};
use rivermark_output::gaps::Gap;

use crate::listing::ListedStream;
use crate::loads::Target;
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::report::stream_name;
use crate::restore::existing::Mode;
use crate::restore::job_queues::{JobQueues, Pass, QueueState};
use crate::restore::loader::Loader;
use crate::restore::merge::{delete, merge, merge_loaded};
use crate::restore::queue_plan::{OwnKey, own_keys};
use crate::restore::restored::Restored;
use crate::restore::source::Source;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestoreKind {
    Load(Mode),
    Merge,
    DryRun,
}

impl RestoreKind {
    pub fn merge_mode(self) -> MergeMode {
        if self == Self::DryRun { MergeMode::DryRun } else { MergeMode::Whole }
    }
}

/// The library that a value belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    BullMq,
    Unknown,
}

/// Restores the keys in passes. `restore_others` gets the keys that need no special care, a batch at a time, and counts those that
/// it creates. It also gets the streams of queues, except in [`Mode::Exclusive`], where it would fail if a producer had created one
/// meanwhile.
pub(crate) async fn restore_in_passes(
    remote: &RemoteCluster,
    source: &Source<'_>,
    queues: &mut JobQueues,
    kind: RestoreKind,
    progress: &Progress,
    mut restore_others: impl AsyncFnMut(&[ListedStream], Owner, &mut Restored) -> anyhow::Result<()>,
) -> anyhow::Result<Restored> {
    let is_exclusive = kind == RestoreKind::Load(Mode::Exclusive);
    let mut steps = Steps { remote, source, queues, kind, progress, restored: Restored::default() };
    steps.claim().await?;
    for pass in Pass::ALL {
        for batch in source.batches() {
            let mut batch = batch?;
            batch.retain(|listed| steps.queues.pass_of(listed) == Some(pass));
            let (shared, others): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .partition(|it| steps.queues.is_shared(it) && (it.is_value() || is_exclusive));
            let (of_queues, others): (Vec<_>, Vec<_>) =
                others.into_iter().partition(|it| it.is_value() && steps.queues.contains(it));
            restore_others(&of_queues, Owner::BullMq, &mut steps.restored).await?;
            restore_others(&others, Owner::Unknown, &mut steps.restored).await?;
            steps.merge_shared(&shared).await?;
        }
    }
    if kind == RestoreKind::DryRun {
        for state in [QueueState::Claimed, QueueState::Loaded] {
            steps.merge(&steps.queues.ids(state), MergeMode::DryRun).await?;
            steps.merge_shared(&steps.queues.markers(state)).await?;
        }
    } else {
        steps.load_ids().await?;
        steps.publish().await?;
    }
    Ok(steps.restored)
}

struct Steps<'a> {
    remote: &'a RemoteCluster,
    source: &'a Source<'a>,
    queues: &'a mut JobQueues,
    kind: RestoreKind,
    progress: &'a Progress,
    restored: Restored,
}

impl Steps<'_> {
    async fn claim(&mut self) -> anyhow::Result<()> {
        for state in [QueueState::Missing, QueueState::Equal] {
            let counters = self.queues.counters(state);
            for (counter, result) in counters.iter().zip(self.merge(&counters, self.kind.merge_mode()).await?)
            {
                let next = match result {
                    MergeResult::Created => QueueState::Claimed,
                    MergeResult::Kept { is_equal: true } if state == QueueState::Equal => QueueState::Claimed,
                    // A producer was faster. A counter that was missing is the producer's even if it is equal.
                    _ => QueueState::LeftOut,
                };
                self.queues.set_state(counter, next);
            }
        }
        if self.kind != RestoreKind::DryRun {
            self.load(OwnKey::Claim, &self.queues.counters(QueueState::Claimed)).await?;
        }
        Ok(())
    }

    /// Merges keys that clients may have written too. A conflict does not stop the restore: these keys hold no jobs, and a second
    /// run would find that the queue has changed.
    async fn merge_shared(&mut self, keys: &[ListedStream]) -> anyhow::Result<()> {
        let results = self.merge(keys, self.kind.merge_mode()).await?;
        for (target, result) in self.source.targets(keys).iter().zip(results) {
            match result {
                MergeResult::Created | MergeResult::Kept { .. } => {}
                MergeResult::Merged(got)
                    if got.entries + got.present >= target.listed.outline.totals.entries =>
                {
                    self.restored.add(target, self.source.policies);
                }
                _ => self.restored.gaps.add(Gap::Keys, || {
                    format!(
                        "{}: a client has written conflicting data to it. It holds no jobs",
                        stream_name(&target.key)
                    )
                }),
            }
        }
        Ok(())
    }

    async fn load_ids(&mut self) -> anyhow::Result<()> {
        self.load(OwnKey::Loaded, &self.queues.ids(QueueState::Claimed)).await?;
        let counters = self.queues.counters(QueueState::Claimed);
        self.load(OwnKey::Loaded, &counters).await?;
        for counter in &counters {
            self.queues.set_state(counter, QueueState::Loaded);
        }
        Ok(())
    }

    async fn publish(&mut self) -> anyhow::Result<()> {
        let counters = self.queues.counters(QueueState::Loaded);
        let all_ids = self.queues.ids(QueueState::Loaded);
        let mode = MergeMode::Join;
        for (counter, result) in counters.iter().zip(self.merge(&counters, mode).await?) {
            // The counter was missing or lower, so the queue has been deleted since it was claimed.
            if !matches!(result, MergeResult::Kept { .. }) {
                self.queues.set_state(counter, QueueState::LeftOut);
            }
        }
        let ids = self.queues.ids(QueueState::Loaded);
        let targets = self.source.targets(&ids);
        let loaded = own_keys(self.source, OwnKey::Loaded, &ids);
        for (target, result) in targets.iter().zip(merge_loaded(self.remote, &loaded, &targets, mode).await?)
        {
            match result {
                MergeResult::Created | MergeResult::Merged(_) => {
                    self.restored.add(target, self.source.policies)
                }
                // An earlier attempt has consumed the loaded key.
                MergeResult::Refused(MergeRefusal::Incomplete) | MergeResult::Kept { is_equal: true } => {}
                _ => {
                    self.queues.set_state(target.listed, QueueState::LeftOut);
                }
            }
        }
        self.merge_shared(&self.queues.markers(QueueState::Loaded)).await?;
        if let Some(mode) = self.source.recording.and_then(|recording| recording.mode_for_queue(false)) {
            self.merge(&self.queues.counters(QueueState::Loaded), mode).await?;
        }
        // A run that finds only the claim would load the ids again, so the loaded counter goes last.
        for (kind, keys) in
            [(OwnKey::Claim, &counters), (OwnKey::Loaded, &all_ids), (OwnKey::Loaded, &counters)]
        {
            delete(self.remote, &own_keys(self.source, kind, keys)).await?;
        }
        Ok(())
    }

    async fn merge(&mut self, keys: &[ListedStream], mode: MergeMode) -> anyhow::Result<Vec<MergeResult>> {
        let targets: Vec<Target<'_>> = self.source.targets(keys);
        let results = merge(self.remote, self.source.chain, &targets, mode, self.progress).await?;
        for (target, result) in targets.iter().zip(&results) {
            if *result == MergeResult::Created {
                self.restored.add(target, self.source.policies);
            }
        }
        Ok(results)
    }

    /// Loads keys under temporary names. Repeating the loads continues a key that an interrupted run has begun.
    async fn load(&self, kind: OwnKey, keys: &[ListedStream]) -> anyhow::Result<()> {
        let mut loader = Loader::new(self.remote, self.source.chain, Mode::Exclusive);
        loader.load(&own_keys(self.source, kind, keys), self.progress).await?;
        anyhow::ensure!(
            loader.modified.is_empty(),
            "a client has changed a key that matches {{*}}restoring:*: delete those keys"
        );
        Ok(())
    }
}
