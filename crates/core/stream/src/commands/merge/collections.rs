//! Merges a list, a set, a sorted set or a hash, and records that in the same step.

use rivermark_commands::command::{CollectionMerge, Join, Joined, Merge, MergeRefusal, MergeResult};
use rivermark_commands::value::ValueType;

use super::{keep_dead_letters, merge_value};
use crate::commands::Change;
use crate::commands::rename::put;
use crate::keyspace::merged::PutBack;
use crate::keyspace::object::ObjectRef;
use crate::snapshot::value_records::record_count_of;
use crate::value::Value;

pub(super) fn merge(change: &mut Change<'_>, merge: &Merge, options: CollectionMerge) -> MergeResult {
    let saved = change.keyspace.value(&merge.from).cloned();
    let is_put_back = change.keyspace.merged.get(&merge.to, options.point) == Some(PutBack::Whole);
    let saved = saved
        .filter(|saved| saved.value_type() != ValueType::String && record_count_of(saved) == merge.records);
    match (options.join, saved) {
        (Some(_), _) if is_put_back => MergeResult::JoinedBefore,
        (Some(how), Some(saved)) => join(change, merge, options, how, &saved),
        // The live list has all saved items, so none was loaded.
        (Some(Join { is_compared: true, .. }), None) if merge.records == 0 => {
            record(change, merge, options, PutBack::Whole);
            MergeResult::Joined(Joined { may_overlap: true, ..Joined::default() })
        }
        (None, Some(saved)) => keep_live(change, merge, options, &saved, is_put_back),
        (_, None) => MergeResult::Refused(MergeRefusal::Incomplete),
    }
}

fn keep_live(
    change: &mut Change<'_>,
    merge: &Merge,
    options: CollectionMerge,
    saved: &Value,
    is_put_back: bool,
) -> MergeResult {
    let result = merge_value(change, merge, saved.clone());
    match (&result, change.keyspace.value(&merge.to)) {
        (MergeResult::Created, _) => record(change, merge, options, PutBack::Whole),
        (MergeResult::Kept { .. }, _) if is_put_back => {}
        (MergeResult::Kept { is_equal }, Some(live)) => {
            // After a flush, equal items of a list are other jobs.
            let is_same =
                *is_equal && change.keyspace.merged.may_overlap(&merge.to, options.point, options.point_time);
            let members = if is_same { 0 } else { live.lacks_at_most(saved) as u64 };
            if members > 0 {
                return MergeResult::LeftOut { members };
            }
        }
        _ => {}
    }
    result
}

fn join(
    change: &mut Change<'_>,
    merge: &Merge,
    options: CollectionMerge,
    how: Join,
    saved: &Value,
) -> MergeResult {
    let live = match change.keyspace.object(&merge.to) {
        None => None,
        Some(ObjectRef::Value(live)) if live.value_type() == saved.value_type() => Some(live.clone()),
        Some(_) => return MergeResult::Refused(MergeRefusal::WrongType),
    };
    let may_overlap = change.keyspace.merged.may_overlap(&merge.to, options.point, options.point_time);
    let position = match change.keyspace.merged.get(&merge.to, options.point) {
        Some(PutBack::Partly { members }) => members as usize,
        _ => 0,
    };
    if live.is_none() && position == 0 {
        merge_value(change, merge, saved.clone());
        record(change, merge, options, PutBack::Whole);
        return MergeResult::Joined(Joined { added: saved.length() as u64, is_created: true, may_overlap });
    }
    if merge.deadline.is_some_and(|deadline| deadline <= change.stamp) {
        return MergeResult::Joined(Joined::default());
    }
    if may_overlap && saved.value_type() == ValueType::List && !how.is_compared {
        return MergeResult::Refused(MergeRefusal::NotCompared);
    }
    // Workers may have emptied the collection since the last step.
    let mut joined = live.unwrap_or_else(|| {
        let mut empty = Value::empty(saved.value_type());
        empty.set_deadline(merge.deadline);
        empty
    });
    if options.is_dry_run {
        return MergeResult::Joined(Joined {
            added: joined.lacks_at_most(saved) as u64,
            is_created: false,
            may_overlap,
        });
    }
    let length_before = joined.length();
    let next = joined.join(saved, position.min(saved.length()), how.end);
    let added = (joined.length() - length_before) as u64;
    if added > 0 {
        put(change, &merge.to, joined.without_dead_letters());
    }
    if next < saved.length() {
        record(change, merge, options, PutBack::Partly { members: next as u64 });
        return MergeResult::PartlyJoined { added };
    }
    keep_dead_letters(change, merge, saved);
    record(change, merge, options, PutBack::Whole);
    MergeResult::Joined(Joined { added, is_created: false, may_overlap })
}

fn record(change: &mut Change<'_>, merge: &Merge, options: CollectionMerge, put_back: PutBack) {
    if !options.is_dry_run {
        change.keyspace.merged.record(&merge.to, options.point, put_back);
    }
}
