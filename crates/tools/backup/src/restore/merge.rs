//! `rivermark restore --merge`. What a live stream lacks is loaded under a temporary key in its slot, and one command then puts that
//! in front. So writers never meet a half-loaded stream, even one that was missing.

use std::sync::LazyLock;
use std::time::Duration;

use rivermark_commands::command::{
    Cursors, Load, Merge, MergeMode, MergeRefusal, MergeResult, Merged, RestoredGroup,
};
use rivermark_output::{human, printable, say, say_err};
use rivermark_stream::backup::drop_blocks_after;
use rivermark_types::{EntryId, SLOT_COUNT, Slot, StreamKey};

use crate::chain::{Chain, Policies};
use crate::loads::{LOAD_BYTES_TARGET, Target, split_into_calls};
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::report::{counted, stream_name};

/// A stream is loaded again if its temporary key was deleted, or the response to its merge was lost.
const ATTEMPTS_MAX: usize = 3;
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How many of the merged streams are described.
const STREAMS_SHOWN_MAX: usize = 50;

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
    let prefix = format!("{{{}}}merging:", TAGS[usize::from(key.slot().get())]);
    StreamKey::new(key.database(), [prefix.as_bytes(), key.name()].concat().into())
}

pub(crate) fn mode(is_dry_run: bool) -> MergeMode {
    if is_dry_run { MergeMode::DryRun } else { MergeMode::Whole }
}

