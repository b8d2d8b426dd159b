//! Restores the selected keys in the order that `job_queues.rs` gives them. The keys that BullMQ's clients share are restored here, in the
//! same way for every kind of restore.

use anyhow::bail;
use rivermark_commands::command::{MergeMode, MergeResult};
use rivermark_types::versions;

use crate::listing::ListedStream;
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::report::stream_name;
use crate::restore::existing::Mode;
use crate::restore::job_queues::{JobQueues, Pass, QueueState};
use crate::restore::loader::Loader;
use crate::restore::merge::{delete, merge, mode};
use crate::restore::queue_plan::markers;
use crate::restore::restored::Restored;
use crate::restore::source::Source;

/// `restore_others` gets the remaining keys, a batch at a time, and counts those that it creates.
pub(crate) async fn restore_in_passes(
    remote: &RemoteCluster,
    source: &Source<'_>,
    queues: &mut JobQueues,
    is_dry_run: bool,
    progress: &Progress,
    mut restore_others: impl AsyncFnMut(&[ListedStream], &mut Restored) -> anyhow::Result<()>,
) -> anyhow::Result<Restored> {
    let mut restored = Restored::default();
    for state in [QueueState::Missing, QueueState::Equal] {
        let counters = queues.counters(state);
        let targets = source.targets(&counters);
        let results = merge(remote, source.chain, &targets, mode(is_dry_run), progress).await?;
        for (target, result) in targets.iter().zip(results) {
            match result {
                MergeResult::Created => {
                    restored.add(target, source.policies);
                    queues.claim(target.listed);
                }
                MergeResult::Kept { is_equal: true } if state == QueueState::Equal => {
                    queues.claim(target.listed)
                }
                // A producer was faster. A counter that was missing is the producer's even if it is equal.
                _ => queues.leave_out(target.listed),
            }
        }
    }
    let claimed = if is_dry_run { Vec::new() } else { queues.counters(QueueState::Claimed) };
    let markers = markers(source, &claimed);
    Loader::new(remote, source.chain, Mode::Exclusive).load(&markers, progress).await?;
    let can_join = !is_dry_run && remote.topology.version() >= versions::JOINED_VALUES;
    let shared_mode = if can_join { MergeMode::Join } else { mode(is_dry_run) };
    for pass in Pass::ALL {
        for batch in source.batches() {
            let mut batch = batch?;
            batch.retain(|listed| queues.pass_of(listed) == Some(pass));
            let (shared, others): (Vec<_>, Vec<_>) = batch.into_iter().partition(|it| queues.is_shared(it));
            restore_others(&others, &mut restored).await?;
            let targets = source.targets(&shared);
            let results = merge(remote, source.chain, &targets, shared_mode, progress).await?;
            for (target, result) in targets.iter().zip(results) {
                match result {
                    MergeResult::Created => restored.add(target, source.policies),
                    MergeResult::Merged(got) if got.is_change() => restored.add(target, source.policies),
                    MergeResult::Kept { is_equal: false } | MergeResult::Refused(_)
                        if queues.has_ids(target.listed) && !is_dry_run =>
                    {
                        let advice = if can_join {
                            "check that its live key has the backup's type"
                        } else {
                            "a client has changed it, so run `rivermark cluster finish-upgrade` first"
                        };
                        bail!("cannot put the old jobs into {}: {advice}", stream_name(&target.key));
                    }
                    _ => {}
                }
            }
        }
    }
    delete(remote, &markers).await?;
    Ok(restored)
}
