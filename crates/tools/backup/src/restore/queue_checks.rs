//! Compares the counters of BullMQ's queues before a restore, and reports afterwards which queues it has not restored whole.

use anyhow::ensure;
use rivermark_commands::command::MergeMode;
use rivermark_output::say_err;

use crate::listing::ListedStream;
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::report::{counted, stream_name};
use crate::restore::existing::which_exist;
use crate::restore::job_queues::{JobQueues, QueueNames, QueueResult};
use crate::restore::merge::merge;
use crate::restore::source::Source;

/// Finds the selected queues, and leaves out those whose live counter differs. It changes no key.
///
/// # Errors
/// Also if the jobs of a queue would be restored without a counter.
pub(crate) async fn find_queues(
    remote: &RemoteCluster,
    source: &Source<'_>,
    names: QueueNames,
) -> anyhow::Result<JobQueues> {
    let selection = source.selection;
    let mut queues = JobQueues::find(|| source.catalog.streams(), names, |key| selection.contains(key))?;
    let counters: Vec<ListedStream> = queues.by_name.values().map(|queue| queue.counter.clone()).collect();
    let targets = source.targets(&counters);
    let existing = which_exist(remote, &targets).await?;
    let mut live_counters = Vec::new();
    for (((name, queue), target), exists) in queues.by_name.iter_mut().zip(targets).zip(existing) {
        // Under a new prefix, an operator may want to look at single jobs, and no producer adds any.
        ensure!(
            exists || selection.contains(&queue.counter.key) || selection.renames(),
            "nothing was restored, because --match selects jobs of the BullMQ queue {} without its counter, and new jobs would \
             overwrite them. Select the whole queue, or add --into PREFIX",
            stream_name(name)
        );
        queue.existed = exists;
        if exists {
            live_counters.push(target);
        }
    }
    let progress = Progress::new("comparing", 0);
    let results = merge(remote, source.chain, &live_counters, MergeMode::DryRun, &progress).await?;
    for (target, result) in live_counters.iter().zip(results) {
        queues.add_result(target.listed, &result);
    }
    Ok(queues)
}

/// # Errors
/// A queue was not restored whole, unless it existed and `skip_existing` allows that.
pub(super) fn report_queues(queues: &JobQueues, skip_existing: bool) -> anyhow::Result<()> {
    let mut is_any_named = false;
    let mut failures = 0;
    for (name, queue) in &queues.by_name {
        let problem = match queue.result {
            QueueResult::Whole => continue,
            QueueResult::LeftOut => "is left out, because it has got new jobs since the backup",
            QueueResult::Incomplete => "may lack jobs of the backup, because clients have changed its keys",
        };
        say_err!("the BullMQ queue {} {problem}", stream_name(name));
        is_any_named = true;
        if !(skip_existing && queue.existed) {
            failures += 1;
        }
    }
    if is_any_named {
        say_err!(
            "to get the old jobs of such a queue, restore it with --match 'NAME:*' --into old:, and run a worker with that prefix"
        );
        if queues.has_flows {
            say_err!(
                "the backup also has flows, which do not work under a prefix: restore it into a temporary cluster, and finish them there"
            );
        }
    }
    ensure!(failures == 0, "{} left out or incomplete", counted(failures, "queue is", "queues are"));
    Ok(())
}