/// Returns a result for each target.
pub(crate) async fn merge(
    remote: &RemoteCluster,
    chain: &Chain,
    targets: &[Target<'_>],
    mode: MergeMode,
) -> anyhow::Result<Vec<MergeResult>> {
    const INCOMPLETE: MergeResult = MergeResult::Refused(MergeRefusal::Incomplete);
    let progress = Progress::new("merging", targets.iter().map(Target::missing_bytes).sum());
    let mut results = vec![INCOMPLETE; targets.len()];
    for _ in 0..ATTEMPTS_MAX {
        let left = targets.iter().zip(&mut results).filter(|(_, result)| **result == INCOMPLETE);
        // Small calls leave a live stream little time to be trimmed between its two steps.
        for call in
            split_into_calls(left, |(target, _)| target.missing_bytes() as usize + target.key.name().len())
        {
            let (targets, results): (Vec<_>, Vec<_>) = call.into_iter().unzip();
            let merged = merge_at_once(remote, chain, &targets, mode, &progress).await;
            if merged.is_err() {
                // The preparation deletes the temporary keys, which might otherwise keep the cluster at its memory limit.
                let merges: Vec<Merge> = targets.iter().map(|target| unloaded(target, mode)).collect();
                let _ = tokio::time::timeout(CLEANUP_TIMEOUT, remote.prepare_merges(&merges)).await;
            }
            let merged = merged?;
            for (result, merged) in results.into_iter().zip(merged) {
                *result = merged;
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
    mode: MergeMode,
    progress: &Progress,
) -> anyhow::Result<Vec<MergeResult>> {
    let mut merges: Vec<Merge> = targets.iter().map(|target| unloaded(target, mode)).collect();
    let first_ids = remote.prepare_merges(&merges).await?;
    let loads = targets.iter().zip(&mut merges).zip(first_ids).flat_map(|((target, merge), first_id)| {
        merge.first_id = first_id;
        target.loads(LOAD_BYTES_TARGET, |span| chain.records(span)).map(move |load| {
            let load = load?;
            progress.advance(load.records.len() as u64);
            let (records, count) = drop_blocks_after(&load.records, first_id.unwrap_or(EntryId::MAX))?;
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
    remote.merge(&merges).await
}

/// Describes what became of the streams that existed.
///
/// # Errors
/// Some were refused.
pub(super) fn report(
    existing: &[(Target<'_>, MergeResult)],
    policies: &Policies,
    mode: MergeMode,
) -> anyhow::Result<()> {
    let mut merged = Vec::new();
    let mut differing = Vec::new();
    let mut refused = 0;
    for (target, result) in existing {
        match result {
            MergeResult::Merged(got) => merged.push((target, got)),
            MergeResult::Refused(refusal) => {
                say_err!("not merged: {}: {}", stream_name(&target.key), explain(*refusal));
                refused += 1;
            }
            MergeResult::Kept { is_equal: false } => differing.push(&target.key),
            MergeResult::Created | MergeResult::Kept { is_equal: true } => {}
        }
    }
    let sum = |part: fn(&Merged) -> u64| merged.iter().map(|(_, got)| part(got)).sum();
    let entries = sum(|it| it.entries);
    let delayed = sum(|it| it.delayed);
    let groups = sum(|it| it.groups);
    let streams = counted(merged.len() as u64, "stream that exists", "streams that exist");
    let verb = if mode == MergeMode::DryRun { "would merge" } else { "merged" };
    say!("{verb} {} into {streams}", contents(&Merged { entries, delayed, groups, ..Merged::default() }));
    let changed = merged.iter().filter(|(_, got)| got.is_change());
    for (number, (target, got)) in changed.enumerate() {
        let policy = super::policies::all_options(target, policies).map(|options| {
            format!("; the stream's own policy is not merged. To get it back, give XCFGSET: {options}")
        });
        // The cursors are needed to act on them, so they are all listed.
        if number < STREAMS_SHOWN_MAX
            || policy.is_some()
            || !got.cursors.is_empty()
            || !got.restored.is_empty()
        {
            say!("  {}: {}{}", stream_name(&target.key), contents(got), policy.unwrap_or_default());
        }
        report_groups(got);
    }
    report_kept(&differing);
    let mut incomplete = 0;
    for (target, got) in merged {
        if let left @ 1.. = target.listed.outline.totals.entries.saturating_sub(got.entries + got.present) {
            let name = stream_name(&target.key);
            let left = human::count(left);
            say_err!("not merged: {left} of the entries of {name}, which belong after its first live one");
            incomplete += 1;
        }
    }
    anyhow::ensure!(
        refused + incomplete == 0,
        "{} unchanged or incomplete. To get the backup's entries under another name, restore with --match and --into",
        counted(refused + incomplete, "key is", "keys are")
    );
    Ok(())
}

fn report_groups(got: &Merged) {
    for RestoredGroup { group, has_policy, policy_differs, cursor } in &got.restored {
        let group = printable(group.as_bytes());
        if *has_policy {
            say!("    group {group} gets its saved policy");
        }
        if *policy_differs {
            say!(
                "    group {group} keeps its live policy, which differs from the saved one, and now applies to the saved jobs"
            );
        }
        if let Some((cursor, pending)) = cursor {
            let pending = counted(*pending, "pending entry", "pending entries");
            say!("    group {group} has read nothing, so it gets its saved cursor {cursor} and {pending}");
        }
    }
    for Cursors { group, live, saved, first_pending } in &got.cursors {
        let group = printable(group.as_bytes());
        let next = first_pending.or(saved.successor()).unwrap_or(*saved);
        say!(
            "    group {group} stays at {live}; in the backup it was at {saved}, and had finished everything before {next}"
        );
    }
}

fn report_kept(differing: &[&StreamKey]) {
    if !differing.is_empty() {
        let values = counted(differing.len() as u64, "live value that differs", "live values that differ");
        say!(
            "kept {values} from the backup. To get the backup's under other names, restore with --match and --into"
        );
    }
    for key in differing.iter().take(STREAMS_SHOWN_MAX) {
        say!("  {}", stream_name(key));
    }
}

fn contents(got: &Merged) -> String {
    let delayed = (got.delayed > 0).then(|| counted(got.delayed, "delayed entry", "delayed entries"));
    let delayed = delayed.map(|delayed| format!(", {delayed}")).unwrap_or_default();
    format!(
        "{}{delayed} and {}",
        counted(got.entries, "entry", "entries"),
        counted(got.groups, "group", "groups")
    )
}

fn explain(refusal: MergeRefusal) -> &'static str {
    match refusal {
        MergeRefusal::Incomplete => "a client keeps changing or deleting its temporary key `{N}merging:…`",
        MergeRefusal::Changed => "it was trimmed or replaced meanwhile. Stop what trims it, and merge again",
        MergeRefusal::Diverged => {
            "it has other entries under the backup's ids, or ends before the backup does"
        }
        MergeRefusal::Retention => {
            "its retention would remove the entries again. Switch that off with `rivermark policy set`, and merge again"
        }
        MergeRefusal::WrongType => "the live key has another type",
        MergeRefusal::Suspended => "it is being imported, or was in the backup, or has damaged entries",
    }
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
