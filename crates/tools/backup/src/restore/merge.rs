//! `rivermark restore --merge`. What a live stream lacks is loaded under a temporary key in its slot, and one command then puts that
//! in front. So writers never meet a half-loaded stream, even one that was missing.

use std::sync::LazyLock;
use std::time::Duration;

use rivermark_commands::command::{Load, Merge, MergeMode, MergeRefusal, MergeResult};
use rivermark_stream::backup::{drop_blocks, drop_items};
use rivermark_types::{EntryId, SLOT_COUNT, Slot, StreamKey};

use crate::chain::Chain;
use crate::loads::{LOAD_BYTES_TARGET, Target, split_into_calls};
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::restore::live_lists::LiveItems;

/// A stream is loaded again if its temporary key was deleted, or the response to its merge was lost. A list may take one more
/// attempt, in which it is compared with the live one.
const ATTEMPTS_MAX: usize = 4;
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// For each slot, the lowest number that hashes to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![u32::MAX; SLOT_COUNT.into()];
    let mut missing = SLOT_COUNT;
    for number in 0.. {
        let tag = &mut tags[usize::from(Slot::of(format!("{number}").as_bytes()).get())];
        missing -= u16::from(*tag == u32::MAX);
        *tag = number.min(*tag);
        if missing == 0 {
            break;
        }
    }
    tags
});

fn temporary_key(key: &StreamKey) -> StreamKey {
    key_in_slot(key, "merging")
}

/// A key of the restore's own, in the slot of `key`.
pub(super) fn key_in_slot(key: &StreamKey, purpose: &str) -> StreamKey {
    let prefix = format!("{{{}}}{purpose}:", TAGS[usize::from(key.slot().get())]);
    StreamKey::new(key.database(), [prefix.as_bytes(), key.name()].concat().into())
}

