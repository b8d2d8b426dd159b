//! Decides before a restore which BullMQ queues it can restore whole, and says afterwards what to do about the others.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use rivermark_commands::command::{MergeMode, MergeResult};
use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::shell::pattern_of;
use rivermark_output::{printable, say_err};
use rivermark_stream::inspect::libraries::Library;
use rivermark_types::StreamKey;

use crate::listing::ListedStream;
use crate::loads::Target;
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::report::stream_name;
use crate::restore::advice::{selecting, with_value};
use crate::restore::existing::which_exist;
use crate::restore::job_queues::{JobQueues, QueueNames, QueueState};
use crate::restore::libraries::refusal;
use crate::restore::merge::{key_in_slot, merge};
use crate::restore::selection::Selection;
use crate::restore::source::Source;

/// Finds the selected queues, and leaves out those that differ in the cluster. It changes no key.
///
/// # Errors
/// Also if only a part of a queue is selected.
pub(crate) async fn plan_queues(
    remote: &RemoteCluster,
    source: &Source<'_>,
    names: QueueNames,
) -> anyhow::Result<JobQueues> {
    let selection = source.selection;
    let mut queues = JobQueues::find(|| source.catalog.streams(), names, |key| selection.contains(key))?;
    if let Some(queue) = queues.by_name.keys().find(|queue| !selection.has_whole_queue(queue)) {
        // Under a prefix, no worker or producer uses the parts.
        if !selection.renames() {
            let patterns = BTreeSet::from([pattern_for(queue)]);
            return Err(refusal(source, Library::BullMq, queue, &patterns));
        }
        queues.by_name.retain(|queue, _| selection.has_whole_queue(queue));
    }
    let counters = queues.counters(QueueState::Missing);
    let exists = which_exist(remote, &source.targets(&counters)).await?;
    let is_claimed = which_exist(remote, &own_keys(source, OwnKey::Claim, &counters)).await?;
    let is_loaded = which_exist(remote, &own_keys(source, OwnKey::Loaded, &counters)).await?;
    for (index, queue) in queues.by_name.values_mut().enumerate() {
        queue.state = match (is_loaded[index], is_claimed[index], exists[index]) {
            (true, _, _) => QueueState::Loaded,
            (false, true, true) => QueueState::Claimed,
            (false, false, true) => QueueState::Equal,
            (false, _, false) => QueueState::Missing,
        };
    }
    if let Some(mode) = source.recording.and_then(|recording| recording.mode_for_queue(true)) {
        let counters = [QueueState::Missing, QueueState::Equal].map(|state| queues.counters(state)).concat();
        let progress = Progress::new("comparing", 0);
        let results = merge(remote, source.chain, &source.targets(&counters), mode, &progress).await?;
        for (counter, result) in counters.iter().zip(results) {
            if matches!(result, MergeResult::MergedBefore { .. }) {
                queues.set_state(counter, QueueState::PutBack);
            }
        }
    }
    // The counters usually settle it, which saves loading the jobs.
    let counters = queues.counters(QueueState::Equal);
    compare(remote, source, &mut queues, &counters).await?;
    if !queues.counters(QueueState::Equal).is_empty() {
        for batch in source.batches() {
            let mut batch = batch?;
            batch.retain(|listed| queues.must_be_compared(listed));
            compare(remote, source, &mut queues, &batch).await?;
        }
    }
    Ok(queues)
}

async fn compare(
    remote: &RemoteCluster,
    source: &Source<'_>,
    queues: &mut JobQueues,
    keys: &[ListedStream],
) -> anyhow::Result<()> {
    let progress = Progress::new("comparing", 0);
    let results = merge(remote, source.chain, &source.targets(keys), MergeMode::DryRun, &progress).await?;
    for (listed, result) in keys.iter().zip(results) {
        match result {
            MergeResult::Created => {}
            MergeResult::Kept { is_equal: true } => queues.add_equal(listed),
            _ => queues.set_state(listed, QueueState::LeftOut),
        }
    }
    Ok(())
}

/// The keys in which a restore keeps its progress with a queue. A flush deletes them together with that progress.
#[derive(Clone, Copy)]
pub(super) enum OwnKey {
    /// A copy of the counter, which shows that the queue is claimed.
    Claim,
    /// A copy of a key with ids. That of the counter shows that the data and all those copies are complete.
    Loaded,
}

pub(super) fn own_keys<'a>(source: &Source<'_>, kind: OwnKey, keys: &'a [ListedStream]) -> Vec<Target<'a>> {
    let kind = match kind {
        OwnKey::Claim => "claim",
        OwnKey::Loaded => "staged",
    };
    let purpose = format!("restoring:{:016x}:{kind}", source.chain.latest().id());
    let mut targets = source.targets(keys);
    for target in &mut targets {
        target.key = key_in_slot(&target.key, &purpose);
    }
    targets
}

/// Adds the queues that are left out to the gaps.
pub(super) fn report_queues(queues: &JobQueues, selection: &Selection, gaps: &mut Gaps) {
    let prefix = selection.prefix.as_deref().unwrap_or_default();
    for (queue, _) in queues.by_name.iter().filter(|(_, queue)| queue.state == QueueState::LeftOut) {
        let live = [prefix, queue.name()].concat();
        let bull_prefix = &live[..live.iter().rposition(|byte| *byte == b':').unwrap_or(0)];
        gaps.add(Gap::Queues, || {
            format!(
                "the BullMQ queue {} is left out, because the cluster has it with other jobs or states. If the backup has jobs that it \
                 lacks, restore them with {} {} and run a worker whose option prefix is old:{}. Instead of old:, any prefix that is not \
                 in use will do",
                stream_name(&StreamKey::new(queue.database(), live.clone().into())),
                selecting(&[queue.database()].into(), &[pattern_for(queue)].into()),
                with_value("--into", OsStr::from_bytes(&[b"old:", prefix].concat())),
                printable(bull_prefix)
            )
        });
    }
    if queues.has_flows
        && (gaps.count(Gap::Queues) > 0 || (selection.renames() && !queues.by_name.is_empty()))
    {
        say_err!(
            "the backup has flows, which finish only if all their queues are restored under their own names: use a temporary cluster for them"
        );
    }
}

/// The pattern that selects exactly this queue.
pub(super) fn pattern_for(queue: &StreamKey) -> String {
    pattern_of(queue.name()) + ":*"
}
