//! Merges a key of any type once for each point. The key is recorded in the same step, because workers may remove it at once.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{Merge, MergeResult, RecordedMerge};
use rivermark_commands::value::ValueType;

use super::{collections, is_change, merge_key};
use crate::commands::Change;
use crate::keyspace::merged::PutBack;

pub(super) fn merge(
    change: &mut Change<'_>,
    merge: &Merge,
    recorded: RecordedMerge,
) -> BlobResult<MergeResult> {
    let RecordedMerge { options, saved_point, value_type, .. } = recorded;
    let before = change.keyspace.merged.get(&merge.to, options.point);
    if let Some(result) =
        before.and_then(|before| repeat(recorded, before, change.keyspace.contains(&merge.to)))
    {
        return Ok(result);
    }
    let (result, put_back) = if value_type.is_some_and(|kind| kind != ValueType::String) {
        let result = collections::merge(change, merge, options);
        // Only this run can continue a join that it has begun.
        (result, change.keyspace.merged.get(&merge.to, options.point).filter(|it| *it == PutBack::Whole))
    } else {
        let result = merge_key(change, merge)?;
        let put_back = put_back_by(&result, recorded);
        (result, put_back)
    };
    if let Some(put_back) = put_back.filter(|_| !options.is_dry_run) {
        for point in [options.point, saved_point] {
            change.keyspace.merged.record(&merge.to, point, put_back);
        }
    }
    // A run that ignores the records does so for the next one too, which has the flag that this one lacks.
    let needs_flag = matches!(result, MergeResult::Undecided(_) | MergeResult::LeftOut { .. });
    if needs_flag && options.point != saved_point && !options.is_dry_run {
        change.keyspace.merged.forget(&merge.to, saved_point);
    }
    Ok(result)
}

/// The result for a key that has a record. `None` if a merge would add nothing twice.
fn repeat(recorded: RecordedMerge, before: PutBack, exists: bool) -> Option<MergeResult> {
    let left_out = match before {
        PutBack::Whole => 0,
        PutBack::Partly { members } => recorded.entries.saturating_sub(members),
    };
    match (recorded.value_type, recorded.options.join) {
        (None, _) => Some(MergeResult::MergedBefore { left_out }),
        (Some(_), Some(_)) if before == PutBack::Whole => Some(MergeResult::MergedBefore { left_out }),
        (Some(_), Some(_)) => None,
        // A join was interrupted.
        (Some(_), None) if left_out > 0 => Some(MergeResult::LeftOut { members: left_out }),
        (Some(_), None) => (!exists).then_some(MergeResult::MergedBefore { left_out }),
    }
}

/// For a stream or a string. A key that got nothing is not recorded, so that the same backup can undo a later mistake.
fn put_back_by(result: &MergeResult, recorded: RecordedMerge) -> Option<PutBack> {
    match result {
        MergeResult::Kept { .. } if recorded.options.join.is_some() => Some(PutBack::Whole),
        _ if !is_change(result) => None,
        MergeResult::Merged(got) | MergeResult::Decided(got, _)
            if got.entries + got.present < recorded.entries =>
        {
            Some(PutBack::Partly { members: got.entries + got.present })
        }
        _ => Some(PutBack::Whole),
    }
}