/// Deletes keys that a restore has made for its own use.
pub(super) async fn delete(remote: &RemoteCluster, targets: &[Target<'_>]) -> anyhow::Result<()> {
    let merges = targets.iter().map(|it| Merge { from: it.key.clone(), ..unloaded(it, MergeMode::Whole) });
    for call in split_into_calls(merges, |merge| merge.from.name().len()) {
        remote.prepare_merges(&call).await?;
    }
    Ok(())
}

/// Merges values that are completely loaded under the keys of `loaded`. If such a key is gone, the result is
/// [`MergeRefusal::Incomplete`].
pub(super) async fn merge_loaded(
    remote: &RemoteCluster,
    loaded: &[Target<'_>],
    targets: &[Target<'_>],
    mode: MergeMode,
) -> anyhow::Result<Vec<MergeResult>> {
    let merges = loaded.iter().zip(targets).map(|(loaded, target)| Merge {
        from: loaded.key.clone(),
        records: target.listed.spans.iter().map(|span| u64::from(span.records)).sum(),
        ..unloaded(target, mode)
    });
    let mut results = Vec::new();
    for call in split_into_calls(merges, |merge| merge.from.name().len()) {
        results.append(&mut remote.merge(&call).await?);
    }
    Ok(results)
}

/// Returns a result for each target.
pub(crate) async fn merge(
    remote: &RemoteCluster,
    chain: &Chain,
    targets: &[Target<'_>],
    mode: MergeMode,
    progress: &Progress,
) -> anyhow::Result<Vec<MergeResult>> {
    merge_each(remote, chain, targets, vec![mode; targets.len()], vec![None; targets.len()], progress).await
}

/// Merges each target in its own mode, unless its result is `known`.
pub(super) async fn merge_each(
    remote: &RemoteCluster,
    chain: &Chain,
    targets: &[Target<'_>],
    mut modes: Vec<MergeMode>,
    known: Vec<Option<MergeResult>>,
    progress: &Progress,
) -> anyhow::Result<Vec<MergeResult>> {
    const INCOMPLETE: MergeResult = MergeResult::Refused(MergeRefusal::Incomplete);
    let mut results = Vec::from_iter(known.into_iter().map(|result| result.unwrap_or(INCOMPLETE)));
    for _ in 0..ATTEMPTS_MAX {
        let left = Vec::from_iter((0..targets.len()).filter(|index| results[*index] == INCOMPLETE));
        let bytes =
            |&index: &usize| targets[index].missing_bytes() as usize + targets[index].key.name().len();
        // Small calls leave a live stream little time to be trimmed between its two steps.
        for call in split_into_calls(left.into_iter(), bytes) {
            let targets = Vec::from_iter(call.iter().map(|index| &targets[*index]));
            let mut merges =
                Vec::from_iter(call.iter().zip(&targets).map(|(index, it)| unloaded(it, modes[*index])));
            let merged = merge_at_once(remote, chain, &targets, &mut merges, progress).await;
            if merged.is_err() {
                // The preparation deletes the temporary keys, which might otherwise keep the cluster at its memory limit.
                let _ = tokio::time::timeout(CLEANUP_TIMEOUT, remote.prepare_merges(&merges)).await;
            }
            for (index, merged) in call.into_iter().zip(merged?) {
                match (merged, modes[index].options_mut().and_then(|options| options.join.as_mut())) {
                    (MergeResult::Refused(MergeRefusal::NotCompared), Some(join)) => join.is_compared = true,
                    (merged, _) => results[index] = merged,
                }
            }
        }
    }
    Ok(results)
}

fn unloaded(target: &Target<'_>, mode: MergeMode) -> Merge {
    Merge {
        from: temporary_key(&target.key),
        counters: target.listed.outline.counters,
        records: 0,
        to: target.key.clone(),
        first_id: None,
        mode,
        deadline: target.listed.outline.deadline,
    }
}

async fn merge_at_once(
    remote: &RemoteCluster,
    chain: &Chain,
    targets: &[&Target<'_>],
    merges: &mut [Merge],
    progress: &Progress,
) -> anyhow::Result<Vec<MergeResult>> {
    let first_ids = remote.prepare_merges(merges).await?;
    let mut live_items = Vec::new();
    for (merge, first_id) in merges.iter_mut().zip(first_ids) {
        merge.first_id = first_id;
        let is_compared =
            merge.mode.options().and_then(|options| options.join).is_some_and(|join| join.is_compared);
        live_items.push(if is_compared { Some(LiveItems::read(remote, &merge.to).await?) } else { None });
    }
    let loads =
        targets.iter().zip(&mut *merges).zip(live_items).flat_map(|((target, merge), mut live_items)| {
            // The first block is always loaded, because it shows where the saved entries begin.
            let mut is_first = true;
            let last = merge.first_id.unwrap_or(EntryId::MAX);
            target.loads(LOAD_BYTES_TARGET, |span| chain.records(span)).map(move |load| {
                let load = load?;
                progress.advance(load.records.len() as u64);
                let (records, count) = match &mut live_items {
                    Some(items) => drop_items(&load.records, |hash| items.take(hash))?,
                    None => {
                        drop_blocks(&load.records, |first| !std::mem::take(&mut is_first) && first > last)?
                    }
                };
                let position = merge.records;
                merge.records += count;
                anyhow::Ok(Load {
                    key: merge.from.clone(),
                    position,
                    records,
                    deadline: None,
                    totals: None,
                    ..load
                })
            })
        });
    // The first load creates the key.
    let loads =
        loads.filter(|load| !matches!(load, Ok(load) if load.position > 0 && load.records.is_empty()));
    for call in split_into_calls(loads, |load| load.as_ref().map_or(0, |load| load.records.len())) {
        // The merge notices a load that was refused.
        remote.load(&call.into_iter().collect::<Result<Vec<_>, _>>()?).await?;
    }
    let mut results = remote.merge(merges).await?;
    for (merge, result) in merges.iter().zip(&mut results) {
        finish_join(remote, merge, result).await?;
    }
    Ok(results)
}

/// Takes the remaining steps of a large join.
async fn finish_join(remote: &RemoteCluster, merge: &Merge, result: &mut MergeResult) -> anyhow::Result<()> {
    let mut added_before = 0;
    while let MergeResult::PartlyJoined { added } = *result {
        added_before += added;
        *result = remote.merge(std::slice::from_ref(merge)).await?.remove(0);
    }
    if let MergeResult::Joined(joined) = result {
        joined.added += added_before;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_key_is_in_the_slot_of_its_stream() {
        for name in ["", "orders", "{a}b", "a}b{", "{}x"] {
            let key = StreamKey::new(Default::default(), name.into());
            assert_eq!(temporary_key(&key).slot(), key.slot(), "{name}");
        }
    }
}
